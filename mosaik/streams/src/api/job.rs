//! A message that a worker has taken, and the ways to end its try.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    panic::RefUnwindSafe,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use crate::{
    consumer::{job_tracker::JobTracker, receipts::Ticket},
    proto::receipt::Outcome,
};

/// Longest text of a rejection or an error, in bytes.
const MAX_REASON: usize = 256;

/// A message that its worker must acknowledge. Dereferences to the message.
///
/// Dropping a job without [`ack`](Self::ack) counts as a failed try, and so does its `ack_timeout`.
///
/// If you hold several jobs and one fails, you can simply drop the rest. Only the first job that ends uses up a try, and
/// a job behind an unacknowledged job of its key never does. Before a job that was dropped from a batch becomes a dead
/// letter, it runs once more, alone. `recv` returns no other job meanwhile, so don't wait without a limit for a full batch.
#[derive(Debug)]
#[must_use = "a job that is dropped without `ack` has failed, and is delivered again"]
pub struct Job<T> {
    datum: T,
    claim: Claim,
}

impl<T> Job<T> {
    pub(crate) fn new(datum: T, ticket: Ticket, tracker: Arc<JobTracker>) -> Self {
        let number = tracker.take(ticket.clone());
        let owner = Owner::JobTracker(tracker);
        let claim = Claim {
            control: JobControl::new(owner, number, ticket.header.failures),
            ticket: Some(ticket),
            is_acknowledged: false,
        };
        Self { datum, claim }
    }

    /// Makes the job that `tries` knows by `number`.
    #[doc(hidden)]
    pub fn of_queue(
        datum: T,
        offset: u64,
        failures: u32,
        tries: Arc<dyn StoredTries>,
        number: u64,
    ) -> Self {
        let owner = Owner::Queue { tries, offset };
        let claim = Claim {
            control: JobControl::new(owner, number, failures),
            ticket: None,
            is_acknowledged: false,
        };
        Self { datum, claim }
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
        self.claim.control.failures
    }

    /// Returns a handle that prolongs or ends the job's try: `Job::control(&job).still_working()`.
    ///
    /// This is an associated function, so that it hides no method of the message.
    pub fn control(job: &Self) -> JobControl {
        job.claim.control.clone()
    }

    /// The offset of the message in its durable topic, which is the same in each try. `None` in a volatile share.
    ///
    /// Call it as `Job::offset(&job)`. A method would hide a method of the message.
    pub fn offset(job: &Self) -> Option<u64> {
        job.claim.control.offset()
    }

    /// Replaces the envelope of a stored job with its message.
    #[doc(hidden)]
    pub fn stored<U>(job: Self, datum: U) -> Job<U> {
        Job {
            datum,
            claim: job.claim,
        }
    }

    pub(super) fn into_parts(job: Self) -> (T, Claim) {
        (job.datum, job.claim)
    }

    #[doc(hidden)]
    pub fn return_unseen(job: Self) {
        job.claim.control.end(Outcome::Unseen);
    }

    #[doc(hidden)]
    pub fn return_unreadable(job: Self) {
        job.claim.control.end(Outcome::Unreadable);
    }

