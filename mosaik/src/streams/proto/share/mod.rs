//! Divides the datums of one producer among the members of a share, until each is acknowledged.
//!
//! A member holds several jobs at once, so its death does not show which job caused it. These jobs
//! become *suspects*, and a suspect is the only job of its next holder. Only a job that fails alone,
//! or that its holder rejects, uses up a try.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    key::Key,
    record::{Control, JobHeader, Piece},
};

/// The number of keys without open jobs whose owners are remembered.
const MAX_IDLE_KEYS: usize = 65_536;

/// The number of members that may fail to take the report of an abandoned job.
const MAX_REPORTS: u32 = 3;

/// The options of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// The maximum number of jobs that the member holds.
    pub(crate) prefetch: u32,
    /// The time that the member may spend on its oldest job.
    pub(crate) timeout: Duration,
    pub(crate) tries: u32,
}

/// A message from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Receipt {
    Done(u64),
    Failed(u64),
    /// The application asks for jobs again after `Control::Revoked`.
    Ready,
}

/// The open jobs and the members of a share. `M` identifies a member, and times are on one monotonic
/// clock. Call [`dispatch`](Self::dispatch) after each change.
#[derive(Debug)]
pub(crate) struct Share<M> {
    jobs: BTreeMap<u64, Job>,
    /// The jobs that wait for any member.
    unassigned: BTreeSet<u64>,
    members: BTreeMap<M, Member>,
    owners: BTreeMap<Key, M>,
    /// Counts deliveries, so that equally busy members take turns.
    turn: u64,
    /// The jobs that were abandoned since the last call of `take_abandoned`.
    abandoned: Vec<u64>,
}

#[derive(Debug)]
struct Job {
    key: Option<Key>,
    record: Bytes,
    failures: u32,
    is_suspect: bool,
    /// Once the job is abandoned, the number of reports that were lost.
    lost_reports: Option<u32>,
}

#[derive(Debug)]
struct Member {
    terms: Terms,
    /// The waiting jobs whose keys this member owns.
    assigned: BTreeSet<u64>,
    /// The delivered jobs, oldest first.
    held: VecDeque<u64>,
    /// When the first job in `held` became the first.
    since: Duration,
    holds_suspect: bool,
    is_revoked: bool,
    turn: u64,
    outbox: Vec<Piece>,
}

impl Member {
    fn can_take(&self, job: &Job) -> bool {
        let has_room = self.held.len() < self.terms.prefetch as usize
            && !self.holds_suspect
            && !job.is_suspect;
        !self.is_revoked && (self.held.is_empty() || has_room)
    }

    /// Returns whether the member held the job.
    fn release(&mut self, seq: u64, now: Duration) -> bool {
        let at = self.held.iter().position(|held| *held == seq);
        if at == Some(0) {
            self.since = now;
        }
        at.and_then(|at| self.held.remove(at)).is_some()
    }
}

impl<M: Copy + Ord> Share<M> {
    pub(crate) fn new() -> Self {
        Self {
            jobs: BTreeMap::new(),
            unassigned: BTreeSet::new(),
            members: BTreeMap::new(),
            owners: BTreeMap::new(),
            turn: 0,
            abandoned: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, seq: u64, key: Option<Key>, record: Bytes) {
        self.jobs.insert(
            seq,
            Job {
                key,
                record,
                failures: 0,
                is_suspect: false,
                lost_reports: None,
            },
        );
        self.unassigned.insert(seq);
    }

    pub(crate) fn join(&mut self, id: M, terms: Terms) {
        self.members.insert(
            id,
            Member {
                terms,
                assigned: BTreeSet::new(),
                held: VecDeque::new(),
                since: Duration::ZERO,
                holds_suspect: false,
                is_revoked: false,
                turn: 0,
                outbox: Vec::new(),
            },
        );
    }

    pub(crate) fn leave(&mut self, id: M) {
        self.revoke(id, false);
        self.members.remove(&id);
    }

    pub(crate) fn receive(&mut self, id: M, receipt: Receipt, now: Duration) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        match receipt {
            Receipt::Ready => member.is_revoked = false,
            Receipt::Failed(seq) => {
                let tries = member.terms.tries;
                if member.release(seq, now) {
                    self.retry(seq, Some(tries));
                }
            }
            Receipt::Done(seq) => {
                // A late acknowledgement counts too. Another holder keeps the job until its own receipt.
                if !member.release(seq, now) {
                    self.unassigned.remove(&seq);
                    for member in self.members.values_mut() {
                        member.assigned.remove(&seq);
                    }
                }
                self.jobs.remove(&seq);
            }
        }
    }

