//! The parts of a share that only a feed needs, whose jobs are stored elsewhere.

use std::time::Duration;

use super::jobs::{AbandonReason, Share};

/// A job that must wait for longer goes back to its store.
const LONG_DELAY: Duration = Duration::from_secs(1);

/// The demand of a feed's workers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Appetite {
    /// The ids of the connected workers.
    pub(crate) workers: Vec<u64>,
    /// The number of further jobs that they take now.
    pub(crate) room: usize,
    pub(crate) has_held_jobs: bool,
}

impl<M: Copy + Ord> Share<M> {
    pub(crate) fn appetite(&self) -> Appetite {
        let mut appetite = Appetite::default();
        for member in self
            .members
            .values()
            .filter(|member| member.lost_until.is_none())
        {
            appetite.workers.push(member.profile.id);
            appetite.has_held_jobs |= !member.held.is_empty();
            if member.can_take(false) {
                let prefetch = member.profile.terms.prefetch.max(1) as usize;
                appetite.room += prefetch.saturating_sub(member.held.len());
            }
        }
        appetite
    }

    /// Abandons the jobs that cannot run soon, as `Unreadable` or `NoWorker`. The later jobs of their keys follow.
    ///
    /// Only the share knows which jobs have killed its workers. So without workers, it keeps its jobs unless the store `has_others`.
    pub(crate) fn shed(&mut self, has_others: bool, now: Duration) {
        let is_deserted = has_others && !self.has_active_members();
        let stuck = if is_deserted {
            Vec::from_iter(self.jobs.keys().copied())
        } else {
            let timers = self.timers.range((now + LONG_DELAY, 0)..);
            Vec::from_iter(timers.map(|(_, seq)| *seq))
        };
        for seq in stuck {
            let Some(job) = self.jobs.get(&seq) else {
                continue;
            };
            let reason = if self.is_unreadable(job) {
                AbandonReason::Unreadable
            } else if is_deserted || (job.due >= now + LONG_DELAY && !job.needs_trial()) {
                AbandonReason::NoWorker
            } else {
                continue;
            };
            let lane = job.key.and_then(|key| self.lanes.get(&key));
            if lane.is_some_and(|lane| lane.holder.is_some()) {
                continue;
            }
            let later = lane.map(|lane| lane.waiting.clone()).unwrap_or_default();
            self.abandon(seq, reason);
            for seq in later {
                self.abandon(seq, AbandonReason::NoWorker);
            }
        }
    }
}
