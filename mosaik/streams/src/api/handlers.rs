//! Runs a handler for each job of a worker, several at a time. Volatile and durable workers share this loop.
//!
//! The worker decides which job starts next, and holds back a job while an earlier job of its key runs. This file only
//! limits the number of handlers, turns their results into the ends of their tries, and cancels a handler whose try has
//! ended without it.

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{Span, debug, warn};

use super::job::{Claim, Job, JobControl, Verdict};
use crate::proto::receipt::Outcome;

/// A handler has blocked its thread if one poll takes this long.
const BLOCKING: Duration = Duration::from_secs(1);
const BLOCKED: &str =
    "the handler has blocked its thread until its try ended; use `spawn_blocking` for such work";

/// Returns once `jobs` has ended and all handlers have returned. Dropping the future cancels the handlers, and gives their
/// jobs back.
pub async fn run_handlers<T, F, E>(
    jobs: impl Stream<Item = Job<T>>,
    concurrency: u32,
    mut handler: impl FnMut(T, JobControl) -> F,
) where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display,
{
    let mut jobs = pin!(jobs);
    let handlers = Handlers::new(concurrency);
    loop {
        // The slot comes first, because a job's time-out begins when it is taken.
        let slot = handlers.free_slots(1).await;
        let Some(job) = jobs.next().await else {
            break;
        };
        let (message, claim) = Job::into_parts(job);
        let attempt = Attempt::new(claim);
        let control = attempt.control();
        // A closure can also panic before it returns its future.
        match rt::caught(|| handler(message, attempt.control())) {
            Ok(work) => {
                let work = async move {
                    if let Err(error) = work.await {
                        control.fail(error);
                    }
                };
                handlers.spawn(attempt, Box::pin(work), slot);
            }
            Err(panic) => {
                control.fail(describe(&*panic));
                attempt.conclude();
            }
        }
    }
    drop(handlers.free_slots(concurrency).await);
}

/// The running handlers of one worker. Dropping this value cancels them.
struct Handlers {
    tasks: Tasks,
    slots: Arc<Semaphore>,
}

impl Handlers {
    fn new(concurrency: u32) -> Self {
        Self {
            tasks: Tasks::new(Span::current()),
            slots: Arc::new(Semaphore::new(concurrency as usize)),
        }
    }

    async fn free_slots(&self, count: u32) -> OwnedSemaphorePermit {
        let slots = self.slots.clone().acquire_many_owned(count).await;
        slots.expect("the semaphore is never closed")
    }

    fn spawn(&self, attempt: Attempt, work: BoxFuture<'static, ()>, slot: OwnedSemaphorePermit) {
        let mut running = Running {
            work,
            attempt,
            has_blocked: false,
        };
        self.tasks.spawn(async move {
            let has_result = poll_fn(|cx| running.poll(cx)).await;
            running.finish(has_result);
            drop(slot);
        });
    }
}

impl Drop for Handlers {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// A handler with its try. The handler is the first field, so it is dropped before its job goes back.
struct Running {
    work: BoxFuture<'static, ()>,
    attempt: Attempt,
    /// Whether the handler's last poll has blocked its thread.
    has_blocked: bool,
}

impl Running {
    /// Is ready with `true` if the handler has returned, panicked or blocked beyond the end of its try, and with `false`
    /// if its try has ended for another reason.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        // This check precedes each step of the handler. After a pause of the process, another worker may have the key.
        if self.attempt.claim.control.poll_ended(cx).is_ready() {
            // Such a handler would lose its lease in each try, so it must use its tries up.
            if self.has_blocked {
                self.attempt.control().fail(BLOCKED);
            }
            return Poll::Ready(self.has_blocked);
        }
        let began = rt::now();
        let polled = rt::caught(|| self.work.as_mut().poll(cx));
        self.has_blocked = began.elapsed() >= BLOCKING;
        match polled {
            Ok(poll) => poll.map(|()| true),
            Err(panic) => {
                self.attempt.control().fail(describe(&*panic));
                Poll::Ready(true)
            }
        }
    }

    fn finish(self, has_result: bool) {
        drop(self.work);
        if has_result {
            self.attempt.conclude();
        } else {
            warn!("a handler is cancelled, because its try or its lease has ended");
        }
    }
}

/// One try of a job. Unless it is concluded, the job goes back without using up the try.
struct Attempt {
    claim: Claim,
    verdict: Verdict,
}

impl Attempt {
    fn new(claim: Claim) -> Self {
        Self {
            claim,
            verdict: Verdict::default(),
        }
    }

    /// The handle for the handler, whose outcome waits in `verdict`.
    fn control(&self) -> JobControl {
        self.claim.control.deferring_to(&self.verdict)
    }

    fn conclude(mut self) {
        match self.verdict.get() {
            Some(outcome) => {
                match outcome {
                    // Only the last error reaches a dead letter, so the earlier ones would be seen nowhere else.
                    Outcome::Error(error) => warn!(error, "a handler has failed"),
                    _ => debug!(?outcome, "a handler has not completed its job"),
                }
                self.claim.control.end(outcome.clone());
            }
            None => self.claim.acknowledge(),
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        // This does nothing if the try has ended already.
        self.claim.control.give_back();
    }
}

fn describe(panic: &(dyn std::any::Any + Send)) -> String {
    let text = rt::panic_text(panic).unwrap_or("no message");
    format!("the handler has panicked: {text}")
}
