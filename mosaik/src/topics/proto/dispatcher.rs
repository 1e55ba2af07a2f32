//! Gives the jobs of one queue to its workers, during one leader's turn.
//!
//! All results collect in a [`Batch`]. A job or a key moves to another worker only after that batch is stored.
//!
//! A worker holds several jobs, so its death blames none. [`Suspicion`] describes the search for a job that kills its workers. If a
//! worker dies with the leader, its jobs are unknown. So after two such turns, each job gets a trial for a while.

mod operator;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik_base::{compact::VecMap, wire};
use mosaik_streams::{AbandonReason, Suspicion};

use super::{
    backlog::{Backlog, Job, Millis, Origin, Place, millis},
    batch::{Batch, Burial},
    exchange::{Answer, Demand, End, Greeting, LEASE, Report, Try},
    worker_view::{Presence, Trial, WorkerView},
};
use crate::topics::state::{
    limits::Capacity,
    share::{Share, StoredJob},
};

/// The most jobs that a leader knows of one queue. They take up to 28 MiB, with their stored due times.
pub(crate) const MAX_JOBS: usize = 105_000;
/// The most waiting jobs that one batch buries.
pub(crate) const MAX_BURIALS: usize = 256;
/// The number of leaders that must vanish together with a worker, before each job gets a trial.
const SUSPICIOUS: u32 = 2;
/// The most jobs whose last errors a leader keeps. With 256 bytes each, they take about 1 MiB.
const MAX_ERRORS: usize = 4_096;
/// The time for which each job is a suspect. Jobs that ran before the fatal job, but were not stored, fit into it.
const SINGLY: Millis = 10_000;
/// The interval of the checks that no event causes.
const SWEEP: Millis = 250;
/// Any time beyond this between two sweeps is a pause of the leader, and does not count against the workers.
const PAUSED: Millis = 1_000;
/// A worker gets no more jobs after this time without a call.
const SILENT: Millis = 3_000;
/// How long a job waits for one busy worker, before the choice is made again.
const PATIENCE: Millis = 5_000;
/// A queue without workers is a problem after this time. The restart of its only worker takes less.
const DESERTED: Millis = 10_000;
/// A key with this number of held jobs lets other keys pass.
const BUSY_KEY: u32 = 16;

/// The state of a queue at its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueReport {
    pub(crate) workers: usize,
    /// Whether the queue has had no worker for [`DESERTED`].
    pub(crate) is_deserted: bool,
    /// See [`Dispatcher::failing_keys`].
    pub(crate) failing_keys: u64,
    pub(crate) blocked: u64,
    /// The workers that fail most jobs.
    pub(crate) failing_workers: usize,
    /// The known jobs that wait only for a worker.
    pub(crate) due: u64,
    pub(crate) held: u64,
    /// For how long jobs were due or held, and none has run.
    pub(crate) stalled_for: Duration,
    /// The jobs that no connected worker can read.
    pub(crate) unreadable: u64,
    pub(crate) first_unreadable: Option<u64>,
    /// Whether [`MAX_JOBS`] postponed or blocked jobs hide the later jobs from an idle worker.
    pub(crate) is_full: bool,
    pub(crate) is_singly: bool,
    /// The jobs among which the leader searches for one that kills its workers.
    pub(crate) suspects: u64,
    /// Why the leader cannot read jobs from the topic.
    pub(crate) read_error: Option<String>,
}

/// Call [`set_time`](Self::set_time) before each change, and [`dispatch`](Self::dispatch) afterwards.
#[derive(Debug, Default)]
pub(crate) struct Dispatcher {
    now: Millis,
    backlog: Backlog,
    /// The last offset that [`add`](Self::add) has taken.
    read_through: u64,
    workers: VecMap<u64, WorkerView>,
    /// The time until which a worker that is not registered may have a lease.
    strays_until: Millis,
    /// The stored due times of the jobs that are not known yet.
    dues: BTreeMap<u64, Millis>,
    /// The jobs that no present worker can read.
    unreadable: BTreeSet<u64>,
    /// The time that counts towards each job's burial. It stands still without workers, and while a new worker tries the job.
    unreadable_for: BTreeMap<u64, Millis>,
    bury_unreadable_after: Option<Millis>,
    /// The jobs that have waited behind a buried job of their key. Each is buried as soon as the same workers find it unreadable.
    followers: BTreeSet<u64>,
    /// The jobs that a worker held when it died, or has dropped from a batch in their last try.
    suspicions: BTreeMap<u64, Suspicion>,
    /// The suspects that wait for the end of a trial, or for room in a group.
    suspects: BTreeSet<u64>,
    /// The error of each job's last try, for operators.
    errors: BTreeMap<u64, String>,
    /// Whether an operator has paused the queue.
    is_paused: bool,
    max_letters: Capacity,
    /// The held jobs that an earlier holder has acknowledged.
    done_late: BTreeSet<u64>,
    batch: Option<Batch>,
    taken_batches: u64,
    pub(crate) stored_batches: u64,
    last_sweep: Millis,
    last_progress: Millis,
    last_had_workers: Millis,
    /// The `tries` of the latest worker.
    tries: u32,
    /// These three fields follow the stored share.
    missed: u64,
    has_too_many_letters: bool,
    takeovers: u32,
    /// Whether a worker has vanished together with the last leader.
    has_absentee: bool,
    /// The time and the job of this turn's first delivery.
    first_delivery: Option<(Millis, u64)>,
}