    /// Also serves the report of an abandoned job, which the application gets afterwards.
    #[doc(hidden)]
    pub fn acknowledge(&mut self) {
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

/// Prolongs or ends one try of a job. It can move to another task.
///
/// The handler of a worker's `run` gets it as its second argument. If the handler ends the try, for example with
/// [`snooze`](Self::snooze), that takes effect when the handler returns, and replaces the handler's result. So the job
/// keeps its key for as long as the handler runs.
///
/// In a loop around `recv`, you get it from [`Job::control`]. There the try ends at once, and you drop the job afterwards.
///
/// Only the first call that ends a try counts.
#[derive(Clone)]
pub struct JobControl {
    owner: Owner,
    number: u64,
    failures: u32,
    /// Set for a handler. It holds the handler's choice of an outcome until the handler returns.
    verdict: Option<Verdict>,
}

pub(super) type Verdict = Arc<OnceLock<Outcome>>;

#[derive(Clone)]
enum Owner {
    JobTracker(Arc<JobTracker>),
    Queue {
        tries: Arc<dyn StoredTries>,
        offset: u64,
    },
}

/// The tries of a durable queue's worker, by their numbers. That worker belongs to a higher layer.
pub trait StoredTries: Send + Sync + RefUnwindSafe {
    /// Returns `false` if the try has ended.
    fn renew(&self, number: u64) -> bool;
    /// Is ready once the try has ended, or has lost its lease.
    fn poll_ended(&self, number: u64, cx: &mut Context<'_>) -> Poll<()>;
    fn acknowledge(&self, number: u64, offset: u64);
    fn end(&self, number: u64, outcome: Outcome);
}

impl JobControl {
    fn new(owner: Owner, number: u64, failures: u32) -> Self {
        Self {
            owner,
            number,
            failures,
            verdict: None,
        }
    }

    /// The number of earlier tries that have failed. Even with 0, a worker that died may have seen the message.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// The offset of the message in its durable topic, which is the same in each try. `None` in a volatile share.
    pub fn offset(&self) -> Option<u64> {
        match self.owner {
            Owner::JobTracker(_) => None,
            Owner::Queue { offset, .. } => Some(offset),
        }
    }

    /// Starts the job's `ack_timeout` again. Returns `false` if the try has ended, for example by that time-out.
    ///
    /// In a durable queue, `true` also means that no other worker has the job or its key now.
    pub fn still_working(&self) -> bool {
        match &self.owner {
            Owner::JobTracker(tracker) => tracker.renew(self.number),
            Owner::Queue { tries, .. } => tries.renew(self.number),
        }
    }

    /// Ends this try as failed, and says why.
    ///
    /// The job is retried after the usual delay, as if you had dropped it. If this was its last try, the first
    /// 256 bytes of `error` appear in its dead letter.
    pub fn fail(&self, error: impl fmt::Display) {
        // The alternate form lets an error of `anyhow` include its causes.
        self.end(Outcome::Error(shortened(format!("{error:#}"))));
    }

    /// Ends this try as failed. The next try begins after `delay`, in place of the usual delay.
    pub fn retry_after(&self, delay: Duration) {
        self.end(Outcome::RetryAfter(delay));
    }

    /// Postpones the job by `delay`, without using up a try.
    ///
    /// Use this when nothing has gone wrong but the job cannot run yet, for example because an API asks you to slow down.
    /// The job keeps its place in the order of its key, so the later jobs of that key wait too. Nothing limits how often
    /// a job is snoozed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn is_market_open() -> bool { true }
    /// async fn settle(order: String, job: mosaik::streams::JobControl) -> anyhow::Result<()> {
    ///     if !is_market_open().await {
    ///         job.snooze(Duration::from_secs(60));
    ///         return Ok(());
    ///     }
    ///     println!("settling {order}");
    ///     Ok(())
    /// }
    /// ```
    pub fn snooze(&self, delay: Duration) {
        self.end(Outcome::Snoozed(delay));
    }

    /// Returns the job to its consumer group without using up a try. Any worker can get it again at once.
    ///
    /// Use this for a job that you have received but not started, for example because this worker is too busy.
    #[doc(alias = "nack")]
    pub fn give_back(&self) {
        self.end(Outcome::Unseen);
    }

    /// Abandons the job without another try. Its dead letter gets the first 256 bytes of `reason`.
    pub fn never_retry(&self, reason: impl fmt::Display) {
        self.end(Outcome::Rejected(shortened(reason.to_string())));
    }

    /// Returns a handle that only records its first outcome in `verdict`.
    pub(super) fn deferring_to(&self, verdict: &Verdict) -> Self {
        Self {
            verdict: Some(verdict.clone()),
            ..self.clone()
        }
    }

    /// Is ready once the try has ended, so that another worker may get the job or its key.
    pub(super) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.owner {
            Owner::JobTracker(tracker) => tracker.poll_ended(self.number, cx),
            Owner::Queue { tries, .. } => tries.poll_ended(self.number, cx),
        }
    }

    pub(super) fn end(&self, outcome: Outcome) {
        match (&self.verdict, &self.owner) {
            (Some(verdict), _) => _ = verdict.get_or_init(|| outcome),
            (None, Owner::JobTracker(tracker)) => _ = tracker.settle(self.number, Some(outcome)),
            (None, Owner::Queue { tries, .. }) => tries.end(self.number, outcome),
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_REASON));
    text
}

impl fmt::Debug for JobControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobControl").finish_non_exhaustive()
    }
}

/// Fails the try when it is dropped, unless the try has ended.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) control: JobControl,
    /// Set in a volatile share.
    ticket: Option<Ticket>,
    is_acknowledged: bool,
}

impl Claim {
    pub(super) fn acknowledge(&mut self) {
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

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use super::{Job, JobControl};

    #[test]
    fn jobs_can_cross_catch_unwind() {
        fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
        is_unwind_safe::<Job<u64>>();
        is_unwind_safe::<JobControl>();
    }
}
