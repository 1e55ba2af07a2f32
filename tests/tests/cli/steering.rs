//! Leads and votes move on request.
