//! What Raft needs from the connections of a node: a stream to a member, for one purpose.

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::{id::MemberId, rt::Instant};
use mosaik_net::transport::{LinkError, RecvHalf, SendHalf};
use serde::{Deserialize, Serialize};

/// The purpose of a Raft stream. The opening side writes it into the stream header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// Entries from a leader, pipelined.
    Append,
    /// Heartbeats of a leader.
    Heartbeat,
    /// One vote, pre-vote or leadership transfer.
    Call,
    /// One snapshot.
    Snapshot,
    /// A leader's [probes](super::probes).
    Probe,
}

/// Connections to the other members of a group.
pub(crate) trait MemberConnections: fmt::Debug + Send + Sync + 'static {
    /// Opens a stream to exactly that member incarnation, and writes the stream header (group,
    /// charter id, from, to, purpose).
    fn open(
        &self,
        to: MemberId,
        purpose: Purpose,
    ) -> BoxFuture<'static, Result<(SendHalf, RecvHalf), OpenStreamError>>;

    /// The smoothed round-trip time to the member, if known.
    fn rtt(&self, to: MemberId) -> Option<Duration>;

    /// When a message last arrived from the member's node, if there is a connection.
    fn last_contact(&self, from: MemberId) -> Option<Instant>;

    /// Whether the member's node has answered a ping over QUIC `within` this time. Frequent calls keep the pings going.
    fn answers_pings(&self, member: MemberId, within: Duration) -> bool;
}

/// Why a stream to a member could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum OpenStreamError {
    /// Needs no action: the member is retried for as long as it is in the group.
    #[error("there is no connection to this incarnation of the member")]
    Down,
    /// The connection broke while the stream was opened.
    #[error(transparent)]
    Link(#[from] LinkError),
}
