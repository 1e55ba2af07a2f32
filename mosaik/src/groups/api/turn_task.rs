//! Runs a task of the program in each turn of its node, and restarts it after a failure.
//!
//! The program's future has a task of its own. So a future that blocks its thread cannot delay the end
//! of its turn.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use anyhow::anyhow;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    rt::{self, Backoff, Instant, lock, watch},
    wire,
};
use mosaik_groups::{
    client::local_group::LocalGroup,
    common::{
        error::GroupError,
        status::Phase,
        task_failures::{Retry, TaskFailures, TaskRecords, moves_lead},
    },
    leader::task_gate::Stage,
    machine::number,
    supervisor::{
        control::TaskControl,
        node::{JoinedGroup, Node},
        task_set::TaskSet,
    },
};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument as _, debug, error, info_span, warn};

use super::turn::{Hold, Turn};

/// The delay between two turns, which grows with each failure.
const RESTART: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// A task that has run this long has recovered. This exceeds the usual timeouts for connecting.
const STEADY: Duration = Duration::from_secs(3 * 60);
/// A task is no longer a problem once it has run this long, plus twice as long as its failed retries.
const PROOF: Duration = Duration::from_secs(3);
/// If no run begins this long after a back-off, another node has the turn.
const NEXT_RUN: Duration = Duration::from_secs(3);
/// How long a node without a turn remembers its failures. Only a turn can show that the cause is gone,
/// unless the leader announces the end of an outage.
const MEMORY: Backoff = Backoff::new(Duration::from_secs(600), Duration::from_secs(24 * 3600));
/// How long a cancelled future gets to end, and then its lock to be released.
const RELEASE: Duration = Duration::from_millis(500);
/// How long a turn waits for the cancelled future of the last turn.
const BLOCKED: Duration = Duration::from_secs(2);
/// How long a leader task waits for its node to load other groups, before another voter should lead.
const LOADING: Duration = Duration::from_secs(5);
/// How long a leader tries a task that fails on all voters, before the next voter does.
const TRIAL: Duration = RESTART.longest;
/// If a shutdown still waits for other tasks this long after a group's tasks have ended, the group's lead moves.
const IDLE_LEAD: Duration = Duration::from_secs(1);

/// Keeps a task of [`Group::lead`](crate::Group::lead) or
/// [`LockWriter::hold`](crate::collections::LockWriter::hold) supervised. Dropping this value cancels the task.
#[derive(Debug)]
#[must_use = "the task is cancelled when this value is dropped: keep it, or call `detach`"]
pub struct Supervised(DropGuard);

impl Supervised {
    /// Keeps the task for as long as this node takes part in the group.
    pub fn detach(self) {
        self.0.disarm();
    }
}

type PassLead = fn(Arc<LocalGroup>) -> BoxFuture<'static, ()>;
type NextTurn = dyn Fn() -> BoxFuture<'static, Result<Turn, GroupError>> + Send + Sync;
pub(crate) type Body = dyn Fn(Hold) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync;

/// A task of the program.
pub(crate) struct TurnTask {
    /// The kind and the name, as the subject of a sentence.
    pub(crate) name: String,
    /// The name under which the group's state declares the task. It is the same on all nodes.
    pub(crate) declared: Option<&'static str>,
    /// Tells the locks of a store from each other, and from its leaders, because each counts its own tokens.
    pub(crate) counter: u64,
    /// Moves the lead to another voter. `None` if the turns are those of a lock.
    pub(crate) pass_lead: Option<PassLead>,
    /// Waits for a turn. The future must be cancel-safe.
    pub(crate) next_turn: Box<NextTurn>,
    pub(crate) body: Arc<Body>,
}

impl TurnTask {
    pub(crate) fn start(self, joined: &JoinedGroup) -> Supervised {
        self.start_in(&joined.node, &joined.shared)
    }

