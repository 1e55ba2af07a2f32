//! A worker's jobs, its lease, and the results that no leader has stored yet. All times are on the worker's monotonic clock.
//!
//! A worker fetches jobs before the application asks for them, so that quick jobs wait for no round trip. But behind a slow job,
//! these *unseen* jobs would only wait, so they go back to the leader. The worker then asks only for jobs that it can start,
//! and looks one job further ahead after each quick job. So on average, no job crosses the network more than twice.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use mosaik_streams::{AbandonReason, Blame, Outcome, Terms, retry_delay};

use super::exchange::{Answer, Demand, End, Greeting, LEASE, Lane, Report, Try};
use crate::topics::state::share::StoredJob;

/// A worker gives up this much of its lease, because its clock may be slower than the leader's.
const DRIFT: Duration = Duration::from_millis(100);
/// A worker with jobs renews a lease of this age.
pub(crate) const RENEW: Duration = Duration::from_secs(1);
/// No job starts under an older lease.
const STALE: Duration = Duration::from_secs(4);
/// If the application asks for no job within this time, the unseen jobs go back.
const BUSY: Duration = Duration::from_millis(500);
/// A job that takes less than this time lets the worker look further ahead.
const QUICK: Duration = Duration::from_millis(250);
/// After this time, an unseen job goes to an idle worker.
const HOARDED: Duration = Duration::from_millis(250);
/// A worker takes no more jobs while its unseen jobs have this size: 2 MiB.
const WINDOW: usize = 2 << 20;

/// How soon the leader needs a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    None,
    /// Further results may join the report.
    Soon,
    Now,
}

#[derive(Debug)]
pub(crate) struct WorkerJobs {
    terms: Terms,
    first_delay: Duration,
    /// The number of handlers, if the application has called `run`.
    concurrency: Option<u32>,
    pub(crate) id: u64,
    /// The start of the lease. `None` until the first answer.
    granted: Option<Duration>,
    /// The stamp and the demand of the last report.
    stamp: Duration,
    reported: Demand,
    /// Whether the leader has jobs ready.
    pub(crate) has_more: bool,
    unseen: VecDeque<Unseen>,
    unseen_bytes: usize,
    /// The jobs of the application by their numbers.
    running: BTreeMap<u64, Running>,
    /// With handlers, the key of each running job, and that job's start. Later jobs of the key stay unseen.
    busy_keys: BTreeMap<Lane, Duration>,
    /// The number of jobs that the worker asks for beyond those that it can start.
    lookahead: u32,
    taken: u64,
    blame: Blame,
    /// The jobs through this number belong to another history.
    foreign: u64,
    unreported: Vec<(Try, End)>,
    /// The ends of each report, with its stamp.
    unstored: VecDeque<(Duration, Vec<(Try, End)>)>,
    /// The application's last request for a job. `None` while it is busy.
    asked: Option<Duration>,
    /// Whether that request has found no job.
    is_waiting: bool,
    is_draining: bool,
    /// Whether a restart during the drain has dropped an acknowledgement.
    has_lost_ack: bool,
}

#[derive(Debug)]
struct Unseen {
    stored: StoredJob,
    job: Try,
    arrived: Duration,
}

#[derive(Debug)]
struct Running {
    job: Try,
    /// The start of the time-out.
    since: Duration,
    /// Whether an earlier job of the key has ended without an acknowledgement since this job was taken.
    follows_failure: bool,
}

impl WorkerJobs {
    pub(crate) fn new(
        id: u64,
        terms: Terms,
        first_delay: Duration,
        concurrency: Option<u32>,
    ) -> Self {
        Self {
            terms,
            first_delay,
            concurrency,
            id,
            granted: None,
            stamp: Duration::ZERO,
            reported: Demand::default(),
            has_more: false,
            unseen: VecDeque::new(),
            unseen_bytes: 0,
            running: BTreeMap::new(),
            busy_keys: BTreeMap::new(),
            lookahead: terms.prefetch,
            taken: 0,
            blame: Blame::default(),
            foreign: 0,
            unreported: Vec::new(),
            unstored: VecDeque::new(),
            asked: None,
            is_waiting: false,
            is_draining: false,
            has_lost_ack: false,
        }
    }

