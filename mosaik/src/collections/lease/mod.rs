//! Leases, which keep keys and locks for as long as their holder renews them.
//!
//! On each replica, `table` has the leases and their clock, `commands` applies their effects to the collections, and
//! `annex` saves them beside a snapshot.
//!
//! The holder's side needs no replica. `calls` sends single commands, `keeper` renews all leases of one node, and
//! `handle` has the [`Lease`] that a program owns.

pub(super) mod annex;
pub(crate) mod calls;
pub(super) mod commands;
mod handle;
mod keeper;
pub(super) mod standings;
pub(super) mod table;
#[cfg(test)]
mod tests;

pub use handle::Lease;
pub(crate) use handle::Leasing;
pub(super) use keeper::KeeperSlot;
