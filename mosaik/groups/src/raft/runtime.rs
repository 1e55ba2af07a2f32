//! openraft's async runtime: tasks, randomness and watch channels from `rt`, timers and queues from
//! Tokio.
//!
//! A member's Raft runs in one [`Bundle`](rt::Bundle), because its tasks hand each entry to each other several times. Only the state
//! machine has a task of its own, since a command may block its thread, and heartbeats must go on meanwhile.
//!
//! A task outside a bundle joins the [`Tasks`] set of its parent. If a Raft is created inside
//! [`Tasks::scope`], cancelling and awaiting that set therefore ends all of the Raft's tasks.
//! openraft's own tests have no set, and get a set that is never cancelled.
//!
//! A task's panic is delivered to its join handle, and openraft then stops with `Fatal::Panicked`.
//! Group supervision recovers from that, so a simulation does not fail. If the handle was dropped,
//! the panic continues to unwind the task, which fails a simulation.

use std::{
    any::Any,
    cell::Cell,
    fmt,
    future::Future,
    io,
    panic::{AssertUnwindSafe, resume_unwind},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use mosaik_base::rt::{self, Elapsed, Tasks, watch};
use openraft::{
    AsyncRuntime, OptionalSend, OptionalSync,
    rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender},
};
use openraft_rt_tokio::TokioRuntime as Tokio;
use tokio::sync::oneshot;

use super::{
    clock::{self, RaftInstant, Scope},
    queues::Queues,
};

tokio::task_local! {
    /// Whether the next task that openraft spawns is its state machine.
    static IS_MACHINE_NEXT: Cell<bool>;
}

/// Calls `start`, which runs a Raft, and keeps that Raft's state machine out of the bundle. openraft spawns it first.
pub(super) fn with_machine_apart(start: impl FnOnce()) {
    IS_MACHINE_NEXT.sync_scope(Cell::new(true), start);
}

/// The runtime of all Rafts.
///
/// Only openraft's own tests create a value of this type.
#[derive(Debug)]
pub(crate) struct Runtime {
    tokio: tokio::runtime::Runtime,
}

impl AsyncRuntime for Runtime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        Either<<Tokio as AsyncRuntime>::Timeout<R, T>, TimeoutAt<T>>;
    type ThreadLocalRng = rt::Random;
    type Mpsc = Queues;
    type Watch = Watches;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (result_tx, joined) = oneshot::channel();
        // Unwind safety: openraft abandons the Raft after a panic, so no broken state is observed.
        let caught = AssertUnwindSafe(future).catch_unwind();
        // An `async` block would hold the future twice.
        let task = caught.map(|outcome| report(outcome, result_tx));
        let mut scope = Scope::inherited();
        if IS_MACHINE_NEXT.try_with(Cell::take).unwrap_or(false) {
            // The state machine's own tasks, which write snapshots, stay outside too.
            scope.bundle = None;
        }
        let task = scope.boxed(task);
        match scope.bundle {
            Some(bundle) => bundle.spawn_boxed(task),
            None => {
                let tasks = Tasks::current().unwrap_or_else(|| Tasks::new(tracing::Span::none()));
                tasks.spawn_boxed(task);
            }
        }
        JoinHandle(joined)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(clock::real_duration(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep(clock::real_instant(deadline) - rt::now())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        limit: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Either::Left(Tokio::timeout(clock::real_duration(limit), future))
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Either::Right(TimeoutAt {
            future: Box::pin(future),
            deadline: clock::reached(deadline).boxed(),
        })
    }

    fn is_panic(error: &JoinError) -> bool {
        matches!(error, JoinError::Panicked(_))
    }

    fn thread_rng() -> rt::Random {
        rt::Random
    }

    /// # Panics
    /// Panics if the operating system cannot create more threads.
    fn new(threads: usize) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let builder = builder.worker_threads(threads).enable_all();
        let tokio = builder
            .build()
            .expect("failed to start the runtime's threads");
        Self { tokio }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.tokio.block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> io::Result<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(rt::blocking(work).await)
    }
}

/// A timeout that follows each change of the member's timing. openraft awaits the time of an election with it.
pub(crate) struct TimeoutAt<F> {
    future: Pin<Box<F>>,
    deadline: BoxFuture<'static, Elapsed>,
}

impl<F: Future> Future for TimeoutAt<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.poll_unpin(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.deadline.poll_unpin(cx).map(Err),
        }
    }
}

/// Sends the result of a task to its join handle.
fn report<T>(outcome: std::thread::Result<T>, result_tx: oneshot::Sender<Result<T, JoinError>>) {
    match outcome {
        // Many tasks are detached.
        Ok(output) => drop(result_tx.send(Ok(output))),
        Err(panic) => {
            let text = text(&*panic);
            tracing::error!(panic = text, "a task of raft panicked");
            if result_tx.send(Err(JoinError::Panicked(text))).is_err() {
                resume_unwind(panic);
            }
        }
    }
}

fn text(panic: &(dyn Any + Send)) -> String {
    rt::panic_text(panic).unwrap_or("no panic message").into()
}

/// Waits for the end of a task. Dropping it does not end the task.
pub(crate) struct JoinHandle<T>(oneshot::Receiver<Result<T, JoinError>>);

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let joined = self.0.poll_unpin(cx);
        joined.map(|outcome| outcome.unwrap_or(Err(JoinError::Cancelled)))
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").finish_non_exhaustive()
    }
}

/// Why a task has no output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    /// The task's set was cancelled, or its simulated process was killed.
    #[error("the task was cancelled")]
    Cancelled,
    /// A bug, most likely in openraft. Rebuild the Raft from storage.
    #[error("the task panicked: {0}")]
    Panicked(String),
}

/// The watch channels of `rt`.
#[derive(Debug)]
pub(crate) struct Watches;

impl Watch for Watches {
    type Sender<T: OptionalSend + OptionalSync> = watch::Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = watch::Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (watch::Sender<T>, watch::Receiver<T>) {
        watch::channel(value)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<Watches, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.send(value).map_err(SendError)
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        self.send_if_modified(modify)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        self.subscribe()
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<Watches, T> for watch::Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        self.changed().await.map_err(|watch::Closed| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.borrow_and_update()
    }
}

#[cfg(test)]
mod tests;
