//! The state of one run of a task, and the handles by which the task talks to its supervisor.
//!
//! The task is a leader task or a lock task. A run is also called a *turn*, and lasts at most as long as the node leads the
//! group or holds the lock.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::rt::{self, Instant, Tasks, lock, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The longest limit of a watchdog, so that no sum of times overflows.
const MAX_LIMIT: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

tokio::task_local! {
    /// The run whose future is being polled.
    static CURRENT: TaskControl;
}

/// Tells the supervisor of a leader task or a lock task how to treat the current turn.
///
/// `Lead::control` and `Hold::control` return it.
/// Clones belong to the same turn.
#[derive(Clone, Debug)]
pub struct TaskControl(Arc<Run>);

#[derive(Debug)]
struct Run {
    tasks: Tasks,
    /// Cancelled at the end of the turn.
    ended: CancellationToken,
    /// Cancelled at the start of a shutdown, and with `ended`.
    stopping: CancellationToken,
    /// The number of open steps.
    steps: watch::Sender<usize>,
    /// The number of open steps of all tasks that a shutdown cancels together.
    joint_steps: watch::Sender<usize>,
    is_excused: AtomicBool,
    /// See [`TaskControl::set_unfit`].
    is_unfit: watch::Sender<bool>,
    /// The longest limit of any watchdog.
    patience: Mutex<Duration>,
    /// The limit of a watchdog that has expired.
    hung: watch::Sender<Option<Duration>>,
}

impl TaskControl {
    /// Begins a step, which lasts until the result is dropped. A shutdown waits for the step before it cancels the
    /// task, for at most `task_grace`. The loss of the lead or the lock still cancels the
    /// task at once.
    ///
    /// A step can move into a thread. Until it is dropped there, the node keeps the lock and starts no further turn.
    ///
    /// Returns `None` once the task [is stopping](Self::is_stopping).
    #[must_use = "the step ends when this value is dropped"]
    pub fn step(&self) -> Option<TaskStep> {
        // Count the step before checking `is_stopping`. `finish_steps` does the opposite, so either it waits for this step, or
        // this step is refused.
        self.0.steps.send_modify(|steps| *steps += 1);
        self.0.joint_steps.send_modify(|steps| *steps += 1);
        let step = TaskStep(self.clone());
        (!self.is_stopping()).then_some(step)
    }

    /// Whether the node shuts down, or the turn has ended. Check this in a long step.
    pub fn is_stopping(&self) -> bool {
        self.0.stopping.is_cancelled()
    }

