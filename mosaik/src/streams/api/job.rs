//! A message that a worker has taken, and the ways to end its try.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    panic::RefUnwindSafe,
    sync::Arc,
    time::Duration,
};

use crate::streams::{
    consumer::{job_tracker::JobTracker, receipts::Ticket},
    proto::receipt::Outcome,
};

/// Longest reason of a rejection, in bytes.
const MAX_REASON: usize = 256;

/// A message that its worker must acknowledge. Dereferences to the message.
#[derive(Debug)]
#[must_use = "a job that is dropped without `ack` has failed, and is delivered again"]
pub struct Job<T> {
    datum: T,
    offset: Option<u64>,
    claim: Claim,
}

impl<T> Job<T> {
    pub(crate) fn new(datum: T, ticket: Ticket, tracker: Arc<JobTracker>) -> Self {
        let number = tracker.take(ticket.clone());
        let owner = Owner::JobTracker(tracker);
        let claim = Claim {
            control: JobControl { owner, number },
            failures: ticket.header.failures,
            ticket: Some(ticket),
            is_acknowledged: false,
        };
        Self {
            datum,
            offset: None,
            claim,
        }
    }

    /// Makes the job that `tries` knows by `number`.
    pub(crate) fn of_queue(
        datum: T,
        offset: u64,
        failures: u32,
        tries: Arc<dyn StoredTries>,
        number: u64,
    ) -> Self {
        let owner = Owner::Queue { tries, offset };
        let claim = Claim {
            control: JobControl { owner, number },
            failures,
            ticket: None,
            is_acknowledged: false,
        };
        Self {
            datum,
            offset: Some(offset),
            claim,
        }
    }

    /// Marks the job as done, and returns the message.
    ///
    /// The acknowledgement is sent in the background. If the connection or the worker ends first, the
    /// job may be delivered again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(job: mosaik::streams::Job<String>) -> anyhow::Result<()> {
    /// // Do the work first. If it fails, `?` drops the job, which counts as a failed try.
    /// std::fs::write("report.txt", job.as_bytes())?;
    /// job.ack();
    /// # Ok(()) }
    /// ```
    pub fn ack(mut self) -> T {
        self.acknowledge();
        self.datum
    }

    /// The number of tries that have failed. Even with 0, a worker that died may have seen the message.
    pub fn failures(&self) -> u32 {
        self.claim.failures
    }

    /// Returns a handle that prolongs or ends the job's try: `Job::control(&job).still_working()`.
    ///
    /// This is an associated function, so that it hides no method of the message.
    pub fn control(job: &Self) -> JobControl {
        job.claim.control.clone()
    }

    /// The offset of the message in its [durable topic](crate::topics), which is the same in each try. `None` in a volatile share.
    ///
    /// Call it as `Job::offset(&job)`. A method would hide a method of the message.
    pub fn offset(job: &Self) -> Option<u64> {
        job.offset
    }

    /// Replaces the envelope of a stored job with its message.
    pub(crate) fn stored<U>(job: Self, datum: U, offset: u64) -> Job<U> {
        Job {
            datum,
            offset: Some(offset),
            claim: job.claim,
        }
    }

    pub(crate) fn return_unseen(job: Self) {
        job.claim.control.end(Outcome::Unseen);
    }

    pub(crate) fn return_unreadable(job: Self) {
        job.claim.control.end(Outcome::Unreadable);
    }

    /// Also serves the report of an abandoned job, which the application gets afterwards.
    pub(crate) fn acknowledge(&mut self) {
        self.claim.acknowledge();
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.datum
    }
}

impl<T> DerefMut for Job<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.datum
    }
}

/// Prolongs or ends one try of a job. Returned by [`Job::control`], and can move to another task.
///
/// Once the try has ended, the calls do nothing. A producer of mosaik 0.1.1 ignores `still_working`, and takes
/// the other calls for an ordinary failure.
#[derive(Clone)]
pub struct JobControl {
    owner: Owner,
    number: u64,
}

#[derive(Clone)]
enum Owner {
    JobTracker(Arc<JobTracker>),
    Queue {
        tries: Arc<dyn StoredTries>,
        offset: u64,
    },
}

/// The tries of a durable queue's worker, by their numbers. That worker belongs to a higher layer.
pub(crate) trait StoredTries: Send + Sync + RefUnwindSafe {
    /// Returns `false` if the try has ended.
    fn renew(&self, number: u64) -> bool;
    fn acknowledge(&self, number: u64, offset: u64);
    fn end(&self, number: u64, outcome: Outcome);
}

impl JobControl {
    /// Starts the job's `ack_timeout` again. Returns `false` if the try has ended, for example by that time-out.
    ///
    /// In a [durable queue](crate::topics::DurableWorker), `true` also means that no other worker has the job or its key now.
    pub fn still_working(&self) -> bool {
        match &self.owner {
            Owner::JobTracker(tracker) => tracker.renew(self.number),
            Owner::Queue { tries, .. } => tries.renew(self.number),
        }
    }

    /// Ends this try as failed. The next try begins after `delay`, in place of the usual delay. Drop the job
    /// afterwards.
    pub fn retry_after(&self, delay: Duration) {
        self.end(Outcome::RetryAfter(delay));
    }

    /// Abandons the job without another try. The producer gets the first 256 bytes of `reason`. Drop the job
    /// afterwards.
    pub fn never_retry(&self, reason: impl fmt::Display) {
        let mut reason = reason.to_string();
        reason.truncate(reason.floor_char_boundary(MAX_REASON));
        self.end(Outcome::Rejected(reason));
    }

    fn end(&self, outcome: Outcome) {
        match &self.owner {
            Owner::JobTracker(tracker) => _ = tracker.settle(self.number, Some(outcome)),
            Owner::Queue { tries, .. } => tries.end(self.number, outcome),
        }
    }
}

impl fmt::Debug for JobControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobControl").finish_non_exhaustive()
    }
}

/// Fails the try when it is dropped, unless the try has ended.
#[derive(Debug)]
struct Claim {
    control: JobControl,
    failures: u32,
    /// Set in a volatile share.
    ticket: Option<Ticket>,
    is_acknowledged: bool,
}

impl Claim {
    fn acknowledge(&mut self) {
        self.is_acknowledged = true;
        let number = self.control.number;
        match &self.control.owner {
            Owner::Queue { tries, offset } => tries.acknowledge(number, *offset),
            Owner::JobTracker(tracker) => {
                // An acknowledgement after the time-out may still prevent the next try.
                if !tracker.settle(number, None)
                    && let Some(ticket) = &self.ticket
                    && !ticket.header.is_abandoned
                {
                    ticket.acknowledge_late();
                }
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_acknowledged {
            self.control.end(Outcome::Dropped);
        }
    }
}
