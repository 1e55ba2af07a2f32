//! Tests that look into the members of whole nodes.

mod connections;
mod versions;
