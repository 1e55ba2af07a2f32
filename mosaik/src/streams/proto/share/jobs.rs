//! The open jobs of a share, from their arrival to their acknowledgement or abandonment.
//!
//! A member holds several jobs at once, so its death does not show which job has caused it. Most deaths
//! have another cause, and cost the jobs nothing. A job that was held in two deaths is a *suspect*, and is
//! the only job of its next holder. Only the death of a suspect's holder uses up a try.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use bytes::Bytes;

use super::member::{Member, Profile};
use crate::streams::proto::{
    key::Key,
    receipt::{Outcome, Pause, Receipt},
    record::{Control, Piece},
};

/// The number of deaths of its holders that make a job a suspect.
const SUSPECT_FROM: u8 = 2;
/// The number of times that the report of an abandoned job may fail.
const MAX_REPORTS: u32 = 3;
/// Maximum number of workers that are remembered to have failed one job.
const MAX_FAILED_BY: usize = 16;
/// How long a failed job waits for a busy worker, before a worker that has failed the job tries again.
const PATIENCE: Duration = Duration::from_secs(5);

/// Why a share has given up on a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AbandonReason {
    /// The last try has failed: the worker dropped the job, or asked for a retry.
    Failed,
    /// The last try took longer than the worker's `ack_timeout`.
    TimedOut,
    /// The worker died in the last try, or lost its connection.
    WorkerDied,
    /// A worker has called `never_retry` with this text.
    Rejected(String),
    /// No worker could decode the job, for as long as its tries would have taken.
    Unreadable,
    /// A producer with a greater fencing token has replaced the producer.
    Fenced,
    /// No worker took jobs, and the share was full.
    NoWorker,
    /// The share was removed.
    Removed,
    /// The producer's network has shut down.
    ShutDown,
}

impl fmt::Display for AbandonReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed => "the last try has failed",
            Self::TimedOut => "the last try has timed out",
            Self::WorkerDied => "the worker died or lost its connection in the last try",
            Self::Rejected(why) => return write!(f, "a worker has rejected the job: {why}"),
            Self::Unreadable => "no worker can decode the job",
            Self::Fenced => "the producer is fenced",
            Self::NoWorker => "no worker takes jobs, and the share is full",
            Self::Removed => "the share was removed",
            Self::ShutDown => "the network has shut down",
        })
    }
}

/// A job that a share has given up on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Abandoned {
    pub(crate) record: Bytes,
    pub(crate) failures: u32,
    pub(crate) reason: AbandonReason,
}

/// The open jobs and the members of a share. `M` identifies a member, and times are on one monotonic
/// clock. Call [`dispatch`](Self::dispatch) after each change.
#[derive(Debug)]
pub(crate) struct Share<M> {
    pub(super) jobs: BTreeMap<u64, Job<M>>,
    /// The size of all jobs.
    bytes: usize,
    pub(super) members: BTreeMap<M, Member>,
    pub(super) lanes: BTreeMap<Key, Lane<M>>,
    /// The jobs that the next dispatch must route.
    pub(super) unrouted: BTreeSet<u64>,
    /// The jobs that any member may take.
    pub(super) pool: BTreeSet<u64>,
    /// The jobs that no member may take now.
    pub(super) parked: BTreeSet<u64>,
    /// The parked jobs that wait for a time.
    pub(super) timers: BTreeSet<(Duration, u64)>,
    /// Whether a member has left since the last dispatch.
    pub(super) has_lost_member: bool,
    /// Counts deliveries, so that equally busy members take turns.
    pub(super) turn: u64,
    /// The jobs that were abandoned since the last call of `take_abandoned`.
    abandoned: Vec<Abandoned>,
}

#[derive(Debug)]
pub(super) struct Job<M> {
    pub(super) key: Option<Key>,
    pub(super) record: Bytes,
    pub(super) place: Place<M>,
    pub(super) failures: u32,
    /// The number of members that died while they held the job.
    deaths: u8,
    /// The earliest time of the next try.
    pub(super) due: Duration,
    /// Until when the job waits for a busy worker that has not failed it.
    pub(super) patient_until: Duration,
    /// The ids of the workers that have failed the job.
    pub(super) failed_by: Vec<u64>,
    /// The ids of the workers that cannot decode the job.
    pub(super) unreadable_by: Vec<u64>,
    /// The time from which the job is abandoned if no member can decode it.
    pub(super) readable_by: Duration,
    /// Set once the job is abandoned, and only one member is notified. Counts the failed notifications.
    pub(super) lost_reports: Option<u32>,
    /// Whether an earlier holder has acknowledged the job late.
    is_done: bool,
}

