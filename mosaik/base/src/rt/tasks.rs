//! The tasks of one network, cancelled and awaited together.
//!
//! A task finds its set with [`Tasks::current`]. This lets a library such as openraft spawn tasks
//! into its caller's set.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    runtime::Handle,
    task::{JoinHandle, futures::TaskLocalFuture},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};
use tracing::Instrument as _;

use super::WakeGate;
#[cfg(any(test, feature = "sim"))]
use super::machine::Process;

tokio::task_local! {
    /// The set of the running task, or the set entered with `Tasks::scope`.
    static CURRENT: Tasks;
}

/// The number of cancellations that are still waking their tasks.
static CANCELLING: AtomicUsize = AtomicUsize::new(0);

/// Spawns tasks that end with the network they belong to.
#[derive(Clone, Debug)]
pub struct Tasks {
    /// If `None`, each task runs on the runtime that spawns it.
    runtime: Option<Handle>,
    tracker: TaskTracker,
    /// The trackers of the enclosing sets, which also count this set's tasks.
    outer: Arc<[TaskTracker]>,
    /// Each task clones the set, and the `Arc` saves it the token's lock.
    token: Arc<CancellationToken>,
    span: tracing::Span,
    /// The simulated process that owns the tasks.
    #[cfg(any(test, feature = "sim"))]
    process: Option<Process>,
}

impl Tasks {
    /// Creates an empty set whose tasks run inside `span` on the current runtime.
    pub fn new(span: tracing::Span) -> Self {
        Self::on(Some(Handle::current()), span)
    }

    /// Creates an empty set that needs no runtime until its first task.
    pub fn without_runtime() -> Self {
        Self::on(None, tracing::Span::none())
    }

    pub fn has_runtime(&self) -> bool {
        self.runtime.is_some()
    }

    fn on(runtime: Option<Handle>, span: tracing::Span) -> Self {
        Self {
            runtime,
            tracker: TaskTracker::new(),
            outer: Arc::default(),
            token: Arc::default(),
            span,
            #[cfg(any(test, feature = "sim"))]
            process: Process::current(),
        }
    }

    /// The set of the running task, or the one whose [`scope`](Self::scope) the caller is in.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Creates a set that can be cancelled separately and is also cancelled with `self`. Both sets
    /// share one task tracker.
    pub fn child(&self) -> Self {
        Self {
            token: self.token.child_token().into(),
            ..self.clone()
        }
    }

    /// Creates a set that can be cancelled and awaited separately. Cancelling or awaiting `self`
    /// includes the new set.
    pub fn nested(&self) -> Self {
        let mut outer = self.outer.to_vec();
        outer.push(self.tracker.clone());
        Self {
            tracker: TaskTracker::new(),
            outer: outer.into(),
            ..self.child()
        }
    }