    /// Like `start`, for a group of which the node may only be a client.
    pub(crate) fn start_in(self, node: &Weak<Node>, shared: &Arc<LocalGroup>) -> Supervised {
        let Some(node) = node.upgrade() else {
            return Supervised(CancellationToken::new().drop_guard());
        };
        let set = match shared.task_state.serves_jobs.load(Relaxed) {
            true => node.job_tasks.clone(),
            false => node.turn_tasks.clone(),
        };
        let stop = set.stopping.child_token();
        let tasks = set.supervisors.clone();
        let span = info_span!("task", group = shared.name(), task = self.name);
        let supervisor = Supervisor {
            task: self,
            id: rt::random_u64(),
            shared: shared.clone(),
            node,
            set,
            restart: RESTART,
            memory: MEMORY,
            failures: 0,
            blamed: 0,
            longest_retry: Duration::ZERO,
            lead: None,
            control: None,
            running: None,
            release: None,
        };
        if supervisor.leads() {
            shared.alarm.tasks.add(supervisor.id);
            record(shared, |records| records.leader_tasks += 1);
        }
        tasks.spawn(supervisor.run(stop.clone()).instrument(span));
        Supervised(stop.drop_guard())
    }
}

struct Supervisor {
    task: TurnTask,
    /// The key of the task's published stage and failures.
    id: u64,
    shared: Arc<LocalGroup>,
    node: Arc<Node>,
    set: TaskSet,
    restart: Backoff,
    memory: Backoff,
    /// The number of failures in a row.
    failures: u32,
    /// The number of those failures that count against this node's lead.
    blamed: u32,
    /// The longest of the failed runs after the first failure.
    longest_retry: Duration,
    /// The term of the latest turn under a lead, and when the task's trial in that term began.
    lead: Option<(u64, Instant)>,
    /// The control of the latest run.
    control: Option<TaskControl>,
    /// The outcome of the program's future, until that future is known to be dropped.
    running: Option<oneshot::Receiver<anyhow::Result<()>>>,
    release: Option<BoxFuture<'static, ()>>,
}

impl Supervisor {
    async fn run(mut self, stop: CancellationToken) {
        let mut status = self.shared.status().subscribe();
        let ended = async {
            drop(
                status
                    .wait_for(|status| matches!(status.phase, Phase::Ended(_)))
                    .await,
            )
        };
        // Only a shutdown lets the task end its step.
        let set = self.set.clone();
        let shared = self.shared.clone();
        let id = self.id;
        let dropped = async {
            stop.cancelled().await;
            if set.stopping.is_cancelled() {
                pending().await
            }
        };
        let mut overdue = pin!(set.overdue());
        let is_overdue = tokio::select! {
            biased;
            () = dropped => false,
            () = ended => false,
            () = self.take_turns() => false,
            () = &mut overdue => true,
        };
        match set.stopping.is_cancelled() {
            true => shared.alarm.tasks.set(id, Stage::Stopping),
            false => shared.alarm.tasks.remove(id),
        }
        let is_overdue = is_overdue
            || tokio::select! {
                biased;
                () = self.last_work() => false,
                () = overdue => true,
            };
        self.forget_failures();
        mark(&shared, id, false);
        self.finish(is_overdue).await;
    }

    /// Waits for the work that must end before another node takes a turn.
    async fn last_work(&mut self) {
        self.settle().await;
        if let Some(control) = &self.control {
            control.finish_steps().await;
        }
    }

    /// Releases the last turn, unless its work continues.
    async fn finish(mut self, is_overdue: bool) {
        if is_overdue {
            let task = &self.task.name;
            let limit = self.node.config.task_grace;
            error!(
                group = self.shared.name(),
                "{task} is given up, because a task of its group has not ended a step within the `task_grace` of {limit:?}"
            );
        }
        let tasks = self.node.tasks.clone();
        let shared = self.shared.clone();
        if self.leads() {
            record(&shared, |records| records.leader_tasks -= 1);
            if self.set.stopping.is_cancelled()
                && lock(&shared.task_state.records).leader_tasks == 0
            {
                tasks.spawn(async move {
                    rt::sleep(IDLE_LEAD).await;
                    record(&shared, |records| records.has_stopped = true);
                });
            }
        }
        match rt::timeout(RELEASE, self.idle()).await {
            Ok(()) => self.release().await,
            // Dropping the supervisor now would release the lock. Once the node has stopped, the lease lapses.
            Err(_) => tasks.spawn(async move { self.idle().await }),
        }
    }

