//! Hands work to tokio's blocking threads, also while the system refuses new threads.
//!
//! If tokio has no blocking thread and cannot start one, it panics in the caller. That panic would end a task of
//! the library for good.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex},
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::oneshot,
};

use super::{
    lock,
    shortage::{BACKOFF, Shortage},
};

/// Waits for a thread, and runs `work` there. Boxing lets this function compile once instead of per closure.
pub(super) async fn run(
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> Box<dyn Any + Send> {
    let (done, result) = oneshot::channel();
    // A refused attempt may still run later, so the first attempt that runs takes the job.
    let job = Arc::new(Mutex::new(Some((work, done))));
    let attempt = move || {
        let taken = lock(&job).take();
        if let Some((work, done)) = taken {
            // If the caller was cancelled, the result is discarded.
            drop(done.send(catch_unwind(AssertUnwindSafe(work))));
        }
    };
    let mut backoff = BACKOFF;
    while !try_spawn(&Handle::current(), attempt.clone()) {
        super::sleep(backoff.delay()).await;
    }
    drop(attempt);
    match result.await {
        Ok(Ok(value)) => value,
        Ok(Err(panic)) => resume_unwind(panic),
        // Only a runtime shutdown cancels queued work, and then this future is not polled again.
        Err(_) => std::future::pending().await,
    }
}

/// Returns whether a thread takes `work`. If not, `work` stays in tokio's queue until a later call starts a thread.
pub(super) fn try_spawn(runtime: &Handle, work: impl FnOnce() + Send + 'static) -> bool {
    let spawned = catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(work))));
    if spawned.is_err() {
        Shortage::Threads.record();
    }
    spawned.is_ok()
}

/// Runs `work` on this thread, while another thread takes over its other tasks. Without another thread, those
/// tasks wait. Call this only in a task of [`Tasks`](super::Tasks).
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if !matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        return work();
    }
    let mut waiting = Some(work);
    let start = || waiting.take().expect("tokio calls this once")();
    let result = catch_unwind(AssertUnwindSafe(|| tokio::task::block_in_place(start)));
    match (result, waiting) {
        (Ok(value), _) => value,
        (Err(panic), None) => resume_unwind(panic),
        // The work has not started, so the panic is tokio's.
        (Err(_), Some(work)) => {
            Shortage::Threads.record();
            work()
        }
    }
}
