//! The messages between a queue's worker and the topic's leader.
//!
//! A worker sends one [`Report`] at a time. The [`Answer`] brings jobs, and names the last report that a commit has followed. That
//! commit has stored the report's results, and proves that the leader still led. So it grants a lease from the report's own time.
//!
//! On a slow link, an answer with large jobs can take longer than a lease. Meanwhile the worker gets its leases with
//! [`Call::Renew`], on another line.
//!
//! A job leaves a worker only by that worker's word, or when the worker is removed from the stored register after a silence of
//! [`LEASE`]. A new leader delivers nothing until each registered worker has greeted it, or is removed.
//!
//! See C. Gray, D. Cheriton, *Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency*.

use std::{num::NonZeroU64, time::Duration};

use serde::{Deserialize, Serialize};

use crate::topics::state::{position::TopicPosition, share::StoredJob};

/// Outlasts an election. Leaders and workers must agree on this time.
pub(crate) const LEASE: Duration = Duration::from_secs(8);
/// The leader answers [`Call::Bell`] within this time.
pub(crate) const BELL_POLL: Duration = Duration::from_secs(2);

/// A short digest of a key. Keys with equal digests only wait for each other.
pub(crate) type Lane = NonZeroU64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Returns the [`Turn`].
    Turn,
    /// Returns an [`Answer`], or `None` if the worker is no longer registered, and then the topic's last position.
    Report {
        turn: u64,
        report: Report,
        /// Set if the worker runs the jobs of each key one after another. It should then hold at most this many jobs of one
        /// key, because further jobs would only take the room of other keys.
        per_key: Option<u32>,
    },
    /// Waits for jobs, and returns whether a report would get some.
    Bell { turn: u64, worker: u64 },
    /// Returns whether the topic still has the messages up to this position.
    Continues(TopicPosition),
    /// Waits for a commit. Returns whether that commit grants a lease from the time of this call.
    Renew { turn: u64, worker: u64 },
}

/// One leader's time at one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turn {
    /// A random number. Each call names it, so that no delayed report counts in a later turn.
    pub(crate) id: u64,
    pub(crate) history: History,
}

/// The topic's charter and the share's id. In another history, an offset may stand for another job.
pub(crate) type History = ([u8; 16], u64);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) worker: u64,
    /// The worker's time, which rises with each report.
    pub(crate) stamp: Duration,
    pub(crate) greeting: Option<Greeting>,
    /// With a greeting, all ends that may not be stored. Otherwise, the ends since the last report.
    pub(crate) ends: Vec<(Try, End)>,
    pub(crate) demand: Demand,
    /// Whether the application has a job within its time-out.
    pub(crate) is_running: bool,
    /// Whether the answer waits for a commit.
    pub(crate) waits: bool,
    pub(crate) is_leaving: bool,
}

impl Report {
    /// Drops the tries of jobs that a topic with this last offset lacks. They would stand for later jobs, or for the leader's notes.
    pub(crate) fn confine(&mut self, last: u64) {
        let exists = |job: &Try| (1..=last).contains(&job.offset);
        self.ends.retain(|(job, _)| exists(job));
        if let Some(greeting) = &mut self.greeting {
            greeting.running.retain(exists);
        }
    }
}

/// Begins each connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Greeting {
    /// Whether the worker has never had an answer under its id.
    pub(crate) is_new: bool,
    pub(crate) tries: u32,
    /// The worker has given up all other jobs.
    pub(crate) running: Vec<Try>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// The most jobs that the worker holds. Zero while its application takes none.
    pub(crate) limit: u32,
    /// Whether the worker has no room for further payloads.
    pub(crate) is_sated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Try {
    pub(crate) offset: u64,
    pub(crate) lane: Option<Lane>,
    /// The failures before this try. So a repeated end counts once.
    pub(crate) failures: u32,
}

impl Try {
    pub(crate) fn of(job: &StoredJob, failures: u32) -> Self {
        Self {
            offset: job.offset,
            lane: job.key.map(|key| Lane::MIN.saturating_add(key.short())),
            failures,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum End {
    Done,
    /// The application has acknowledged a try that had ended. This ends no later try.
    DoneLate,
    /// The job goes back without blame.
    Returned,
    Unreadable,
    /// The next try follows after this delay, at another worker if possible.
    Failed(Duration),
    /// The application has asked for this delay.
    Postponed(Duration),
    Dead {
        failures: u32,
        reason: String,
    },
    /// Like `Postponed`, without using up the try.
    Snoozed(Duration),
    /// Like `Failed`, with the text of the application's error.
    Errored(Duration, String),
    /// The job's last try has ended in a batch, where another job may have been the cause. The job must run again, alone.
    Suspected,
}

impl End {
    /// For an end that delays its job: the job's failures afterwards, and the delay.
    pub(super) fn retry(&self, job: Try) -> Option<(u32, Duration)> {
        match *self {
            Self::Failed(delay) | Self::Errored(delay, _) | Self::Postponed(delay) => {
                Some((job.failures.saturating_add(1), delay))
            }
            Self::Snoozed(delay) => Some((job.failures, delay)),
            _ => None,
        }
    }

    pub(super) fn is_ack(&self) -> bool {
        matches!(self, Self::Done | Self::DoneLate)
    }

    /// Whether the job must run again before the later jobs of its key.
    pub(super) fn is_setback(&self) -> bool {
        !matches!(self, Self::Done | Self::DoneLate | Self::Dead { .. })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The stamp of the last report that a commit has followed.
    pub(crate) stored: Duration,
    /// Each job with its failures.
    pub(crate) jobs: Vec<(StoredJob, u32)>,
    pub(crate) has_more: bool,
    /// Whether a worker waits for jobs, and has none.
    pub(crate) has_idle_worker: bool,
}

impl Answer {
    pub(crate) fn payload_bytes(&self) -> usize {
        self.jobs.iter().map(|(job, _)| job.payload.len()).sum()
    }
}