    /// Starts the next job. Returns its number, its message and its failures.
    pub(crate) fn take(&mut self, now: Duration) -> Option<(u64, StoredJob, u32)> {
        let before = self.asked.replace(now);
        // In a loop around `recv`, the time between two requests is the time of a job.
        if !self.has_handlers()
            && !self.is_waiting
            && let Some(taken_at) = before
        {
            self.count_job_time(now.saturating_sub(taken_at));
        }
        self.is_waiting = true;
        if self.lease_age(now) >= STALE {
            return None;
        }
        let Unseen { stored, job, .. } = self.unseen.remove(self.next_unseen()?)?;
        self.is_waiting = false;
        self.unseen_bytes -= stored.payload.len();
        self.taken += 1;
        self.blame.note_take(self.running.len());
        let running = Running {
            job,
            since: now,
            follows_failure: false,
        };
        self.running.insert(self.taken, running);
        if let Some(lane) = job.lane.filter(|_| self.has_handlers()) {
            self.busy_keys.insert(lane, now);
        }
        Some((self.taken, stored, job.failures))
    }

    /// The index of the first unseen job that can start.
    fn next_unseen(&self) -> Option<usize> {
        let is_free = |lane: Lane| !self.busy_keys.contains_key(&lane);
        self.unseen
            .iter()
            .position(|unseen| unseen.job.lane.is_none_or(is_free))
    }

    fn count_job_time(&mut self, time: Duration) {
        if time < QUICK && self.lookahead < self.terms.prefetch {
            self.lookahead += 1;
        }
    }

    /// Removes a running job, and frees its key.
    fn stop(&mut self, number: u64) -> Option<Running> {
        let running = self.running.remove(&number)?;
        if let Some(lane) = running.job.lane {
            self.busy_keys.remove(&lane);
        }
        Some(running)
    }

    /// Whether a try goes on under a lease, so that no other worker has its job or its key.
    pub(crate) fn is_leased(&self, number: u64, now: Duration) -> bool {
        self.lease_age(now) < LEASE - DRIFT && self.running.contains_key(&number)
    }

    /// Starts a job's time-out again. Returns `false` if its try has ended.
    pub(crate) fn renew(&mut self, number: u64, now: Duration) -> bool {
        // The application gives the job up on this answer, so the try ends even if a leader renews the lease.
        if !self.is_leased(number, now) {
            self.end(number, Outcome::Unseen);
        }
        let Some(running) = self.running.get_mut(&number) else {
            return false;
        };
        running.since = now;
        true
    }

    pub(crate) fn acknowledge(&mut self, number: u64, offset: u64, now: Duration) {
        if let Some(Running { job, since, .. }) = self.stop(number) {
            self.unreported.push((job, End::Done));
            if self.has_handlers() {
                self.count_job_time(now.saturating_sub(since));
            }
        } else if number > self.foreign {
            // The try has ended already, for example by a time-out. The result can still spare a repetition.
            let job = Try {
                offset,
                lane: None,
                failures: 0,
            };
            self.unreported.push((job, End::DoneLate));
            self.hand_back(|unseen| unseen.job.offset == offset);
        }
    }

    pub(crate) fn end(&mut self, number: u64, mut outcome: Outcome) {
        let Some(running) = self.stop(number) else {
            return;
        };
        if self.note_failure(number, &running) {
            outcome = outcome.behind_earlier_job();
        }
        let job = running.job;
        let failures = job.failures.saturating_add(1);
        let is_last = failures >= self.terms.tries;
        // A handler has only one job, so its failure needs no guess.
        if !self.has_handlers() {
            outcome = self.blame.judge(outcome, is_last);
        }
        let dead = |failures, reason: AbandonReason| End::Dead {
            failures,
            reason: reason.to_string(),
        };
        let end = match outcome {
            Outcome::Unseen | Outcome::Fenced => End::Returned,
            Outcome::Unreadable => End::Unreadable,
            Outcome::Suspected => End::Suspected,
            Outcome::Rejected(why) => dead(job.failures, AbandonReason::Rejected(why)),
            Outcome::Snoozed(delay) => End::Snoozed(delay),
            Outcome::Error(text) if is_last => dead(failures, AbandonReason::Error(text)),
            Outcome::Error(text) => End::Errored(retry_delay(self.first_delay, failures), text),
            Outcome::TimedOut if is_last => dead(failures, AbandonReason::TimedOut),
            _ if is_last => dead(failures, AbandonReason::Failed),
            Outcome::RetryAfter(delay) => End::Postponed(delay),
            Outcome::Dropped | Outcome::TimedOut => {
                End::Failed(retry_delay(self.first_delay, failures))
            }
        };
        let halts_key = end.is_setback() && job.lane.is_some();
        self.unreported.push((job, end));
        if halts_key {
            self.hand_back(|unseen| unseen.job.lane == job.lane);
        }
    }

