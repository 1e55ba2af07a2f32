//! The wrapper around openraft. No other module names openraft's types.
//!
//! - [`node`] is the interface for the rest of the crate. [`dyn_raft`] erases the state machine
//!   type.
//! - [`types`] and [`runtime`] supply openraft's type configuration and async runtime.
//! - [`clock`] changes openraft's timeouts while it runs.
//! - [`log`] and [`machine`] adapt a group's log and replica. [`applied`] shows the replica's progress.
//! - [`read_ahead`] limits the memory of entries that wait for the replica.
//! - [`network`] sends requests over a node's [`connections`], and `serve` answers them.
//! - [`pipeline`] carries entries, and [`snapshot`] carries snapshots. [`latest_stream`] chooses
//!   between competing streams.
//! - [`wire`] defines and validates the messages.
//! - [`membership`] computes the entries of a membership change.
//! - [`elections`] decides when a member may campaign, and [`favourite`] avoids split votes.
//! - [`early_commit`] halves the messages that small groups need for a commit.
//! - [`probes`] confirms a leader for a read with as few messages as possible.
//! - [`compact`] triggers snapshots, [`snapshot_builder`] writes them, and [`rewrite`] replaces a damaged snapshot.
//! - [`power_cut`] restricts votes after a power cut, and [`contradiction`] notices lost entries.
//! - [`disk_watch`] keeps a member with a stuck disk from acknowledging heartbeats.
//! - [`intake`] ends the entries of a follower that is about to stop.
//! - [`log_filter`] keeps openraft's messages out of the application's log.

mod applied;
mod backlog;
mod clock;
mod commit_delay;
mod compact;
mod connections;
mod contradiction;
mod disk_watch;
mod dyn_raft;
mod early_commit;
mod elections;
mod favourite;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/raft.rs"]
mod fuzz;
mod heartbeat;
mod intake;
mod last_contact;
mod latest_stream;
mod log;
mod log_filter;
mod machine;
mod membership;
mod network;
mod node;
mod pipeline;
mod power_cut;
mod probes;
mod queues;
mod read_ahead;
mod rewrite;
mod runtime;
mod serve;
mod snapshot;
mod snapshot_builder;
mod status;
#[cfg(test)]
mod tests;
mod types;
mod wire;

pub(crate) use applied::{Applied, Progress as MachineStatus};
pub(crate) use connections::{MemberConnections, OpenStreamError, Purpose};
pub(crate) use contradiction::{Contradiction, can_share_log};
pub(crate) use log::RaftLog;
pub(crate) use machine::RaftMachine;
pub(crate) use network::Slots;
pub use node::Node;
pub(crate) use node::{ChangeError, Config, ProposeError, Proposed, ReadError};
pub(crate) use probes::Witness;
pub(crate) use serve::serve;
pub(crate) use status::{Role, Status};
pub(crate) use types::{Proposal, peers_of_membership};
