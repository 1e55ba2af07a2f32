//! A worker's running jobs, across all its producers.
//!
//! The job tracker times each job from the moment that the application takes it. While the application is busy with
//! an unusually long job, the job tracker pauses the subscriptions, and the receive queue hands the unseen jobs back.
//!
//! A suspect gets a *trial*: it is the only running job, whichever producers the other jobs have. The suspect starts
//! once its producer knows that, and other jobs start once that producer knows the result. If a trial cannot start
//! soon, it is *deferred*: the suspect goes back, and the jobs of the other producers continue.
//!
//! For a worker that runs handlers, the job tracker also holds a job back while another job of its key runs, and wakes
//! a handler that must be cancelled.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

use mosaik_base::{
    id::PeerId,
    rt::{self, Instant, Tasks, lock},
};
use tokio::sync::{Notify, OwnedMutexGuard};
use tracing::warn;

use super::receipts::{Receipts, Ticket};
use crate::proto::{
    blame::Blame,
    receipt::{KeyLimit, Outcome, Pause, Receipt, Terms},
};

/// The interval at which a job tracker with jobs checks its times.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// The interval at which a job tracker with jobs renews its leases.
const ALIVE_EVERY: Duration = Duration::from_secs(1);
/// No shorter job counts as long.
const MIN_LONG: Duration = Duration::from_millis(500);
/// A job is long if it takes this many times the usual time.
const LONG_FACTOR: u32 = 4;
/// The usual time of a job is an average in which the latest job has one part of this many.
const AVERAGE_OVER: u32 = 8;
/// Maximum number of ended subscriptions whose acknowledgements are kept for a reconnect.
const MAX_ENDED: usize = 64;
/// How long other jobs wait for the start of a trial. Each deferral doubles the time, so the suspect starts in the end.
const TRIAL_PATIENCE: Duration = Duration::from_secs(1);
/// How long a worker that has finished its jobs stays free for the return of a deferred suspect.
const SUSPECT_RETURN: Duration = Duration::from_millis(500);

/// The state shared by a worker, its jobs and its subscriptions.
#[derive(Debug)]
pub struct JobTracker {
    terms: Terms,
    /// Set if the jobs of each key run one after another.
    key_limit: Option<KeyLimit>,
    state: Mutex<State>,
    /// Notified when a job arrives or is taken.
    arrival: Notify,
    /// Notified when a job or a subscription ends during a drain.
    ending: Notify,
}

#[derive(Debug, Default)]
struct State {
    subscriptions: BTreeMap<PeerId, Subscription>,
    /// The receipts of the last subscriptions that have ended.
    ended: VecDeque<Arc<Receipts>>,
    /// The jobs that the application has taken, by their numbers.
    running: BTreeMap<u64, RunningJob>,
    /// The keys of those jobs, if each key runs one job at a time.
    busy_keys: BTreeSet<u64>,
    /// The task that asks for jobs, and may wait for one of those keys.
    asker: Option<Waker>,
    /// Whether a key has become free, so that [`unlock`] must wake the asker.
    has_freed_key: bool,
    /// The number of jobs that the application has taken so far.
    taken: u64,
    /// Set for a loop around `recv`. A handler has only one job, so its failure needs no guess.
    blame: Option<Blame>,
    /// The pause of all subscriptions.
    pause: Option<Pause>,
    has_asked: bool,
    /// Since when unseen jobs have waited while the application has made no progress.
    blocked_since: Option<Instant>,
    /// The average time of a job.
    usual: Option<Duration>,
    last_alive: Option<Instant>,
    trial: Option<Trial>,
    /// The number of deferrals in a row.
    deferrals: u32,
    /// Until when only a suspect may start.
    kept_free_until: Option<Instant>,
}

#[derive(Debug)]
struct Trial {
    suspect: Ticket,
    since: Instant,
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Set once the start is announced: the number of receipts so far, and the node's lock for suspects.
    announced: Option<(u64, OwnedMutexGuard<()>)>,
}

impl Trial {
    /// Whether the trial keeps the jobs of another producer waiting.
    fn blocks(&self, subscription: &Subscription) -> bool {
        !Arc::ptr_eq(&self.suspect.receipts, &subscription.receipts)
    }
}

