//! Catalogs under faults and short outages, and in large networks.

mod breaks;
mod catalogs;
mod scale;
