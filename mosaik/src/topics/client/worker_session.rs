//! Connects a worker's jobs to the application, to the clock, and to each leader in turn.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use mosaik_base::{
    id::PeerId,
    metrics,
    rt::{self, Backoff, Instant, lock},
    status::{Channel, Consumer, LayerStatus, Missing, Obstacle},
};
use mosaik_streams::{Job, Outcome, Shift, StoredTries, Terms};
use tokio::sync::{Notify, watch};
use tracing::{debug, warn};

use super::access::{Access, Host};
use crate::{
    groups::layer::Reporter,
    topics::{
        message::{Failure, Request},
        proto::{
            exchange::{Answer, Call, History, Turn},
            worker_jobs::{RENEW, Urgency, WorkerJobs},
        },
        state::{position::TopicPosition, share::StoredJob},
    },
};

/// The interval at which a worker with jobs checks its times.
const TICK: Duration = Duration::from_millis(100);
/// The interval at which a worker without a leader tries again.
const RECHECK: Duration = Duration::from_millis(250);
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), RECHECK);
/// The time for which a result waits for further results.
const LINGER: Duration = Duration::from_millis(1);
/// The time in which a drained worker must find a leader that stores its last results.
const FAREWELL: Duration = Duration::from_secs(5);
/// Without such results, the farewell only spares the next leader a wait.
const IDLE_FAREWELL: Duration = Duration::from_millis(500);
/// A worker without a leader is a problem after this time. A change of the leader takes less.
const UNSERVED: Duration = Duration::from_secs(3);

/// The state that a worker shares with its jobs and its task.
pub(crate) struct SharedWorker {
    began: Instant,
    has_handlers: bool,
    state: Mutex<State>,
    /// Notified when a report becomes more urgent.
    news: Notify,
    /// Notified when the worker has something to time.
    filled: Notify,
    drained: Notify,
    /// Why the last connection has ended.
    obstacle: Mutex<Option<String>>,
    served: Mutex<Served>,
    /// The topic's last position at the last delivery. Its hash covers all jobs that this worker has had.
    delivered: Mutex<Option<TopicPosition>>,
}

/// The facts for the node's status.
#[derive(Clone, Copy, Default)]
struct Served {
    jobs: u64,
    bytes: u64,
    /// The worker's age when it last found or lost a leader.
    changed_at: Duration,
}

struct State {
    worker: WorkerJobs,
    urgency: Urgency,
    application: Option<Waker>,
    /// The task of each running handler, by the number of its try.
    handlers: BTreeMap<u64, Waker>,
}

impl SharedWorker {
    pub(crate) fn new(terms: Terms, retry_delay: Duration, concurrency: Option<u32>) -> Self {
        Self {
            began: rt::now(),
            has_handlers: concurrency.is_some(),
            state: Mutex::new(State {
                worker: WorkerJobs::new(new_id(), terms, retry_delay, concurrency),
                urgency: Urgency::None,
                application: None,
                handlers: BTreeMap::new(),
            }),
            news: Notify::new(),
            filled: Notify::new(),
            drained: Notify::new(),
            obstacle: Mutex::default(),
            served: Mutex::default(),
            delivered: Mutex::default(),
        }
    }

    /// Returns `None` once the worker drains.
    pub(crate) fn poll_job(self: &Arc<Self>, cx: &mut Context<'_>) -> Poll<Option<Job<StoredJob>>> {
        let taken = self.change(WorkerJobs::take).or_else(|| {
            lock(&self.state).application = Some(cx.waker().clone());
            self.change(WorkerJobs::take)
        });
        if let Some((number, job, failures)) = taken {
            let offset = job.offset;
            return Poll::Ready(Some(Job::of_queue(
                job,
                offset,
                failures,
                self.clone(),
                number,
            )));
        }
        if lock(&self.state).worker.is_draining() {
            return Poll::Ready(None);
        }
        Poll::Pending
    }

    /// Takes no more jobs.
    pub(crate) fn drain(&self) {
        self.change(|worker, _| worker.drain());
        self.wake();
    }

    pub(crate) fn has_stored_all_acks(&self) -> bool {
        lock(&self.state).worker.has_stored_all_acks()
    }

