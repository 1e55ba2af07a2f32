//! Gives a future that mostly waits for blocking work a thread of its own.
//!
//! On a worker thread, each [`blocking`](super::blocking) call goes to the pool and back, so a request wakes the task, then a
//! thread, and then the task again. Here the request wakes the thread directly, and the blocking work runs in place.
//!
//! Gain in `tests/compare`, row `write-client-p50`: 940 µs with such a thread for the storage, and 1,030 without.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{runtime::Builder, sync::oneshot};
use tracing::Span;

/// How long a cancellation waits for the thread's blocking work, which a stuck disk may never finish.
const STOP_LIMIT: Duration = Duration::from_secs(1);

thread_local! {
    static IS_OWN: Cell<bool> = const { Cell::new(false) };
}

/// Whether the caller has its thread to itself, and so may block it.
pub(super) fn is_current() -> bool {
    IS_OWN.get()
}

/// Awaits `future` on a new thread. The future may use timers, but no sockets, and must spawn no task.
///
/// Dropping the returned future drops `future` at its next wait. A simulation and a runtime with a single thread poll
/// `future` in place, because their clocks may be virtual. So does a process that gets no further thread.
///
/// # Panics
/// Propagates a panic of `future`.
pub async fn on_own_thread(name: &str, future: BoxFuture<'static, ()>) {
    if super::is_simulated() || super::worker_threads().is_none() {
        return future.await;
    }
    // The future follows once the thread exists, because a refused thread would drop it.
    let (job, jobs) = mpsc::sync_channel(1);
    let (alive, ended) = mpsc::sync_channel(0);
    let span = Span::current();
    let spawned = thread::Builder::new().name(name.into()).spawn(move || {
        let _alive = alive;
        if let Ok((future, done)) = jobs.recv() {
            span.in_scope(|| run(future, done));
        }
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, name, "cannot start a thread, so the shared threads do its work");
        return future.await;
    }
    // Declared before `outcome`, so that the thread is told to stop before it is waited for.
    let _join = Join(ended);
    let (done, outcome) = oneshot::channel();
    let sent = job.try_send((future, done));
    sent.expect("the thread waits for its future");
    if let Err(panic) = outcome.await.expect("the thread sends each outcome") {
        resume_unwind(panic);
    }
}

/// Runs `future` on this thread until it ends, or until the receiver of `done` is dropped.
fn run(future: BoxFuture<'static, ()>, mut done: oneshot::Sender<thread::Result<()>>) {
    IS_OWN.set(true);
    // With the timers of the caller's runtime, each new deadline could wake one of its workers.
    let runtime = Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without sockets needs no resources");
    let outcome = runtime.block_on(async {
        tokio::select! {
            biased;
            () = done.closed() => Ok(()),
            outcome = AssertUnwindSafe(future).catch_unwind() => outcome,
        }
    });
    // If the caller was cancelled, the outcome is discarded.
    drop(done.send(outcome));
}

/// Waits for the end of the thread when dropped, so that the future's files are closed once its task is gone.
struct Join(mpsc::Receiver<!>);

impl Drop for Join {
    fn drop(&mut self) {
        if self.0.recv_timeout(STOP_LIMIT) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!("a cancelled thread is still blocked, and ends on its own");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::rt;

    #[tokio::test(flavor = "multi_thread")]
    async fn future_blocks_and_sleeps_on_its_thread_until_cancelled() {
        let held = Arc::new(());
        let alive = held.clone();
        let (report, reported) = oneshot::channel();
        let future = async move {
            let _alive = alive;
            rt::sleep(Duration::from_millis(1)).await;
            report.send(rt::blocking(thread::current).await).unwrap();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = on_own_thread("own", future.boxed()) => unreachable!(),
            thread = reported => assert_eq!(thread.unwrap().name(), Some("own")),
        }
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    #[should_panic(expected = "on purpose")]
    async fn panic_reaches_the_caller() {
        on_own_thread("own", async { panic!("on purpose") }.boxed()).await;
    }
}
