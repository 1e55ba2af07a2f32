//! The caller's side of a command: the session, retries and the route to the leader.
//!
//! Start with [`pending_command`]. Members and nodes without a replica both use this code. The route ends in
//! [`leader`](super::leader).

pub(crate) mod call_batcher;
pub mod charter_requests;
mod encoded;
mod founding_delay;
pub(crate) mod leader_client;
pub(crate) mod leader_watch;
pub mod local_group;
pub mod pages;
pub mod pending_command;
mod reason;
mod rejected_calls;
pub mod route;
pub mod session;
pub(crate) mod via_member;
pub mod with_cursor;