#[derive(Debug)]
struct Subscription {
    receipts: Arc<Receipts>,
    /// The pause that the producer knows.
    known: Option<Pause>,
    /// Whether long jobs take up the whole prefetch.
    is_clogged: bool,
    deferral: Option<Deferral>,
}

/// The obstacles of a deferred trial.
#[derive(Debug)]
struct Deferral {
    /// The number of the last job that must end.
    last_job: u64,
    lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct RunningJob {
    ticket: Ticket,
    taken_at: Instant,
    /// The start of the time-out.
    renewed_at: Instant,
    /// The task of the job's handler.
    handler: Option<Waker>,
    /// Whether an earlier job of the key has ended without an acknowledgement since this job was taken.
    follows_failure: bool,
    is_last_try: bool,
}

impl RunningJob {
    fn wake_handler(&self) {
        if let Some(handler) = &self.handler {
            handler.wake_by_ref();
        }
    }
}

impl JobTracker {
    pub(crate) fn new(terms: Terms, key_limit: Option<KeyLimit>) -> Self {
        let state = State {
            blame: key_limit.is_none().then(Blame::default),
            ..State::default()
        };
        Self {
            terms,
            key_limit,
            state: Mutex::new(state),
            arrival: Notify::new(),
            ending: Notify::new(),
        }
    }

    pub(crate) fn prefetch(&self) -> u32 {
        self.terms.prefetch
    }

    pub fn subscribed(&self, peer: PeerId, receipts: Arc<Receipts>) {
        let mut state = lock(&self.state);
        let earlier = state
            .ended
            .iter()
            .position(|ended| ended.epoch == receipts.epoch);
        if let Some(earlier) = earlier.and_then(|at| state.ended.remove(at)) {
            earlier.hand_over(&receipts);
        }
        if let Some(limit) = self.key_limit {
            receipts.add(Receipt::RunsHandlers(limit));
        }
        receipts.renew();
        if state.has_asked && state.pause.is_none() {
            receipts.add(Receipt::Ready);
        }
        let subscription = Subscription {
            receipts,
            known: None,
            is_clogged: false,
            deferral: None,
        };
        state.subscriptions.insert(peer, subscription);
        state.announce();
        self.arrival.notify_one();
    }

    pub(crate) fn unsubscribed(&self, peer: PeerId) {
        let mut state = lock(&self.state);
        if let Some(subscription) = state.subscriptions.remove(&peer) {
            state.ended.truncate(MAX_ENDED - 1);
            state.ended.push_front(subscription.receipts);
        }
        // A job's handle can keep the job tracker of a dropped worker alive, but must not keep the node's lock.
        state.end_trial();
        self.ending.notify_waiters();
    }

    pub(crate) fn job_arrived(&self) {
        self.arrival.notify_one();
    }

    /// Records that the application asks for a job. Returns `false` if the worker drains.
    pub fn ask(&self, cx: &Context<'_>) -> bool {
        let mut state = lock(&self.state);
        if self.key_limit.is_some() {
            state.asker = Some(cx.waker().clone());
        }
        if state.pause == Some(Pause::Draining) {
            return false;
        }
        state.blocked_since = None;
        if state.pause.take().is_some() {
            state.announce();
        }
        if !std::mem::replace(&mut state.has_asked, true) {
            let subscriptions = state.subscriptions.values();
            subscriptions.for_each(|subscription| subscription.receipts.add(Receipt::Ready));
        }
        true
    }

    /// The position of the first of a producer's queued items that does not wait for its key. `None` stands for an item
    /// that is no job.
    pub(super) fn first_unblocked<'a>(
        &self,
        mut queued: impl Iterator<Item = Option<&'a Ticket>>,
    ) -> Option<usize> {
        // One lock covers the whole search. If a key became free halfway, its later job would overtake the earlier one.
        let state = lock(&self.state);
        let waits = |ticket: &Ticket| {
            let is_key_busy = ticket
                .key()
                .is_some_and(|key| state.busy_keys.contains(&key));
            // A job that must go back is not passed over, because checking a later job would forget the setback.
            is_key_busy && !ticket.is_out_of_order()
        };
        queued.position(|ticket| !ticket.is_some_and(waits))
    }

