//! The orders that the driver gives to a node, and the entries that a node writes to the journal.
//!
//! Both travel as lines of JSON, so they do not depend on the library under test.

use serde::{Deserialize, Serialize};

/// The name of the network.
pub(crate) const NETWORK: &str = "mixed";
/// The environment variable that turns the node's program into the `mosaik` CLI of its build.
pub(crate) const AS_CLI: &str = "MIXED_AS_CLI";
/// The file in the trial's folder to which all nodes append their entries.
pub(crate) const JOURNAL: &str = "journal";

/// A line on a node's standard input. The node prints a line when it has carried the order out, and shuts down when its
/// input ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Become the leader of the group that has the outbox.
    LeadLedger,
    /// Become the leader of all other groups, including the receiver of the outbox.
    LeadOthers,
    /// Finish the calls in flight, and make no further ones.
    EndLoad,
    /// Write the content of each replicated feature to the journal.
    Report,
}

/// A part of mosaik that the nodes write to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Feature {
    Group,
    Store,
    Stream,
    Service,
    Queue,
    Outbox,
    Key,
}

/// A step that a write takes from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Hop {
    /// From the caller to the leader.
    Group,
    /// From the caller to the leader.
    Store,
    /// From the producer to a consumer.
    Stream,
    /// From the client to a server.
    Service,
    /// From the producer to the topic's leader.
    QueueSend,
    /// From the topic's leader to a worker.
    QueueJob,
    /// From the leader of the sending group to the leader of the receiving group.
    Outbox,
    /// From the caller to the key's leader.
    Key,
}

/// Identifies a write among all writes to its feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct WriteId {
    /// The writing process. Each start of a node gets the next number.
    pub(crate) process: u32,
    /// Counts the writes of this process to the feature, from 0.
    pub(crate) sequence: u64,
}

/// A line of the journal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) process: u32,
    pub(crate) event: Event,
}

/// Something that has happened in a process. Nodes are named by their peer ids.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The node runs. `version` comes from the library that is linked into the process.
    Started { peer: String, version: String },
    /// A write has returned `Ok`.
    Acknowledged(Feature, WriteId),
    /// A consumer, a handler or a worker of this process has got a write.
    Received(Feature, WriteId),
    /// A write has completed a hop.
    Travelled { hop: Hop, from: String, to: String },
    /// A call has returned an error, or the consumer has missed messages.
    Failed(Feature, String),
    /// The process has made its last write, and has flushed its stream.
    LoadEnded,
    /// The process begins to shut down.
    Stopping,
    /// The writes that a replicated feature holds, in their order.
    Holds(Feature, Vec<WriteId>),
}