    /// Waits until the task [is stopping](Self::is_stopping). Without an open [step](Self::step), the task may be
    /// cancelled at that moment.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0.stopping.clone().cancelled_owned()
    }

    /// Declares that a failure of this turn is not this node's fault, such as the outage of a shared database.
    ///
    /// The failure is still reported, and the task restarts, but the lead does not move. Call this just before you
    /// return such an error, or at the start of a task whose failures must never move the lead.
    pub fn excuse_failure(&self) {
        self.0.is_excused.store(true, Ordering::Release);
    }

    /// Starts a watchdog. If it is neither [fed](Watchdog::feed) nor dropped within `limit`, the task fails and is
    /// cancelled.
    pub fn watchdog(&self, limit: Duration) -> Watchdog {
        let run = self.0.clone();
        let limit = limit.min(MAX_LIMIT);
        let mut patience = lock(&self.0.patience);
        *patience = limit.max(*patience);
        let fed = Arc::new(Mutex::new(rt::now()));
        let dropped = run.ended.child_token();
        let watchdog = Watchdog {
            fed: fed.clone(),
            _running: dropped.clone().drop_guard(),
        };
        self.0.tasks.spawn(async move {
            let left = || limit.saturating_sub(lock(&fed).elapsed());
            while rt::timeout(left(), dropped.cancelled()).await.is_err() {
                if left().is_zero() {
                    run.hung.send_replace(Some(limit));
                    return;
                }
            }
        });
        // tokio reserves the last spawned task for the current thread, which the caller may block next. This empty task takes
        // that place, so that another thread can run the watchdog.
        self.0.tasks.spawn(async {});
        watchdog
    }

    #[doc(hidden)]
    pub fn new(tasks: Tasks, ended: CancellationToken, joint_steps: watch::Sender<usize>) -> Self {
        Self(Arc::new(Run {
            tasks,
            stopping: ended.child_token(),
            ended,
            steps: watch::Sender::new(0),
            joint_steps,
            is_excused: AtomicBool::new(false),
            is_unfit: watch::Sender::new(false),
            patience: Mutex::default(),
            hung: watch::Sender::new(None),
        }))
    }

    /// The run of the leader task or lock task that calls this function, if any.
    #[doc(hidden)]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Makes this run the [current](Self::current) run of `future`.
    #[doc(hidden)]
    pub async fn scope<T>(self, future: BoxFuture<'_, T>) -> T {
        CURRENT.scope(self, future).await
    }

    /// Says whether the task keeps failing at its work, although it runs. The lead then moves to a voter whose task is not unfit.
    #[doc(hidden)]
    pub fn set_unfit(&self, is_unfit: bool) {
        self.0.is_unfit.send_if_changed(is_unfit);
    }

    /// Whether the task was declared unfit, in this turn or an earlier one.
    #[doc(hidden)]
    pub fn is_unfit(&self) -> bool {
        *self.0.is_unfit.borrow()
    }

    /// Calls `note` with each new value of [`set_unfit`](Self::set_unfit), until it is cancelled.
    #[doc(hidden)]
    pub async fn follow_fitness(&self, note: impl Fn(bool)) -> ! {
        let mut changes = self.0.is_unfit.subscribe();
        loop {
            let is_unfit = *changes.borrow_and_update();
            note(is_unfit);
            // `self` owns the sender, so the channel stays open.
            let _ = changes.changed().await;
        }
    }

    /// Cancels the task.
    #[doc(hidden)]
    pub fn end(&self) {
        self.0.ended.cancel();
    }

    /// Refuses further steps, and waits until the open steps have ended.
    #[doc(hidden)]
    pub async fn finish_steps(&self) {
        self.0.stopping.cancel();
        // `self` owns the sender, so the channel stays open.
        drop(self.0.steps.subscribe().wait_for(|steps| *steps == 0).await);
    }

    /// Like `finish_steps`, and also waits for the steps of the tasks that are cancelled together with this task.
    #[doc(hidden)]
    pub async fn finish_joint_steps(&self) {
        self.finish_steps().await;
        drop(
            self.0
                .joint_steps
                .subscribe()
                .wait_for(|steps| *steps == 0)
                .await,
        );
    }

    #[doc(hidden)]
    pub fn has_step(&self) -> bool {
        *self.0.steps.borrow() > 0
    }

    #[doc(hidden)]
    pub fn is_excused(&self) -> bool {
        self.0.is_excused.load(Ordering::Acquire)
    }

    /// The longest time that a watchdog of this run takes to notice a hang.
    #[doc(hidden)]
    pub fn patience(&self) -> Duration {
        *lock(&self.0.patience)
    }

    /// Waits until a watchdog expires, and returns its limit.
    #[doc(hidden)]
    pub async fn hung(&self) -> Duration {
        let mut hung = self.0.hung.subscribe();
        let limit = hung.wait_for(Option::is_some).await;
        // `self` owns the sender, so the channel stays open.
        limit.ok().and_then(|limit| *limit).unwrap_or_default()
    }
}

/// Work of a task that a shutdown waits for. See [`TaskControl::step`].
#[derive(Debug)]
#[must_use = "the step ends when this value is dropped"]
pub struct TaskStep(TaskControl);

impl Drop for TaskStep {
    fn drop(&mut self) {
        self.0.0.steps.send_modify(|steps| *steps -= 1);
        self.0.0.joint_steps.send_modify(|steps| *steps -= 1);
    }
}

/// Fails a task that hangs. See [`TaskControl::watchdog`].
#[derive(Debug)]
#[must_use = "the watchdog stops when this value is dropped"]
pub struct Watchdog {
    fed: Arc<Mutex<Instant>>,
    _running: DropGuard,
}

impl Watchdog {
    /// Reports progress, so that the limit begins again.
    pub fn feed(&self) {
        *lock(&self.fed) = rt::now();
    }
}
