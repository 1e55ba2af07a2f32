//! The status of a durable topic.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{health::Severity, stall::Stall, suggestion::suggest};

/// A durable topic, as one of its members sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    /// The topic's name.
    pub name: String,
    /// The offset of the oldest message. Exceeds `last` if the topic is empty.
    pub first: u64,
    /// The offset of the latest message.
    pub last: u64,
    /// The size of the retained messages, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that the slowest named consumer or share still needs.
    pub needed_bytes: u64,
    /// The limit of `bytes`.
    pub retain_bytes: u64,
    /// The time for which messages are kept, in milliseconds.
    pub retain_millis: u64,
    /// Whether retention drops messages that a named consumer or a share still needs.
    pub drops_oldest: bool,
    /// The options for which this node's program declares less than the topic has. Only an operator lowers a limit.
    pub declared_lower: Vec<String>,
    /// The number of segments.
    pub segments: u64,
    /// Whether the topic has refused the latest messages, and still has no room for them.
    pub is_full: bool,
    /// Why no majority can write segments. The topic then refuses messages.
    pub stall: Option<String>,
    /// Why producers have to wait.
    pub throttle: Option<String>,
    /// The number of delayed messages that wait for their time.
    pub delayed: u64,
    /// The size of those messages, in bytes.
    pub delayed_bytes: u64,
    /// Whether the topic has refused the latest delayed message at `max_delayed` or `max_delayed_bytes`, and none has left since.
    pub is_full_of_delayed: bool,
    /// The number of delayed messages that have been due for over 5 seconds, but could not be appended.
    pub overdue: u64,
    /// The number of named consumers.
    pub consumers: u64,
    /// All shares, and the 32 named consumers that are stalled or furthest behind. The reader that needs the oldest message comes first.
    pub readers: Vec<TopicReader>,
    /// This member's files.
    pub files: TopicFiles,
    /// The declared queues that do not exist, until `insight` has made problems of them.
    #[serde(skip)]
    #[doc(hidden)]
    pub absent_queues: Vec<(String, QueueAbsence)>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// Why a declared queue does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueAbsence {
    NoRoom,
    Removed,
}

/// A named consumer or a share of a durable topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicReader {
    /// The name of the consumer or the share.
    pub name: String,
    /// Whether the reader is a share.
    pub is_share: bool,
    /// The reader needs no message up to this offset.
    pub offset: u64,
    /// The number of messages that a consumer has not committed, or of a share's open jobs.
    pub backlog: u64,
    /// Whether the reader still needs over half of `retain_bytes`.
    pub lags_by_bytes: bool,
    /// Whether the reader needs a message that is older than `retain`, or than half of `retain` if the topic drops the oldest.
    pub lags_by_age: bool,
    /// The number of messages in a consumer's backlog that are gone, or of all jobs that a share has missed.
    pub missed: u64,
    /// Whether a share has missed a job within the last hour.
    pub has_missed_lately: bool,
    /// The number of a share's dead letters that are not queued again.
    pub dead_letters: u64,
    /// Whether a share takes no new jobs, because it has too many dead letters.
    pub is_paused: bool,
    /// Whether an operator has paused a share.
    pub is_paused_by_operator: bool,
    /// The number of a share's jobs among which the leader searches for one that kills its workers. Only the leader knows it.
    pub suspects: u64,
    /// The number of a share's connected workers. Only the leader knows it.
    pub workers: Option<usize>,
    /// Whether the reader is connected and has due work, but makes no progress. Only the leader knows it, and its health has the cause.
    pub is_stalled: bool,
    /// The cause, until `insight` has made a problem of it.
    #[serde(skip)]
    #[doc(hidden)]
    pub stall: Option<Stall>,
    #[serde(skip)]
    #[doc(hidden)]
    pub attendance: Attendance,
    /// On the leader, the severity of the reader's most urgent problem.
    pub severity: Option<Severity>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

/// The leader's facts about the workers of a share, until `insight` has made problems of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attendance {
    /// Whether no worker is connected or expected.
    pub is_deserted: bool,
    pub failing_workers: usize,
    /// The keys whose first job keeps failing, and the jobs behind those jobs.
    pub failing_keys: u64,
    pub blocked: u64,
}

/// The segment files of a durable topic on one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicFiles {
    /// Whether the member has caught up, and has each segment that any member still has.
    pub is_complete: bool,
    /// The number of segments that the member lacks.
    pub missing: u64,
    /// The number of the missing segments that all other members lack too.
    pub nowhere: u64,
    /// The number of files that were damaged or have vanished since the member's start.
    pub damaged: u64,
    /// The number of files in the topic's directory that are no segments of the topic.
    pub foreign: u64,
    /// Why the member cannot write segments.
    pub trouble: Option<String>,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl TopicStatus {
    /// The lines for `explain()`.
    #[doc(hidden)]
    pub fn explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            first,
            last,
            bytes,
            retain_bytes,
            segments,
            files,
            ..
        } = self;
        match first > last {
            true => writeln!(f, "  holds no message; the next has offset {first}")?,
            false => writeln!(
                f,
                "  holds offsets {first} to {last}: {bytes} of {retain_bytes} bytes, {segments} segment(s)"
            )?,
        }
        if self.delayed > 0 {
            writeln!(f, "  {} delayed message(s) wait", self.delayed)?;
        }
        if self.is_full_of_delayed {
            writeln!(f, "  takes no delayed messages: too many wait")?;
        }
        let full = self.is_full.then_some("the topic is full");
        for why in [full, self.stall.as_deref(), self.throttle.as_deref()]
            .into_iter()
            .flatten()
        {
            writeln!(f, "  takes no messages: {why}")?;
        }
        for option in &self.declared_lower {
            let limits = match option.as_str() {
                "retain_bytes" => suggest("topic limits --retain-bytes SIZE {}", &[&self.name]),
                "remember" => suggest("topic limits --remember TIME {}", &[&self.name]),
                "lag" => suggest("topic limits --lag drop-oldest {}", &[&self.name]),
                _ => suggest("topic limits --retain TIME {}", &[&self.name]),
            };
            writeln!(
                f,
                "  keeps more than this program's `{option}` asks; {limits} lowers a limit"
            )?;
        }
        for reader in &self.readers {
            match reader.is_share {
                true => write!(
                    f,
                    "  {reader}: {} open job(s), {} dead letter(s)",
                    reader.backlog, reader.dead_letters
                )?,
                false => write!(f, "  {reader}: {} message(s) behind", reader.backlog)?,
            }
            writeln!(
                f,
                ", {} missed{}",
                reader.missed,
                if reader.is_paused || reader.is_paused_by_operator {
                    ", paused"
                } else {
                    ""
                }
            )?;
            if let Some(stall) = reader.stall {
                writeln!(f, "  {reader} {stall}")?;
            }
        }
        let counts = [
            (files.missing, "segment(s) are missing on this member"),
            (files.nowhere, "segment(s) are missing on all members"),
            (files.damaged, "file(s) were found damaged or gone"),
            (files.foreign, "file(s) in its directory are foreign"),
        ];
        for (count, fact) in counts.into_iter().filter(|(count, _)| *count > 0) {
            writeln!(f, "  {count} {fact}")?;
        }
        files
            .trouble
            .iter()
            .try_for_each(|why| writeln!(f, "  this member cannot write segments: {why}"))
    }
}

impl fmt::Display for TopicReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} `{}`",
            if self.is_share { "share" } else { "consumer" },
            self.name
        )
    }
}
