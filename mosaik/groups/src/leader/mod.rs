//! The leader's side of a command: the request server, batching and linearizable reads.
//!
//! Start with [`proposer`], which turns queued commands into log entries for [`raft`](super::raft).

pub(crate) mod alarm;
pub(crate) mod batch_delay;
pub(crate) mod batch_loop;
pub(crate) mod clock;
pub(crate) mod drafts;
mod future_set;
pub mod local_leader;
pub(crate) mod marker;
pub(crate) mod peer_clocks;
pub mod permit;
pub mod proposer;
pub(crate) mod reads;
pub(crate) mod request_server;
pub(crate) mod sealer;
mod spans;
pub(crate) mod status_updates;
pub(crate) mod supported_commands;
pub mod task_gate;
