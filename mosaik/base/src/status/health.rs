//! Readiness, and the problems of a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{code::Code, text::escaped};
use crate::id::{IdOffsets, Labeller, Sentence, TOPIC_PREFIX};

/// Whether a node should get work, and what is wrong with it. Returned by `Network::health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Whether the node's groups are online and caught up, the program's conditions hold, and the node is neither
    /// draining nor stopping. The keys of a keyed group count only while their host starts.
    pub is_ready: bool,
    /// The faults, followed by the risks. A ready node can have both.
    pub problems: Vec<Problem>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// Something that does not work, or is at risk. The texts are for humans and may change.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// How urgent the problem is.
    pub severity: Severity,
    /// The part that has the problem.
    pub subject: Subject,
    /// The fault or the risk, in words.
    pub cause: String,
    /// The advice for an operator.
    pub remedy: String,
    /// Whether the problem makes the node not ready.
    pub blocks_readiness: bool,
    /// The alert rule that reports the problem.
    pub alert: Alert,
    /// The kind of the problem. Unlike the texts, it is stable.
    pub code: Code,
    /// Where `cause` has short ids. A cause with names has none.
    #[serde(skip_serializing_if = "IdOffsets::is_empty")]
    #[doc(hidden)]
    pub id_offsets: IdOffsets,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The alert rule of the book that reports a [`Problem`]. The rule's name is `Mosaik`, followed by the variant's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Alert {
    /// A node cannot use a group.
    GroupOffline,
    /// A member is offline only because it has yet to catch up.
    MemberLags,
    /// A group survives no further failure.
    NoVoterToSpare,
    /// A group lacks a voter, but survives a further failure.
    VoterMissing,
    /// A group has lost acknowledged commands.
    CommandsLost,
    /// The replicas of a group differ, or have differed.
    ReplicasDiffer,
    /// A leader task or a lock task keeps failing.
    TaskFails,
    /// A node cannot use the logs on its disk.
    DiskFailed,
    /// A disk has little room left.
    DiskNearlyFull,
    /// A consumer has no producer.
    NoProducer,
    /// A producer waits for consumers.
    NoConsumer,
    /// A consumer does not catch up.
    ConsumerLags,
    /// A share has abandoned jobs.
    JobsAbandoned,
    /// A past event has left work for an operator.
    Incident,
    /// An outbox waits or is blocked until an operator acts.
    OutboxStuck,
    /// The receiver of an outbox takes no messages, its effect fails, or a restore holds it.
    OutboxDown,
    /// The oldest message of an outbox is late.
    OutboxLags,
    /// A group refuses commands, because its outboxes are full.
    OutboxFull,
    /// A durable topic refuses messages.
    TopicFull,
    /// A named consumer or a share of a durable topic is far behind.
    TopicLags,
    /// A durable topic lacks messages that a reader needs.
    DatumsLost,
    /// A member of a durable topic lacks segments, or cannot write them.
    SegmentsMissing,
    /// A durable share has dead letters.
    DeadLetters,
    /// A durable share is paused, or has jobs but no worker.
    ShareStuck,
    /// A keyed group needs an operator, for example because all hosts of a key are gone.
    KeysStuck,
    /// A named consumer or a queue is connected and has due work, but makes no progress.
    ReaderStalled,
    /// The problem has no rule of its own, so `MosaikFault` or `MosaikRisk` reports it.
    #[default]
    #[serde(other)]
    General,
}

/// How urgent a [`Problem`] is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// The subject does not work, or has given wrong results.
    Fault,
    /// The subject works, but is slow or could fail soon.
    #[default]
    #[serde(other)]
    Risk,
}

/// The part of a network that has a [`Problem`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Subject {
    /// The kind of thing that has the name.
    pub kind: Kind,
    /// The name of the group, topic, service or node.
    pub name: String,
}

/// The kind of a [`Subject`].
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// A group, a store or a collection.
    Group,
    /// A topic, or one of its shares.
    Topic,
    /// A service.
    Service,
    /// A node as a whole.
    #[default]
    #[serde(other)]
    Node,
}

impl Subject {
    #[doc(hidden)]
    pub fn new(kind: Kind, name: &str) -> Self {
        Self {
            kind,
            name: name.into(),
        }
    }

    /// The name that `mosaik topic` takes, given that this is the group of a durable topic.
    #[doc(hidden)]
    pub fn topic(&self) -> &str {
        self.name.strip_prefix(TOPIC_PREFIX).unwrap_or(&self.name)
    }

    #[doc(hidden)]
    pub fn fault(&self, code: Code, cause: impl Into<Sentence>, remedy: &str) -> Problem {
        Problem {
            severity: Severity::Fault,
            ..self.risk(code, cause, remedy)
        }
    }

    #[doc(hidden)]
    pub fn risk(&self, code: Code, cause: impl Into<Sentence>, remedy: &str) -> Problem {
        let cause: Sentence = cause.into();
        Problem {
            severity: Severity::Risk,
            subject: self.clone(),
            cause: cause.text,
            id_offsets: IdOffsets(cause.id_offsets),
            remedy: remedy.into(),
            blocks_readiness: false,
            alert: Alert::General,
            code,
            non_exhaustive: (),
        }
    }
}

impl Problem {
    #[doc(hidden)]
    pub fn sentence(&self) -> Sentence {
        Sentence::from_fields(&self.cause, &self.id_offsets.0)
    }

    #[doc(hidden)]
    pub fn name_peers(&mut self, label: Labeller<'_>) {
        self.cause = self.sentence().render(label);
        self.id_offsets = IdOffsets::default();
    }

    /// Gives the problem to a rule of its own.
    #[doc(hidden)]
    pub fn raising(self, alert: Alert) -> Self {
        Self { alert, ..self }
    }

    /// Makes the node not ready.
    #[doc(hidden)]
    pub fn blocking(self) -> Self {
        Self {
            blocks_readiness: true,
            ..self
        }
    }
}

impl Health {
    #[doc(hidden)]
    pub fn raises(&self, alert: Alert) -> bool {
        self.problems.iter().any(|problem| problem.alert == alert)
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", if self.is_ready { "ready" } else { "not ready" })?;
        (self.problems.iter()).try_for_each(|problem| writeln!(f, "{problem}"))
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = format!(
            "{}: {}: {}; {}",
            self.severity, self.subject, self.cause, self.remedy
        );
        f.write_str(&escaped(&line))
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Fault => "fault",
            Self::Risk => "risk",
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind, self.name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Group => "group",
            Self::Topic => "topic",
            Self::Service => "service",
            Self::Node => "node",
        })
    }
}
