//! The open jobs of a share, from their arrival to their acknowledgement or abandonment.
//!
//! A member holds several jobs at once, so its death does not show which job has caused it. Each death narrows
//! the search, as [`Suspicion`] explains. Only a death during a job's trial uses up a try.
//!
//! No job leaves a member during its lease, unless the worker hands that job back. A lost member may have run jobs
//! whose acknowledgements are lost too. If such a job is repeated, the later jobs of its key are repeated as well.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    time::Duration,
};

use bytes::Bytes;
use foldhash::fast::FixedState;
use mosaik_base::compact::VecMap;

use super::{
    member::{Member, Profile},
    reserve::{Cause, Owner, Reserve},
    suspicion::Suspicion,
};
use crate::proto::{
    key::Key,
    receipt::{Outcome, Pause, Receipt},
    record::{Control, Piece},
};

/// The number of times that the report of an abandoned job may fail.
const MAX_REPORTS: u32 = 3;
/// Maximum number of workers that are remembered to have failed one job.
const MAX_FAILED_BY: usize = 16;
/// How long a failed job waits for a busy worker, before a sound worker that has failed the job tries again.
const PATIENCE: Duration = Duration::from_secs(5);
/// After a pause of the producer, workers have this long to reconnect and to repeat their acknowledgements.
const RETURN_TIME: Duration = Duration::from_secs(15);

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
    /// The last try has failed with this text: the worker's handler returned an error or panicked, or the worker called `fail`.
    Error(String),
}

impl AbandonReason {
    /// Whether workers have tried the job.
    fn is_of_worker(&self) -> bool {
        matches!(
            self,
            Self::Failed | Self::Error(_) | Self::Rejected(_) | Self::TimedOut | Self::WorkerDied
        )
    }
}

impl fmt::Display for AbandonReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed => "the last try has failed",
            Self::Error(error) => return write!(f, "the last try has failed: {error}"),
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
    /// The boxes keep a removal from moving other jobs.
    pub(super) jobs: BTreeMap<u64, Box<Job<M>>>,
    /// The size of all jobs.
    bytes: usize,
    pub(super) members: VecMap<M, Member>,
    /// The lanes are boxed, because a hash table keeps its greatest size.
    pub(super) lanes: HashMap<Key, Box<Lane<M>>, FixedState>,
    /// The jobs that the next dispatch must route.
    pub(super) unrouted: BTreeSet<u64>,
    /// The jobs that any member may take.
    pub(super) pool: BTreeSet<u64>,
    /// The jobs that no member may take until a member changes.
    pub(super) parked: BTreeSet<u64>,
    /// The jobs that wait for a time.
    pub(super) timers: BTreeSet<(Duration, u64)>,
    /// Whether a member has left since the last dispatch.
    pub(super) has_lost_member: bool,
    /// Counts deliveries, so that equally busy members take turns.
    pub(super) turn: u64,
    /// The earliest time of the next search for jobs to recall.
    pub(super) next_search: Duration,
    /// Whether that search may find jobs without a further event.
    pub(super) awaits_search: bool,
    /// Until when the silence of a member may stem from a pause of the producer.
    excused_until: Duration,
    pub(crate) reserve: Reserve,
    /// The jobs that were abandoned since the last call of `take_abandoned`.
    abandoned: Vec<Abandoned>,
}

#[derive(Debug)]
pub(super) struct Job<M> {
    pub(super) key: Option<Key>,
    pub(super) record: Bytes,
    pub(super) place: Place<M>,
    pub(super) failures: u32,
    /// Set once a member has died while it held the job, until another member survives a try.
    pub(super) suspicion: Option<Suspicion>,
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
    /// The time of the last delivery.
    pub(super) delivered: Duration,
    /// Whether the last delivery was recalled.
    pub(super) is_recalled: bool,
    /// The member of the last recall.
    pub(super) recalled_from: Option<M>,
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
    /// The id of the last holder that was lost or silent, and the last job that such a worker may have run.
    pub(super) doubted: Option<(u64, u64)>,
    /// The jobs before this number must run again. Zero once they have.
    pub(super) repeats_before: u64,
    /// Until when no further job joins the held jobs, because these are likely to fail.
    pub(super) probed_until: Duration,
}

impl<M> Job<M> {
    pub(super) fn needs_trial(&self) -> bool {
        self.suspicion.is_some_and(Suspicion::needs_trial)
    }