    /// Runs `future` in the caller's task, with `self` as the [`current`](Self::current) set.
    pub fn scope<F: Future>(&self, future: F) -> TaskLocalFuture<Self, F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Runs `future` until it ends or the set is cancelled.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(future));
    }

    /// Boxing lets tokio's task machinery, some hundred functions, compile once instead of per
    /// future type.
    pub fn spawn_boxed(&self, future: BoxFuture<'static, ()>) {
        let token = self.token.clone();
        let outer: Vec<TaskTrackerToken> = self.outer.iter().map(TaskTracker::token).collect();
        let task = async move {
            tokio::select! {
                biased;
                () = until_cancelled(&token) => {}
                () = future => {}
            }
            // Drop the tokens last, so that enclosing sets count the task until its future is
            // dropped.
            drop(outer);
        };
        drop(self.start(self.tracker.track_future(task)));
    }

    /// Runs `future` to completion even if the set is cancelled or the handle is dropped. Use it
    /// for the task that shuts the set down.
    pub fn spawn_uncancelled(
        &self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.start_boxed(future.boxed())
    }

    /// This function is not generic, so a user's crate compiles no task.
    fn start_boxed(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        self.start(task)
    }

    fn start(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let task = self.scope(task).instrument(self.span.clone());
        #[cfg(any(test, feature = "sim"))]
        if let Some(process) = &self.process {
            return process.spawn(task);
        }
        match &self.runtime {
            Some(runtime) => runtime.spawn(task),
            None => Handle::try_current()
                .expect("this call starts a task: use `#[tokio::test]` and `.await`")
                .spawn(task),
        }
    }

    /// Makes [`wait`](Self::wait) wait until the token is dropped, as if it were a task.
    pub fn token(&self) -> TaskTrackerToken {
        self.tracker.token()
    }

    pub fn is_cancelled(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Ends all tasks at their next await.
    pub fn cancel(&self) {
        CANCELLING.fetch_add(1, Ordering::SeqCst);
        self.token.cancel();
        CANCELLING.fetch_sub(1, Ordering::SeqCst);
    }

    /// Completes once the set is cancelled.
    pub async fn cancelled(&self) {
        self.token.cancelled().await;
    }

    /// Waits until all tasks of a cancelled set are gone.
    pub async fn wait(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// The number of running tasks.
    #[cfg(any(test, feature = "test-support"))]
    pub fn len(&self) -> usize {
        self.tracker.len()
    }
}

/// Like [`CancellationToken::cancelled`], but a poll usually takes no lock.
async fn until_cancelled(token: &CancellationToken) {
    let mut gate = WakeGate::default();
    let mut cancelled = pin!(token.cancelled());
    poll_fn(|cx| {
        // A cancelled sibling can wake this task before the token does, and the task must not run again.
        if CANCELLING.load(Ordering::SeqCst) > 0 && token.is_cancelled() {
            return Poll::Ready(());
        }
        gate.poll(cx, |cx| cancelled.as_mut().poll(cx))
    })
    .await;
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn tasks() -> Tasks {
        Tasks::new(tracing::Span::none())
    }

    /// Spawns a task that runs until cancelled. The receivers signal its start and its drop.
    fn forever(tasks: &Tasks) -> (oneshot::Receiver<()>, oneshot::Receiver<()>) {
        let (begin, began) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        tasks.spawn(async move {
            let _end: oneshot::Sender<()> = end;
            begin.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        (began, ended)
    }

    #[tokio::test]
    async fn nested_set_cancels_alone_and_counts_in_outer() {
        let outer = tasks();
        let inner = outer.nested();
        let innermost = inner.nested();
        let mut runs = Vec::new();
        for tasks in [&outer, &inner, &innermost] {
            let (began, ended) = forever(tasks);
            began.await.unwrap();
            runs.push(ended);
        }
        assert_eq!((outer.len(), inner.len(), innermost.len()), (3, 2, 1));

        inner.cancel();
        inner.wait().await;
        assert_eq!((outer.len(), inner.len(), innermost.len()), (1, 0, 0));
        assert!(innermost.is_cancelled() && !outer.is_cancelled());
        for run in &mut runs[1..] {
            assert!(run.now_or_never().unwrap().is_err(), "gone when awaited");
        }
        assert!((&mut runs[0]).now_or_never().is_none(), "still runs");

        outer.cancel();
        outer.wait().await;
        assert_eq!(outer.len(), 0);
    }

    #[tokio::test]
    async fn outer_set_waits_for_nested_tasks() {
        let outer = tasks();
        let (began, ended) = forever(&outer.nested());
        began.await.unwrap();
        outer.cancel();
        outer.wait().await;
        assert!(ended.now_or_never().unwrap().is_err());
    }

    #[tokio::test]
    async fn current_set_is_inherited() {
        assert!(Tasks::current().is_none());
        let set = tasks();
        let (sender, receiver) = oneshot::channel();
        set.scope(async {
            let spawned = async move {
                Tasks::current().unwrap().spawn(async move {
                    sender.send(Tasks::current().is_some()).unwrap();
                });
            };
            Tasks::current().unwrap().spawn(spawned);
        })
        .await;
        assert!(Tasks::current().is_none());
        assert!(receiver.await.unwrap());
        set.cancel();
        set.wait().await;
    }

    #[tokio::test]
    async fn spawn_after_cancel_does_not_run() {
        let set = tasks();
        set.cancel();
        let (sender, receiver) = oneshot::channel();
        set.spawn(async move { sender.send(()).unwrap() });
        set.wait().await;
        assert!(receiver.await.is_err());
    }
}