    /// Whether the application may take a job now. If the job is a suspect, this advances its trial.
    pub(super) fn admits(
        &self,
        ticket: &Ticket,
        suspect_lock: &Arc<tokio::sync::Mutex<()>>,
    ) -> bool {
        // A handler is cancelled when its lease ends, so it starts only if there is time to renew that lease.
        let margin = self.key_limit.map_or(Duration::ZERO, |_| ALIVE_EVERY);
        if !ticket.is_leased_for(margin) {
            return false;
        }
        let state = &mut *lock(&self.state);
        state.end_trial();
        if state.trial.is_none() && !ticket.is_suspect() {
            state.kept_free_until.take_if(|until| *until <= rt::now());
            return state.kept_free_until.is_none();
        }
        if state
            .subscription_of(ticket)
            .is_some_and(|subscription| subscription.deferral.is_some())
        {
            return false;
        }
        state.kept_free_until = None;
        let trial = state.trial.get_or_insert_with(|| Trial {
            suspect: ticket.clone(),
            since: rt::now(),
            lock: suspect_lock.clone(),
            announced: None,
        });
        if !trial.suspect.is_same_suspect(ticket) || !state.running.is_empty() {
            return false;
        }
        if trial.announced.is_none()
            && let Ok(guard) = suspect_lock.clone().try_lock_owned()
        {
            ticket.receipts.add(Receipt::Starting(ticket.header.seq));
            trial.announced = Some((ticket.receipts.renew(), guard));
        }
        matches!(trial.announced, Some((count, _)) if ticket.receipts.is_confirmed(count))
    }

    /// Starts the time-out of a job, and returns the job's number.
    pub fn take(&self, ticket: Ticket) -> u64 {
        let mut state = lock(&self.state);
        let now = rt::now();
        state.taken += 1;
        let number = state.taken;
        let taken_at = now;
        let renewed_at = now;
        if self.key_limit.is_some() {
            state.busy_keys.extend(ticket.key());
        }
        let held = state.running.len();
        if let Some(blame) = &mut state.blame {
            blame.note_take(held);
        }
        let job = RunningJob {
            is_last_try: ticket.header.failures.saturating_add(1) >= self.terms.tries,
            ticket,
            taken_at,
            renewed_at,
            handler: None,
            follows_failure: false,
        };
        state.running.insert(number, job);
        // A check may have seen the job neither as queued nor as running.
        self.arrival.notify_one();
        number
    }

    /// Starts the time-out of a job again. Returns `false` if the job has ended.
    pub fn renew(&self, number: u64) -> bool {
        let mut state = lock(&self.state);
        let Some(job) = state.running.get_mut(&number) else {
            return false;
        };
        job.renewed_at = rt::now();
        true
    }