    /// Returns once the node shuts down, and no step is open.
    async fn take_turns(&mut self) {
        let stopping = self.set.stopping.clone();
        let loading = self.node.peer_table.mesh().loading.clone();
        while let Some(turn) = stopping.run_until_cancelled(self.next_turn()).await {
            if !loading.is_done() && !self.shared.task_state.serves_jobs.load(Relaxed) {
                // The task may read any store of the node. The turn could end during the wait, so take a new one.
                drop(turn);
                stopping.run_until_cancelled(self.await_replicas()).await;
                continue;
            }
            let began = rt::now();
            let outcome = match turn {
                Ok(turn) => self.take(turn).await,
                Err(error) => Err(error.into()),
            };
            if outcome.is_err() && self.failures > 0 {
                self.longest_retry = self.longest_retry.max(began.elapsed());
            }
            advance(&self.shared, self.id, |retry| match retry {
                Retry::Running => Retry::Due(rt::now()),
                other => other,
            });
            let failure = outcome.err().map(|error| self.fail(&error));
            stopping.run_until_cancelled(self.end_turn(failure)).await;
        }
    }

    /// Waits until the node has loaded its replicas. A failed disk or a partition can prolong that without limit, so the lead moves meanwhile.
    async fn await_replicas(&mut self) {
        let loading = &self.node.peer_table.mesh().loading;
        self.shared.alarm.tasks.set(self.id, Stage::Loading);
        if rt::timeout(LOADING, loading.done()).await.is_err() {
            let awaited = loading.awaited();
            warn!(
                awaited = awaited.as_deref(),
                "the task waits until all groups and stores of this node have a state"
            );
            let was_marked = self.is_marked();
            mark(&self.shared, self.id, self.leads());
            loading.done().await;
            mark(&self.shared, self.id, was_marked);
        }
        self.shared.alarm.tasks.set(self.id, Stage::Absent);
    }

    async fn next_turn(&mut self) -> Result<Turn, GroupError> {
        let mut next = (self.task.next_turn)();
        let mut memory = self.memory;
        if self.failures > 0 || self.is_marked() {
            let is_marked = self.is_marked();
            let declared = self.task.declared;
            let mut ends = self.shared.task_state.outage_ends.subscribe();
            // `shared` owns the sender, so the channel stays open.
            let outage_ended = ends
                .wait_for(|tasks| declared.is_some_and(|name| tasks.contains(name)))
                .map(drop);
            tokio::select! {
                biased;
                turn = &mut next => return turn,
                // The failures were not this node's fault, so it need not remember the next ones for longer.
                () = outage_ended, if is_marked => {}
                () = rt::sleep(memory.step()) => self.memory = memory,
            }
            self.forget_failures();
            mark(&self.shared, self.id, false);
        }
        next.await
    }

    /// Runs the task until it fails, the turn is lost, or the node shuts down. An error after the loss is no failure.
    async fn take(&mut self, turn: Turn) -> anyhow::Result<()> {
        self.release = Some(turn.release);
        let grant = turn.grant;
        let _ends = grant.ended.clone().drop_guard();
        let Some(network) = self.node.network.get().and_then(|weak| weak.upgrade()) else {
            return Ok(());
        };
        if let Some(permit) = &grant.permit
            && self.lead.is_none_or(|(term, _)| term != permit.term)
        {
            self.lead = Some((permit.term, rt::now()));
        }
        // While a step keeps the lead on this node, the other leader tasks must continue too.
        let joint_steps = match self.leads() {
            true => self.shared.task_state.leader_steps.clone(),
            false => watch::Sender::default(),
        };
        let control = TaskControl::new(self.node.tasks.clone(), grant.ended.clone(), joint_steps);
        // A mark lasts until the task has worked.
        control.set_unfit(self.is_marked());
        let hold = Hold {
            grant,
            issuer: wire::mix(number(self.shared.name()), self.task.counter),
            control: control.clone(),
            network,
        };
        let stopping = self.set.stopping.clone();
        let alarm = self.leads().then(|| self.shared.alarm.clone());
        let id = self.id;
        let in_step = AtomicBool::new(false);
        let stopped = async {
            stopping.cancelled().await;
            if let Some(alarm) = alarm {
                alarm.tasks.set(id, Stage::Stopping);
                alarm.settled().await;
            }
            in_step.store(control.has_step(), Relaxed);
            control.finish_joint_steps().await;
        };
        let shared = self.shared.clone();
        let error = tokio::select! {
            biased;
            never = control.follow_fitness(|is_unfit| mark(&shared, id, is_unfit)) => never,
            () = turn.lost => {
                if in_step.load(Relaxed) {
                    error!(group = self.shared.name(), "{} has lost its turn while the shutdown waited for its step", self.task.name);
                }
                return Ok(());
            }
            Err(error) = self.attempt(hold.clone()) => error,
            limit = control.hung() => anyhow!("it hangs: its watchdog was not fed for {limit:?}"),
            () = stopped => return Ok(()),
        };
        if hold.is_held() { Err(error) } else { Ok(()) }
    }

