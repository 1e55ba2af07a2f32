//! The caller's side of a command: the session, retries and the route to the leader.
//!
//! Start with [`pending_command`]. Members and nodes without a replica both use this code. The route ends in
//! [`leader`](super::leader).

pub(crate) mod call_batcher;
pub(crate) mod charter_requests;
mod encoded;
mod founding_delay;
pub(crate) mod leader_client;
pub(crate) mod leader_watch;
pub(crate) mod local_group;
pub(crate) mod pages;
pub(crate) mod pending_command;
mod reason;
mod rejected_calls;
pub(crate) mod route;
pub(crate) mod session;
pub(crate) mod via_member;
pub(crate) mod with_cursor;