    /// Is ready once a job has ended, or its lease is about to end.
    pub(crate) fn poll_ended(&self, number: u64, cx: &mut Context<'_>) -> Poll<()> {
        match lock(&self.state).running.get_mut(&number) {
            // The lease may end before the next check, and the handler must be gone by then.
            Some(job) if job.ticket.is_leased_for(TICK) => {
                job.handler = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Wakes the handlers whose leases are about to end, so that they are cancelled.
    pub(crate) fn wake_unleased(&self) {
        for job in lock(&self.state).running.values() {
            if !job.ticket.is_leased_for(TICK) {
                job.wake_handler();
            }
        }
    }

    /// Ends a job with an outcome, or acknowledges it. Returns `false` if the job has ended before.
    pub fn settle(&self, number: u64, outcome: Option<Outcome>) -> bool {
        let mut state = lock(&self.state);
        let Some(job) = state.end(number, outcome) else {
            return false;
        };
        let took = job.taken_at.elapsed();
        let average = |usual: Duration| (usual * (AVERAGE_OVER - 1) + took) / AVERAGE_OVER;
        state.usual = Some(state.usual.map_or(took, average));
        state.blocked_since = None;
        if state.deferrals > 0 {
            state.end_deferrals();
        }
        let own = state.subscription_of(&job.ticket);
        if own.is_some_and(|own| std::mem::take(&mut own.is_clogged)) {
            state.announce();
        }
        if state.pause == Some(Pause::Draining) {
            self.ending.notify_waiters();
        }
        unlock(state);
        true
    }

    /// Completes when there may be a job to watch.
    pub(super) async fn arrived(&self) {
        self.arrival.notified().await;
    }

    /// Times jobs out, and pauses the subscriptions. Returns whether there is anything left to watch.
    pub(super) fn check(&self, topic: &str, now: Instant, has_unseen: bool) -> bool {
        let mut state = lock(&self.state);
        let is_late =
            |job: &RunningJob| now >= job.renewed_at && now - job.renewed_at >= self.terms.timeout;
        let late = state.running.iter().filter(|(_, job)| is_late(job));
        let late = Vec::from_iter(late.map(|(number, _)| *number));
        let jobs = late.len();
        for number in late {
            state.end(number, Some(Outcome::TimedOut));
        }
        if jobs > 0 {
            warn!(
                topic,
                jobs, "jobs took longer than `ack_timeout`, and have failed"
            );
            self.ending.notify_waiters();
        }
        state.end_trial();
        state.defer_trial(now, &self.terms);
        state.end_deferrals();
        state.judge(now, has_unseen, &self.terms);
        state.announce();
        if state.last_alive.is_none_or(|at| at + ALIVE_EVERY <= now) {
            state.last_alive = Some(now);
            for subscription in state.subscriptions.values() {
                subscription.receipts.renew();
            }
        }
        let is_at_work = has_unseen
            || !state.running.is_empty()
            || state.pause == Some(Pause::Busy)
            || state.trial.is_some()
            || state.is_deferring();
        unlock(state);
        is_at_work
    }

    /// The producers that take their unseen jobs back, because the worker has paused.
    pub(super) fn paused_producers(&self) -> Vec<PeerId> {
        let state = lock(&self.state);
        let subscriptions = state.subscriptions.iter();
        let paused = subscriptions.filter(|(_, subscription)| {
            let is_blocked = subscription.deferral.is_some()
                || state
                    .trial
                    .as_ref()
                    .is_some_and(|trial| trial.blocks(subscription));
            state.pause.is_some() || is_blocked
        });
        paused.map(|(peer, _)| *peer).collect()
    }

    /// Takes no more jobs.
    pub(super) fn begin_drain(&self) {
        let mut state = lock(&self.state);
        state.pause = Some(Pause::Draining);
        state.announce();
    }

    /// Takes no more jobs, and hands the running jobs back. That uses up no try.
    pub fn give_up(&self, topic: &str) {
        self.begin_drain();
        let mut state = lock(&self.state);
        let jobs = state.running.len();
        while let Some((&number, _)) = state.running.first_key_value() {
            state.end(number, Some(Outcome::Unseen));
        }
        if jobs > 0 {
            warn!(
                topic,
                jobs, "jobs have outlasted the time for stopping, and are delivered again"
            );
            self.ending.notify_waiters();
        }
        unlock(state);
    }

    /// Waits for the running jobs, and then ends the subscriptions in `sessions`.
    pub(super) async fn finish_drain(&self, sessions: &Tasks) {
        self.until(|state| state.running.is_empty()).await;
        sessions.cancel();
        self.until(|state| state.subscriptions.is_empty()).await;
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let mut ending = pin!(self.ending.notified());
            ending.as_mut().enable();
            if holds(&lock(&self.state)) {
                return;
            }
            ending.await;
        }
    }
}

/// Releases the lock, and then wakes the asker if a key has become free.
fn unlock(mut state: MutexGuard<'_, State>) {
    let has_freed_key = std::mem::take(&mut state.has_freed_key);
    let asker = state.asker.take_if(|_| has_freed_key);
    drop(state);
    if let Some(asker) = asker {
        asker.wake();
    }
}

impl State {
    /// Removes and answers a running job, and frees its key. The caller must then call [`unlock`].
    fn end(&mut self, number: u64, outcome: Option<Outcome>) -> Option<RunningJob> {
        let job = self.running.remove(&number)?;
        match outcome {
            Some(mut outcome) => {
                if self.note_failure(number, &job) {
                    outcome = outcome.behind_earlier_job();
                }
                if let Some(blame) = &mut self.blame {
                    outcome = blame.judge(outcome, job.is_last_try);
                }
                job.wake_handler();
                job.ticket.give_back(outcome);
            }
            None => job.ticket.acknowledge(),
        }
        if let Some(key) = job.ticket.key() {
            self.has_freed_key |= self.busy_keys.remove(&key);
        }
        Some(job)
    }

    /// Marks the jobs that follow an unfinished job in its key. Returns whether that job was behind another one itself.
    fn note_failure(&mut self, number: u64, job: &RunningJob) -> bool {
        let Some(key) = job.ticket.key() else {
            return false;
        };
        let mut is_behind = job.follows_failure;
        for (other_number, other) in &mut self.running {
            if other.ticket.key() != Some(key) {
                continue;
            }
            if *other_number > number {
                other.follows_failure = true;
            } else {
                // A producer holds a returned job back only for its own jobs. Behind another producer's job, the
                // job would come again at once, and could fail in a tight loop.
                is_behind |= Arc::ptr_eq(&other.ticket.receipts, &job.ticket.receipts);
            }
        }
        is_behind
    }

    fn subscription_of(&mut self, ticket: &Ticket) -> Option<&mut Subscription> {
        self.subscriptions
            .values_mut()
            .find(|subscription| Arc::ptr_eq(&subscription.receipts, &ticket.receipts))
    }

    fn is_deferring(&self) -> bool {
        self.subscriptions
            .values()
            .any(|subscription| subscription.deferral.is_some())
    }

    fn defer_trial(&mut self, now: Instant, terms: &Terms) {
        let patience = TRIAL_PATIENCE * 2_u32.saturating_pow(self.deferrals);
        // The application may need further jobs before it acknowledges the running ones.
        let is_urgent = |job: &RunningJob| job.renewed_at.elapsed() >= terms.timeout / 4 * 3;
        let overdue = self.trial.take_if(|trial| {
            trial.announced.is_none()
                && (trial.since + patience <= now || self.running.values().any(is_urgent))
        });
        let last_job = self.taken;
        if let Some(Trial { suspect, lock, .. }) = overdue
            && let Some(subscription) = self.subscription_of(&suspect)
        {
            subscription.deferral = Some(Deferral { last_job, lock });
            self.deferrals = self.deferrals.saturating_add(1);
        }
    }

    /// Resumes the subscriptions whose trials have lost their obstacles.
    fn end_deferrals(&mut self) {
        let oldest = self.running.keys().next().copied();
        let is_over = |deferral: &mut Deferral| {
            oldest.is_none_or(|job| job > deferral.last_job) && deferral.lock.try_lock().is_ok()
        };
        let ended = self
            .subscriptions
            .values_mut()
            .filter_map(|subscription| subscription.deferral.take_if(is_over));
        if ended.count() > 0 {
            self.kept_free_until = oldest.is_none().then(|| rt::now() + SUSPECT_RETURN);
            self.announce();
        }
        if oldest.is_none() && !self.is_deferring() {
            self.deferrals = 0;
        }
    }

    fn end_trial(&mut self) {
        if self
            .trial
            .take_if(|trial| trial.suspect.is_cleared())
            .is_some()
        {
            self.announce();
        }
    }

    /// Decides whether the application is busy or hangs.
    fn judge(&mut self, now: Instant, has_unseen: bool, terms: &Terms) {
        let usual = self.usual.unwrap_or_default();
        let long = (usual * LONG_FACTOR).max(MIN_LONG);
        for subscription in self.subscriptions.values_mut() {
            let jobs = self.running.values().filter(|job| {
                Arc::ptr_eq(&job.ticket.receipts, &subscription.receipts)
                    && job.taken_at + long <= now
            });
            subscription.is_clogged = jobs.count() >= terms.prefetch.max(1) as usize;
        }
        let is_blocked = has_unseen || self.pause.is_some();
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        let blocked_for = self
            .blocked_since
            .map_or(Duration::ZERO, |since| now - since);
        self.pause = match self.pause {
            None if blocked_for >= long.min(terms.timeout).max(TICK) => Some(Pause::Busy),
            Some(Pause::Busy) if blocked_for >= terms.timeout && self.running.is_empty() => {
                Some(Pause::Hung)
            }
            pause => pause,
        };
    }

    /// Notifies the producers whose pause has changed.
    fn announce(&mut self) {
        for subscription in self.subscriptions.values_mut() {
            let is_busy = subscription.is_clogged
                || subscription.deferral.is_some()
                || self
                    .trial
                    .as_ref()
                    .is_some_and(|trial| trial.blocks(subscription));
            let pause = (self.pause).or(is_busy.then_some(Pause::Busy));
            if std::mem::replace(&mut subscription.known, pause) != pause {
                let receipt = pause.map_or(Receipt::Ready, Receipt::Paused);
                subscription.receipts.add(receipt);
            }
        }
    }
}