/// The collection that lists a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place<M> {
    /// The job is behind another job of its key, or is not routed yet.
    Nowhere,
    Pool,
    Queued(M),
    /// The job waits for a change, or until a time.
    Parked(Option<Duration>),
    Held(M),
}

/// The open jobs of one key. Only the first waiting job is routed.
#[derive(Debug)]
pub(super) struct Lane<M> {
    pub(super) waiting: BTreeSet<u64>,
    /// The one member that holds jobs of the key, and their number.
    pub(super) holder: Option<(M, u32)>,
    /// Whether a job has come back while later jobs are held. These jobs come back too.
    pub(super) is_halted: bool,
    /// The member that got a failed job, and the last job that follows that job there.
    pub(super) detour: Option<(M, u64)>,
}

impl<M> Job<M> {
    pub(super) fn is_suspect(&self) -> bool {
        self.deaths >= SUSPECT_FROM
    }

    /// Whether some members are ruled out for the job.
    pub(super) fn excludes_members(&self) -> bool {
        self.is_suspect() || !self.failed_by.is_empty() || !self.unreadable_by.is_empty()
    }
}

impl<M: Copy + Ord> Share<M> {
    pub(crate) fn new() -> Self {
        Self {
            jobs: BTreeMap::new(),
            bytes: 0,
            members: BTreeMap::new(),
            lanes: BTreeMap::new(),
            unrouted: BTreeSet::new(),
            pool: BTreeSet::new(),
            parked: BTreeSet::new(),
            timers: BTreeSet::new(),
            has_lost_member: false,
            turn: 0,
            abandoned: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, seq: u64, key: Option<Key>, record: Bytes) {
        self.bytes += record.len();
        let job = Job {
            key,
            record,
            place: Place::Nowhere,
            failures: 0,
            deaths: 0,
            due: Duration::ZERO,
            patient_until: Duration::ZERO,
            failed_by: Vec::new(),
            unreadable_by: Vec::new(),
            readable_by: Duration::MAX,
            lost_reports: None,
            is_done: false,
        };
        self.jobs.insert(seq, job);
        self.enqueue(seq);
    }

    pub(crate) fn join(&mut self, id: M, profile: Profile) {
        self.members.insert(id, Member::new(profile));
    }

    /// Removes a member. A worker that leaves in good order has settled its jobs before.
    pub(crate) fn leave(&mut self, id: M, now: Duration) {
        self.revoke(id, AbandonReason::WorkerDied, now);
        let queue = self.members.remove(&id).map(|member| member.queue);
        self.unrouted.extend(queue.into_iter().flatten());
        self.has_lost_member = true;
    }

    pub(crate) fn receive(&mut self, id: M, receipt: Receipt, now: Duration) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.receipts += 1;
        let is_oldest = |seq: &u64| member.held.front() == Some(seq);
        if !member.profile.is_legacy
            || matches!(&receipt, Receipt::Done(seq) | Receipt::Failed(seq) if is_oldest(seq))
        {
            member.since = now;
        }
        match receipt {
            Receipt::Ready => (member.pause, member.has_asked) = (None, true),
            Receipt::Paused(pause) => member.pause = Some(pause),
            Receipt::Alive => {}
            Receipt::Failed(seq) => self.take_back(id, seq, Outcome::Dropped, now),
            Receipt::Unfinished(seq, outcome) => self.take_back(id, seq, outcome, now),
            Receipt::Done(seq) => match self.jobs.get_mut(&seq) {
                Some(job) if job.place == Place::Held(id) => {
                    if job.lost_reports.is_none() {
                        member.count_success();
                    }
                    self.remove(seq);
                }
                // A late acknowledgement counts too. Another holder keeps the job until its own receipt.
                Some(job) if matches!(job.place, Place::Held(_)) => job.is_done = true,
                _ => drop(self.remove(seq)),
            },
        }
    }

