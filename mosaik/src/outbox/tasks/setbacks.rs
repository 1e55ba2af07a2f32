//! Reports the failures of an outbox's effects, and judges whether this node may be their cause.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant},
};
use tracing::warn;

use super::turn::{OwnOutbox, Trouble};
use crate::groups::turns::Outage;

/// After this many failures without a success, and after this time, the node may be the cause.
const TOLERATED: u32 = 3;
const TOLERATED_FOR: Duration = Duration::from_secs(5);
/// How long a success excuses the jobs that had failed before it.
const EXCUSED_FOR: Duration = Duration::from_secs(60);
/// While more jobs than this fail, the log gets one line in each `LOG_PAUSE`.
const FEW_JOBS: usize = 8;
const LOG_PAUSE: Duration = Duration::from_secs(1);

/// The failures of one outbox in one turn.
#[derive(Default)]
pub(super) struct Setbacks {
    /// The trouble of each job that has failed, by its first number.
    troubles: VecMap<u64, Trouble>,
    succeeded: Option<Instant>,
    /// The number of failed calls since the last success, and the time of the first.
    streak: Option<(u32, Instant)>,
    /// Set while the failures may have the same cause as those of the earlier leaders.
    outage: Option<Outage>,
    logged: Option<Instant>,
}

impl Setbacks {
    /// `is_marked` says whether this node is still unfit from an earlier turn.
    pub(super) fn new(is_marked: bool) -> Self {
        Self {
            outage: is_marked.then_some(Outage::Shared),
            ..Self::default()
        }
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.succeeded.is_some()
    }

    /// Records a successful call for a job. Returns the outage that has thereby ended.
    pub(super) fn on_success(&mut self, job: u64) -> Option<Outage> {
        self.succeeded = Some(rt::now());
        self.acquit();
        // A new message that passes a hopeless one shows nothing. That one would fail on each voter again.
        let is_over = self.troubles.contains_key(&job) || self.troubles.is_empty();
        self.outage.take_if(|_| is_over)
    }

    /// Stops counting the failures so far against this node.
    pub(super) fn acquit(&mut self) {
        self.streak = None;
    }

    /// Like `acquit`, and returns the outage to which the failures belonged.
    pub(super) fn end_outage(&mut self) -> Option<Outage> {
        self.acquit();
        self.outage.take()
    }

    /// Records a failure of a job that has first failed at the time `first`. Returns whether the node may be the cause.
    pub(super) fn on_failure(&mut self, first: Instant) -> bool {
        // If other messages have lately passed this job, its own message is the cause.
        if self
            .succeeded
            .is_some_and(|at| at > first && at.elapsed() < EXCUSED_FOR)
        {
            return false;
        }
        let (count, since) = self.streak.get_or_insert((0, rt::now()));
        *count = count.saturating_add(1);
        let is_suspect = *count >= TOLERATED && since.elapsed() >= TOLERATED_FOR;
        if is_suspect {
            self.outage = Some(Outage::Shared);
        } else if !self.has_succeeded() {
            self.outage.get_or_insert(Outage::Presumed);
        }
        is_suspect
    }

    /// The error can hold the application's data, so only the log has it.
    pub(super) fn log(
        &mut self,
        outbox: &OwnOutbox<'_>,
        failures: u64,
        trouble: &Trouble,
        error: &str,
    ) {
        let is_due = failures.is_power_of_two() || failures.is_multiple_of(64);
        let is_recent = self.logged.is_some_and(|at| at.elapsed() < LOG_PAUSE);
        if !is_due || (is_recent && self.troubles.len() > FEW_JOBS) {
            return;
        }
        self.logged = Some(rt::now());
        warn!(
            group = outbox.turn.group.name(),
            outbox = outbox.name,
            failures,
            error,
            "the outbox {}",
            trouble.text()
        );
    }

    /// Records a job's trouble. The outbox shows the trouble of its oldest job.
    pub(super) fn post(&mut self, outbox: &OwnOutbox<'_>, job: u64, trouble: Trouble) {
        self.troubles.insert(job, trouble);
        outbox.post(self.troubles.values().next().cloned());
    }

    pub(super) fn clear(&mut self, outbox: &OwnOutbox<'_>, job: u64) {
        self.troubles.remove(&job);
        outbox.post(self.troubles.values().next().cloned());
    }
}
