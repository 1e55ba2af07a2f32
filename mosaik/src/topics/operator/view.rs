//! The arguments and results of an operator's calls. Each range holds the offsets of one segment.

use std::{fmt::Display, ops::RangeInclusive, time::SystemTime};

use mosaik_base::{compact::Order as _, id::PeerId};
use serde::{Serialize, Serializer};

use crate::topics::{
    message::{Holdings, Start},
    state::{limits::Limits, log::SegmentId, position::TopicPosition},
    summary::Summary,
};

/// The state of a topic at one moment.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TopicView {
    /// The topic's name.
    pub topic: String,
    /// The position before the oldest message.
    #[serde(serialize_with = "as_text")]
    pub start: TopicPosition,
    /// The position of the newest message.
    #[serde(serialize_with = "as_text")]
    pub end: TopicPosition,
    /// The number of messages between both, including lost messages.
    pub datums: u64,
    /// The size that counts towards `retain_bytes`.
    pub bytes: u64,
    /// The number of sealed segments.
    pub segments: usize,
    /// The offsets of each segment whose loss was accepted.
    pub lost: Vec<RangeInclusive<u64>>,
    /// Why no majority can write segments.
    pub stall: Option<String>,
    /// The limits in force.
    pub limits: TopicLimits,
    /// The number of delayed messages that wait for their time.
    pub delayed: u64,
    /// The size of those messages.
    pub delayed_bytes: u64,
    /// The named consumers.
    pub consumers: Vec<ConsumerView>,
    /// The shares.
    pub shares: Vec<ShareView>,
    /// The stored schemas. The schema of the newest message comes last.
    pub schemas: Vec<SchemaView>,
}

/// The limits of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TopicLimits {
    /// The time for which messages are kept. `u64::MAX` stands for no limit.
    pub retain_millis: u64,
    /// The most bytes that each member keeps, from 64 KiB to 1 TiB.
    pub retain_bytes: u64,
    /// The least time for which a key of `send_once` is known.
    pub remember_millis: u64,
    /// Whether retention waits for named consumers and shares.
    pub keeps_unread: bool,
}

/// A named consumer.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ConsumerView {
    /// The consumer's name.
    pub name: String,
    /// The committed position.
    #[serde(serialize_with = "as_text")]
    pub position: TopicPosition,
    /// The number of later messages, of any key.
    pub lag: u64,
}

/// A share of workers.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ShareView {
    /// The share's name.
    pub name: String,
    /// The number of unfinished jobs, including dead letters that are queued again.
    pub open: u64,
    /// The number of the other dead letters.
    pub dead_letters: usize,
    /// The number of jobs that were dropped or lost while they were open.
    pub missed: u64,
    /// Whether the share has too many dead letters to take new jobs.
    pub is_paused: bool,
    /// Whether an operator has paused the share.
    pub is_paused_by_operator: bool,
}

/// A type in which messages were stored.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SchemaView {
    /// The offset of its last message.
    pub last_offset: u64,
    /// Whether its messages have keys.
    pub has_key: bool,
    /// The type's definition, or why this version cannot read it.
    pub definition: String,
}

/// A node that stores a topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct MemberView<T> {
    /// The node.
    #[serde(serialize_with = "as_text")]
    pub peer: PeerId,
    /// Whether the member is a voter rather than a learner.
    pub is_voter: bool,
    /// The member's answer.
    #[serde(flatten)]
    pub answer: Option<T>,
    /// Why there is no answer.
    pub error: Option<String>,
}

/// A member's record of its files.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct MemberFiles {
    /// Whether the member has caught up, and has each segment that any member still has.
    pub is_complete: bool,
    /// The number of segments that the member lacks.
    pub missing: usize,
    /// The offsets of each segment that all other members lack too.
    pub nowhere: Vec<RangeInclusive<u64>>,
    /// The number of files that were damaged or have vanished since the member's start.
    pub damaged: u64,
    /// The number of files in the topic's directory that do not belong to the topic.
    pub foreign: usize,
    /// Why the member cannot write segments.
    pub trouble: Option<String>,
}

/// The result of reading a member's files again.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct FileCheck {
    /// The number of sound files.
    pub sound: usize,
    /// The offsets of each segment whose file is damaged or absent.
    pub bad: Vec<RangeInclusive<u64>>,
}