impl Dispatcher {
    /// Begins a turn with the registered workers, and the rest of each stored delay.
    pub(crate) fn new(
        share: &Share,
        workers: &[u64],
        delays: &[(u64, Duration)],
        bury_unreadable_after: Option<Duration>,
        max_letters: Capacity,
        is_paused: bool,
    ) -> Self {
        let mut dispatcher = Self {
            workers: workers
                .iter()
                .map(|id| (*id, WorkerView::default()))
                .collect(),
            bury_unreadable_after: bury_unreadable_after.map(millis),
            max_letters,
            is_paused,
            takeovers: share.takeovers,
            tries: share.tries,
            ..Self::default()
        };
        for (offset, delay) in delays {
            let due = dispatcher.dues.entry(*offset).or_default();
            *due = millis(*delay).max(*due);
        }
        dispatcher.follow(share);
        dispatcher
    }

    /// Delivers no job during the first `wait` of the turn, because the register may lack a worker with a lease.
    pub(crate) fn await_strays(&mut self, wait: Duration) {
        self.strays_until = millis(wait);
    }

    pub(crate) fn set_time(&mut self, since_start: Duration) {
        self.now = millis(since_start);
    }

    /// Whether to read further jobs from the topic.
    pub(crate) fn wants_jobs(&self) -> bool {
        if !self.backlog.pool.is_empty()
            || self.backlog.jobs.len() >= MAX_JOBS
            || self.has_too_many_letters
        {
            return false;
        }
        // A payload that is read too early leaves the memory, and is read again.
        let mut open = self
            .workers
            .values()
            .filter(|worker| worker.is_open())
            .peekable();
        open.peek().is_none()
            || open.any(|worker| worker.queue.first().is_none_or(|(is_busy, _)| *is_busy))
    }

    /// Adds the next messages of the topic, and returns the last offset that has fitted.
    pub(crate) fn add(&mut self, share: &Share, jobs: &[StoredJob]) -> Option<u64> {
        let room = MAX_JOBS.saturating_sub(self.backlog.jobs.len());
        let jobs = &jobs[..room.min(jobs.len())];
        let last = jobs.last()?.offset;
        // The caller skips the jobs that were copied before it came to them. No later job of their keys may overtake them.
        self.list_letters(share, self.read_through.saturating_add(1), last);
        for job in jobs.iter().filter(|job| !share.is_finished(job.offset)) {
            self.list(share, job, Origin::Log);
        }
        self.read_through = last;
        Some(last)
    }

    /// Lists the requeued letters and the copies with offsets from `first` to `last`.
    fn list_letters(&mut self, share: &Share, first: u64, last: u64) {
        let queued = share
            .queued
            .range(first..)
            .take_while(|offset| **offset <= last);
        for letter in queued.filter_map(|offset| share.letters.get(offset)) {
            self.list(share, &letter.job, Origin::Letter);
        }
    }

    fn list(&mut self, share: &Share, stored: &StoredJob, origin: Origin) {
        let offset = stored.offset;
        let failures = share.failures.get(&offset).copied().unwrap_or(0);
        let job = self.backlog.know(Try::of(stored, failures));
        // A job that was unknown until now has this origin too. Any other job is listed already.
        if job.origin == Origin::Greeting {
            job.origin = origin;
            job.due = job.due.max(self.dues.remove(&offset).unwrap_or(0));
            self.backlog.offer(offset, self.now);
        }
    }

    /// Handles a report. Returns the number of the batch that its answer must wait for.
    pub(crate) fn receive(&mut self, share: &Share, report: Report, per_key: Option<u32>) -> u64 {
        let id = report.worker;
        let is_new = report
            .greeting
            .as_ref()
            .is_some_and(|greeting| greeting.is_new);
        if is_new && !self.workers.contains_key(&id) {
            self.workers.insert(id, WorkerView::default());
            self.batch().joined.push(id);
        }
        let Some(worker) = self.workers.get_mut(&id) else {
            return 0;
        };
        // A removed worker has lost its jobs, and a report without a newer stamp is late or repeated.
        if worker.presence == Presence::Gone || report.stamp <= worker.stamp {
            return 0;
        }
        worker.stamp = report.stamp;
        worker.last_call = self.now;
        worker.is_running = report.is_running;
        worker.per_key = per_key;
        worker.is_notified = true;
        match report.greeting {
            Some(greeting) => self.greet(share, id, &greeting, report.ends),
            None => {
                for (job, end) in report.ends {
                    self.end(id, job, end);
                }
            }
        }
        self.set_state(id, Presence::Present, report.demand);
        if report.is_leaving {
            self.remove_worker(id);
        }
        if report.waits { self.next_batch() } else { 0 }
    }

