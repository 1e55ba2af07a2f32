//! A server: its handlers, the calls within its limits, and its closing.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::Order as _,
    id::{PeerId, PeerNames},
    rt::{self, Instant, Tasks, lock, watch},
    status::Verdict,
    trace::RpcSpan,
};
use mosaik_net::mesh::{Loading, Mesh};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};
use tracing::warn;

use super::{
    caller::{Caller, Stage},
    handler::{Ending, Handler, Request, unwanted},
    pause::{PAUSED, Pauses},
    rules::Rules,
};
use crate::{
    condition::Status,
    explanation::{Explained, ServiceExplanation},
    facts::{MethodFacts, ServerFacts},
    history::Sample,
    proto::{
        episode::Extent,
        gate::{Demand, Gate, Limits},
        message::{Cause, Failure},
    },
    requirements::Requirements,
    tallies::verdict,
};

/// A handler hangs if it still runs this long after its deadline.
const HUNG: Duration = Duration::from_secs(10);
/// The time for the notice that a stream has outlasted the grace period.
const FAREWELL: Duration = Duration::from_millis(250);

/// The settings of a server.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) peer: PeerId,
    pub(crate) name: String,
    pub(crate) handlers: Vec<Arc<Handler>>,
    pub(crate) limits: Limits,
    pub(crate) rules: Rules,
    pub(crate) grace: Duration,
    pub(crate) requirements: Requirements,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) pauses: Pauses,
    /// Whether the node's own clients are still served. They are served for longer when the network shuts down.
    pub(super) serves_own_node: watch::Sender<bool>,
    /// Counts the calls that began while the server was online, without streams.
    calls_before_closing: TaskTracker,
    streams_before_closing: TaskTracker,
    /// Counts the calls that the node's own clients have made since.
    pub(super) late_calls: TaskTracker,
    /// Cancelled when the streams of closing sessions must end.
    pub(super) streams_end: CancellationToken,
    /// The time until which the sessions stay for the notices of those streams.
    farewell: OnceLock<Instant>,
    /// The sessions, which end with the grace period at the latest.
    pub(crate) sessions: Tasks,
    /// The handlers and the sessions. Only the network's end cancels the handlers.
    work: Tasks,
    gate: Mutex<Gate<Job>>,
    loading: Loading,
    /// Why the server takes no calls.
    closed: Mutex<Option<String>>,
    /// Whether a mistake of the program has kept the server from starting.
    pub(crate) is_refused: AtomicBool,
    /// The calls whose callers have gone. Each caller leaves at its deadline, so only these calls can hang.
    /// The gate limits those that have not ended.
    abandoned: Mutex<Vec<Caller>>,
}

/// A call within the limits of its server.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) handler: Arc<Handler>,
    pub(super) request: Request,
    /// See [`Sample::of`].
    pub(super) is_checked: bool,
    pub(super) demand: Demand,
    pub(super) reply_to: Arc<dyn ReplyTo>,
    pub(super) method: usize,
    pub(super) arrived: Instant,
    pub(super) span: RpcSpan,
    /// A closing server waits for this token.
    pub(super) awaited: TaskTrackerToken,
}

/// Takes the endings of calls. A server need not know its sessions otherwise.
pub(super) trait ReplyTo: std::fmt::Debug + Send + Sync {
    fn reply(&self, id: u64, method: usize, ending: Ending);
}

impl Server {
    pub(crate) fn new(config: Config, mesh: &Mesh) -> Self {
        let work = mesh.tasks.nested();
        Self {
            loading: mesh.loading.clone(),
            gate: Mutex::new(Gate::new(config.limits)),
            config,
            status: watch::Sender::new(Status {
                is_online: true,
                ..Status::default()
            }),
            pauses: Pauses::default(),
            serves_own_node: watch::Sender::new(true),
            calls_before_closing: TaskTracker::new(),
            streams_before_closing: TaskTracker::new(),
            late_calls: TaskTracker::new(),
            streams_end: CancellationToken::new(),
            farewell: OnceLock::new(),
            sessions: work.child(),
            work,
            closed: Mutex::default(),
            is_refused: false.into(),
            abandoned: Mutex::default(),
        }
    }

    /// A token for which a closing server waits, or `None` if the server is closing already.
    pub(super) fn before_closing(&self, is_stream: bool) -> Option<TaskTrackerToken> {
        let tracker = if is_stream {
            &self.streams_before_closing
        } else {
            &self.calls_before_closing
        };
        // The token comes first, so a closing server either waits for a peer's call or refuses it.
        let token = tracker.token();
        if tracker.is_closed() {
            return None;
        }
        Some(token)
    }