    pub(crate) fn explain(&self) -> String {
        let obstacle = lock(&self.obstacle).clone();
        obstacle.map_or_else(String::new, |why| {
            format!("  the worker waits for the leader: {why}\n")
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut WorkerJobs, Duration) -> T) -> T {
        let mut state = lock(&self.state);
        // The clock is read each time, because no other task may have run since a pause of the process.
        let now = self.began.elapsed();
        let was_empty = state.worker.is_empty();
        let result = change(&mut state.worker, now);
        let urgency = state.worker.urgency(now);
        if std::mem::replace(&mut state.urgency, urgency) < urgency {
            self.news.notify_one();
        }
        if was_empty && !state.worker.is_empty() {
            self.filled.notify_one();
        }
        if state.worker.is_drained() {
            self.drained.notify_one();
        }
        result
    }

    /// Like [`change`](Self::change), for a change that can end any tries. Wakes their handlers, which then cancel themselves.
    fn interrupt<T>(&self, change: impl FnOnce(&mut WorkerJobs, Duration) -> T) -> T {
        let result = self.change(change);
        let ended = {
            let State {
                worker, handlers, ..
            } = &mut *lock(&self.state);
            let now = self.began.elapsed();
            Vec::from_iter(handlers.extract_if(.., |number, _| !worker.is_leased(*number, now)))
        };
        for (_, handler) in ended {
            handler.wake();
        }
        result
    }

    /// Forgets the handler of a try that has ended. The next job of its key may start now.
    fn end_handler(&self, number: u64) {
        if self.has_handlers {
            lock(&self.state).handlers.remove(&number);
            self.wake();
        }
    }

    fn count(&self, answer: &Answer) {
        let jobs = answer.jobs.len() as u64;
        let bytes = answer.payload_bytes();
        metrics::received(jobs, bytes);
        let mut served = lock(&self.served);
        served.jobs += jobs;
        served.bytes += bytes as u64;
    }

    fn wake(&self) {
        let application = lock(&self.state).application.take();
        if let Some(waker) = application {
            waker.wake();
        }
    }

    async fn reaches(&self, urgency: Urgency) {
        while lock(&self.state).urgency < urgency {
            self.news.notified().await;
        }
    }

    fn is_empty(&self) -> bool {
        lock(&self.state).worker.is_empty()
    }
}

impl StoredTries for SharedWorker {
    fn renew(&self, number: u64) -> bool {
        let goes_on = self.change(|worker, now| worker.renew(number, now));
        if !goes_on {
            self.interrupt(|_, _| ());
        }
        goes_on
    }

    fn poll_ended(&self, number: u64, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        // The handler then gives its job back, which ends a try that has only lost its lease.
        if !state.worker.is_leased(number, self.began.elapsed()) {
            return Poll::Ready(());
        }
        state.handlers.insert(number, cx.waker().clone());
        Poll::Pending
    }

    fn acknowledge(&self, number: u64, offset: u64) {
        self.change(|worker, now| worker.acknowledge(number, offset, now));
        self.end_handler(number);
    }

    fn end(&self, number: u64, outcome: Outcome) {
        self.change(|worker, _| worker.end(number, outcome));
        self.end_handler(number);
    }
}

/// Never returns zero, which marks a vacant slot in the stored register.
fn new_id() -> u64 {
    rt::random_u64() | 1
}

/// The task of a worker.
pub(crate) struct WorkerSession {
    pub(crate) access: Access,
    pub(crate) share: String,
    pub(crate) shared: Arc<SharedWorker>,
    /// Whether a leader serves the worker.
    pub(crate) has_place: watch::Sender<bool>,
    /// A drain waits until this receiver is dropped.
    pub(crate) _at_work: watch::Receiver<()>,
}

impl WorkerSession {
    /// Returns when the worker has drained, and its results are stored.
    pub(crate) async fn run(&self, shift: &Shift) {
        tokio::select! {
            biased;
            () = self.follow_leaders() => {}
            never = self.keep_time() => never,
            never = self.follow_shift(shift) => never,
            () = self.farewell_is_over() => {}
        }
    }

    /// Returns when a worker that has not begun to [`run`](Self::run) must end.
    pub(crate) async fn is_dismissed(&self, shift: &Shift) {
        tokio::select! {
            biased;
            () = shift.ending() => {}
            () = self.shared.drained.notified() => {}
        }
    }

    async fn follow_shift(&self, shift: &Shift) -> ! {
        shift.ending().await;
        self.shared.drain();
        shift.overdue().await;
        let jobs = self.shared.interrupt(|worker, _| worker.give_up());
        if jobs > 0 {
            warn!(
                topic = self.access.topic(),
                jobs, "jobs have outlasted `task_grace`, and go to other workers"
            );
        }
        std::future::pending().await
    }