    fn greet(&mut self, share: &Share, id: u64, greeting: &Greeting, ends: Vec<(Try, End)>) {
        self.take_unsent(id);
        self.tries = greeting.tries.max(1);
        let running: BTreeSet<_> = greeting.running.iter().map(|job| job.offset).collect();
        for (job, end) in ends {
            if !share.is_open(job.offset) || running.contains(&job.offset) {
                continue;
            }
            match end {
                End::Done | End::Dead { .. } => {
                    self.adopt(id, job);
                    self.end(id, job, end);
                }
                // If this end was stored, another worker may hold the job by now.
                _ if let Some((failures, delay)) = end.retry(job) => {
                    let stored = share.failures.get(&job.offset).copied().unwrap_or(0);
                    if failures >= stored && failures >= self.backlog.know(job).failures {
                        self.record_failure(job.offset, failures, delay);
                        self.record_error(job.offset, end);
                    }
                }
                End::DoneLate => self.finish_late(job.offset),
                // The job has not run, and goes back below.
                _ => {}
            }
        }
        // A job whose message is gone still keeps its key.
        for job in &greeting.running {
            self.adopt(id, *job);
            // The job has survived its trial, whose failure was stored in advance.
            if share.failures.get(&job.offset) > Some(&job.failures) {
                self.batch().failed.push((job.offset, job.failures));
            }
        }
        // A greeting lists all jobs that the worker still has, so the others can go to anybody.
        for offset in &self.workers[&id].held - &running {
            self.take_back(id, offset);
        }
    }

    fn adopt(&mut self, id: u64, job: Try) {
        self.backlog.know(job).failures = job.failures;
        if let Some(worker) = self.workers.get_mut(&id)
            && self.backlog.hold(job.offset, id, self.now)
        {
            worker.held.insert(job.offset);
        }
    }

    /// Ends a worker's try.
    fn end(&mut self, id: u64, job: Try, end: End) {
        let offset = job.offset;
        if end == End::DoneLate {
            return self.finish_late(offset);
        }
        let Some(worker) = self.workers.get_mut(&id) else {
            return;
        };
        if !worker.held.contains(&offset) {
            return;
        }
        let now = Duration::from_millis(self.now);
        match end {
            End::Done => worker.standing.count_success(now),
            End::Unreadable => _ = worker.unreadable.insert(offset),
            // An ordinary trial admits other jobs after a while, and would then decide nothing.
            End::Suspected => _ = self.suspicions.insert(offset, Suspicion::Isolated),
            End::Failed(_) | End::Errored(..) => {
                worker.failed.insert(offset);
                // A job that has failed before says little about this worker.
                if job.failures == 0 {
                    worker.standing.count_failure(now);
                }
            }
            _ => {}
        }
        if end.is_setback() {
            self.take_back(id, offset);
        } else {
            self.release(id, offset);
        }
        match end {
            End::Dead { failures, reason } if !self.done_late.contains(&offset) => {
                self.batch().dead.push(Burial {
                    offset,
                    failures,
                    reason,
                    can_wait: false,
                    job: None,
                });
            }
            End::Done | End::Dead { .. } => self.batch().done.push(offset),
            _ if let Some((failures, delay)) = end.retry(job) => {
                self.record_failure(offset, failures, delay);
                self.record_error(offset, end);
            }
            // The job has not run.
            _ => return,
        }
        // The job has run without killing its worker.
        self.suspicions.remove(&offset);
        self.unreadable_for.remove(&offset);
        self.followers.remove(&offset);
        self.last_progress = self.now;
    }

    fn record_error(&mut self, offset: u64, end: End) {
        match end {
            End::Errored(_, text) => _ = self.errors.insert(offset, text),
            End::Snoozed(_) => {}
            _ => _ = self.errors.remove(&offset),
        }
        // An operator's list begins with the oldest jobs.
        if self.errors.len() > MAX_ERRORS {
            self.errors.pop_last();
        }
    }

    /// Sets a job's count of failures and its delay, and leaves the job where it is.
    fn record_failure(&mut self, offset: u64, failures: u32, delay: Duration) {
        self.backlog.update(offset, |job| job.failures = failures);
        self.batch().failed.push((offset, failures));
        if !delay.is_zero() {
            self.delay(offset, delay);
            self.batch().delays.push((offset, delay));
        }
    }

    fn delay(&mut self, offset: u64, delay: Duration) {
        // Both times are rounded down.
        let due = millis(delay).saturating_add(self.now + 2);
        // A worker may repeat an old end to a new leader, which must not shorten a later delay.
        self.backlog
            .update(offset, |job| job.due = job.due.max(due));
    }

    fn finish_late(&mut self, offset: u64) {
        if self.backlog.place_of(offset) == Some(Place::Held) {
            self.done_late.insert(offset);
        }
        // If an earlier job of the key runs again, this job must follow it.
        let next = self.backlog.next_in_lane(offset);
        if next.is_some_and(|job| self.backlog.hold_of(&job).is_none()) {
            self.backlog
                .update(offset, |job| job.place = Place::Closing);
            self.batch().done.push(offset);
        }
    }

    /// Frees a job's room at its worker. Returns `false` if the worker does not hold the job.
    fn release(&mut self, id: u64, offset: u64) -> bool {
        let Some(worker) = self.workers.get_mut(&id) else {
            return false;
        };
        let was_held = worker.held.remove(&offset);
        debug_assert!(
            !was_held || self.backlog.place_of(offset) == Some(Place::Held),
            "job {offset} was free for others while a worker held it"
        );
        let was_tried = worker
            .trial
            .take_if(|trial| trial.offset == offset)
            .is_some();
        if was_tried || worker.suspects.remove(&offset).is_some() {
            self.backlog.pool.extend(std::mem::take(&mut self.suspects));
        }
        if was_held
            && let Some(lane) = self.backlog.note_end(offset)
            && worker.per_key.is_some()
        {
            self.backlog.offer_head(lane, self.now);
        }
        if was_tried {
            // This takes back the failure that was stored in advance.
            let failed = self
                .backlog
                .jobs
                .get(&offset)
                .map(|job| (offset, job.failures));
            self.batch().failed.extend(failed);
        }
        was_held
    }