    /// Marks the jobs that follow an unfinished job in its key. Returns whether that job was behind another one itself.
    fn note_failure(&mut self, number: u64, ended: &Running) -> bool {
        let Some(lane) = ended.job.lane else {
            return false;
        };
        let mut is_behind = ended.follows_failure;
        for (other_number, other) in &mut self.running {
            if other.job.lane == Some(lane) {
                other.follows_failure |= *other_number > number;
                is_behind |= *other_number < number;
            }
        }
        is_behind
    }

    /// Returns the chosen unseen jobs, and the later jobs of their keys.
    fn hand_back(&mut self, is_chosen: impl Fn(&Unseen) -> bool) {
        let mut lanes = BTreeSet::new();
        self.unseen.retain(|unseen| {
            let goes =
                is_chosen(unseen) || unseen.job.lane.is_some_and(|lane| lanes.contains(&lane));
            if goes {
                lanes.extend(unseen.job.lane);
                self.unseen_bytes -= unseen.stored.payload.len();
                self.unreported.push((unseen.job, End::Returned));
            }
            !goes
        });
    }

    /// Handles the passing of time, and returns the number of jobs that have timed out.
    pub(crate) fn tick(&mut self, now: Duration) -> usize {
        let running = self.running.iter();
        let late = running.filter(|(_, job)| now.saturating_sub(job.since) >= self.terms.timeout);
        let late = Vec::from_iter(late.map(|(number, _)| *number));
        for number in &late {
            self.end(*number, Outcome::TimedOut);
        }
        if self.lease_age(now) < STALE {
            self.return_stuck_jobs(now);
        }
        late.len()
    }

    /// Hands back the unseen jobs that wait behind slow jobs.
    fn return_stuck_jobs(&mut self, now: Duration) {
        let before = self.unseen.len();
        let next = self.next_unseen().map(|index| self.unseen[index].arrived);
        if next.is_some_and(|arrived| now >= arrived.max(self.asked.unwrap_or_default()) + BUSY) {
            self.asked = None;
            self.hand_back(|_| true);
        }
        let slow = self
            .busy_keys
            .iter()
            .filter(|(_, start)| now >= **start + BUSY);
        let slow = BTreeSet::from_iter(slow.map(|(lane, _)| *lane));
        self.hand_back(|unseen| unseen.job.lane.is_some_and(|lane| slow.contains(&lane)));
        if self.unseen.len() < before {
            self.lookahead = 0;
        }
    }

    /// Takes no more jobs.
    pub(crate) fn drain(&mut self) {
        self.is_draining = true;
        self.hand_back(|_| true);
    }

    /// Ends all tries without blame, and returns their number.
    pub(crate) fn give_up(&mut self) -> usize {
        let jobs = self.running.len();
        while let Some((&number, _)) = self.running.first_key_value() {
            self.end(number, Outcome::Unseen);
        }
        jobs
    }

    /// Begins again as a new worker, because the leader has given all jobs away.
    pub(crate) fn restart(&mut self, id: u64, is_same_history: bool) {
        self.id = id;
        self.granted = None;
        self.hand_back(|_| true);
        self.running.clear();
        self.busy_keys.clear();
        let ends = self.take_all_ends().into_iter();
        for (job, _) in ends.filter(|(_, end)| end.is_ack()) {
            // A job with a key must run again, because an earlier job of that key may have been repeated.
            if is_same_history && job.lane.is_none() {
                self.unreported.push((job, End::DoneLate));
            } else if self.is_draining {
                self.has_lost_ack = true;
            }
        }
        if !is_same_history {
            self.foreign = self.taken;
        }
    }

    fn take_all_ends(&mut self) -> Vec<(Try, End)> {
        let unstored = self.unstored.drain(..).flat_map(|(_, ends)| ends);
        unstored.chain(self.unreported.drain(..)).collect()
    }

    pub(crate) fn report(&mut self, is_greeting: bool, now: Duration) -> Report {
        let greeting = is_greeting.then(|| {
            self.hand_back(|_| true);
            self.unreported = self.take_all_ends();
            Greeting {
                is_new: self.granted.is_none(),
                tries: self.terms.tries,
                running: self.running.values().map(|running| running.job).collect(),
            }
        });
        // The leader ignores a report whose stamp has not grown, even if our clock has stood still.
        self.stamp = now.max(self.stamp + Duration::from_nanos(1));
        debug_assert!(
            !self.is_draining || self.unseen.is_empty(),
            "a draining worker keeps jobs that it will not start"
        );
        debug_assert!(
            !self.unseen.is_empty() || self.unseen_bytes == 0,
            "jobs that are gone still fill the window"
        );
        self.reported = self.demand();
        self.has_more = false;
        let ends = std::mem::take(&mut self.unreported);
        if !ends.is_empty() {
            self.unstored.push_back((self.stamp, ends.clone()));
        }
        Report {
            worker: self.id,
            stamp: self.stamp,
            greeting,
            ends,
            demand: self.reported,
            is_running: !self.running.is_empty(),
            // A deposed leader cannot commit, and so answers no greeting.
            waits: is_greeting || self.is_drained() || self.needs_lease(now),
            // The leader answers a worker that has left as it answers one whose lease has expired. That
            // answer confirms nothing, so the worker stays until its acknowledgements are stored.
            is_leaving: self.is_drained() && !self.has_unstored_ack(),
        }
    }