    async fn farewell_is_over(&self) {
        self.shared.drained.notified().await;
        if self.shared.is_empty() {
            return rt::sleep(IDLE_FAREWELL).await;
        }
        rt::sleep(FAREWELL).await;
        warn!(
            topic = self.access.topic(),
            share = self.share,
            "no leader has confirmed a worker's last results, so those jobs may run again"
        );
    }

    async fn keep_time(&self) -> ! {
        loop {
            if self.shared.is_empty() {
                self.shared.filled.notified().await;
            }
            rt::sleep(TICK).await;
            let jobs = self.shared.interrupt(WorkerJobs::tick);
            if jobs > 0 {
                warn!(
                    topic = self.access.topic(),
                    jobs, "jobs took longer than `ack_timeout`, and have failed"
                );
            }
        }
    }

    /// Returns when the worker has left the register.
    async fn follow_leaders(&self) {
        let mut history = None;
        let mut retry = RETRY;
        loop {
            let failure = match self.access.group().leader() {
                None => Failure::unavailable("no leader is known"),
                Some(leader) => tokio::select! {
                    biased;
                    ended = Box::pin(self.work_for(leader, &mut history)) => match ended {
                        Ok(()) => return,
                        Err(failure) => failure,
                    },
                    () = self.is_replaced(leader) => Failure::unavailable("the leader has changed"),
                },
            };
            if self.set_place(false) {
                debug!(share = self.share, %failure, "a worker has lost its leader");
                retry.reset();
            }
            *lock(&self.shared.obstacle) = Some(failure.to_string());
            rt::sleep(retry.delay()).await;
        }
    }

    async fn is_replaced(&self, leader: PeerId) {
        // The caller keeps the channel open.
        let mut status = self.access.caller.shared.status().subscribe();
        let replaced =
            status.wait_for(|status| status.leader.is_some_and(|now| now.peer != leader));
        drop(replaced.await);
    }

    /// Returns whether the value has changed.
    fn set_place(&self, has_place: bool) -> bool {
        let has_changed = self
            .has_place
            .send_if_modified(|had| std::mem::replace(had, has_place) != has_place);
        if has_changed {
            lock(&self.shared.served).changed_at = self.shared.began.elapsed();
        }
        has_changed
    }

    async fn work_for(&self, leader: PeerId, history: &mut Option<History>) -> Result<(), Failure> {
        let mut host = self.access.dial(leader).await?;
        let turn: Turn = host.ask(&self.request(Call::Turn)).await?;
        // Disks that are restored from copies keep their charter, but give their last offsets to other jobs.
        let delivered = *lock(&self.shared.delivered);
        if let Some(position) = delivered
            && !host
                .ask::<bool>(&self.request(Call::Continues(position)))
                .await?
        {
            self.enter(history, None);
        }
        self.enter(history, Some(turn.history));
        if !self.exchange(&mut host, leader, turn.id, true).await? {
            return Ok(());
        }
        self.set_place(true);
        *lock(&self.shared.obstacle) = None;
        tokio::select! {
            biased;
            ended = self.keep_reporting(&mut host, leader, turn.id) => ended,
            Err(failure) = self.listen(leader, turn.id) => Err(failure),
        }
    }

    /// Drops all jobs and results of another history.
    fn enter(&self, history: &mut Option<History>, next: Option<History>) {
        if std::mem::replace(history, next) != next {
            // The register may still list this id, and a leader would wait for it.
            self.shared
                .interrupt(|worker, _| worker.restart(worker.id, false));
            *lock(&self.shared.delivered) = None;
        }
    }

    async fn keep_reporting(
        &self,
        host: &mut Host,
        leader: PeerId,
        turn: u64,
    ) -> Result<(), Failure> {
        loop {
            self.shared.reaches(Urgency::Soon).await;
            _ = rt::timeout(LINGER, self.shared.reaches(Urgency::Now)).await;
            if !self.exchange(host, leader, turn, false).await? {
                return Ok(());
            }
            // A leader on this node answers without a wait.
            tokio::task::consume_budget().await;
        }
    }

