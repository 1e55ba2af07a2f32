//! The orders that the driver gives to a node, and the entries that a node writes to the journal.
//!
//! Both travel as lines of JSON, so they do not depend on the library under test.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The name of the network.
pub(crate) const NETWORK: &str = "mixed";
/// The environment variable that turns the node's program into the `mosaik` CLI of its build.
pub(crate) const AS_CLI: &str = "MIXED_AS_CLI";
/// The file in the trial's folder to which all nodes append their entries.
pub(crate) const JOURNAL: &str = "journal";
/// The name of the durable topic's group.
pub(crate) const TOPIC_GROUP: &str = "topic:parcels";
/// The time after which the topic's format level rises by itself. It is so short that a rollback works only under a hold.
pub(crate) const UPGRADE_AFTER: Duration = Duration::from_secs(2);

/// The parts of the application that a process runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// It joins all groups, and writes to all features.
    All,
    /// It joins only the durable topic and writes nothing. Its only order is [`Order::ReadTopic`].
    Topic,
}

/// What the driver expects of a process's replica of the topic. The process confirms its start once that has happened.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Replica {
    /// It comes online, together with the replicas of the other nodes.
    Serves,
    /// It stops, because the process's build does not know the topic's format level.
    Stops,
    /// It founds an empty topic without other nodes, and comes online.
    FoundsAlone,
}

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
    /// Read the topic from its first message, and write the result to the journal.
    ReadTopic,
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
    /// The process's replica of the topic has stopped, and gives this reason.
    ReplicaStopped(String),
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
    /// The messages that the process has read for [`Order::ReadTopic`], in their order.
    TopicRead(Vec<WriteId>),
}