    /// Whether some members are ruled out for the job.
    pub(super) fn excludes_members(&self) -> bool {
        self.needs_trial() || !self.failed_by.is_empty() || !self.unreadable_by.is_empty()
    }
}

impl<M: Copy + Ord> Share<M> {
    pub(crate) fn new() -> Self {
        Self {
            jobs: BTreeMap::new(),
            bytes: 0,
            members: VecMap::new(),
            lanes: HashMap::default(),
            unrouted: BTreeSet::new(),
            pool: BTreeSet::new(),
            parked: BTreeSet::new(),
            timers: BTreeSet::new(),
            has_lost_member: false,
            turn: 0,
            next_search: Duration::ZERO,
            awaits_search: false,
            excused_until: Duration::ZERO,
            reserve: Reserve::default(),
            abandoned: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, seq: u64, key: Option<Key>, record: Bytes) {
        self.bytes += record.len();
        self.reserve.add(Owner::of(seq, key), record.len());
        let job = Job {
            key,
            record,
            place: key.map_or(Place::Pool, |_| Place::Nowhere),
            failures: 0,
            suspicion: None,
            due: Duration::ZERO,
            patient_until: Duration::ZERO,
            failed_by: Vec::new(),
            unreadable_by: Vec::new(),
            readable_by: Duration::MAX,
            lost_reports: None,
            is_done: false,
            delivered: Duration::ZERO,
            is_recalled: false,
            recalled_from: None,
        };
        self.jobs.insert(seq, Box::new(job));
        let Some(key) = key else {
            self.pool.insert(seq);
            return;
        };
        match self.lanes.get_mut(&key) {
            // The first waiting job keeps its route.
            Some(lane) if lane.waiting.first().is_some_and(|first| *first < seq) => {
                lane.waiting.insert(seq);
            }
            _ => self.enqueue(seq),
        }
    }

    pub(crate) fn join(&mut self, id: M, profile: Profile, now: Duration) {
        self.members.insert(id, Member::new(profile, now));
    }

    /// Removes a member when its lease ends. A worker that leaves in good order has given its lease up.
    pub(crate) fn leave(&mut self, id: M, now: Duration) {
        if let Some(member) = self.members.get_mut(&id) {
            member.lost_until = Some(match &member.promise {
                // The worker may start the jobs that it holds until its lease ends.
                Some(promise) if !member.held.is_empty() => promise.until.max(self.excused_until),
                _ => now,
            });
            member.pause = Some(Pause::Hung);
        }
        self.doubt_jobs(id);
        self.remove_lost(None, now);
    }

    /// Removes the lost members whose time is over, and those of a worker that has `returned`.
    pub(super) fn remove_lost(&mut self, returned: Option<u64>, now: Duration) {
        let is_over = |member: &Member| {
            (member.lost_until)
                .is_some_and(|until| until <= now || returned == Some(member.profile.id))
        };
        while let Some((&id, _)) = self.members.iter().find(|(_, member)| is_over(member)) {
            self.revoke(id, AbandonReason::WorkerDied, now);
            let queue = self.members.remove(&id).map(|member| member.queue);
            self.unrouted.extend(queue.into_iter().flatten());
            self.has_lost_member = true;
        }
    }

    /// Records that the producer's process was paused until `now`.
    pub(crate) fn resume(&mut self, now: Duration) {
        self.excused_until = now + RETURN_TIME;
    }

    pub(crate) fn receive(&mut self, id: M, receipt: Receipt, now: Duration) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.receipts += 1;
        member.since = now;
        match receipt {
            Receipt::Ready | Receipt::Paused(_) if member.is_barred => {}
            Receipt::Ready => {
                member.pause = None;
                member.has_asked = true;
            }
            Receipt::Paused(pause) => member.pause = Some(pause),
            Receipt::Checkpoint => member.pacing.on_checkpoint(now),
            Receipt::Unfinished(seq, outcome) => self.take_back(id, seq, outcome, now),
            Receipt::Done(seq) => match self.jobs.get(&seq) {
                Some(job) if job.place == Place::Held(id) => {
                    if job.lost_reports.is_none() {
                        member.standing.count_success(now);
                        self.reserve.note_success(seq);
                    }
                    self.complete(seq);
                }
                _ => self.complete_late(seq),
            },
            Receipt::DoneLate(seq) => self.complete_late(seq),
            Receipt::Renew(renewal) => {
                if let Some(promise) = &mut member.promise {
                    promise.renew(renewal, now);
                }
                // The worker has dropped the jobs of its earlier subscriptions, and has repeated their receipts.
                let returned = Some(member.profile.id);
                self.remove_lost(returned, now);
            }
            Receipt::Starting(seq) => {
                member.runs_suspect = member.holds_suspect && member.held == [seq]
            }
            Receipt::Revoked => member.is_barred = false,
            Receipt::Leaving => {
                member.pause.get_or_insert(Pause::Busy);
                member.promise = None;
                member.is_barred = true;
            }
            Receipt::RunsHandlers(limit) => {
                if let Some(promise) = &mut member.promise {
                    promise.cover_handlers();
                }
                member.key_limit = Some(limit);
                // The jobs that were delivered before this receipt may exceed the limit.
                let held = member.held.iter().copied();
                let keyed = held.filter(|seq| self.jobs[seq].key.is_some()).collect();
                self.recall(id, keyed);
            }
        }
    }

