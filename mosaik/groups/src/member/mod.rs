//! The member side of a group: peer sessions, founding, membership changes and recovery.
//!
//! Start with [`driver`], the one task of a group that carries out the decisions of [`proto`](super::proto).

mod cached_results;
pub(crate) mod client_server;
pub mod comparison;
mod draft_keeper;
pub mod driver;
pub mod early_values;
mod expiry;
pub(crate) mod extra_snapshots;
pub(crate) mod follow;
pub mod local_member;
mod peer_route;
mod peer_server;
pub mod peers;
pub mod replica;
mod rights;
pub mod schema_status;
mod snapshot_copy;
pub mod stopped;
