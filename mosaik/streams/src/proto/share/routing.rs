//! Chooses the member for each job, and delivers the job.
//!
//! A key belongs to the member with the greatest hash of key and worker id, so all producers choose alike.
//! See D. Thaler, C. Ravishankar, *Using Name-Based Mappings to Increase Hit Rates* (rendezvous hashing).
//! The jobs of a key are held by one member at a time, so a key moves only when no job of it is held.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::wire;

use super::{
    jobs::{AbandonReason, Job, Lane, Place, Share},
    member::Member,
    reserve::Owner,
    suspicion::Suspicion,
};
use crate::proto::record::{Control, JobHeader, KeyOrder};

/// How long a job of a key that keeps failing is held alone. Jobs that were sent with it would only come back.
const PROBE_TIME: Duration = Duration::from_secs(1);

impl<M: Copy + Ord> Share<M> {
    /// Gives waiting jobs to members, oldest first. Calls `wake` for each member that has records to send.
    pub(crate) fn dispatch(&mut self, now: Duration, mut wake: impl FnMut(M)) {
        self.remove_lost(None, now);
        let due = self.timers.range(..=(now, u64::MAX));
        self.unrouted.extend(due.map(|(_, seq)| seq));
        loop {
            self.update_eligibility(now);
            while let Some(seq) = self.unrouted.pop_first() {
                self.route(seq, now);
            }
            if let Some((id, seq)) = self.next_delivery() {
                self.deliver(id, seq, now);
            } else if !self.take_over(now) {
                break;
            }
        }
        let waiting = self
            .members
            .iter()
            .filter(|(_, member)| member.has_records());
        waiting.for_each(|(id, _)| wake(*id));
    }

    /// The time by which to dispatch again.
    pub(crate) fn deadline(&self, now: Duration) -> Option<Duration> {
        let rests = self
            .members
            .values()
            .map(|member| member.lost_until.unwrap_or(member.standing.rests_until()));
        let retry = self.timers.first().map(|(at, _)| *at);
        let search = self.awaits_search.then_some(self.next_search);
        rests
            .filter(|at| *at > now)
            .chain(retry)
            .chain(search)
            .min()
    }

    /// Routes the waiting jobs again if a member has changed.
    fn update_eligibility(&mut self, now: Duration) {
        let has_relief = self.members.values().any(|member| member.can_relieve(now));
        let mut has_changed = std::mem::take(&mut self.has_lost_member);
        for member in self.members.values_mut() {
            let eligibility = member.eligibility_at(now, has_relief);
            has_changed |= std::mem::replace(&mut member.eligibility, eligibility) != eligibility;
        }
        if has_changed {
            let queued = self.members.values().flat_map(|member| &member.queue);
            self.unrouted.extend(queued.chain(&self.parked));
        }
    }