    /// Removes an acknowledged job.
    fn complete(&mut self, seq: u64) {
        if let Some(job) = self.remove(seq) {
            self.recover(job.key);
        }
    }

    /// Ends the failure of a key, unless its next job has failed too.
    fn recover(&mut self, key: Option<Key>) {
        if let Some(key) = key.filter(|key| self.reserve.contains(Owner::Key(*key))) {
            let next = self
                .lanes
                .get(&key)
                .and_then(|lane| self.jobs.get(lane.waiting.first()?));
            if next.is_none_or(|job| job.failures == 0 && job.unreadable_by.is_empty()) {
                self.reserve.recover(Owner::Key(key));
            }
        }
    }

    /// Counts the acknowledgement of an earlier delivery. A holder keeps the job until its own receipt.
    fn complete_late(&mut self, seq: u64) {
        let key = self.jobs.get(&seq).and_then(|job| job.key);
        if let Some(lane) = key.and_then(|key| self.lanes.get_mut(&key))
            && let Some((_, last)) = lane.doubted.filter(|(_, last)| seq <= *last)
        {
            let holder = lane.holder.and_then(|(id, _)| self.members.get(&id));
            let mut open = holder
                .into_iter()
                .flat_map(|holder| &holder.held)
                .chain(lane.waiting.first());
            let will_run = |job: &Job<M>| job.key == key && !job.is_done;
            if lane.repeats_before > 0
                || open.any(|other_seq| *other_seq < seq && will_run(&self.jobs[other_seq]))
            {
                lane.repeats_before = last + 1;
                return;
            }
        }
        match self.jobs.get_mut(&seq) {
            Some(job) if matches!(job.place, Place::Held(_)) => job.is_done = true,
            _ => self.complete(seq),
        }
    }

    fn take_back(&mut self, id: M, seq: u64, outcome: Outcome, now: Duration) {
        let job = self.jobs.get_mut(&seq);
        let Some(job) = job.filter(|job| job.place == Place::Held(id)) else {
            return;
        };
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        let profile = member.profile;
        // A job that fails at several workers says nothing about this worker.
        if matches!(
            outcome,
            Outcome::Dropped | Outcome::Error(_) | Outcome::TimedOut
        ) && job.failed_by.iter().all(|other| *other == profile.id)
        {
            member.standing.count_failure(now);
        }
        // The worker has survived the job. A job that has timed out may still be running.
        if matches!(
            outcome,
            Outcome::Dropped | Outcome::Error(_) | Outcome::RetryAfter(_) | Outcome::Snoozed(_)
        ) {
            job.suspicion = None;
        }
        match outcome {
            Outcome::Unseen => self.retry(seq),
            Outcome::Suspected => {
                job.suspicion = Some(Suspicion::Alone);
                self.retry(seq);
            }
            Outcome::Unreadable => {
                job.unreadable_by.push(profile.id);
                let deadline = now.saturating_add(profile.all_delays());
                job.readable_by = job.readable_by.min(deadline);
                self.move_to_reserve(seq, Cause::Unreadable, now);
                self.retry(seq);
            }
            Outcome::Fenced => self.abandon(seq, AbandonReason::Fenced),
            Outcome::Rejected(why) => {
                let key = job.key;
                self.abandon(seq, AbandonReason::Rejected(why));
                self.recover(key);
            }
            Outcome::RetryAfter(delay) => {
                self.fail(seq, profile, AbandonReason::Failed, Some(delay), now);
            }
            Outcome::Dropped => self.fail(seq, profile, AbandonReason::Failed, None, now),
            Outcome::Error(error) => {
                self.fail(seq, profile, AbandonReason::Error(error), None, now)
            }
            Outcome::Snoozed(delay) => {
                self.move_to_reserve(seq, Cause::Snoozed, now);
                self.retry_after(seq, delay, now);
            }
            Outcome::TimedOut => self.fail(seq, profile, AbandonReason::TimedOut, None, now),
        }
    }