    /// Takes a job from its worker, together with the unsent jobs of its key.
    fn take_back(&mut self, id: u64, offset: u64) {
        let mut offsets = vec![offset];
        let lane_of = |offset: &u64| self.backlog.jobs.get(offset)?.lane;
        if let Some(lane) = lane_of(&offset)
            && let Some(worker) = self.workers.get_mut(&id)
        {
            offsets.extend(
                worker
                    .unsent
                    .iter()
                    .filter(|offset| lane_of(offset) == Some(lane)),
            );
            worker.unsent.retain(|offset| lane_of(offset) != Some(lane));
            self.backlog.halt(lane);
        }
        for offset in offsets {
            if self.release(id, offset) {
                self.backlog.update(offset, |job| job.is_moving = true);
                self.batch().returned.push(offset);
            }
        }
    }

    fn take_unsent(&mut self, id: u64) {
        let unsent = self.workers.get_mut(&id).map(WorkerView::take_unsent);
        for offset in unsent.unwrap_or_default() {
            self.take_back(id, offset);
        }
    }

    fn take_all_unsent(&mut self) {
        for id in Vec::from_iter(self.workers.keys().copied()) {
            self.take_unsent(id);
        }
    }

    /// Takes back a worker's next job, whose payload the leader cannot read now.
    pub(crate) fn skip(&mut self, id: u64, offset: u64, delay: Duration) {
        if let Some(worker) = self.workers.get_mut(&id)
            && worker.unsent.pop_front_if(|next| *next == offset).is_some()
        {
            self.delay(offset, delay);
            self.take_back(id, offset);
        }
    }

    fn set_state(&mut self, id: u64, presence: Presence, demand: Demand) {
        let Some(worker) = self.workers.get_mut(&id) else {
            return;
        };
        let was_present = worker.is_present();
        worker.presence = presence;
        worker.demand = demand;
        if was_present != worker.is_present() {
            // The only worker that reads a follower may be restarting.
            self.followers.clear();
            let queue = std::mem::take(&mut worker.queue);
            self.backlog
                .pool
                .extend(queue.iter().map(|(_, offset)| offset));
        }
        if !was_present && worker.is_present() {
            // This worker may be able to decode what the others could not.
            self.backlog
                .pool
                .extend(std::mem::take(&mut self.unreadable));
        }
        if !worker.is_open() {
            self.take_unsent(id);
        }
    }

    /// Removes a worker. The jobs that it still holds may have killed it.
    fn remove_worker(&mut self, id: u64) {
        self.set_state(id, Presence::Gone, Demand::default());
        let worker = &self.workers[&id];
        let tried = worker.trial.map(|trial| trial.offset);
        let held = worker.held.clone();
        for &offset in &held {
            let mut before = self.suspicions.get(&offset).copied();
            if tried == Some(offset) {
                before = before
                    .filter(|known| known.needs_trial())
                    .or(Some(Suspicion::Alone));
                // Only a job that ran alone in its trial is blamed for the death, and uses up a try.
                if held.len() == 1 {
                    self.backlog
                        .update(offset, |job| job.failures = job.failures.saturating_add(1));
                }
            }
            self.suspicions
                .insert(offset, Suspicion::after_death(before, held.len()));
            self.take_back(id, offset);
        }
        debug_assert!(
            self.workers[&id].held.is_empty(),
            "a removed worker still holds jobs"
        );
        self.batch().left.push(id);
    }

    /// Records a call that is no report.
    pub(crate) fn note_call(&mut self, id: u64) {
        if let Some(worker) = self.workers.get_mut(&id)
            && matches!(worker.presence, Presence::Present | Presence::Silent)
        {
            worker.last_call = self.now;
            let demand = worker.demand;
            self.set_state(id, Presence::Present, demand);
        }
    }

    /// Handles a request for a lease. Returns the number of the batch that grants the lease, or `None` if the worker is
    /// removed, or has not greeted this leader.
    pub(crate) fn renew(&mut self, id: u64) -> Option<u64> {
        self.note_call(id);
        let is_present = self.workers.get(&id)?.is_present();
        is_present.then(|| self.next_batch())
    }

    pub(crate) fn needs_bell(&self) -> bool {
        self.workers.values().any(WorkerView::needs_bell)
    }

    /// Returns whether a worker must report: to get jobs, or to learn of its removal.
    pub(crate) fn ring(&mut self, id: u64) -> bool {
        self.workers.get_mut(&id).is_none_or(|worker| {
            let rings = worker.needs_bell();
            worker.is_notified |= rings;
            rings
        })
    }

    /// The jobs whose payloads a worker's next answer needs.
    pub(crate) fn unsent(&self, id: u64) -> Vec<u64> {
        match self.workers.get(&id) {
            Some(worker) if worker.has_delivery() => worker.unsent.iter().copied().collect(),
            _ => Vec::new(),
        }
    }

