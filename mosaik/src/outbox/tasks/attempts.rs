//! Finds effects that block their threads. Their own tasks cannot notice the timeout.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant, lock},
};

/// The time that a busy node may take to cancel an effect.
const GRACE: Duration = Duration::from_secs(2);

/// The index of an outbox, and the number of a job's first message.
type Job = (usize, u64);

/// The start and the timeout of each running effect.
#[derive(Default)]
pub(super) struct Attempts(Mutex<VecMap<Job, (Instant, Duration)>>);

impl Attempts {
    pub(super) fn begin(&self, job: Job, timeout: Duration) -> Attempt<'_> {
        lock(&self.0).insert(job, (rt::now(), timeout));
        Attempt(self, job)
    }

    pub(super) fn is_overdue(&self, outbox: usize) -> bool {
        lock(&self.0)
            .iter()
            .any(|(job, (began, timeout))| job.0 == outbox && began.elapsed() > *timeout + GRACE)
    }
}

/// Counts as running until it is dropped.
pub(super) struct Attempt<'a>(&'a Attempts, Job);

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).remove(&self.1);
    }
}