    async fn attempt(&mut self, hold: Hold) -> anyhow::Result<()> {
        rt::timeout(BLOCKED, self.idle())
            .await
            .map_err(|_| blocks())?;
        let control = hold.control.clone();
        let shared = self.shared.clone();
        let id = self.id;
        advance(&shared, id, |retry| match retry {
            Retry::Due(_) => Retry::Running,
            other => other,
        });
        self.spawn(hold);
        let proof = PROOF + self.longest_retry * 2;
        let steady = async {
            let steady_at = rt::now() + STEADY;
            if proof < STEADY {
                rt::sleep(proof).await;
                advance(&shared, id, |_| Retry::Works);
            }
            rt::sleep_until(steady_at).await;
            // A hang must not pass for a recovery.
            rt::sleep(control.patience()).await;
        };
        tokio::select! {
            biased;
            outcome = self.outcome() => outcome?,
            () = steady => {}
        }
        if !self.is_marked() {
            self.memory.reset();
        }
        self.forget_failures();
        self.outcome().await
    }

    fn spawn(&mut self, hold: Hold) {
        debug!(token = hold.token(), "the task starts");
        let (done, running) = oneshot::channel();
        (self.running, self.control) = (Some(running), Some(hold.control.clone()));
        let body = self.task.body.clone();
        let id = self.id;
        let counted = Counted::new(&self.shared);
        let task = async move {
            let lost = hold.lost();
            let control = hold.control.clone();
            let permit = hold.grant.permit.clone();
            let body = control
                .clone()
                .scope(Box::pin(async move { body(hold).await }));
            let start = || {
                if let Some(permit) = permit.clone().filter(|_| !control.is_stopping()) {
                    counted.0.alarm.tasks.set(id, Stage::Started(permit));
                }
            };
            let outcome = tokio::select! {
                biased;
                () = lost => Err(anyhow!("it was cancelled")),
                outcome = caught(body) => outcome.inspect(|()| start()),
                // This branch is first polled once the program's future has yielded.
                never = async { start(); pending().await } => never,
            };
            drop(counted);
            // The supervisor may have stopped.
            drop(done.send(outcome));
        };
        let tasks = &self.node.tasks;
        let mut task = task.in_current_span().boxed();
        // Blocked workers renew no lease. A leader task is fenced, so it leaves the workers only if there is just one.
        if rt::worker_threads().is_some_and(|workers| workers == 1 || !self.leads()) {
            task = rt::poll_aside(tasks.scope(task).boxed()).boxed();
        }
        // The end of the turn cancels the task. A shutdown must be able to give up on a future that blocks.
        drop(tasks.spawn_uncancelled(task));
    }

    /// Waits until the program's future, if there is one, is dropped. Cancel-safe.
    async fn outcome(&mut self) -> anyhow::Result<()> {
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let outcome = running.await;
        self.running = None;
        outcome.unwrap_or_else(|_| Err(anyhow!("it panicked while it was dropped")))
    }

    /// Waits until the future and the steps of an ended turn are gone. Cancel-safe.
    async fn idle(&mut self) {
        if let Err(error) = self.outcome().await {
            debug!(%error, "the task has ended after its turn");
        }
        if let Some(control) = &self.control {
            control.finish_steps().await;
        }
    }

    /// Like `idle`, and reports a task that does not end. A leader task is fenced, so it gets only a moment.
    async fn settle(&mut self) {
        if rt::timeout(RELEASE, self.idle()).await.is_err() {
            warn!(
                group = self.shared.name(),
                "{} is cancelled, but blocks its thread or has an open step", self.task.name
            );
            // The next holder of a lock must not overlap with the task.
            while !self.leads() && rt::timeout(RESTART.longest, self.idle()).await.is_err() {
                self.fail(&blocks());
            }
        }
    }