    /// Starts or queues a call.
    ///
    /// # Errors
    /// Names the limit that refuses the call.
    pub(super) fn submit(
        self: &Arc<Self>,
        job: Job,
        timeout: Duration,
    ) -> Result<(), &'static str> {
        let admitted = lock(&self.gate).admit(job.demand, timeout, job)?;
        if let Some(job) = admitted {
            self.start(job);
        }
        Ok(())
    }

    fn start(self: &Arc<Self>, job: Job) {
        let server = self.clone();
        self.work.spawn(async move {
            let mut unloaded = None;
            if !server.loading.is_done() {
                unloaded = Box::pin(server.await_replicas(&job.request.caller)).await;
            }
            let id = job.request.id;
            let caller = job.request.caller.clone();
            let began = rt::now();
            caller.enter(Stage::Running);
            let is_wanted = unloaded.is_none() && !caller.is_cancelled();
            let Config { name, rules, .. } = &server.config;
            let ending = match (is_wanted, rules.apply_to(&job.handler)) {
                (true, false) => job.handler.run(job.request, &caller, &job.span).await,
                // The box keeps the task of a plain call small.
                (true, true) => {
                    Box::pin(rules.run(name, &job.handler, job.request, &job.span)).await
                }
                (false, _) => Err(unloaded.unwrap_or_else(|| unwanted(&caller, "queue"))),
            };
            let verdict = match verdict(&ending) {
                Verdict::TimedOut | Verdict::Unavailable if caller.is_dropped_in_time() => {
                    Verdict::Cancelled
                }
                verdict => verdict,
            };
            let ended = rt::now();
            job.handler.record(verdict, ended - job.arrived, &job.span);
            caller.enter(Stage::Ended);
            if let Some(sample) = sample(&caller, &ending, job.is_checked, ended) {
                job.handler
                    .history
                    .record(sample, ended - job.arrived, ended);
            }
            // The place is free before the caller can send its next call.
            let next = lock(&server.gate).finish(job.demand, is_wanted.then(|| ended - began));
            job.reply_to.reply(id, job.method, ending);
            drop(job.awaited);
            if let Some(next) = next {
                server.start(next);
            }
        });
    }

    /// Waits until the handler can read the node's replicas, or the caller has gone. Returns the refusal of a call that
    /// cannot wait any longer.
    async fn await_replicas(&self, caller: &Caller) -> Option<Failure> {
        // In the last quarter of its time, the caller can get the refusal and try another server.
        let patience = caller.time_to_answer() / 4 * 3;
        tokio::select! {
            biased;
            () = self.loading.done() => return None,
            () = caller.cancelled() => return None,
            () = rt::sleep(patience) => {}
        }
        let name = self.loading.awaited()?;
        let why = format!(
            "the server has no state of `{name}` yet; if its handlers don't read that state, name it in \
             `readiness().ignore_group`"
        );
        Some(Failure::not_run(Cause::Unavailable, why))
    }

    /// Cancels a call whose caller has gone, and watches its handler.
    pub(super) fn abandon(&self, caller: Caller) {
        caller.cancel();
        let mut abandoned = lock(&self.abandoned);
        if abandoned.len() == abandoned.capacity() {
            abandoned.retain(|caller| !caller.is_in(Stage::Ended));
            // The spare room makes the next sweep wait for equally many calls.
            let len = abandoned.len();
            abandoned.reserve(len);
        }
        abandoned.push(caller);
    }

    /// The numbers of running calls, queued calls and open streams.
    pub(crate) fn counts(&self) -> [usize; 3] {
        lock(&self.gate).counts()
    }

    pub(crate) fn facts(&self) -> ServerFacts {
        let [running, queued, streams] = self.counts();
        let status = *self.status.borrow();
        ServerFacts {
            service: self.config.name.clone(),
            is_online: status.takes_calls(),
            is_paused: status.is_online && status.is_paused,
            closed: (lock(&self.closed).clone())
                .or_else(|| status.is_paused.then(|| PAUSED.into())),
            clients: status.peers,
            running,
            queued,
            streams,
            is_refused: self.is_refused.load(Ordering::Relaxed),
            methods: self.method_facts(),
            json_methods: self
                .config
                .handlers
                .iter()
                .filter_map(|handler| handler.declaration.name_if_json())
                .collect(),
        }
    }

    fn method_facts(&self) -> Vec<MethodFacts> {
        let mut hung = lock(&self.abandoned).clone();
        let now = rt::now();
        hung.retain(|caller| {
            caller.is_in(Stage::Running)
                && caller.expected_end().is_some_and(|end| end + HUNG <= now)
        });
        let streams = hung
            .iter()
            .filter(|caller| caller.deadline().is_none())
            .count();
        let facts = |handler: &Arc<Handler>| {
            let options = handler.declaration.options;
            let history = &handler.history;
            let is_full = match handler.declaration.signature.is_stream {
                true => streams >= self.config.limits.streams,
                false => hung.len() - streams >= self.config.limits.concurrent,
            };
            let own = hung.iter().filter(|caller| caller.method() == options.name);
            let extent = match own.clone().filter_map(Caller::expected_end).max() {
                None => None,
                Some(_) if is_full => Some(Extent::All),
                Some(_) if options.is_long_poll => None,
                Some(latest) if history.has_answered_since(latest) => Some(Extent::Part),
                Some(_) => Some(Extent::All),
            };
            MethodFacts {
                hung: extent.map(|extent| (extent, own.count())),
                ..history.facts(self.config.peer)
            }
        };
        let mut methods: Vec<_> = self.config.handlers.iter().map(facts).collect();
        methods.order_by(|a, b| a.method.cmp(b.method));
        methods
    }

    /// Refuses the queued calls of a peer, so that they move to another server.
    pub(super) fn refuse_queued(&self, peer: PeerId, reason: &str) {
        let queued = lock(&self.gate).take_queued(peer, |job| job.demand.bytes);
        for job in queued {
            job.handler.record_refusal(
                &job.request.caller,
                Verdict::Unavailable,
                job.arrived.elapsed(),
                &job.span,
            );
            let failure = Failure::not_run(Cause::Closing, reason);
            job.reply_to.reply(job.request.id, job.method, Err(failure));
        }
    }

    /// Takes no further calls. Each session notifies its client. The first reason stays.
    pub(crate) fn refuse_calls(&self, reason: &str) {
        self.refuse_peers(reason);
        self.late_calls.close();
        self.serves_own_node.send_replace(false);
    }

    /// Like `refuse_calls`, but the open sessions of this node's own clients continue.
    pub(crate) fn refuse_peers(&self, reason: &str) {
        self.calls_before_closing.close();
        self.streams_before_closing.close();
        lock(&self.closed).get_or_insert_with(|| reason.into());
        self.status.send_modify(|status| status.is_online = false);
    }

    /// Waits for the calls that began before the closing, for at most `grace`. Returns whether they have ended.
    pub(crate) async fn finish_calls(&self, grace: Duration) -> bool {
        rt::timeout(grace, self.calls_before_closing.wait())
            .await
            .is_ok()
    }

    /// Waits for the calls and streams that began before the closing, for at most `grace`. Then ends the streams.
    /// If the calls have ended, returns the time that the streams alone have taken.
    pub(crate) async fn finish(&self, grace: Duration) -> Option<Duration> {
        let began = rt::now();
        let is_finished = self.finish_calls(grace).await;
        let left = grace.saturating_sub(began.elapsed());
        let since = rt::now();
        // The streams end after both results.
        drop(rt::timeout(left, self.streams_before_closing.wait()).await);
        self.end_streams();
        is_finished.then(|| since.elapsed())
    }

    /// Whether [`finish`](Self::finish) still has streams to wait for.
    pub(crate) fn awaits_streams(&self) -> bool {
        !self.streams_before_closing.is_empty() && !self.streams_end.is_cancelled()
    }

    /// Gives the late calls their `grace`, and drains. The earlier answers have already had the time `spent`.
    pub(crate) async fn finish_late(&self, grace: Duration, spent: Duration) {
        let began = rt::now();
        let left = match rt::timeout(grace, self.late_calls.wait()).await {
            Ok(()) => grace
                .saturating_sub(spent + began.elapsed())
                .max(FAREWELL.min(grace)),
            Err(_) => Duration::ZERO,
        };
        self.drain(left).await;
    }

    fn end_streams(&self) {
        let [_, _, streams] = self.counts();
        if streams > 0 {
            self.farewell.get_or_init(|| rt::now() + FAREWELL);
        }
        self.streams_end.cancel();
    }

    /// Waits until all clients have their answers and all handlers have ended, for at most `limit`.
    /// Then ends all sessions.
    pub(crate) async fn drain(&self, limit: Duration) {
        let mut drained = rt::timeout(limit, self.work.wait()).await;
        self.end_streams();
        if let Some(farewell) = self.farewell.get() {
            drained = rt::timeout_at(*farewell, self.work.wait()).await;
        }
        let [running, queued, _] = self.counts();
        if drained.is_err() && running + queued > 0 {
            warn!(
                service = self.config.name,
                running, queued, "the service closes with unanswered calls"
            );
        }
        self.sessions.cancel();
    }

    /// Drops the queued calls, which refer to this server. Call it when the network has cancelled all handlers.
    pub(crate) fn clear(&self) {
        let gate = std::mem::replace(&mut *lock(&self.gate), Gate::new(self.config.limits));
        drop(gate);
    }
}

/// The end of a call as its caller has seen it. The first item of a stream has its own sample.
fn sample(caller: &Caller, ending: &Ending, is_checked: bool, now: Instant) -> Option<Sample> {
    Some(match (verdict(ending), caller.deadline()) {
        (Verdict::Panicked | Verdict::Failed, _) => Sample::of(ending, is_checked),
        _ if ending
            .as_ref()
            .is_err_and(|failure| failure.cause == Cause::Unavailable) =>
        {
            Sample::of(ending, is_checked)
        }
        (Verdict::TimedOut, None) => Verdict::TimedOut.into(),
        (_, None) => return None,
        _ if caller.has_left_early() => Verdict::Cancelled.into(),
        // A hang has just ended, which must not begin a problem.
        (_, Some(deadline)) if deadline + HUNG <= now => {
            Sample::from(Verdict::TimedOut).without_symptom()
        }
        (_, Some(deadline)) if deadline <= now || caller.is_dropped() => Verdict::TimedOut.into(),
        (verdict, _) => verdict.into(),
    })
}

impl Explained for Server {
    fn explain(&self, names: &PeerNames) -> ServiceExplanation {
        ServiceExplanation::of_server(self.facts(), names)
    }
}
