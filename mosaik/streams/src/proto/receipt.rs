//! The terms on which a worker joins a share, and the worker's messages about its jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::lease::Renewal;

/// The delay before a job's second try, unless the worker sets another delay.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The options of one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The maximum number of jobs that the worker holds.
    pub prefetch: u32,
    /// The time that the worker may spend on a job.
    pub timeout: Duration,
    pub tries: u32,
}

impl Terms {
    pub const DEFAULT: Self = Self {
        prefetch: 32,
        timeout: Duration::from_secs(30),
        tries: 5,
    };
}

/// A message from a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt {
    Done(u64),
    /// The application asks for jobs.
    Ready,
    /// The worker gives a job back.
    Unfinished(u64, Outcome),
    /// The worker wants no more jobs until it is ready.
    Paused(Pause),
    /// The worker still watches the time-outs of its jobs, and asks for a grant.
    Renew(Renewal),
    /// The application has acknowledged a job whose delivery has ended. This answers no later delivery.
    DoneLate(u64),
    /// The worker has no running job, and starts this suspect once the producer has confirmed this receipt.
    Starting(u64),
    /// The worker has received `Control::Revoked`.
    Revoked,
    /// The worker starts no further job of this subscription.
    Leaving,
    /// The worker has received `Control::Checkpoint`.
    Checkpoint,
    /// The worker runs the jobs of each key one after another, and cancels them when its lease ends.
    RunsHandlers(KeyLimit),
}

/// Keeps the jobs that wait for their keys from filling a worker's prefetch or window while some of its handlers are idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLimit {
    /// The maximum number of jobs of one key that the worker holds.
    pub jobs: u32,
    /// The size of the largest job that may wait for its key at the worker, in bytes.
    pub(crate) job_bytes: u64,
}

impl KeyLimit {
    /// Whether a job of `len` bytes may follow the `held` jobs of its key.
    pub fn admits(self, held: u32, len: usize) -> bool {
        held < self.jobs && len as u64 <= self.job_bytes
    }
}

/// Why a worker gives a job back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The application has not seen the job.
    Unseen,
    /// The worker cannot decode the job.
    Unreadable,
    /// The worker knows a greater fencing token than the producer's.
    Fenced,
    Dropped,
    TimedOut,
    RetryAfter(Duration),
    /// The application has ruled out another try, with this reason.
    Rejected(String),
    /// The application has postponed the job, which uses up no try.
    Snoozed(Duration),
    /// Like `Dropped`, with the text of the application's error.
    Error(String),
    /// The job's last try has ended in a batch, where another job may have been the cause. The job must run again, alone.
    Suspected,
}

impl Outcome {
    /// The outcome of a job that was behind a running or failed job of its key.
    ///
    /// A worker that keeps the key in order has not started such a job, so dropping it or letting it time out uses up no
    /// try. A poisonous job still uses up its tries, once it is the first job of its key.
    pub fn behind_earlier_job(self) -> Self {
        match self {
            Self::Dropped | Self::TimedOut => Self::Unseen,
            chosen => chosen,
        }
    }
}

/// Why a worker wants no more jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pause {
    /// A job takes unusually long.
    Busy,
    /// The application has asked for no job within its time-out.
    Hung,
    /// The worker finishes its jobs, and then leaves.
    Draining,
}