    /// Answers the report with this stamp. Of the `loaded` jobs, some may have been taken back meanwhile.
    pub(crate) fn answer(
        &mut self,
        id: u64,
        stamp: Duration,
        loaded: Vec<StoredJob>,
    ) -> Option<Answer> {
        let worker = self.workers.get_mut(&id)?;
        // The worker reads only the answer to its latest report.
        if worker.presence == Presence::Gone || worker.stamp != stamp {
            return None;
        }
        let mut jobs = Vec::with_capacity(loaded.len());
        for job in loaded {
            if worker
                .unsent
                .pop_front_if(|next| *next == job.offset)
                .is_some()
                && let Some(known) = self.backlog.jobs.get(&job.offset)
            {
                jobs.push((job, known.failures));
            }
        }
        worker.is_notified = worker.has_delivery();
        Some(Answer {
            stored: worker.stored,
            jobs,
            has_more: worker.is_notified,
            has_idle_worker: self.workers.values().any(WorkerView::is_idle),
        })
    }

    /// Gives the due jobs to workers with room, oldest first.
    pub(crate) fn dispatch(&mut self) {
        if self.is_paused || self.awaits_workers() {
            return;
        }
        for worker in self.workers.values_mut() {
            worker.advance_trial(self.now, self.stored_batches);
        }
        let throttles = self
            .workers
            .values()
            .any(|worker| worker.can_relieve(self.now));
        while !(self.is_singly() && self.has_trial()) {
            let with_room = self
                .workers
                .values_mut()
                .filter(|worker| worker.has_room(self.now, throttles));
            let next_of =
                |worker: &WorkerView| worker.queue.first().copied().unwrap_or((true, u64::MAX));
            let Some(worker) = with_room.min_by_key(|worker| next_of(worker)) else {
                return;
            };
            let pool = &mut self.backlog.pool;
            // A job from the pool goes before younger queued jobs, and before all jobs of busy keys.
            if let Some(&offset) = pool.first()
                && (false, offset) < next_of(worker)
            {
                pool.pop_first();
                self.route(offset, throttles, true);
            } else if let Some((_, offset)) = worker.queue.pop_first() {
                self.route(offset, throttles, false);
            } else {
                return;
            }
        }
    }

    /// With `throttles`, a sick worker gets few jobs. With `may_yield`, a job of a busy key lets other keys pass.
    fn route(&mut self, offset: u64, throttles: bool, may_yield: bool) {
        debug_assert!(
            !self.awaits_workers(),
            "a worker of an earlier leader may still hold job {offset}"
        );
        let now = self.now;
        let Some(job) = self.backlog.ready(offset, now) else {
            return;
        };
        // Too many dead letters pause a queue. Requeued letters still run, because they need no further room.
        if self.has_too_many_letters && job.origin != Origin::Letter {
            return;
        }
        debug_assert!(
            !self.has_holder(offset),
            "job {offset} would go to a second worker"
        );
        let suspicion = self.suspicion_of(offset);
        let needs_trial = suspicion.is_some_and(Suspicion::needs_trial);
        if needs_trial && job.failures >= self.tries {
            return self.bury(offset, &AbandonReason::WorkerDied.to_string());
        }
        let hold = self.backlog.hold_of(&job);
        let id = match hold {
            // The end of the hold offers the job again.
            Some(_) if needs_trial => return,
            Some(hold) => Some(hold.worker),
            None => self.choose(offset, &job, suspicion, throttles),
        };
        let Some(id) = id else {
            self.unreadable.insert(offset);
            if self.followers.remove(&offset) {
                self.bury(offset, &AbandonReason::Unreadable.to_string());
            }
            return;
        };
        let must_wait = needs_trial && self.has_trial();
        let worker = self.workers.get_mut(&id);
        let Some(worker) = worker.filter(|worker| !worker.unreadable.contains(&offset)) else {
            return;
        };
        // The end of one of those jobs offers this job again.
        if hold
            .zip(worker.per_key)
            .is_some_and(|(hold, limit)| hold.unended >= limit.max(1))
        {
            return;
        }
        let has_room = worker.has_room(now, throttles) && worker.admits(suspicion);
        let is_busy = hold.is_some_and(|hold| hold.jobs >= BUSY_KEY);
        if suspicion.is_some() && (must_wait || !has_room) {
            self.suspects.insert(offset);
        } else if !has_room || (is_busy && may_yield) {
            worker.queue.insert((is_busy, offset));
            if hold.is_none() {
                // With a rounded time, a job that is routed often has only one timer.
                let again = (now + 1).next_multiple_of(PATIENCE);
                self.backlog.timers.insert((again, offset));
            }
        } else {
            self.assign(id, offset, job.failures, suspicion);
        }
    }

    fn assign(&mut self, id: u64, offset: u64, failures: u32, suspicion: Option<Suspicion>) {
        let now = self.now;
        let Some(worker) = self.workers.get_mut(&id) else {
            return;
        };
        worker.held.insert(offset);
        self.backlog.hold(offset, id, now);
        self.first_delivery.get_or_insert((now, offset));
        match suspicion {
            None | Some(Suspicion::Noted) => worker.unsent.push_back(offset),
            Some(Suspicion::Among(size)) => {
                worker.add_suspect(offset, size, now);
                worker.unsent.push_back(offset);
            }
            Some(Suspicion::Alone | Suspicion::Isolated) => {
                worker.trial = Some(Trial {
                    offset,
                    batch: self.taken_batches + 1,
                    since: now,
                    has_begun: false,
                    is_isolated: suspicion == Some(Suspicion::Isolated),
                });
                // Store the failure in advance, because the job may kill this leader together with the worker.
                self.batch().failed.push((offset, failures + 1));
            }
        }
    }

