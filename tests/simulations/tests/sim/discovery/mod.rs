//! Catalogs under faults and short outages.

mod breaks;
mod catalogs;
