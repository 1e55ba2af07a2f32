//! Lets idle members take over the jobs that other members hold and have not started.
//!
//! The producer only *recalls* a job. The job moves when its worker hands it back, so a take-over runs no job twice.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use super::jobs::Share;
use crate::proto::record::Control;

/// A member keeps each job for this long.
const RECALL_AFTER: Duration = Duration::from_millis(250);
/// The least time between two searches for jobs to recall.
const SEARCH_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of jobs in one `Control::Recall`, so that it fits a control record.
const MAX_RECALLED: usize = 256;

impl<M: Copy + Ord> Share<M> {
    /// Recalls jobs for the members that a dispatch has left idle. Returns whether it has searched for jobs.
    pub(super) fn take_over(&mut self, now: Duration) -> bool {
        if now < self.next_search {
            return false;
        }
        let idle = self
            .members
            .values()
            .filter(|member| member.is_idle())
            .count();
        self.awaits_search = false;
        if idle == 0 {
            return false;
        }
        self.next_search = now + SEARCH_EVERY;
        let holders = self
            .members
            .iter()
            .filter(|(_, member)| member.can_hand_back());
        let holders =
            BTreeSet::from_iter(holders.map(|(id, member)| (Reverse(member.held.len()), *id)));
        let fair = holders.iter().map(|(held, _)| held.0).sum::<usize>() / (holders.len() + idle);
        let mut wanted = idle * fair.max(1);
        for (_, id) in holders {
            let surplus = self.surplus(id, fair, &mut wanted, now);
            if !surplus.is_empty() {
                self.recall(id, surplus);
            }
        }
        true
    }

    /// Chooses the jobs that belong to an idle member, and up to `wanted` others beyond the `fair` number.
    fn surplus(&mut self, id: M, fair: usize, wanted: &mut usize, now: Duration) -> BTreeSet<u64> {
        let mut surplus = BTreeSet::new();
        let mut keys = BTreeSet::new();
        let held = &self.members[&id].held;
        for (at, seq) in held.iter().enumerate().rev() {
            let job = &self.jobs[seq];
            // A member that seems idle may be busy for another producer, so a job that is next moves only once.
            if job.is_recalled || (at == 0 && job.recalled_from.is_some()) {
                continue;
            }
            let lane = job
                .key
                .and_then(|key| self.lanes.get(&key))
                .map(Box::as_ref);
            if now < job.delivered + RECALL_AFTER {
                self.awaits_search |= at > 0;
            } else if job.needs_trial() || (job.key.is_none() && !job.excludes_members()) {
                if (at >= fair || job.needs_trial()) && *wanted > 0 {
                    *wanted -= 1;
                    surplus.insert(*seq);
                }
            } else if (self.owner(*seq, job, lane, now))
                .is_some_and(|to| self.members[&to].is_idle())
            {
                surplus.insert(*seq);
                keys.extend(job.key);
            }
        }
        // A key moves with all its jobs.
        let has_moving_key =
            |seq: &&u64| self.jobs[*seq].key.is_some_and(|key| keys.contains(&key));
        surplus.extend(held.iter().filter(has_moving_key));
        surplus
    }

    pub(super) fn recall(&mut self, id: M, mut jobs: BTreeSet<u64>) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        for seq in &jobs {
            (self.jobs.entry(*seq)).and_modify(|job| {
                job.is_recalled = true;
                job.recalled_from = Some(id);
            });
        }
        let mut unsent = Vec::new();
        member.outbox.retain(|(seq, ..)| {
            let is_recalled = jobs.remove(seq);
            unsent.extend(is_recalled.then_some(*seq));
            !is_recalled
        });
        for sent in Vec::from_iter(jobs).chunks(MAX_RECALLED) {
            member.notices.push(Control::Recall(sent.to_vec()));
        }
        // Equally busy members get the jobs first.
        self.turn += 1;
        member.turn = self.turn;
        self.awaits_search = true;
        for seq in unsent {
            self.retry(seq);
        }
    }
}