    /// Returns `None` for a job that runs as usual.
    fn suspicion_of(&self, offset: u64) -> Option<Suspicion> {
        match self.suspicions.get(&offset).copied() {
            Some(Suspicion::Isolated) => Some(Suspicion::Isolated),
            _ if self.is_singly() => Some(Suspicion::Alone),
            None | Some(Suspicion::Noted) => None,
            suspicion => suspicion,
        }
    }

    /// Returns the best worker for a job whose key is free, or `None` if no worker can read the job.
    fn choose(
        &self,
        offset: u64,
        job: &Job,
        suspicion: Option<Suspicion>,
        throttles: bool,
    ) -> Option<u64> {
        let is_patient = job.failures > 0 && self.now < job.due.saturating_add(PATIENCE);
        let workers = self.workers.iter();
        let able = workers
            .filter(|(_, worker)| worker.is_present() && !worker.unreadable.contains(&offset));
        // A sick worker may be broken. While a sound worker exists, however busy, the sick one gets few retries, which let
        // it heal, and never a job's last try.
        let spares_sick = job.failures > 0 && able.clone().any(|(_, worker)| !worker.is_sick());
        let throttles = throttles || spares_sick;
        let is_last_try = job.failures.saturating_add(1) >= self.tries;
        let able = able.filter(|(_, worker)| !(spares_sick && is_last_try && worker.is_sick()));
        let best = able.max_by_key(|(id, worker)| {
            let is_promising =
                job.failures == 0 || !(worker.is_sick() || worker.failed.contains(&offset));
            // Rendezvous hashing keeps a key at one worker, while that worker has room.
            let lane = job.lane.filter(|_| !job.is_moving && suspicion.is_none());
            (
                is_patient && is_promising,
                worker.has_room(self.now, throttles) && worker.admits(suspicion),
                is_promising,
                lane.map(|lane| wire::mix(wire::mix(0, lane.get()), **id)),
                Reverse(worker.held.len()),
                wire::mix(wire::mix(0, offset), **id),
            )
        });
        best.map(|(id, _)| *id)
    }

    /// Whether a worker may hold jobs that this leader does not know of.
    pub(crate) fn awaits_workers(&self) -> bool {
        if self.now < self.strays_until {
            return true;
        }
        self.workers.values().any(|worker| match worker.presence {
            Presence::Awaited => true,
            // Until its removal is stored, the worker could bring its jobs to the next leader.
            Presence::Gone => worker.stamp.is_zero(),
            Presence::Present | Presence::Silent => false,
        })
    }

    fn has_holder(&self, offset: u64) -> bool {
        self.workers
            .values()
            .any(|worker| worker.held.contains(&offset))
    }

    fn has_trial(&self) -> bool {
        self.workers
            .values()
            .any(|worker| worker.is_reserved(self.now))
    }

    fn is_singly(&self) -> bool {
        self.has_absentee
            && self.takeovers >= SUSPICIOUS
            && self
                .first_delivery
                .is_none_or(|(at, _)| self.now < at + SINGLY)
    }

    pub(crate) fn unreadable(&self) -> Vec<u64> {
        self.unreadable.iter().copied().collect()
    }

    pub(crate) fn is_unreadable(&self, offset: u64) -> bool {
        self.unreadable.contains(&offset)
    }

    pub(crate) fn knows(&self, offset: u64) -> bool {
        self.backlog.jobs.contains_key(&offset)
    }

    pub(crate) fn followers(&self) -> BTreeSet<u64> {
        self.followers.clone()
    }

    /// Extends the burial of a job to the unreadable jobs that now wait behind it.
    pub(crate) fn add_followers(&mut self, offset: u64) {
        if let Some(lane) = self.backlog.jobs.get(&offset).and_then(|job| job.lane) {
            self.followers.extend(self.backlog.behind(lane, offset));
        }
    }

    /// The limit of dead letters at which the queue pauses.
    pub(crate) fn max_letters(&self) -> Capacity {
        self.max_letters
    }

    /// The jobs after this one, through `last`, whose delays end within `time`. Empty unless this job had a delay too.
    pub(crate) fn retried_soon(&self, offset: u64, last: u64, time: Duration) -> Vec<u64> {
        let mut jobs = self.backlog.jobs.range(offset..=last.max(offset));
        if jobs.next().is_none_or(|(_, job)| job.due == 0) {
            return Vec::new();
        }
        let soon = 1..=self.now + millis(time);
        let retried =
            jobs.filter(|(_, job)| job.place == Place::Waiting && soon.contains(&job.due));
        retried.map(|(offset, _)| *offset).collect()
    }

    /// Whether a job is known, and no worker can have it.
    pub(crate) fn is_waiting(&self, offset: u64) -> bool {
        self.backlog.place_of(offset) == Some(Place::Waiting) && !self.awaits_workers()
    }

    /// Makes a job a dead letter, if the job is waiting.
    pub(crate) fn bury(&mut self, offset: u64, reason: &str) {
        if self.is_waiting(offset) {
            self.backlog
                .update(offset, |job| job.place = Place::Closing);
            self.unreadable.remove(&offset);
            let burial = Burial {
                offset,
                failures: self.backlog.jobs[&offset].failures,
                reason: reason.into(),
                can_wait: true,
                job: None,
            };
            self.batch().dead.push(burial);
        }
    }