    /// Releases the turn, and waits until the next may begin. `back_off` is set after a failure.
    async fn end_turn(&mut self, back_off: Option<Duration>) {
        // An outage that has ended before now says nothing about the failures of this turn.
        if let Some(name) = self.task.declared {
            self.shared
                .task_state
                .outage_ends
                .send_if_modified(|tasks| {
                    tasks.remove(name);
                    // The other outboxes would take a notification for the end of an outage.
                    false
                });
        }
        self.settle().await;
        self.release().await;
        rt::sleep(back_off.unwrap_or(RESTART.first)).await;
        if let Some(pass_lead) = self.task.pass_lead
            && back_off.is_some()
            && moves_lead(self.blamed)
            && !self.is_excused()
            && let Some((term, _)) = self.lead.take_if(|(_, since)| since.elapsed() >= TRIAL)
            && self.shared.status().borrow().term == Some(term)
        {
            pass_lead(self.shared.clone()).await;
        }
    }

    async fn release(&mut self) {
        if let Some(release) = self.release.take()
            && rt::timeout(RELEASE, release).await.is_err()
        {
            debug!("the release continues in the background");
        }
    }

    /// Records a failure, and returns the delay until the next turn.
    fn fail(&mut self, error: &anyhow::Error) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.blamed = self
            .blamed
            .saturating_add((self.leads() && !self.is_excused()).into());
        let back_off = self.restart.delay();
        let failures = TaskFailures {
            task: self.task.name.clone(),
            count: self.failures,
            blamed: self.blamed,
            retry: Retry::Due(rt::now() + back_off + NEXT_RUN),
            error: Some(format!("{error:#}")),
        };
        // A log that shows only warnings has no spans.
        warn!(group = self.shared.name(), "{failures}");
        record(&self.shared, |records| {
            records.failures += 1;
            records.failing.insert(self.id, failures);
        });
        if let Some((term, since)) = &mut self.lead {
            if self.failures == 1 {
                *since = rt::now();
            }
            self.shared.alarm.tasks.set(self.id, Stage::Failed(*term));
        }
        back_off
    }

    fn forget_failures(&mut self) {
        self.restart.reset();
        (self.failures, self.blamed, self.longest_retry) = (0, 0, Duration::ZERO);
        record(&self.shared, |records| {
            drop(records.failing.remove(&self.id))
        });
    }

    fn is_marked(&self) -> bool {
        lock(&self.shared.task_state.records)
            .unfit
            .contains(&self.id)
    }

    fn leads(&self) -> bool {
        self.task.pass_lead.is_some()
    }

    fn is_excused(&self) -> bool {
        self.control.as_ref().is_some_and(TaskControl::is_excused)
    }
}

/// Counts a run as a turn, and as running until this value is dropped.
struct Counted(Arc<LocalGroup>);

impl Counted {
    fn new(shared: &Arc<LocalGroup>) -> Self {
        record(shared, |records| {
            (records.turns, records.running) = (records.turns + 1, records.running + 1)
        });
        Self(shared.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        record(&self.0, |records| records.running -= 1);
    }
}

/// Edits the records of a member's tasks, and tells its driver whether the member should lead.
fn record(shared: &LocalGroup, edit: impl FnOnce(&mut TaskRecords)) {
    let mut records = lock(&shared.task_state.records);
    edit(&mut records);
    shared.wish(|wishes| wishes.is_failing = records.is_unfit());
}

/// Records whether a task has found its node unfit. Once all voters are unfit, the lead stays where it is.
fn mark(shared: &LocalGroup, id: u64, is_unfit: bool) {
    record(shared, |records| {
        match is_unfit {
            true => records.unfit.insert(id),
            false => records.unfit.remove(&id),
        };
    });
}

/// Updates the retry of a task, if the task has failed.
fn advance(shared: &LocalGroup, id: u64, next: fn(Retry) -> Retry) {
    if let Some(failures) = lock(&shared.task_state.records).failing.get_mut(&id) {
        failures.retry = next(failures.retry);
    }
}

fn blocks() -> anyhow::Error {
    anyhow!("its cancelled run still blocks a thread, or has an open step")
}

/// Turns a panic of `future` into an error.
pub(crate) async fn caught<T>(
    future: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        rt::caught(|| future.as_mut().poll(cx)).unwrap_or_else(|panic| {
            let text = rt::panic_text(&*panic).unwrap_or("no message");
            Poll::Ready(Err(anyhow!("it panicked: {text}")))
        })
    })
    .await
}
