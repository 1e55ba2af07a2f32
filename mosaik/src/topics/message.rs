//! The requests that a member answers beside the log. Each answer is a `Result` with a [`Failure`].

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use mosaik_base::id::MemberId;
use mosaik_streams::Key;
use serde::{Deserialize, Serialize};

use super::{
    error::ReadError,
    proto::{
        exchange::Call,
        orders::{JobState, QueueOrder},
    },
    state::{
        block::Layout,
        delayed::{DelayedId, Slot},
        log::SegmentId,
        position::TopicPosition,
    },
};
use crate::outbox::OutboxMark;

/// A member answers after this time, even if the awaited message or file has not come.
pub(super) const LONG_POLL: Duration = Duration::from_secs(5);
/// The interval of a named consumer's heartbeats.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns a [`Page`].
    Read(Read),
    /// Waits until the member has synced the first of these segments, and returns [`Synced`].
    Synced(Vec<SegmentId>),
    /// Returns the verified file as `Option<Bytes>`.
    Fetch(SegmentId),
    /// Verifies and stores a file for a restore. Returns `()`.
    Put(SegmentId, Bytes),
    /// Reads the file from the disk again. Returns whether it is there and sound.
    Verify(SegmentId),
    /// Returns the member's [`Holdings`].
    Holdings,
    /// Returns a `Summary`. This request and the next two see all earlier commands.
    Summary,
    /// Returns a map from each released segment to whether the member holds it.
    Segments,
    /// Returns the `LetterPage` of a share from an offset on, or `None` for an unknown share.
    Letters(String, u64),
    /// Returns this [`Layout`] if the member's type reads it, and else that type's layout.
    Layout(Option<Layout>),
    /// Decodes payloads with the member's type, and returns a `Verdict`.
    Check(Layout, Vec<Bytes>),
    /// A call from a worker of this share, which only the leader answers.
    Queue(String, Call),
    /// Returns `()`.
    Heartbeat(Heartbeat),
    /// Makes dead letters of a share's unreadable jobs: those with these offsets, or all. Returns `Result<u64, ErrorText>`.
    Bury(String, Option<Vec<u64>>),
    /// Returns the name of each share with postponed jobs, their number, and the shortest remaining delay.
    Postponed,
    /// Returns the `Open<JobPage>` of a share, or `None` for an unknown share. Only the leader answers.
    Jobs(String, JobQuery),
    /// An order for this share, which only the leader carries out. Returns `Result<Open<QueueOutcome>, ErrorText>`.
    Order(String, QueueOrder),
    /// Returns an `Open<DelayedPage>`.
    Delayed(DelayedQuery),
    /// Returns whether an operator has removed this share, and no worker has created it again. Sees all earlier commands.
    IsRemoved(String),
}

/// Selects up to `limit` open jobs with offsets from `first` to `last`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct JobQuery {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) state: Option<JobState>,
    pub(crate) limit: u32,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum DelayedQuery {
    One(DelayedId),
    /// The messages after this slot, or from the first on.
    After(Option<Slot>),
}

/// Tells the leader that a named consumer runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) name: String,
    pub(crate) holder: u64,
    /// The last offset that the application has taken or passed, or 0 before its first page.
    pub(crate) offset: u64,
    pub(crate) blocker: Option<Blocker>,
    /// Whether the consumer has been dropped.
    pub(crate) is_last: bool,
}

/// The error at which a consumer has stopped, without its text, which can hold the application's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Blocker {
    /// The offset of the message.
    Unreadable(u64),
    Gap,
    MissingSegment,
    OtherHistory,
}

impl Blocker {
    /// Returns `None` for an error that leaves the consumer without its name.
    pub(crate) fn of(error: &ReadError) -> Option<Self> {
        match error {
            ReadError::Unreadable { position, .. } => Some(Self::Unreadable(position.offset)),
            ReadError::Dropped { .. } | ReadError::Lost { .. } => Some(Self::Gap),
            ReadError::Missing { .. } => Some(Self::MissingSegment),
            ReadError::OtherHistory => Some(Self::OtherHistory),
            ReadError::Replaced | ReadError::Refused(_) | ReadError::Closed => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// Another member, or a later attempt, may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Failure {
    pub(crate) fn unavailable(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(crate) start: Start,
    /// If set, a member of another charter does not answer.
    pub(crate) charter: Option<[u8; 16]>,
    pub(crate) keys: Option<BTreeSet<Key>>,
    /// The name of the consumer, and its number as the holder.
    pub(crate) holder: Option<(String, u64)>,
    /// The ids of the layouts that the reader has.
    pub(crate) layouts: Vec<u64>,
    /// Whether to wait for a message.
    pub(crate) waits: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Start {
    #[default]
    Oldest,
    Latest,
    After(TopicPosition),
    /// After this offset, in whichever history.
    AfterOffset(u64),
    /// In milliseconds since 1970.
    Since(u64),
    /// After a mark of an outbox in the named group.
    Mark(String, OutboxMark),
}

impl Start {
    pub(crate) fn since(time: SystemTime) -> Self {
        let age = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::Since(age.as_millis().try_into().unwrap_or(u64::MAX))
    }
}

/// The selected messages between two positions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) after: TopicPosition,
    pub(crate) through: TopicPosition,
    /// The last offset of the topic.
    pub(crate) end: u64,
    /// The layouts that the reader lacked. If there are any, the layout of the topic's newest message follows them.
    pub(crate) layouts: Vec<Layout>,
    pub(crate) runs: Vec<Run>,
}

/// Consecutive messages of one block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) first: TopicPosition,
    pub(crate) time: u64,
    pub(crate) layout: u64,
    pub(crate) records: Bytes,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Synced {
    pub(crate) member: Option<MemberId>,
    /// The number of the asked segments that the member has, from the first on.
    pub(crate) count: usize,
    pub(crate) trouble: Option<String>,
}

/// How the files of one member compare with the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holdings {
    /// Whether the member has caught up since its start, and has each released segment that any member still has.
    pub(crate) is_complete: bool,
    /// The number of released segments that the member lacks.
    pub(crate) missing: usize,
    /// The missing segments that all other members lack too.
    pub(crate) nowhere: BTreeSet<SegmentId>,
    /// Why the member cannot write segments.
    pub(crate) trouble: Option<String>,
    /// The number of files that were damaged or have vanished since the member's start.
    pub(crate) damaged: u64,
    /// The number of files in the topic's directory that the manifest does not list.
    pub(crate) foreign: usize,
}