    fn route(&mut self, seq: u64, now: Duration) {
        self.unplace(seq);
        let job = &self.jobs[&seq];
        let mut due = job.due;
        // While a worker tries a key that keeps failing, further jobs of that key would only come back.
        if let Some(key) = job.key
            && self.reserve.keeps_failing(Owner::Key(key))
            && let Some(lane) = self.lanes.get(&key)
            && lane.holder.is_some()
        {
            due = due.max(lane.probed_until);
        }
        let place = if due > now {
            Place::Parked(Some(due))
        } else if job.key.is_none() && !job.excludes_members() {
            Place::Pool
        } else if let Some(id) = self.choose(seq, job, now) {
            Place::Queued(id)
        } else if !self.is_unreadable(job) {
            // Once the job stops waiting for the best members, another member may qualify.
            Place::Parked((job.patient_until > now).then_some(job.patient_until))
        } else if job.readable_by > now {
            // A worker that can decode the job may still join.
            Place::Parked(Some(job.readable_by))
        } else {
            return self.abandon(seq, AbandonReason::Unreadable);
        };
        match place {
            Place::Pool => drop(self.pool.insert(seq)),
            Place::Queued(id) => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.queue.insert(seq);
                }
                // The member may be stuck in long jobs, so a failed job is routed again when its patience ends.
                if !job.failed_by.is_empty() && job.patient_until > now {
                    self.timers.insert((job.patient_until, seq));
                }
            }
            Place::Parked(until) => {
                // A change among the members helps only a job that is already due.
                if due <= now {
                    self.parked.insert(seq);
                }
                if let Some(until) = until {
                    self.timers.insert((until, seq));
                }
            }
            Place::Nowhere | Place::Held(_) => {}
        }
        self.jobs.entry(seq).and_modify(|job| job.place = place);
    }

    /// Whether the share has members, and each has failed to decode the job.
    fn is_unreadable(&self, job: &Job<M>) -> bool {
        let members = self.members.values();
        let mut present = members
            .filter(|member| member.eligibility.is_present)
            .peekable();
        present.peek().is_some()
            && present.all(|member| job.unreadable_by.contains(&member.profile.id))
    }

    /// Returns the member for a job, or `None` if the job must wait.
    fn choose(&self, seq: u64, job: &Job<M>, now: Duration) -> Option<M> {
        let lane = job
            .key
            .and_then(|key| self.lanes.get(&key))
            .map(Box::as_ref);
        let id = self.owner(seq, job, lane, now)?;
        // Further jobs of a hanging key would take up the member's prefetch.
        let hangs = self.reserve.hangs(Owner::of(seq, job.key));
        if let Some(lane) = lane
            && let Some((holder, held)) = lane.holder
        {
            let limit = self.members[&id].key_limit;
            let is_over_limit = limit.is_some_and(|limit| !limit.admits(held, job.record.len()));
            if holder != id || hangs || lane.is_halted || is_over_limit {
                return None;
            }
        }
        Some(id)
    }

    /// The member that gets a job once no other member holds its key.
    pub(super) fn owner(
        &self,
        seq: u64,
        job: &Job<M>,
        lane: Option<&Lane<M>>,
        now: Duration,
    ) -> Option<M> {
        let present = self.members.iter().filter(|(_, member)| {
            member.eligibility.is_present
                && !job.unreadable_by.contains(&member.profile.id)
                // A member's death counts against a suspect, so the member must be known to read.
                && (member.eligibility.has_asked || !job.needs_trial())
        });
        // A sick member would use up the retries, so a failed job waits for a sound member, even a busy one.
        let avoids_sick = !job.failed_by.is_empty()
            && present
                .clone()
                .any(|(_, member)| !member.eligibility.is_sick);
        // But a sick member recovers only by succeeding. So in the end it gets any try except the last.
        let may_probe = |member: &Member| {
            member.eligibility.may_probe && job.failures + 1 < member.profile.terms.tries
        };
        if avoids_sick
            && job.patient_until <= now
            && job.lost_reports.is_none()
            && let Some((id, _)) = present.clone().find(|(_, member)| may_probe(member))
        {
            return Some(*id);
        }
        // The job also waits for a busy member that has not failed it, but only for a while.
        let able = present.filter(|(_, member)| {
            !(avoids_sick && member.eligibility.is_sick)
                && (member.eligibility.is_open || job.patient_until > now)
        });
        let has_failed = |member: &Member| job.failed_by.contains(&member.profile.id);
        let have_all_failed = able.clone().all(|(_, member)| has_failed(member));
        let open = able.filter(|(_, member)| {
            member.eligibility.is_open && (have_all_failed || !has_failed(member))
        });
        let detour = lane.and_then(|lane| lane.detour.filter(|(_, last)| seq <= *last));
        let hash = job.key.map_or(seq, |key| key.short());
        let (id, _) = open.max_by_key(|(id, member)| {
            let is_detour = detour.is_some_and(|(to, _)| to == **id);
            // A suspect waits until its member holds nothing, so it avoids members with old jobs.
            let oldest = member.held.front().copied().unwrap_or(u64::MAX);
            let oldest_held = if job.needs_trial() { oldest } else { 0 };
            (
                oldest_held,
                job.needs_trial() && job.recalled_from != Some(**id),
                is_detour,
                wire::mix(wire::mix(0, hash), member.profile.id),
            )
        })?;
        Some(*id)
    }

    /// Finds a member that can take a job. The jobs that wait for one member come before the pool.
    fn next_delivery(&self) -> Option<(M, u64)> {
        let with_room = self
            .members
            .iter()
            .filter(|(_, member)| member.can_take(false));
        let own = with_room.clone().find_map(|(id, member)| {
            let seq = self.first_for(member, &member.queue)?;
            (member.can_take(self.jobs[&seq].needs_trial())).then_some((*id, seq))
        });
        own.or_else(|| {
            let (id, _, seq) = with_room
                .filter(|(_, member)| self.first_for(member, &member.queue).is_none())
                .filter_map(|(id, member)| Some((*id, member, self.first_for(member, &self.pool)?)))
                .min_by_key(|(_, member, _)| (member.held.len(), member.turn))?;
            Some((id, seq))
        })
    }

    /// The oldest of `jobs`, passing over the suspects that would make the member's group of suspects too large.
    fn first_for(&self, member: &Member, jobs: &BTreeSet<u64>) -> Option<u64> {
        let Some(&strictest) = member.group.values().min() else {
            return jobs.first().copied();
        };
        let fits = |seq: &u64| match self.jobs[seq].suspicion {
            Some(Suspicion::Among(limit)) => member.group.len() < limit.min(strictest) as usize,
            _ => true,
        };
        jobs.iter().copied().find(fits)
    }

    fn deliver(&mut self, id: M, seq: u64, now: Duration) {
        self.unplace(seq);
        let Some(job) = self.jobs.get_mut(&seq) else {
            return;
        };
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        job.place = Place::Held(id);
        job.delivered = now;
        job.is_recalled = false;
        self.reserve.note_delivery(Owner::of(seq, job.key));
        let mut must_repeat = false;
        if let Some(lane) = job.key.and_then(|key| self.lanes.get_mut(&key)) {
            debug_assert!(
                lane.holder.is_none_or(|(holder, _)| holder == id),
                "two members would hold jobs of one key"
            );
            debug_assert_eq!(
                lane.waiting.first(),
                Some(&seq),
                "a job would overtake an earlier job of its key"
            );
            if job.excludes_members() {
                lane.detour = lane.waiting.last().map(|last| (id, *last));
            }
            if let Some((worker, last)) = lane.doubted
                && (worker != member.profile.id || lane.repeats_before > 0)
                && seq < last
            {
                lane.repeats_before = last + 1;
            }
            must_repeat = seq < lane.repeats_before;
            if lane.holder.is_none() {
                lane.probed_until = now + PROBE_TIME;
            }
            lane.waiting.remove(&seq);
            lane.holder = Some((id, lane.holder.map_or(1, |(_, count)| count + 1)));
            self.unrouted.extend(lane.waiting.first());
        }
        if member.held.is_empty() {
            member.since = now;
            if let Some(promise) = &mut member.promise {
                promise.offer(now);
            }
        }
        self.turn += 1;
        member.turn = self.turn;
        member.holds_suspect = job.needs_trial();
        member.runs_suspect = false;
        member.held.push_back(seq);
        if let Some(Suspicion::Among(limit)) = job.suspicion {
            member.group.insert(seq, limit);
        }
        let order = job.key.map(|key| KeyOrder {
            key: key.short(),
            receipts: member.receipts,
        });
        let control = Control::Job(JobHeader {
            seq,
            failures: job.failures,
            is_abandoned: job.lost_reports.is_some(),
            order,
            is_suspect: job.needs_trial(),
            must_repeat,
        });
        member.outbox.push_back((seq, control, job.record.clone()));
    }
}