    /// Revokes the jobs of the members that take too long, and returns these members.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<M> {
        let is_late = |member: &Member| {
            !member.held.is_empty() && now.saturating_sub(member.since) >= member.terms.timeout
        };
        let late: Vec<M> = self
            .members
            .iter()
            .filter(|(_, member)| is_late(member))
            .map(|(id, _)| *id)
            .collect();
        late.iter().for_each(|id| self.revoke(*id, true));
        late
    }

    fn revoke(&mut self, id: M, is_late: bool) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.is_revoked = true;
        member.outbox = vec![Piece::Control(Control::Revoked)];
        self.unassigned.append(&mut member.assigned);
        self.owners.retain(|_, owner| *owner != id);
        let held = std::mem::take(&mut member.held);
        // A member that leaves may not have seen its last job.
        let tries =
            (held.len() == 1 && (is_late || member.holds_suspect)).then_some(member.terms.tries);
        for seq in held {
            self.jobs.entry(seq).and_modify(|job| job.is_suspect = true);
            self.retry(seq, tries);
        }
    }

    /// Queues a job again. With `tries`, the job has failed.
    fn retry(&mut self, seq: u64, tries: Option<u32>) {
        let Some(job) = self.jobs.get_mut(&seq) else {
            return;
        };
        match (&mut job.lost_reports, tries) {
            (_, None) => {}
            (Some(MAX_REPORTS), _) => {
                self.jobs.remove(&seq);
                return;
            }
            (Some(lost), _) => *lost += 1,
            (None, Some(tries)) => {
                job.failures += 1;
                if job.failures >= tries {
                    job.lost_reports = Some(0);
                    self.abandoned.push(seq);
                }
            }
        }
        self.unassigned.insert(seq);
    }

    /// Gives waiting jobs to members, oldest first. Calls `wake` for each member that has records to send.
    pub(crate) fn dispatch(&mut self, now: Duration, mut wake: impl FnMut(M)) {
        while let Some(&seq) = self.unassigned.first()
            && self.assign(seq, now).is_some()
        {
            self.unassigned.pop_first();
        }
        for (id, member) in &mut self.members {
            while let Some(&seq) = member.assigned.first()
                && member.can_take(&self.jobs[&seq])
            {
                member.assigned.pop_first();
                deliver(member, seq, &self.jobs[&seq], now);
            }
            if !member.outbox.is_empty() {
                wake(*id);
            }
        }
        if self.owners.len() > MAX_IDLE_KEYS + self.jobs.len() {
            self.forget_idle_keys();
        }
    }

    /// Returns `None` if the job must wait.
    fn assign(&mut self, seq: u64, now: Duration) -> Option<()> {
        let job = &self.jobs[&seq];
        let Some(key) = job.key else {
            let free = self
                .members
                .values_mut()
                .filter(|member| member.can_take(job));
            let member = free.min_by_key(|member| (member.held.len(), member.turn))?;
            self.turn += 1;
            member.turn = self.turn;
            deliver(member, seq, job, now);
            return Some(());
        };
        if !self.owners.contains_key(&key) {
            let active = self
                .members
                .iter_mut()
                .filter(|(_, member)| !member.is_revoked);
            let (id, member) = active.min_by_key(|(_, member)| member.turn)?;
            self.turn += 1;
            member.turn = self.turn;
            self.owners.insert(key, *id);
        }
        self.members
            .get_mut(&self.owners[&key])?
            .assigned
            .insert(seq);
        Some(())
    }

    fn forget_idle_keys(&mut self) {
        let open: BTreeSet<Key> = self.jobs.values().filter_map(|job| job.key).collect();
        self.owners.retain(|key, _| open.contains(key));
    }

    /// Takes the records that are ready for a member.
    pub(crate) fn take(&mut self, id: M) -> Vec<Piece> {
        self.members
            .get_mut(&id)
            .map(|member| std::mem::take(&mut member.outbox))
            .unwrap_or_default()
    }

    pub(crate) fn take_abandoned(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.abandoned)
    }

    /// The number of jobs that a member holds, or `None` if it is no member.
    pub(crate) fn held_by(&self, id: M) -> Option<u64> {
        self.members.get(&id).map(|member| member.held.len() as u64)
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether any member takes jobs.
    pub(crate) fn has_active_members(&self) -> bool {
        self.members.values().any(|member| !member.is_revoked)
    }

    /// Forgets all open jobs.
    pub(crate) fn clear(&mut self) {
        self.jobs.clear();
        self.unassigned.clear();
        for member in self.members.values_mut() {
            member.assigned.clear();
        }
    }

    pub(crate) fn oldest_open(&self) -> Option<u64> {
        self.jobs.keys().next().copied()
    }

    pub(crate) fn open_before(&self, seq: u64) -> u64 {
        self.jobs.range(..seq).count() as u64
    }
}