/// A job that workers have given up.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The offset of the message.
    pub offset: u64,
    /// The number of failed tries.
    pub failures: u32,
    /// Why the job was given up.
    pub reason: String,
    /// When the job was given up, in milliseconds since 1970.
    pub time_ms: u64,
    /// The message. If its schema does not describe it, `{"undecoded": …}` holds its bytes in hexadecimal.
    pub value: serde_json::Value,
}

/// The place at which a consumer continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Place {
    /// Before the oldest message.
    Oldest,
    /// After the newest message.
    Latest,
    /// After this message.
    After(TopicPosition),
    /// After the message with this offset, in whichever history.
    AfterOffset(u64),
    /// Before the first message that was stored at this time or later.
    Since(SystemTime),
}

/// Why an operator's call has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperatorError {
    /// The topic has not answered in time. Try again.
    #[error("the topic does not answer: {0}")]
    Unavailable(String),
    /// The order was sent, but its answer is missing.
    #[error("the order may have taken effect, so check before you repeat it: {0}")]
    InDoubt(String),
    /// The key or the call does not fit the topic.
    #[error("{0}")]
    Refused(String),
}

impl TopicView {
    pub(super) fn new(topic: &str, summary: Summary) -> Self {
        let Summary { start, end, .. } = summary;
        let consumers = summary
            .consumers
            .into_iter()
            .map(|(name, position)| ConsumerView {
                name,
                position,
                lag: end.offset.saturating_sub(position.offset),
            });
        let shares = summary.shares.into_iter().map(|share| ShareView {
            name: share.name,
            open: share.open,
            dead_letters: share.dead_letters,
            missed: share.missed,
            is_paused: share.is_paused,
            is_paused_by_operator: share.is_paused_by_operator,
        });
        let schemas = summary.layouts.iter().map(|(layout, last)| SchemaView {
            last_offset: *last,
            has_key: layout.has_key,
            definition: layout
                .decode()
                .map_or_else(|why| why, |full| full.schema.to_string().into())
                .into(),
        });
        let mut schemas: Vec<_> = schemas.collect();
        schemas.order_by_key(|view| (view.last_offset, view.has_key, view.definition.clone()));
        Self {
            topic: topic.into(),
            start,
            end,
            datums: end.offset.saturating_sub(start.offset),
            bytes: summary.bytes,
            segments: summary.segments,
            lost: offsets(&summary.lost),
            stall: summary.stall,
            limits: TopicLimits {
                retain_millis: summary.limits.retain_millis,
                retain_bytes: summary.limits.retain_bytes,
                remember_millis: summary.limits.remember_millis,
                keeps_unread: summary.limits.keeps_unread,
            },
            delayed: summary.delayed.count,
            delayed_bytes: summary.delayed.bytes,
            consumers: consumers.collect(),
            shares: shares.collect(),
            schemas,
        }
    }
}

impl TopicLimits {
    pub(super) fn stored(self) -> Limits {
        Limits {
            retain_millis: self.retain_millis,
            retain_bytes: self.retain_bytes,
            remember_millis: self.remember_millis,
            keeps_unread: self.keeps_unread,
        }
    }
}

impl MemberFiles {
    pub(super) fn new(holdings: Holdings) -> Self {
        Self {
            is_complete: holdings.is_complete,
            missing: holdings.missing,
            nowhere: offsets(&holdings.nowhere),
            damaged: holdings.damaged,
            foreign: holdings.foreign,
            trouble: holdings.trouble,
        }
    }
}

impl Place {
    pub(super) fn start(self) -> Start {
        match self {
            Self::Oldest => Start::Oldest,
            Self::Latest => Start::Latest,
            Self::After(position) => Start::After(position),
            Self::AfterOffset(offset) => Start::AfterOffset(offset),
            Self::Since(time) => Start::since(time),
        }
    }
}

pub(super) fn offsets<'a>(
    ids: impl IntoIterator<Item = &'a SegmentId>,
) -> Vec<RangeInclusive<u64>> {
    ids.into_iter().map(|id| id.first..=id.end.offset).collect()
}

pub(super) fn as_text<S: Serializer>(
    value: &impl Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// The jobs of a share that wait for the time of their next try.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PostponedJobs {
    /// The name of the share.
    pub share: String,
    /// The number of jobs.
    pub jobs: u64,
    /// The time until the first of them is due.
    pub due_in_millis: u64,
}
