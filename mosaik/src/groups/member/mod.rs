//! The member side of a group: peer sessions, founding, membership changes and recovery.
//!
//! Start with [`driver`], the one task of a group that carries out the decisions of [`proto`](super::proto).

mod cached_results;
pub(crate) mod client_server;
pub(crate) mod comparison;
mod draft_keeper;
pub(crate) mod driver;
pub(crate) mod early_values;
mod expiry;
pub(crate) mod extra_snapshots;
pub(crate) mod follow;
pub(crate) mod local_member;
mod peer_route;
mod peer_server;
pub(crate) mod peers;
pub(crate) mod replica;
mod rights;
pub(crate) mod schema_status;
mod snapshot_copy;
pub(crate) mod stopped;
