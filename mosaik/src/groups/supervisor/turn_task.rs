//! Runs a task of the program in each turn of its node, and restarts it after a failure.
//!
//! The program's future has a task of its own. So a future that blocks its thread cannot delay the end
//! of its turn.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use anyhow::anyhow;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument as _, debug, info_span, warn};

use super::{
    node::{JoinedGroup, Node},
    turn::{Hold, Turn},
};
use crate::{
    groups::{
        client::group_inner::GroupInner,
        common::{error::GroupError, status::Phase, task_failures::TaskFailures},
    },
    rt::{self, Backoff, lock},
};

/// The delay between two turns, which grows with each failure.
const RESTART: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// A task that has run this long has recovered. This exceeds the usual timeouts for connecting.
const STEADY: Duration = Duration::from_secs(3 * 60);
/// How long a node without a turn remembers its failures. Only a turn can show that the cause is gone.
const MEMORY: Backoff = Backoff::new(Duration::from_secs(600), Duration::from_secs(24 * 3600));
/// How long a cancelled future gets to end, and then its lock to be released.
const RELEASE: Duration = Duration::from_millis(500);
/// How long a turn waits for the cancelled future of the last turn.
const BLOCKED: Duration = Duration::from_secs(2);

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

type NextTurn = dyn Fn() -> BoxFuture<'static, Result<Turn, GroupError>> + Send + Sync;
pub(crate) type Body = dyn Fn(Hold) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync;

/// A task of the program.
pub(crate) struct TurnTask {
    /// The kind and the name, as the subject of a sentence.
    pub(crate) name: String,
    /// Whether the turns are those of the group's leader.
    pub(crate) leads: bool,
    /// Waits for a turn. The future must be cancel-safe.
    pub(crate) next_turn: Box<NextTurn>,
    pub(crate) body: Arc<Body>,
}

impl TurnTask {
    pub(crate) fn start(self, joined: &JoinedGroup) -> Supervised {
        let Some(node) = joined.node.upgrade() else {
            return Supervised(CancellationToken::new().drop_guard());
        };
        let (stop, tasks) = (node.stop_turns.child_token(), node.turn_tasks.clone());
        let span = info_span!("task", group = joined.shared.name(), task = self.name);
        let supervisor = Supervisor {
            task: self,
            id: rt::random_u64(),
            shared: joined.shared.clone(),
            node,
            restart: RESTART,
            memory: MEMORY,
            failures: 0,
            running: None,
            release: None,
        };
        tasks.spawn(supervisor.run(stop.clone()).instrument(span));
        Supervised(stop.drop_guard())
    }
}

struct Supervisor {
    task: TurnTask,
    /// The key of the task's published failures.
    id: u64,
    shared: Arc<GroupInner>,
    node: Arc<Node>,
    restart: Backoff,
    memory: Backoff,
    /// The number of failures in a row.
    failures: u32,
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
                    .wait_for(|it| matches!(it.phase, Phase::Ended(_)))
                    .await,
            )
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = ended => {}
            () = self.take_turns() => {}
        }
        self.end_turn().await;
        self.forget_failures();
    }

    async fn take_turns(&mut self) {
        loop {
            let outcome = match self.next_turn().await {
                Ok(turn) => self.take(turn).await,
                Err(error) => Err(error.into()),
            };
            let delay = outcome.map_or_else(|error| self.fail(&error), |()| RESTART.first);
            self.end_turn().await;
            rt::sleep(delay).await;
        }
    }

    async fn next_turn(&mut self) -> Result<Turn, GroupError> {
        let (mut next, mut memory) = ((self.task.next_turn)(), self.memory);
        if self.failures > 0 {
            if let Ok(turn) = rt::timeout(memory.step(), &mut next).await {
                return turn;
            }
            self.memory = memory;
            self.forget_failures();
        }
        next.await
    }

    /// Runs the task until it fails or the turn is lost. An error after the loss is no failure.
    async fn take(&mut self, turn: Turn) -> anyhow::Result<()> {
        self.release = Some(turn.release);
        let _ends = turn.grant.ended.clone().drop_guard();
        let Some(network) = self.node.network.get().and_then(|it| it.upgrade()) else {
            return Ok(());
        };
        let grant = turn.grant;
        let hold = Hold { grant, network };
        tokio::select! {
            biased;
            () = turn.lost => Ok(()),
            Err(error) = self.attempt(hold.clone()) => if hold.is_held() { Err(error) } else { Ok(()) },
        }
    }

    async fn attempt(&mut self, hold: Hold) -> anyhow::Result<()> {
        let blocks = |_| anyhow!("its cancelled run still blocks a thread; use `spawn_blocking`");
        drop(rt::timeout(BLOCKED, self.outcome()).await.map_err(blocks)?);
        debug!(token = hold.token(), "the task starts");
        let (done, running) = oneshot::channel();
        self.running = Some(running);
        let (body, lost) = (self.task.body.clone(), hold.lost());
        let task = async move {
            let outcome = tokio::select! {
                biased;
                () = lost => Err(anyhow!("it was cancelled")),
                outcome = caught(async move { body(hold).await }) => outcome,
            };
            // The supervisor may have stopped.
            drop(done.send(outcome));
        };
        // The end of the turn cancels the task. A shutdown must not wait for a future that blocks.
        drop(self.node.tasks.spawn_uncancelled(task.in_current_span()));
        if let Ok(outcome) = rt::timeout(STEADY, self.outcome()).await {
            outcome?;
        }
        self.memory.reset();
        self.forget_failures();
        self.outcome().await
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

    /// Releases the turn once the cancelled future is gone.
    async fn end_turn(&mut self) {
        if rt::timeout(RELEASE, self.outcome()).await.is_err() {
            warn!(
                group = self.shared.name(),
                "{} is cancelled, but blocks its thread", self.task.name
            );
            if !self.task.leads
                && let Some((running, release)) = self.running.take().zip(self.release.take())
            {
                // The next holder of the lock must not overlap with the task.
                self.node.tasks.spawn(async move {
                    drop(running.await);
                    release.await;
                });
            }
        }
        if let Some(release) = self.release.take()
            && rt::timeout(RELEASE, release).await.is_err()
        {
            debug!("the release continues in the background");
        }
    }

    /// Records a failure, and returns the delay until the next turn.
    fn fail(&mut self, error: &anyhow::Error) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let failures = TaskFailures {
            task: self.task.name.clone(),
            leads: self.task.leads,
            count: self.failures,
            latest: rt::now(),
            error: Some(format!("{error:#}")),
        };
        // A log that shows only warnings has no spans.
        warn!(group = self.shared.name(), "{failures}");
        self.publish(Some(failures));
        self.restart.delay()
    }

    fn forget_failures(&mut self) {
        self.restart.reset();
        if std::mem::take(&mut self.failures) > 0 {
            self.publish(None);
        }
    }

    fn publish(&self, failures: Option<TaskFailures>) {
        let mut all = lock(&self.shared.task_failures);
        match failures {
            Some(failures) => all.insert(self.id, failures),
            None => all.remove(&self.id),
        };
        let is_failing = all.values().any(|it| it.leads && it.keeps_failing());
        self.shared.wish(|it| it.is_failing = is_failing);
    }
}

/// Turns a panic of `future` into an error.
async fn caught(future: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        rt::caught(|| future.as_mut().poll(cx)).unwrap_or_else(|panic| {
            let text = rt::panic_text(&*panic).unwrap_or("no message");
            Poll::Ready(Err(anyhow!("it panicked: {text}")))
        })
    })
    .await
}
