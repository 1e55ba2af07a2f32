//! Maps, locks and transactions under faults.

mod contention;
mod locks;
mod transfers;
mod ttl;
