//! The status of a node and of its handles.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{Health, Latency, Severity, outbox::OutboxStatus, peer_text, topic::TopicStatus};
use crate::id::{IdOffsets, PeerId, Sentence};

/// One node's report on itself, returned by `Network::status`.
///
/// Metrics, probes, the `mosaik` command and its page all show this report. It holds no message of a topic, no secret key and no token.
/// Counters count from the start of their handle. Handles are sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node's id.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// The node's name.
    pub name: String,
    /// The file name of the executable.
    pub program: String,
    /// The version of mosaik.
    pub version: String,
    /// The short form of the network's id.
    pub network: String,
    /// The node's zone.
    pub zone: Option<String>,
    /// The node's tags.
    pub tags: Vec<String>,
    /// The time since the node started, in milliseconds of its monotonic clock.
    pub uptime_ms: u64,
    /// Readiness and problems.
    pub health: Health,
    /// The number of other live peers in the catalog.
    pub peers: usize,
    /// One item for each topic that the node produces.
    pub producers: Vec<Producer>,
    /// One item for each topic that the node consumes, and for each share that it works in.
    pub consumers: Vec<Consumer>,
    /// One item for each service that the node serves.
    pub servers: Vec<Server>,
    /// One item for each service that the node calls.
    pub clients: Vec<Client>,
    /// One item for each group or store that the node holds or calls. Of a keyed group, only the hosted keys appear.
    pub groups: Vec<Group>,
    /// The commands that have panicked on this node's replicas within the last hour: at most 32, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub panics: Vec<CommandPanic>,
    /// One item for each keyed group that the node hosts or calls, with a name such as `market/*`.
    ///
    /// An item has the sums of the hosted keys, their greatest term and lag, and the voters of the weakest key.
    /// Its counters include the clients of keys, and the keys that have left the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyed: Vec<Group>,
    /// One item for each connected peer.
    pub links: Vec<Link>,
    /// The storage of a node with a data directory.
    pub disk: Option<Disk>,
    /// The known names of the members of the node's groups, and of the peers in its problems. Includes dead peers.
    #[serde(default)]
    pub names: Vec<NamedPeer>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// A peer's last known name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPeer {
    /// The peer's id.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// The peer's name.
    pub name: String,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The producers of one topic on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Producer {
    /// The topic's name.
    pub topic: String,
    /// The number of messages that the program has sent.
    pub datums: u64,
    /// The size of those messages, in bytes.
    pub bytes: u64,
    /// Why the producer lacks consumers.
    pub waits: Option<Missing>,
    /// One channel for each consumer.
    pub channels: Vec<Channel>,
    /// The topic's shares.
    pub shares: Vec<Share>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The consumers of one topic on one node, or its workers in one share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consumer {
    /// The topic's name.
    pub topic: String,
    /// The share of a worker.
    pub share: Option<String>,
    /// The number of messages received.
    pub datums: u64,
    /// The size of those messages, in bytes.
    pub bytes: u64,
    /// The number of messages that producers have skipped for these consumers.
    pub missed: u64,
    /// Why a consumer could not decode a message, if that was its latest message or less than a minute ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undecodable: Option<String>,
    /// Why the consumer has no producer.
    pub waits: Option<Missing>,
    /// One channel for each producer and handle.
    pub channels: Vec<Channel>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl Consumer {
    /// A consumer lags once it has not caught up for this many milliseconds.
    #[doc(hidden)]
    pub const LAGGING_MS: u64 = 5_000;

    /// A worker never lags, because a busy worker always holds some jobs.
    #[doc(hidden)]
    pub fn lags(&self) -> bool {
        self.share.is_none()
            && self
                .channels
                .iter()
                .any(|channel| channel.behind_ms >= Self::LAGGING_MS)
    }
}

/// One subscription, as one of its ends sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    /// The node at the other end.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// Whether messages can flow.
    pub is_connected: bool,
    /// Why no messages can flow, unless the channel is only connecting for the first time.
    pub missing: Option<Missing>,
    /// The number of messages since the channel connected.
    pub datums: u64,
    /// At a producer, the unacknowledged messages. At a consumer, the bytes that the program has not read.
    pub lag: u64,
    /// At a producer, whether this consumer has kept the producer waiting for some seconds.
    pub holds_back: bool,
    /// At a consumer, the time since the program last had read all messages, in milliseconds.
    pub behind_ms: u64,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// A share at one producer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Share {
    /// The name that the workers use.
    pub name: String,
    /// The number of connected workers.
    pub workers: usize,
    /// The number of workers that fail most of their jobs.
    pub failing_workers: usize,
    /// Whether no worker has taken jobs for the topic's `stall`.
    pub is_unattended: bool,
    /// The number of jobs that are neither acknowledged nor abandoned.
    pub open: u64,
    /// The number of jobs that were abandoned.
    pub abandoned: u64,
    /// Whether the open jobs have kept the producer waiting for some seconds.
    pub holds_back: bool,
    /// The number of keys whose jobs have failed for 2 s or more. A job without a key counts as a key.
    pub failing_keys: u64,
    /// The number of jobs that wait behind the first job of a failing key.
    pub blocked: u64,
    /// Describes the last failure of the failing key with the most jobs.
    pub failure: Option<String>,
    /// Whether the jobs of failing keys take half of the share's capacity or more, beside those in the reserve.
    pub is_full_of_failures: bool,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// Why a connection that a handle needs does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    /// The kind of cause.
    pub obstacle: Obstacle,
    /// The cause in the words of `explain()`.
    pub cause: String,
    /// With [`Obstacle::Name`], the name that another handle uses.
    pub similar: Option<String>,
    /// Where `cause` has short ids. A cause with names has none.
    #[serde(skip_serializing_if = "IdOffsets::is_empty")]
    #[doc(hidden)]
    pub id_offsets: IdOffsets,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl Missing {
    #[doc(hidden)]
    pub fn new(obstacle: Obstacle, cause: impl Into<Sentence>) -> Self {
        let cause: Sentence = cause.into();
        Self {
            obstacle,
            cause: cause.text,
            similar: None,
            id_offsets: IdOffsets(cause.id_offsets),
            non_exhaustive: (),
        }
    }

    #[doc(hidden)]
    pub fn sentence(&self) -> Sentence {
        Sentence::from_fields(&self.cause, &self.id_offsets.0)
    }
}

/// The kind of cause of a [`Missing`] connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Obstacle {
    /// No live node offers the counterpart.
    Absent,
    /// A node offers the counterpart under a similar name.
    Name,
    /// The types of the two sides do not fit.
    Type,
    /// One side lacks a ticket or a tag that the other side requires.
    Ticket,
    /// The counterpart is known, but not connected.
    Route,
    /// Any other cause.
    #[default]
    #[serde(other)]
    Other,
}

impl Obstacle {
    /// The remedy for [`Self::Type`], which is the same for groups, topics and services.
    #[doc(hidden)]
    pub const TYPE_REMEDY: &str = "deploy a program whose types fit";
}

/// The server of a service on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The service's name.
    pub service: String,
    /// The number of calls whose handlers run.
    pub running: usize,
    /// The number of calls that wait for a handler.
    pub queued: usize,
    /// The finished calls of each method.
    pub methods: Vec<Calls>,
    /// One item for each method that has recent calls or a problem.
    pub recent: Vec<Recent>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The clients of one service on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// The service's name.
    pub service: String,
    /// The connected servers.
    #[serde(with = "peer_text")]
    pub servers: Vec<PeerId>,
    /// Why no server is connected.
    pub waits: Option<Missing>,
    /// The finished calls of each method.
    pub methods: Vec<Calls>,
    /// One item for each method and server that has recent calls or a problem. Each repeat or hedge counts as a call.
    pub recent: Vec<Recent>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The last minute of one method at one server, as the server or a client sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent {
    /// The server's node.
    #[serde(with = "peer_text")]
    pub server: PeerId,
    /// The calls that have ended. An answer stream counts until its first item.
    pub calls: Calls,
    /// At a server, the number of handlers that still run 10 seconds after their deadline.
    #[serde(default)]
    pub hung: usize,
    /// The severity of the method's most urgent problem.
    pub severity: Option<Severity>,
    /// Whether the latest call has failed, within the last hour. One failure alone is no problem yet.
    #[serde(default)]
    pub has_last_failed: bool,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The finished calls of one method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Calls {
    /// The method's name.
    pub method: String,
    /// The number of calls for each outcome, such as `ok`, `busy` or `timed_out`.
    pub outcomes: BTreeMap<String, u64>,
    /// The durations of these calls.
    pub latency: Latency,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl Calls {
    /// Adds the calls of another handle.
    #[doc(hidden)]
    pub fn add(&mut self, other: &Self) {
        for (outcome, count) in &other.outcomes {
            let sum = self.outcomes.entry(outcome.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
        self.latency.add(&other.latency);
    }
}

/// A command that has panicked on a node's replica within the last hour.
///
/// The panic's message can hold the application's data, so it is only in the node's log and in the caller's error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandPanic {
    /// The name of the group or store.
    pub group: String,
    /// The name of the `#[command]` method. `None` for a store, a hand-written state machine or a message of an outbox.
    pub method: Option<String>,
    /// How often the method has panicked since the node joined the group in this process.
    pub count: u64,
    /// The time since the latest panic, in seconds.
    pub age_secs: u64,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// One node's view of a group or a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// The node's role.
    pub role: Role,
    /// Whether commands can be applied and queries answered.
    pub is_online: bool,
    /// Why the group is not online.
    pub waits: Option<Missing>,
    /// Whether the log is on disk.
    pub is_durable: bool,
    /// The leader, if the node knows it.
    #[serde(with = "peer_text")]
    pub leader: Option<PeerId>,
    /// The current term, if the node runs Raft.
    pub term: Option<u64>,
    /// The index of the last entry that the node has applied.
    pub applied: Option<u64>,
    /// The index of the last entry that the node knows to be committed.
    pub committed: Option<u64>,
    /// The number of committed entries that the node has not applied.
    pub behind: u64,
    /// Whether the node has yet to apply entries that were committed when it joined.
    pub is_catching_up: bool,
    /// Whether this member holds no state, knows of none elsewhere, and waits for the group to be founded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_founders: bool,
    /// Whether this member of a durable topic is online, but may lack segments that another member has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
    /// The voters, if the node is in the membership.
    pub voters: Vec<Voter>,
    /// How many more voters can fail before the quorum is lost. `None` without a known quorum.
    pub spare: Option<usize>,
    /// Whether a change of the membership is in flight.
    pub is_changing: bool,
    /// Whether the node's replica cannot reproduce an entry and gets no copy of the state, or leads and cannot clone it.
    pub differs: bool,
    /// The number of times that the group has switched to new types, as far as the node's replica has applied.
    pub switches: u32,
    /// The size of the entries in the log, in bytes.
    pub log_bytes: u64,
    /// The size of the latest snapshot, in bytes.
    pub snapshot_bytes: u64,
    /// The number of open sessions in this node's replica. A group has room for 65,536.
    pub sessions: u64,
    /// The number of pending timers in this node's replica.
    pub timers: u64,
    /// For each log entry by which this node has fired timers, the time from the earliest due time until the entry was applied.
    pub timer_lateness: Latency,
    /// The number of turns that leader tasks and lock tasks have begun on this node.
    pub task_turns: u64,
    /// The number of failures of those tasks.
    pub task_failures: u64,
    /// The number of those tasks that run now.
    pub running_tasks: u64,
    /// The outboxes, if this node leads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outboxes: Vec<OutboxStatus>,
    /// The durable topic that the group stores, if this node is a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicStatus>,
    /// One item for each share of that topic in which this node works.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<Consumer>,
    /// The commands that this node has sent. A batch counts once.
    pub commands: Calls,
    /// The queries that this node has sent, except for local queries.
    pub queries: Calls,
    /// Set on the items of [`Status::keyed`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<KeyCounts>,
    /// Whether the group is a key, which its name does not tell. Dynamic clients and refused handles do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub is_key: Option<bool>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The keys of one keyed group on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyCounts {
    /// The number of hosted keys.
    pub all: u64,
    /// The number of those keys that the node leads.
    pub led: u64,
    /// The number of those keys that are not online.
    pub offline: u64,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl fmt::Display for KeyCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} key{}",
            self.all,
            if self.all == 1 { "" } else { "s" }
        )?;
        match self.offline {
            0 => Ok(()),
            count => write!(f, ", {count} offline"),
        }
    }
}

/// A node's role in a [`Group`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Role {
    /// The voter that leads a working quorum.
    Leader,
    /// A member that receives the log and votes.
    Voter,
    /// A member that receives the log, but does not vote.
    Learner,
    /// A node that copies the log from outside the membership.
    Observer,
    /// A node without a replica.
    Client,
    /// The node no longer takes part.
    Ended,
    /// The node opens its log, founds the group, or waits to be admitted.
    #[default]
    #[serde(other)]
    Joining,
}

/// A voter, as a member of its group sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// The voter's node.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// Why the voter does not count towards the quorum.
    pub missing: Option<String>,
    /// The number of committed entries that the voter is not known to have. Only the leader knows it.
    pub behind: Option<u64>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The connections to one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The node at the other end.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// How the packets travel.
    pub route: Route,
    /// The round-trip time, in microseconds.
    pub rtt_micros: Option<u64>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// How the packets of a [`Link`] travel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Route {
    /// Through a relay.
    Relayed,
    /// Directly, and at least one busy stream uses TCP.
    Tcp,
    /// Directly, over QUIC.
    #[default]
    #[serde(other)]
    Direct,
}

/// The storage in a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// The size of the files in the directory, in bytes. The figure can be a minute old.
    pub used_bytes: u64,
    /// The space that the file system has left for this process, in bytes.
    pub free_bytes: u64,
    /// The size of the file system, in bytes.
    pub total_bytes: u64,
    /// The time that each commit to disk took.
    pub syncs: Latency,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}