    fn batch(&mut self) -> &mut Batch {
        self.batch.get_or_insert_default()
    }

    /// Asks for a commit, and returns the number of its batch.
    pub(crate) fn next_batch(&mut self) -> u64 {
        self.batch();
        self.taken_batches + 1
    }

    pub(crate) fn has_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// The caller commits each batch, even an empty one, and then calls [`stored`](Self::stored).
    pub(crate) fn take_batch(&mut self) -> Option<Batch> {
        let mut batch = self.batch.take()?;
        batch.stamps = self
            .workers
            .iter()
            .map(|(id, worker)| (*id, worker.stamp))
            .collect();
        self.taken_batches += 1;
        Some(batch)
    }

    pub(crate) fn stored(&mut self, share: &Share, batch: &Batch) {
        debug_assert!(
            self.stored_batches < self.taken_batches,
            "a batch was stored twice"
        );
        debug_assert!(
            !batch.returned.iter().any(|offset| self.has_holder(*offset)),
            "a job has moved before its batch was stored"
        );
        self.stored_batches += 1;
        self.has_too_many_letters |= share.has_too_many_letters(self.max_letters);
        for (id, stamp) in &batch.stamps {
            if let Some(worker) = self.workers.get_mut(id) {
                worker.stored = *stamp;
            }
        }
        self.workers.retain(|id, _| !batch.left.contains(id));
        let dead = batch.dead.iter().map(|burial| &burial.offset);
        for offset in batch.done.iter().chain(dead) {
            self.forget(*offset);
        }
        for offset in &batch.returned {
            if share.is_open(*offset) {
                self.backlog.put_back(*offset, self.now);
            } else {
                self.forget(*offset);
            }
        }
        for offset in &batch.returned {
            if self.done_late.remove(offset) {
                self.finish_late(*offset);
            }
        }
        if batch.purged.is_some() {
            self.take_all_unsent();
            self.review_waiting(share);
        }
    }

    fn forget(&mut self, offset: u64) {
        debug_assert!(
            !self.has_holder(offset),
            "the key of job {offset} would move while a worker holds the job"
        );
        self.backlog.remove(offset, self.now);
        self.unreadable.remove(&offset);
        self.unreadable_for.remove(&offset);
        self.followers.remove(&offset);
        self.done_late.remove(&offset);
        self.dues.remove(&offset);
        self.suspicions.remove(&offset);
        self.errors.remove(&offset);
        for worker in self.workers.values_mut() {
            worker.failed.remove(&offset);
            worker.unreadable.remove(&offset);
        }
    }

    /// Handles the passing of time. Returns the time until the next call.
    pub(crate) fn tick(&mut self, share: &Share) -> Duration {
        self.backlog.offer_due(self.now);
        if self.now >= self.last_sweep + SWEEP {
            self.follow(share);
            self.check_workers();
            self.balance();
            self.bury_unreadable();
            self.check_progress();
            self.last_sweep = self.now;
        }
        let timer = self
            .backlog
            .timers
            .first()
            .map_or(Millis::MAX, |(due, _)| *due);
        // Without jobs, a sweep only looks for silent workers and an operator's changes. A longer pause would count as a
        // standstill of the leader.
        let is_idle =
            self.backlog.jobs.is_empty() && self.dues.is_empty() && !self.awaits_workers();
        let sweep = self.last_sweep + if is_idle { PAUSED } else { SWEEP };
        Duration::from_millis(timer.min(sweep).saturating_sub(self.now))
    }

    /// Takes over the changes that operators and retention have made.
    fn follow(&mut self, share: &Share) {
        self.list_letters(share, 0, u64::MAX);
        let had_too_many = self.has_too_many_letters;
        self.has_too_many_letters = share.has_too_many_letters(self.max_letters);
        let has_resumed = had_too_many && !self.has_too_many_letters;
        let has_missed_jobs = self.missed != share.missed;
        self.missed = share.missed;
        if has_missed_jobs || has_resumed {
            self.review_waiting(share);
        }
    }

    /// Forgets the waiting jobs that are no longer open, and offers the others again.
    fn review_waiting(&mut self, share: &Share) {
        self.dues.retain(|offset, _| share.is_open(*offset));
        let jobs = self.backlog.jobs.iter();
        let waiting = jobs.filter(|(_, job)| job.place == Place::Waiting);
        for offset in Vec::from_iter(waiting.map(|(offset, _)| *offset)) {
            if !share.is_open(offset) {
                self.forget(offset);
            } else if !self.unreadable.contains(&offset) {
                self.backlog.offer(offset, self.now);
            }
        }
    }

    fn check_workers(&mut self) {
        // While the leader itself stood still, no call could arrive, so that time is not the workers' silence.
        let pause = (self.now - self.last_sweep).saturating_sub(PAUSED);
        for worker in self.workers.values_mut() {
            worker.last_call = self.now.min(worker.last_call + pause);
        }
        for id in Vec::from_iter(self.workers.keys().copied()) {
            let worker = &self.workers[&id];
            let silence = self.now - worker.last_call;
            if silence > millis(LEASE) && worker.presence != Presence::Gone {
                let may_have_had_jobs =
                    worker.presence == Presence::Awaited && !self.backlog.pool.is_empty();
                if may_have_had_jobs && !self.has_absentee {
                    self.has_absentee = true;
                    self.set_takeovers(self.takeovers.saturating_add(1));
                }
                self.remove_worker(id);
            } else if silence > SILENT && worker.is_present() {
                self.set_state(id, Presence::Silent, worker.demand);
            }
        }
    }