    /// Sends one report. Returns `false` once the worker has left.
    async fn exchange(
        &self,
        host: &mut Host,
        leader: PeerId,
        turn: u64,
        is_greeting: bool,
    ) -> Result<bool, Failure> {
        let (report, per_key) = self
            .shared
            .change(|worker, now| (worker.report(is_greeting, now), worker.per_key()));
        let is_leaving = report.is_leaving;
        let request = self.request(Call::Report {
            turn,
            report,
            per_key,
        });
        let (answer, end) = tokio::select! {
            biased;
            answered = host.ask::<(Option<Answer>, TopicPosition)>(&request) => answered?,
            never = self.keep_lease(leader, turn) => never,
        };
        match answer {
            Some(answer) => {
                if !answer.jobs.is_empty() {
                    *lock(&self.shared.delivered) = Some(end);
                }
                self.shared.count(&answer);
                self.shared
                    .change(|worker, now| worker.receive(answer, now));
                self.shared.wake();
                Ok(true)
            }
            None if is_leaving => Ok(false),
            None => {
                if !self.shared.is_empty() {
                    warn!(
                        topic = self.access.topic(),
                        share = self.share,
                        "a worker was silent for too long, and has lost its jobs"
                    );
                }
                self.shared
                    .interrupt(|worker, _| worker.restart(new_id(), true));
                Err(Failure::unavailable("the worker's lease has ended"))
            }
        }
    }

    /// Renews the lease while an answer is on its way. Otherwise the leader would take this worker for dead, handlers
    /// would be cancelled, and large jobs would arrive under a lease that is too old to start them.
    async fn keep_lease(&self, leader: PeerId, turn: u64) -> ! {
        let mut line = None;
        loop {
            rt::sleep(RENEW).await;
            // The answer may still arrive, and it fails by itself if the leader is gone.
            match Box::pin(self.renew(line.take(), leader, turn)).await {
                Ok(used) => line = Some(used),
                Err(failure) => debug!(share = self.share, %failure, "cannot renew a lease"),
            }
        }
    }

    /// Returns the line for the next renewal.
    async fn renew(&self, line: Option<Host>, leader: PeerId, turn: u64) -> Result<Host, Failure> {
        let mut host = match line {
            Some(host) => host,
            None => self.access.dial(leader).await?,
        };
        let worker = lock(&self.shared.state).worker.id;
        let request = self.request(Call::Renew { turn, worker });
        let asked_at = self.shared.began.elapsed();
        if host.ask::<bool>(&request).await? {
            self.shared.change(|worker, _| worker.grant(asked_at));
            self.shared.wake();
        }
        Ok(host)
    }

    /// Waits for jobs on a second line, so that the first line stays free for results.
    async fn listen(&self, leader: PeerId, turn: u64) -> Result<!, Failure> {
        let worker = lock(&self.shared.state).worker.id;
        let request = self.request(Call::Bell { turn, worker });
        let mut host = self.access.dial(leader).await?;
        loop {
            if host.ask::<bool>(&request).await? {
                self.shared.change(|worker, _| worker.has_more = true);
            }
            tokio::task::consume_budget().await;
        }
    }

    fn request(&self, call: Call) -> Request {
        Request::Queue(self.share.clone(), call)
    }
}

impl Reporter for WorkerSession {
    fn report(&self, status: &mut LayerStatus) {
        let served = *lock(&self.shared.served);
        let has_place = *self.has_place.borrow();
        let is_late = !has_place && self.shared.began.elapsed() >= served.changed_at + UNSERVED;
        let waits = is_late.then(|| {
            let why = lock(&self.shared.obstacle).clone();
            Missing::new(
                Obstacle::Absent,
                why.unwrap_or_else(|| "no leader has answered".into()),
            )
        });
        let channel = self.access.group().leader().map(|peer| Channel {
            peer,
            is_connected: has_place,
            missing: waits.clone(),
            datums: served.jobs,
            lag: 0,
            holds_back: false,
            behind_ms: 0,
            non_exhaustive: (),
        });
        status.workers.push(Consumer {
            // A share's own name has no `#`, so this names the queue unambiguously.
            topic: format!("{}#{}", self.access.caller.shared.name(), self.share),
            share: Some(self.share.clone()),
            datums: served.jobs,
            bytes: served.bytes,
            missed: 0,
            undecodable: None,
            waits,
            channels: Vec::from_iter(channel),
            non_exhaustive: (),
        });
    }
}

impl Drop for WorkerSession {
    fn drop(&mut self) {
        self.set_place(false);
        self.shared.drain();
        self.shared.interrupt(|worker, _| worker.give_up());
    }
}