    fn take_back(&mut self, id: M, seq: u64, outcome: Outcome, now: Duration) {
        let job = self.jobs.get_mut(&seq);
        let held = job.filter(|job| job.place == Place::Held(id));
        let (Some(job), Some(member)) = (held, self.members.get_mut(&id)) else {
            return;
        };
        let profile = member.profile;
        match outcome {
            Outcome::Unseen => self.retry(seq),
            Outcome::Unreadable => {
                job.unreadable_by.push(profile.id);
                let deadline = now.saturating_add(profile.all_delays());
                job.readable_by = job.readable_by.min(deadline);
                self.retry(seq);
            }
            Outcome::Fenced => self.abandon(seq, AbandonReason::Fenced),
            Outcome::Rejected(why) => self.abandon(seq, AbandonReason::Rejected(why)),
            Outcome::RetryAfter(delay) => {
                self.fail(seq, profile, AbandonReason::Failed, Some(delay), now);
            }
            Outcome::Dropped => {
                member.count_failure(now);
                self.fail(seq, profile, AbandonReason::Failed, None, now);
            }
            Outcome::TimedOut => {
                member.count_failure(now);
                self.fail(seq, profile, AbandonReason::TimedOut, None, now);
            }
        }
    }

    /// Revokes the jobs of the members that have been silent for too long, and returns their number.
    pub(crate) fn expire(&mut self, now: Duration) -> usize {
        let late = self.members.iter().filter(|(_, it)| it.is_late(now));
        let late: Vec<M> = late.map(|(id, _)| *id).collect();
        for id in &late {
            self.revoke(*id, AbandonReason::TimedOut, now);
        }
        late.len()
    }