    /// Revokes the jobs of the members that have been silent for too long, and returns their number.
    pub(crate) fn expire(&mut self, now: Duration) -> usize {
        if now < self.excused_until {
            return 0;
        }
        let late = self
            .members
            .iter()
            .filter(|(_, member)| member.is_late(now));
        let late: Vec<M> = late.map(|(id, _)| *id).collect();
        for id in &late {
            self.doubt_jobs(*id);
            self.revoke(*id, AbandonReason::TimedOut, now);
        }
        late.len()
    }

    /// Records that a member may run its jobs without the producer's knowledge.
    fn doubt_jobs(&mut self, id: M) {
        let Some(member) = self.members.get(&id) else {
            return;
        };
        for &seq in &member.held {
            if let Some(lane) = self.jobs[&seq].key.and_then(|key| self.lanes.get_mut(&key)) {
                let last = lane.doubted.map_or(seq, |(_, last)| last.max(seq));
                lane.doubted = Some((member.profile.id, last));
            }
        }
    }

    fn revoke(&mut self, id: M, reason: AbandonReason, now: Duration) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        member.pause = Some(Pause::Hung);
        member.is_barred = true;
        member.outbox.clear();
        member.notices = vec![Control::Revoked];
        let profile = member.profile;
        let held = member.held.clone();
        let is_to_blame = held.len() == 1 && member.runs_suspect;
        for &seq in &held {
            self.jobs.entry(seq).and_modify(|job| {
                job.suspicion = Some(Suspicion::after_death(job.suspicion, held.len()));
            });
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
        let cause = match reason {
            AbandonReason::TimedOut => Cause::TimedOut,
            AbandonReason::WorkerDied => Cause::WorkerDied,
            _ => Cause::Dropped,
        };
        self.move_to_reserve(seq, cause, now);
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
        let usual_delay = worker.delay(*failures);
        if delay.is_none() && !job.failed_by.contains(&worker.id) {
            job.failed_by.truncate(MAX_FAILED_BY - 1);
            job.failed_by.insert(0, worker.id);
        }
        self.retry_after(seq, delay.unwrap_or(usual_delay), now);
    }

    /// Like `retry`, but the next try begins only after `delay`.
    fn retry_after(&mut self, seq: u64, delay: Duration, now: Duration) {
        let Some(job) = self.jobs.get_mut(&seq) else {
            return;
        };
        job.due = now.saturating_add(delay);
        job.patient_until = job.due.saturating_add(PATIENCE);
        self.retry(seq);
    }

    /// Moves a held job to the reserve, with all jobs of its key.
    fn move_to_reserve(&mut self, seq: u64, cause: Cause, now: Duration) {
        let job = self.jobs.get(&seq);
        let Some(job) = job.filter(|job| job.lost_reports.is_none() && !job.is_done) else {
            return;
        };
        let lane = job.key.and_then(|key| self.lanes.get(&key));
        let holder = lane.and_then(|lane| self.members.get(&lane.holder?.0));
        let held = holder.into_iter().flat_map(|member| &member.held);
        let waiting = lane.into_iter().flat_map(|lane| &lane.waiting);
        let others = held
            .filter(|other_seq| **other_seq != seq)
            .chain(waiting)
            .map(|other_seq| &self.jobs[other_seq]);
        let open = others.filter(|other| other.key == job.key).chain([job]);
        let lengths = open.map(|job| job.record.len());
        self.reserve.fail(
            Owner::of(seq, job.key),
            (seq, job.record.len()),
            cause,
            now,
            lengths,
        );
    }

    /// Takes a job from its holder, and queues the job again.
    pub(super) fn retry(&mut self, seq: u64) {
        if self.jobs.get(&seq).is_none_or(|job| job.is_done) {
            return self.complete(seq);
        }
        self.unplace(seq);
        self.enqueue(seq);
        if let Some(lane) = self.jobs[&seq].key.and_then(|key| self.lanes.get_mut(&key)) {
            lane.is_halted = lane.holder.is_some();
        }
    }

