//! The dispatcher's part in an operator's [orders](crate::topics::proto::orders).
//!
//! Each order becomes part of the next batch, like the result of a worker. So it is ordered with those results, and no job
//! can both run and be cancelled. An order that names a wrong job changes nothing. The caller gives no order while a new leader
//! [awaits its workers](Dispatcher::awaits_workers), because that leader does not know yet which jobs they have.

use std::time::Duration;

use mosaik_base::error_text::{ErrorText, error_text};

use super::Dispatcher;
use crate::topics::{
    proto::{
        backlog::Place,
        batch::Burial,
        exchange::Try,
        orders::{JobFacts, JobState},
    },
    state::share::{Share, StoredJob},
};

const CANCELLED: &str = "an operator has cancelled the job";

impl Dispatcher {
    /// Describes up to `limit` open jobs with offsets from `first` to `last`: all, or those in one state.
    pub(crate) fn describe(
        &self,
        share: &Share,
        first: u64,
        mut last: u64,
        state: Option<JobState>,
        limit: usize,
    ) -> Vec<JobFacts> {
        if state.is_some_and(|state| state != JobState::Waiting) {
            // All later jobs count as waiting, and there may be millions of them.
            let known = self.backlog.jobs.keys().next_back();
            let known = known.max(self.dues.keys().next_back());
            last = last.min(known.copied().unwrap_or(0));
        }
        let all = share.open_jobs(first, last);
        all.map(|offset| self.facts_of(share, offset))
            .filter(|facts| state.is_none_or(|state| facts.state == state))
            .take(limit)
            .collect()
    }

    fn facts_of(&self, share: &Share, offset: u64) -> JobFacts {
        let job = self.backlog.jobs.get(&offset);
        let due_in = Duration::from_millis(self.due_of(offset).saturating_sub(self.now));
        let state = match job {
            Some(job) if job.place == Place::Held => JobState::Held,
            _ if !due_in.is_zero() => JobState::Postponed,
            _ if self.unreadable.contains(&offset) => JobState::Unreadable,
            Some(job) if self.backlog.is_behind_key(offset, job) => JobState::Blocked,
            _ => JobState::Waiting,
        };
        let stored_failures = share.failures.get(&offset).copied().unwrap_or(0);
        JobFacts {
            offset,
            state,
            failures: job.map_or(stored_failures, |job| job.failures),
            due_in,
            error: self.errors.get(&offset).cloned(),
        }
    }

    fn due_of(&self, offset: u64) -> u64 {
        let known = self.backlog.jobs.get(&offset).map(|job| job.due);
        known.max(self.dues.get(&offset).copied()).unwrap_or(0)
    }

    /// Ends the delays of these jobs, and returns how many had one. Each job still waits for its key.
    pub(crate) fn run_now(&mut self, share: &Share, offsets: &[u64]) -> Result<u64, ErrorText> {
        for offset in offsets {
            self.check_waiting(share, *offset)?;
        }
        let is_postponed = |offset: &&u64| self.due_of(**offset) > self.now;
        let postponed = offsets.iter().filter(is_postponed).count();
        for offset in offsets {
            self.end_delay(*offset);
        }
        Ok(postponed as u64)
    }

    /// Ends these jobs without a worker, as dead letters or, with `discards`, for good.
    pub(crate) fn cancel(
        &mut self,
        share: &Share,
        jobs: Vec<StoredJob>,
        discards: bool,
    ) -> Result<(), ErrorText> {
        for job in &jobs {
            self.check_waiting(share, job.offset)?;
        }
        for job in jobs {
            let offset = job.offset;
            let stored_failures = share.failures.get(&offset).copied().unwrap_or(0);
            let known = self.backlog.know(Try::of(&job, stored_failures));
            // No worker gets a job in this place.
            known.place = Place::Closing;
            let failures = known.failures;
            self.unreadable.remove(&offset);
            // The stored delay would return if the dead letter were requeued.
            self.end_delay(offset);
            if discards {
                self.batch().done.push(offset);
                continue;
            }
            let reason = match self.errors.get(&offset) {
                Some(error) => format!("{CANCELLED}, whose last try had failed: {error}"),
                None => CANCELLED.into(),
            };
            self.batch().dead.push(Burial {
                offset,
                failures,
                reason,
                can_wait: false,
                job: Some(job),
            });
        }
        Ok(())
    }

    fn check_waiting(&self, share: &Share, offset: u64) -> Result<(), ErrorText> {
        match self.backlog.place_of(offset) {
            _ if !share.is_open(offset) => Err(error_text!("job {offset} is no longer open")),
            Some(Place::Held) => Err(error_text!(
                "a worker has job {offset} now; try again when its try has ended, and pause the share if the job comes back too soon"
            )),
            Some(Place::Closing) => Err(error_text!("job {offset} is just ending")),
            Some(Place::Waiting) | None => Ok(()),
        }
    }

    fn end_delay(&mut self, offset: u64) {
        self.dues.remove(&offset);
        self.backlog.end_delay(offset, self.now);
        let batch = self.batch();
        batch.delays.retain(|(delayed, _)| *delayed != offset);
        batch.undelayed.insert(offset);
    }

    /// Pauses or resumes the queue. Workers keep the jobs that they have received.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            self.batch().is_paused = Some(is_paused);
        }
        if is_paused {
            self.take_all_unsent();
        }
    }

    /// Ends all jobs through this offset. Workers keep the jobs that they have received, and with them the keys.
    pub(crate) fn purge(&mut self, through: u64) {
        let batch = self.batch();
        batch.purged = batch.purged.max(Some(through));
    }

    /// The number of jobs that workers have.
    pub(crate) fn held(&self) -> u64 {
        let counts = self.workers.values().map(|worker| worker.held.len() as u64);
        counts.sum()
    }
}