fn deliver(member: &mut Member, seq: u64, job: &Job, now: Duration) {
    if member.held.is_empty() {
        member.since = now;
    }
    member.held.push_back(seq);
    member.holds_suspect = job.is_suspect;
    let header = JobHeader {
        seq,
        failures: job.failures,
        is_abandoned: job.lost_reports.is_some(),
    };
    member.outbox.extend([
        Piece::Control(Control::Job(header)),
        Piece::Datums {
            count: 1,
            records: job.record.clone(),
        },
    ]);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;
    const TERMS: Terms = Terms {
        prefetch: 4,
        timeout: Duration::from_secs(30),
        tries: 2,
    };

    fn jobs(share: &mut Share<u8>, member: u8) -> Vec<JobHeader> {
        share.dispatch(NOW, drop);
        share
            .take(member)
            .into_iter()
            .filter_map(|piece| match piece {
                Piece::Control(Control::Job(header)) => Some(header),
                _ => None,
            })
            .collect()
    }

    #[test]
    fn only_job_that_kills_members_is_abandoned() {
        for key in [None, Some(Key::EMPTY)] {
            let mut share = Share::new();
            (0..10).for_each(|seq| share.push(seq, key, Bytes::new()));
            let (mut member, mut done) = (0, Vec::new());
            share.join(member, TERMS);
            while share.oldest_open().is_some() {
                for job in jobs(&mut share, member) {
                    if job.seq == 1 && !job.is_abandoned {
                        share.leave(member);
                        member += 1;
                        share.join(member, TERMS);
                        break;
                    }
                    assert_eq!(job.failures, if job.seq == 1 { 2 } else { 0 });
                    done.push(job.seq);
                    share.receive(member, Receipt::Done(job.seq), NOW);
                }
            }
            assert!(done.into_iter().eq(0..10));
            assert_eq!((member, share.take_abandoned()), (3, vec![1]));
        }
    }

    #[test]
    fn late_member_gets_nothing_until_ready_and_its_ack_counts() {
        let mut share = Share::new();
        share.join(0, TERMS);
        (0..2).for_each(|seq| share.push(seq, None, Bytes::new()));
        assert_eq!(jobs(&mut share, 0).len(), 2);
        assert!(share.expire(TERMS.timeout / 2).is_empty());
        assert_eq!(share.expire(TERMS.timeout), [0]);
        share.receive(0, Receipt::Done(0), NOW);
        assert_eq!(jobs(&mut share, 0), []);
        share.receive(0, Receipt::Ready, NOW);
        assert_eq!(jobs(&mut share, 0)[0].seq, 1);
    }

    #[test]
    fn flood_of_keys_keeps_owners_bounded() {
        let mut share = Share::new();
        share.join(0, TERMS);
        for seq in 0..MAX_IDLE_KEYS as u64 + 10 {
            share.push(seq, Some(Key::of(&seq.to_string())), Bytes::new());
            assert_eq!(jobs(&mut share, 0).len(), 1);
            share.receive(0, Receipt::Done(seq), NOW);
        }
        assert!(share.owners.len() <= MAX_IDLE_KEYS);
    }
}
