//! Gives a thread of its own to a task that mostly waits for the disk.
//!
//! An ordinary task lends each [`blocking`](super::blocking) call to the blocking pool, and is woken
//! again with the result. On its own thread, the task makes those calls itself, which saves two
//! hand-overs between tasks and threads for each call.

use std::{
    cell::Cell,
    thread::{self, JoinHandle},
};

use futures::future::BoxFuture;
use tokio::{runtime, sync::oneshot};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

thread_local! {
    static IS_DEDICATED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread runs only the calling task, which may therefore block.
pub(super) fn may_block() -> bool {
    IS_DEDICATED.get()
}

/// Runs `future` on a new thread, on which [`blocking`](super::blocking) work runs inline. The future
/// can use timers, but no sockets, and must spawn no task.
///
/// Dropping the returned future cancels `future` when it next waits, and blocks until the thread has
/// ended. So the thread outlives neither its [`Tasks`](super::Tasks) nor the caller's runtime.
///
/// On a current-thread runtime, `future` runs in the caller's task instead. The clock of such a runtime
/// may be paused, as in a simulation, and would jump ahead while an unknown thread works.
pub(crate) async fn on_dedicated_thread(name: &str, future: BoxFuture<'static, ()>) {
    if super::worker_threads().is_none() {
        return future.await;
    }
    let stop = CancellationToken::new();
    // The future is sent afterwards, because a failed spawn would drop it.
    let (future_tx, future_rx) = oneshot::channel();
    let thread_stop = stop.clone();
    let builder = thread::Builder::new().name(name.into());
    let thread = match builder.spawn(move || run(future_rx, &thread_stop)) {
        Ok(handle) => Thread {
            stop,
            handle: Some(handle),
        },
        Err(error) => {
            tracing::warn!(%error, name, "cannot start a thread, so its work runs as a task");
            return future.await;
        }
    };
    // This fails only if the thread has panicked, which `Thread` reports.
    drop(future_tx.send(Box::pin(future.in_current_span())));
    thread.stop.cancelled().await;
}

/// The body of the thread. Cancels `stop` at its end.
fn run(future_rx: oneshot::Receiver<BoxFuture<'static, ()>>, stop: &CancellationToken) {
    let _ended = stop.clone().drop_guard();
    IS_DEDICATED.set(true);
    // The timers of the caller's runtime would panic here while that runtime shuts down.
    let runtime = runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    if let Ok(future) = future_rx.blocking_recv() {
        runtime.block_on(stop.run_until_cancelled(future));
    }
}

/// Stops and joins a thread when dropped.
struct Thread {
    stop: CancellationToken,
    handle: Option<JoinHandle<()>>,
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(Err(panic)) = self.handle.take().map(JoinHandle::join) {
            let panic = super::panic_text(&*panic);
            tracing::error!(panic, "a dedicated thread panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering::Relaxed},
            mpsc,
        },
        time::Duration,
    };

    use super::*;
    use crate::rt::{self, Tasks};

    /// Returns the name of the thread on which the future's blocking work runs.
    async fn blocking_thread() -> Option<String> {
        let (name_tx, name_rx) = oneshot::channel();
        let future = async move {
            rt::sleep(Duration::from_millis(1)).await;
            let name = rt::blocking(|| thread::current().name().map(String::from)).await;
            name_tx.send(name).unwrap();
        };
        on_dedicated_thread("own", Box::pin(future)).await;
        name_rx.await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_work_runs_on_the_dedicated_thread() {
        assert_eq!(blocking_thread().await.as_deref(), Some("own"));
    }

    #[tokio::test(start_paused = true)]
    async fn paused_runtime_gets_no_thread() {
        assert_ne!(blocking_thread().await.as_deref(), Some("own"));
    }

    #[test]
    fn cancelled_task_and_dropped_runtime_join_the_thread() {
        for cancels in [true, false] {
            let mut builder = runtime::Builder::new_multi_thread();
            let runtime = builder.worker_threads(1).enable_all().build().unwrap();
            let tasks = runtime.block_on(async { Tasks::new(tracing::Span::none()) });
            let has_finished = Arc::new(AtomicBool::new(false));
            let held = has_finished.clone();
            let (began_tx, began_rx) = mpsc::channel();
            let future = async move {
                began_tx.send(()).unwrap();
                // This stands for a slow commit, during which the stop arrives.
                rt::blocking(|| thread::sleep(Duration::from_millis(100))).await;
                // The backlog of further commits must not delay the stop.
                for _ in 0..1000 {
                    rt::blocking(|| thread::sleep(Duration::from_millis(10))).await;
                }
                held.store(true, Relaxed);
            };
            tasks.spawn(on_dedicated_thread("own", Box::pin(future)));
            began_rx.recv().unwrap();
            if cancels {
                tasks.cancel();
                runtime.block_on(tasks.wait());
            } else {
                drop(runtime);
            }
            assert_eq!(Arc::strong_count(&has_finished), 1, "{cancels}");
            assert!(!has_finished.load(Relaxed), "{cancels}");
        }
    }
}