    fn revoke(&mut self, id: M, reason: AbandonReason, now: Duration) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.pause = Some(Pause::Hung);
        member.outbox = vec![Piece::Control(Control::Revoked)];
        let (profile, held) = (member.profile, member.held.clone());
        // A legacy member has no time-out of its own.
        let is_overdue = profile.is_legacy && reason == AbandonReason::TimedOut;
        let is_to_blame = held.len() == 1 && (member.holds_suspect || is_overdue);
        for seq in held {
            (self.jobs.entry(seq)).and_modify(|job| job.deaths = job.deaths.saturating_add(1));
            match is_to_blame {
                true => self.fail(seq, profile, reason.clone(), None, now),
                false => self.retry(seq),
            }
        }
    }

    /// Uses up one try. If the worker has asked for a `delay`, the failure is not that worker's fault.
    fn fail(
        &mut self,
        seq: u64,
        worker: Profile,
        reason: AbandonReason,
        delay: Option<Duration>,
        now: Duration,
    ) {
        let Some(job) = self.jobs.get_mut(&seq) else {
            return;
        };
        let (failures, limit) = match &mut job.lost_reports {
            Some(lost) => (lost, MAX_REPORTS),
            None => (&mut job.failures, worker.terms.tries),
        };
        *failures += 1;
        if *failures >= limit {
            return self.abandon(seq, reason);
        }
        job.due = now.saturating_add(delay.unwrap_or(worker.delay(*failures)));
        job.patient_until = job.due.saturating_add(PATIENCE);
        if delay.is_none() && !job.failed_by.contains(&worker.id) {
            job.failed_by.truncate(MAX_FAILED_BY - 1);
            job.failed_by.insert(0, worker.id);
        }
        self.retry(seq);
    }

    /// Takes a job from its holder, and queues the job again.
    fn retry(&mut self, seq: u64) {
        if self.jobs.get(&seq).is_none_or(|job| job.is_done) {
            return drop(self.remove(seq));
        }
        self.unplace(seq);
        self.enqueue(seq);
        if let Some(lane) = self.jobs[&seq].key.and_then(|key| self.lanes.get_mut(&key)) {
            lane.is_halted = lane.holder.is_some();
        }
    }

    /// Gives up on a job. If workers have tried the job, one member is notified.
    pub(super) fn abandon(&mut self, seq: u64, reason: AbandonReason) {
        use AbandonReason::{Failed, Rejected, TimedOut, WorkerDied};
        let open = self.remove(seq);
        let Some(job) = open.filter(|job| job.lost_reports.is_none() && !job.is_done) else {
            return;
        };
        if matches!(reason, Failed | Rejected(_) | TimedOut | WorkerDied) {
            self.push(seq, None, job.record.clone());
            (self.jobs.entry(seq)).and_modify(|report| {
                (report.failures, report.lost_reports) = (job.failures, Some(0));
            });
        }
        self.abandoned.push(Abandoned {
            record: job.record,
            failures: job.failures,
            reason,
        });
    }

    /// Gives up on the oldest job without notifying a member. Returns `false` if there is no job.
    pub(crate) fn abandon_oldest(&mut self, reason: &AbandonReason) -> bool {
        let oldest = self.jobs.keys().next().copied();
        oldest
            .inspect(|seq| self.abandon(*seq, reason.clone()))
            .is_some()
    }

    fn remove(&mut self, seq: u64) -> Option<Job<M>> {
        self.unplace(seq);
        self.unrouted.remove(&seq);
        let job = self.jobs.remove(&seq)?;
        self.bytes -= job.record.len();
        if let Some(key) = job.key
            && let Some(lane) = self.lanes.get_mut(&key)
        {
            lane.waiting.remove(&seq);
            self.unrouted.extend(lane.waiting.first());
            if lane.waiting.is_empty() && lane.holder.is_none() {
                self.lanes.remove(&key);
            }
        }
        Some(job)
    }

    /// Makes a job wait for a member, in the order of its key.
    fn enqueue(&mut self, seq: u64) {
        let Some(key) = self.jobs[&seq].key else {
            self.unrouted.insert(seq);
            return;
        };
        let lane = self.lanes.entry(key).or_insert_with(|| Lane {
            waiting: BTreeSet::new(),
            holder: None,
            is_halted: false,
            detour: None,
        });
        let overtaken = lane.waiting.first().copied().filter(|first| seq < *first);
        lane.waiting.insert(seq);
        if let Some(overtaken) = overtaken {
            self.unrouted.remove(&overtaken);
            self.unplace(overtaken);
        }
        self.unrouted.extend(self.lanes[&key].waiting.first());
    }

    /// Removes a job from the collection that lists it.
    pub(super) fn unplace(&mut self, seq: u64) {
        let Some(job) = self.jobs.get_mut(&seq) else {
            return;
        };
        match std::mem::replace(&mut job.place, Place::Nowhere) {
            Place::Nowhere => {}
            Place::Pool => drop(self.pool.remove(&seq)),
            Place::Queued(id) => drop(self.members.get_mut(&id).map(|it| it.queue.remove(&seq))),
            Place::Parked(until) => {
                self.parked.remove(&seq);
                until.map(|until| self.timers.remove(&(until, seq)));
            }
            Place::Held(id) => {
                if let Some(member) = self.members.get_mut(&id)
                    && let Some(at) = member.held.iter().position(|held| *held == seq)
                {
                    member.held.remove(at);
                }
                if let Some(lane) = job.key.and_then(|key| self.lanes.get_mut(&key)) {
                    let rest = lane.holder.map(|(id, count)| (id, count - 1));
                    lane.holder = rest.filter(|(_, count)| *count > 0);
                    lane.is_halted &= lane.holder.is_some();
                }
            }
        }
    }

    /// Takes the records that are ready for a member.
    pub(crate) fn take(&mut self, id: M) -> Vec<Piece> {
        self.members
            .get_mut(&id)
            .map(|member| std::mem::take(&mut member.outbox))
            .unwrap_or_default()
    }

    pub(crate) fn take_abandoned(&mut self) -> Vec<Abandoned> {
        std::mem::take(&mut self.abandoned)
    }

    /// The number of jobs that a member holds, or `None` if it is no member.
    pub(crate) fn held_by(&self, id: M) -> Option<u64> {
        self.members.get(&id).map(|member| member.held.len() as u64)
    }

    /// The number of members, and the number of those that fail most jobs.
    pub(crate) fn member_counts(&self) -> (usize, usize) {
        let sick = self.members.values().filter(|it| it.eligibility.is_sick);
        (self.members.len(), sick.count())
    }

    /// Whether any member works on jobs, or will take some.
    pub(crate) fn has_active_members(&self) -> bool {
        self.members.values().any(Member::is_active)
    }

    /// The number of jobs and reports, and their bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.jobs.len(), self.bytes)
    }

    /// Lists the jobs before `seq` that are neither acknowledged nor abandoned.
    pub(crate) fn open_before(&self, seq: u64) -> impl Iterator<Item = u64> {
        let jobs = self.jobs.range(..seq);
        jobs.filter_map(|(seq, job)| (job.lost_reports.is_none() && !job.is_done).then_some(*seq))
    }
}
