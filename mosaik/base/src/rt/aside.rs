//! Polls a future that may block, without occupying a worker thread of the runtime.

use std::{
    sync::Arc,
    task::{Context, Wake, Waker},
};

use futures::future::BoxFuture;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Notify,
};

/// The number of worker threads, if the runtime is of the multi-thread kind.
pub fn worker_threads() -> Option<usize> {
    let runtime = Handle::current();
    (runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
        .then(|| runtime.metrics().num_workers())
}

/// Runs each poll of `future` on the blocking thread pool. A waiting future needs no thread.
///
/// The future sees neither the caller's span nor its task-local values.
pub async fn poll_aside(mut future: BoxFuture<'static, ()>) {
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let waker = Waker::from(woken.clone());
        let unfinished = super::blocking(move || {
            let poll = async { future.as_mut().poll(&mut Context::from_waker(&waker)) };
            // `block_on` turns tokio's budget on, without which a busy future would never yield.
            let poll = Handle::current().block_on(poll);
            poll.is_pending().then_some(future)
        });
        match unfinished.await {
            Some(unfinished) => future = unfinished,
            None => return,
        }
        woken.0.notified().await;
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