    /// Moves waiting jobs to idle workers. A key with a backlog would else stay with its worker for ever.
    fn balance(&mut self) {
        self.backlog.pool.extend(std::mem::take(&mut self.suspects));
        let mut idle = self
            .workers
            .values()
            .filter(|worker| worker.is_idle())
            .count();
        for worker in self.workers.values_mut() {
            worker
                .queue
                .retain(|(_, offset)| self.backlog.next_in_lane(*offset).is_some());
            // A worker that takes jobs keeps one key.
            let kept = usize::from(worker.is_open());
            for (_, offset) in worker.queue.iter().skip(kept).take(idle) {
                if let Some(lane) = self.backlog.jobs[offset].lane {
                    self.backlog.update(*offset, |job| job.is_moving = true);
                    self.backlog.halt(lane);
                }
                self.backlog.offer(*offset, self.now);
                idle -= 1;
            }
        }
    }

    fn bury_unreadable(&mut self) {
        let Some(limit) = self.bury_unreadable_after else {
            return;
        };
        // Without workers, a newer worker may be just about to start.
        let is_paused = self.is_paused || self.has_too_many_letters;
        if is_paused || !self.workers.values().any(WorkerView::is_present) {
            return;
        }
        let passed = (self.now - self.last_sweep).min(PAUSED);
        let mut overdue = Vec::new();
        for offset in &self.unreadable {
            let time = self.unreadable_for.entry(*offset);
            if *time.and_modify(|time| *time += passed).or_default() >= limit {
                overdue.push(*offset);
            }
        }
        for offset in overdue.into_iter().take(MAX_BURIALS) {
            self.add_followers(offset);
            self.bury(offset, &AbandonReason::Unreadable.to_string());
        }
    }

    fn check_progress(&mut self) {
        let report = self.report();
        if report.workers > 0 {
            self.last_had_workers = self.now;
        }
        let is_running = self.workers.values().any(|worker| worker.is_running);
        if is_running
            || report.due + report.held == 0
            || report.workers == 0
            || self.is_paused
            || self.awaits_workers()
        {
            self.last_progress = self.now;
        }
        if let Some((at, offset)) = self.first_delivery
            && self.takeovers > 0
            && self.now >= at + SINGLY
            && !self.has_holder(offset)
        {
            self.set_takeovers(0);
        }
    }

    fn set_takeovers(&mut self, count: u32) {
        self.takeovers = count;
        self.batch().takeovers = Some(count);
    }

    /// The number of keys with a job that has failed repeatedly, and of the jobs behind those jobs.
    pub(crate) fn failing_keys(&self) -> (u64, u64) {
        let mut behind = BTreeMap::new();
        for offset in self.workers.values().flat_map(|worker| &worker.failed) {
            if let Some(job) = self.backlog.jobs.get(offset)
                && let Some(lane) = job.lane
                && job.failures > 1
            {
                behind
                    .entry(lane)
                    .or_insert_with(|| self.backlog.behind(lane, *offset).count() as u64);
            }
        }
        (behind.len() as u64, behind.values().sum())
    }

    /// The size of the entries for waiting jobs, without the spare room of their trees.
    #[cfg(test)]
    pub(super) fn entry_bytes(&self) -> usize {
        let failed: usize = self
            .workers
            .values()
            .map(|worker| worker.failed.len())
            .sum();
        self.backlog.entry_bytes()
            + self.dues.len() * size_of::<(u64, Millis)>()
            + failed * size_of::<u64>()
    }

    /// Leaves `read_error` and the failing keys to the caller.
    pub(crate) fn report(&self) -> QueueReport {
        // A suspect may wait for days behind a snoozed job of its key, and slows no worker meanwhile.
        let is_searched = |(offset, suspicion): &(&u64, &Suspicion)| {
            let is_due = self
                .backlog
                .next_in_lane(**offset)
                .is_some_and(|job| job.due <= self.now);
            **suspicion != Suspicion::Noted && (is_due || self.has_holder(**offset))
        };
        let mut report = QueueReport {
            is_deserted: self.now >= self.last_had_workers + DESERTED,
            due: (self.backlog.pool.len() + self.suspects.len()) as u64,
            stalled_for: Duration::from_millis(self.last_sweep.saturating_sub(self.last_progress)),
            unreadable: self.unreadable.len() as u64,
            first_unreadable: self.unreadable.first().copied(),
            is_full: self.backlog.jobs.len() >= MAX_JOBS
                && self.workers.values().any(WorkerView::is_idle),
            is_singly: self.is_singly() && self.first_delivery.is_some(),
            suspects: self.suspicions.iter().filter(is_searched).count() as u64,
            ..QueueReport::default()
        };
        for worker in self.workers.values() {
            report.workers += usize::from(worker.is_present());
            report.failing_workers += usize::from(worker.is_present() && worker.is_sick());
            report.due += worker.queue.len() as u64;
            report.held += worker.held.len() as u64;
        }
        report
    }
}