    /// Takes a lease that begins at `start`, unless the worker has a later one.
    pub(crate) fn grant(&mut self, start: Duration) {
        self.granted = self.granted.max(Some(start));
    }

    pub(crate) fn receive(&mut self, answer: Answer, now: Duration) {
        self.grant(answer.stored);
        self.unstored.retain(|(stamp, _)| *stamp > answer.stored);
        self.has_more |= answer.has_more;
        // The leader has sent these jobs before it knew of the unreported ends.
        let setbacks = self.unreported.iter().filter(|(_, end)| end.is_setback());
        let halted = BTreeSet::from_iter(setbacks.filter_map(|(job, _)| job.lane));
        for (stored, failures) in answer.jobs {
            let job = Try::of(&stored, failures);
            if self.is_draining || job.lane.is_some_and(|lane| halted.contains(&lane)) {
                self.unreported.push((job, End::Returned));
            } else {
                self.unseen_bytes += stored.payload.len();
                self.unseen.push_back(Unseen {
                    stored,
                    job,
                    arrived: now,
                });
            }
        }
        if answer.has_idle_worker && !self.running.is_empty() {
            let bound =
                BTreeSet::from_iter(self.running.values().filter_map(|running| running.job.lane));
            self.hand_back(|unseen| {
                now >= unseen.arrived + HOARDED
                    && unseen.job.lane.is_none_or(|lane| !bound.contains(&lane))
            });
        }
    }

    pub(crate) fn urgency(&self, now: Duration) -> Urgency {
        let is_half_done = self.unreported.len() >= self.unseen.len().max(1);
        let has_changed = self.demand() != self.reported || self.is_drained();
        if is_half_done || has_changed || self.has_more || self.needs_lease(now) {
            Urgency::Now
        } else if self.unreported.is_empty() {
            Urgency::None
        } else {
            Urgency::Soon
        }
    }

    fn has_handlers(&self) -> bool {
        self.concurrency.is_some()
    }

    /// With handlers, the most jobs of one key that the worker wants to hold. The busy keys share the lookahead, so that their
    /// unseen jobs leave room for a job in each handler.
    pub(crate) fn per_key(&self) -> Option<u32> {
        let keys = u32::try_from(self.busy_keys.len()).unwrap_or(u32::MAX);
        self.has_handlers()
            .then(|| (self.lookahead / keys.max(1)).saturating_add(1))
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.is_draining && self.running.is_empty()
    }

    /// Whether a leader has confirmed each acknowledgement that was open when the drain began, or came later.
    pub(crate) fn has_stored_all_acks(&self) -> bool {
        !self.has_lost_ack && !self.has_unstored_ack()
    }

    fn has_unstored_ack(&self) -> bool {
        let unstored = self.unstored.iter().flat_map(|(_, ends)| ends);
        unstored
            .chain(&self.unreported)
            .any(|(_, end)| end.is_ack())
    }

    /// Whether the worker has no job, and no unstored result.
    pub(crate) fn is_empty(&self) -> bool {
        self.unseen.is_empty()
            && self.running.is_empty()
            && self.unreported.is_empty()
            && self.unstored.is_empty()
    }

    fn demand(&self) -> Demand {
        let is_open = self.asked.is_some() && !self.is_draining;
        let limit = match self.concurrency {
            Some(handlers) => handlers.saturating_add(self.lookahead),
            None => {
                let startable = self.running.len() + usize::from(self.is_waiting);
                let wanted = startable + self.lookahead as usize;
                wanted.min(self.terms.prefetch.max(1) as usize) as u32
            }
        };
        Demand {
            limit: if is_open { limit } else { 0 },
            is_sated: self.unseen_bytes >= WINDOW,
        }
    }

    /// An idle worker needs no lease, so an idle queue commits nothing.
    fn needs_lease(&self, now: Duration) -> bool {
        !self.is_empty() && self.lease_age(now) >= RENEW
    }

    fn lease_age(&self, now: Duration) -> Duration {
        self.granted
            .map_or(Duration::MAX, |start| now.saturating_sub(start))
    }
}