    /// Gives up on a job. If workers have tried the job, one member is notified.
    pub(super) fn abandon(&mut self, seq: u64, reason: AbandonReason) {
        let Some(job) = self.remove(seq) else {
            return;
        };
        // The notice of an abandoned job is not abandoned a second time, and a finished job is not lost.
        if job.lost_reports.is_some() || job.is_done {
            return;
        }
        if reason.is_of_worker() {
            self.push(seq, None, job.record.clone());
            (self.jobs.entry(seq)).and_modify(|report| {
                report.failures = job.failures;
                report.lost_reports = Some(0);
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
        let Some(&oldest) = self.jobs.keys().next() else {
            return false;
        };
        self.abandon(oldest, reason.clone());
        true
    }

    fn remove(&mut self, seq: u64) -> Option<Box<Job<M>>> {
        self.unplace(seq);
        self.unrouted.remove(&seq);
        let job = self.jobs.remove(&seq)?;
        self.bytes -= job.record.len();
        self.reserve
            .remove(Owner::of(seq, job.key), job.record.len());
        if let Some(key) = job.key
            && let Some(lane) = self.lanes.get_mut(&key)
        {
            lane.waiting.remove(&seq);
            if seq + 1 >= lane.repeats_before {
                lane.repeats_before = 0;
            }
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
        let lane = self.lanes.entry(key).or_insert_with(|| {
            Box::new(Lane {
                waiting: BTreeSet::new(),
                holder: None,
                is_halted: false,
                detour: None,
                doubted: None,
                repeats_before: 0,
                probed_until: Duration::ZERO,
            })
        });
        let overtaken = lane.waiting.first().copied().filter(|first| seq < *first);
        lane.waiting.insert(seq);
        // Only the oldest waiting job of a key may be routed.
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
            Place::Queued(id) => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.queue.remove(&seq);
                }
                self.timers.remove(&(job.patient_until, seq));
            }
            Place::Parked(until) => {
                self.parked.remove(&seq);
                if let Some(until) = until {
                    self.timers.remove(&(until, seq));
                }
            }
            Place::Held(id) => {
                if let Some(member) = self.members.get_mut(&id)
                    && let Some(at) = member.held.iter().position(|held| *held == seq)
                {
                    member.held.remove(at);
                    member.group.remove(&seq);
                }
                if let Some(lane) = job.key.and_then(|key| self.lanes.get_mut(&key)) {
                    lane.holder = match lane.holder {
                        Some((holder, count)) if count > 1 => Some((holder, count - 1)),
                        // That was the key's last held job, so the key may move.
                        _ => None,
                    };
                    lane.is_halted &= lane.holder.is_some();
                }
            }
        }
    }

    /// Takes the records that are ready for a member, until `limit` bytes of jobs are reached.
    pub(crate) fn take(&mut self, id: M, limit: u64) -> Vec<Piece> {
        self.members
            .get_mut(&id)
            .map(|member| member.take(limit))
            .unwrap_or_default()
    }

    pub(crate) fn take_abandoned(&mut self) -> Vec<Abandoned> {
        std::mem::take(&mut self.abandoned)
    }

    /// The number of jobs that a member holds, or `None` if it is no member.
    pub(crate) fn held_by(&self, id: M) -> Option<u64> {
        let member = self
            .members
            .get(&id)
            .filter(|member| member.lost_until.is_none());
        member.map(|member| member.held.len() as u64)
    }

    /// The number of members, and the number of those that fail most jobs.
    pub(crate) fn member_counts(&self) -> (usize, usize) {
        let connected = self
            .members
            .values()
            .filter(|member| member.lost_until.is_none());
        let sick = connected
            .clone()
            .filter(|member| member.eligibility.is_sick);
        (connected.count(), sick.count())
    }

    /// Whether any member works on jobs, or will take some.
    pub(crate) fn has_active_members(&self) -> bool {
        self.members.values().any(Member::is_active)
    }

    /// The number of jobs and reports, and their bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.jobs.len(), self.bytes)
    }

    /// Like `size`, without the jobs that fit a reserve of `reserve_bytes`.
    pub(crate) fn size_beside(&self, reserve_bytes: usize) -> (usize, usize) {
        let (jobs, bytes) = self.reserve.within(reserve_bytes);
        (self.jobs.len() - jobs, self.bytes - bytes)
    }

    /// Lists the jobs before `seq` that are neither acknowledged nor abandoned.
    pub(crate) fn open_before(&self, seq: u64) -> impl Iterator<Item = u64> {
        let jobs = self.jobs.range(..seq);
        jobs.filter_map(|(seq, job)| (job.lost_reports.is_none() && !job.is_done).then_some(*seq))
    }
}
