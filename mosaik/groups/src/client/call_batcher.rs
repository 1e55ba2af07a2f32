//! Combines concurrent calls of this node into one batch.
//!
//! A lone call is sent immediately. When many calls are in flight, new calls are
//! [batched](crate::leader::batch_loop) and share the cost of one log item. That cost is a
//! sequence number in the session, a round trip to the leader, and bookkeeping on each replica.
//! Batching does not change the semantics of a call.
//!
//! If a call in the batch panics, returns a large output or is refused, all later calls are retried
//! one by one. A call that is cancelled before the batch is sent is removed from it.
//!
//! Gain in `bench groups`, row "1,024 in flight, follower": 717 k/s with this batching, 201 k/s
//! without.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::{
    rt::{self, lock},
    status::Outcome,
};
use tokio::sync::{Notify, oneshot};
use tracing::{debug, warn};

use super::{local_group::LocalGroup, pending_command::PendingCommand};
use crate::{
    common::error::GroupError,
    leader::batch_loop::{BatchFuture, BatchSource, run_batches},
    machine::{MAX_CALLS_OUTPUT, Outputs},
    message::traces::{MAX_TRACES, Traces},
    proto::blob::Blob,
};

/// The number of calls in flight at which batching starts. Fewer calls are answered sooner without
/// batching.
const MIN_CALLS: usize = 16;
/// Longest command that is batched, in bytes. Longer commands gain little.
const MAX_LEN: usize = 4096;
/// Maximum number of calls in a batch.
const MAX_CALLS: usize = 1024;
const _: () = assert!(MAX_CALLS <= MAX_TRACES);
/// Initial back-off: the number of calls that bypass batching after a batch was partly applied or
/// had large outputs.
const FIRST_PENALTY: usize = 1024;
/// Maximum back-off, in calls.
const MAX_PENALTY: usize = 64 * 1024;
/// How long the sender task waits for more calls before it exits.
const LINGER: Duration = Duration::from_secs(1);

/// Collects this node's concurrent calls into batches.
#[derive(Debug, Default)]
pub(crate) struct CallBatcher {
    /// The number of calls in flight, batched or not.
    in_flight: AtomicUsize,
    queue: Mutex<Queue>,
    enough: Notify,
}

/// The calls that are not sent yet.
#[derive(Debug)]
struct Queue {
    calls: Vec<QueuedCall>,
    /// The batch size limit, derived from the output size of the last batch. When the queue is this
    /// long, new calls are sent alone.
    max_calls: usize,
    /// The number of calls that must still bypass batching.
    bypass: usize,
    /// The length of the last back-off, in calls.
    penalty: usize,
    /// The number to assign to the next call.
    next: u64,
    /// The queue length that the sender task waits for.
    target: usize,
    /// Whether a sender task is running.
    has_sender: bool,
}

#[derive(Debug)]
struct QueuedCall {
    number: u64,
    command: Bytes,
    traces: Traces,
    reply: oneshot::Sender<BatchResult>,
}

/// The result of one call in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BatchResult {
    /// The call was applied, on the local replica too, and returned this output.
    Applied(Blob),
    /// The call was not applied with the batch and never will be. The caller must send it alone.
    RetryAlone,
    /// The call may or may not have been applied.
    Unknown,
    /// The charter has ended, perhaps after the call was applied.
    Superseded,
    /// The member has ended or the network is shut down, perhaps after the call was applied.
    Ended,
}

/// A future for the result of a batched call.
#[derive(Debug)]
pub(crate) struct BatchedCall {
    number: u64,
    results: oneshot::Receiver<BatchResult>,
}

impl Future for BatchedCall {
    type Output = BatchResult;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<BatchResult> {
        let joined = ready!(self.results.poll_unpin(cx));
        Poll::Ready(joined.unwrap_or(BatchResult::Ended))
    }
}

impl CallBatcher {
    /// Counts a call as in flight.
    pub(crate) fn enter(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call as finished.
    pub(crate) fn leave(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// Queues a command for the next batch. Returns `None` if the command should be sent alone.
    pub(crate) fn join(
        &self,
        shared: &Arc<LocalGroup>,
        command: &Bytes,
        traces: &Traces,
    ) -> Option<BatchedCall> {
        if self.in_flight.load(Ordering::Relaxed) < MIN_CALLS || command.len() > MAX_LEN {
            return None;
        }
        let (reply, results) = oneshot::channel();
        let mut queue = lock(&self.queue);
        if queue.bypass > 0 {
            queue.bypass -= 1;
            return None;
        }
        if queue.calls.len() >= queue.max_calls {
            return None;
        }
        let number = queue.next;
        queue.next += 1;
        queue.calls.push(QueuedCall {
            number,
            command: command.clone(),
            traces: traces.clone(),
            reply,
        });
        let enough = queue.calls.len() >= queue.target;
        let has_sender = std::mem::replace(&mut queue.has_sender, true);
        drop(queue);
        if !has_sender {
            let sending = BatchSender {
                shared: shared.clone(),
                ended: false,
            };
            shared.tasks().spawn(run_batches(sending));
        } else if enough {
            self.enough.notify_one();
        }
        Some(BatchedCall { number, results })
    }

    /// Removes a call from the queue. Returns `false` if the call was already sent.
    pub(crate) fn take_back(&self, wait: &BatchedCall) -> bool {
        let mut queue = lock(&self.queue);
        let at = queue
            .calls
            .iter()
            .position(|call| call.number == wait.number);
        at.map(|at| queue.calls.remove(at)).is_some()
    }

    /// Waits for `target` calls or a full batch. Returns `None` if the queue stays empty for
    /// `LINGER`; the next call then spawns a new task.
    async fn next(&self, target: usize) -> Option<Vec<QueuedCall>> {
        loop {
            if let Some(batch) = lock(&self.queue).take(target) {
                return Some(batch);
            }
            let enough = rt::timeout(LINGER, self.enough.notified()).await;
            if enough.is_err() && lock(&self.queue).end() {
                return None;
            }
            // Callers that were answered together call again together, so let all runnable callers
            // enqueue first.
            tokio::task::yield_now().await;
        }
    }
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            calls: Vec::new(),
            max_calls: MAX_CALLS,
            bypass: 0,
            penalty: 0,
            next: 0,
            target: 0,
            has_sender: false,
        }
    }
}

impl Queue {
    /// Takes the next batch if `target` calls are queued. Otherwise records the target to wait for.
    fn take(&mut self, target: usize) -> Option<Vec<QueuedCall>> {
        let target = target.min(self.max_calls);
        if self.calls.len() < target {
            self.target = target;
            return None;
        }
        // The sender task will check the queue again, so new calls need not notify it.
        self.target = usize::MAX;
        let rest = self.calls.split_off(self.calls.len().min(self.max_calls));
        Some(std::mem::replace(&mut self.calls, rest))
    }

    /// Adapts the batch size and the back-off after a batch. `returned` is the output size of the
    /// applied calls, in bytes.
    fn learn(&mut self, calls: usize, applied: usize, returned: usize) {
        // Aim at half the output limit, because later calls may return more.
        let fit = MAX_CALLS_OUTPUT / 2 * applied.max(1) / returned.max(1);
        self.max_calls = fit.clamp(MIN_CALLS, MAX_CALLS);
        if applied < calls || fit < MIN_CALLS {
            self.penalty = (self.penalty * 2).clamp(FIRST_PENALTY, MAX_PENALTY);
            self.bypass = self.penalty;
        } else {
            self.penalty /= 2;
        }
    }

    /// If the queue is empty, marks the sender task as stopped and returns `true`.
    fn end(&mut self) -> bool {
        self.has_sender = !self.calls.is_empty();
        !self.has_sender
    }
}

/// Sends batches until no more calls arrive.
struct BatchSender {
    shared: Arc<LocalGroup>,
    /// Whether this task has given up the queue, so that another task sends any new calls.
    ended: bool,
}

impl Drop for BatchSender {
    /// On shutdown, makes the queued calls retry alone, so that each call detects the shutdown
    /// itself.
    fn drop(&mut self) {
        if !self.ended {
            let mut queue = lock(&self.shared.client().batcher().queue);
            queue.has_sender = false;
            complete_all(std::mem::take(&mut queue.calls), &BatchResult::RetryAlone);
        }
    }
}

impl BatchSource for BatchSender {
    type Each = QueuedCall;

    /// A high-latency route has many batches in flight, about one per
    /// [millisecond](crate::leader::batch_loop).
    const MAX_IN_FLIGHT: usize = 1024;

    fn len(&mut self) -> usize {
        lock(&self.shared.client().batcher().queue).calls.len()
    }

    async fn next(&mut self, target: usize) -> Option<Vec<QueuedCall>> {
        let next = self.shared.client().batcher().next(target).await;
        self.ended = next.is_none();
        next
    }

    async fn send(&mut self, batch: Vec<QueuedCall>) -> BatchFuture {
        send(self.shared.clone(), batch).boxed()
    }
}

/// Submits the calls as one batch and delivers their results. Stops early if all calls are
/// cancelled. Returns the number of applied calls.
async fn send(shared: Arc<LocalGroup>, mut calls: Vec<QueuedCall>) -> usize {
    calls.retain(|call| !call.reply.is_closed());
    if calls.is_empty() {
        return 0;
    }
    // Without a leader, each call waits alone and gets its own error.
    if !shared.is_led() {
        complete_all(calls, &BatchResult::RetryAlone);
        return 0;
    }
    let len = calls.iter().map(|call| call.command.len()).sum();
    let mut commands = Vec::with_capacity(len);
    for call in &mut calls {
        commands.extend_from_slice(&std::mem::take(&mut call.command));
    }
    let called = calls.len();
    let traces = Traces::of_batch(calls.iter().map(|call| &call.traces));
    let all_gave_up = async {
        for call in &mut calls {
            call.reply.closed().await;
        }
    };
    let applied = async {
        let count = u32::try_from(called).unwrap_or(u32::MAX);
        let mut pending = PendingCommand::of_calls(shared.clone(), count, commands.into(), traces)?;
        pending.outcome().await
    };
    let outcome = tokio::select! {
        biased;
        outcome = applied => outcome,
        () = all_gave_up => return 0,
    };
    let (applied, returned) = match outcome {
        Ok(outputs) => (deliver_outputs(calls, &outputs), outputs.len()),
        Err(error) => {
            debug!(%error, "batch of calls has failed");
            let joined = match error {
                // A call that retries alone starts as unsent, so its next error could deny an applied batch.
                _ if error.outcome() == Outcome::DidNotRun => BatchResult::RetryAlone,
                GroupError::Superseded { .. } => BatchResult::Superseded,
                GroupError::Stopped { .. } | GroupError::Closed { .. } => BatchResult::Ended,
                _ => BatchResult::Unknown,
            };
            complete_all(calls, &joined);
            (0, 0)
        }
    };
    lock(&shared.client().batcher().queue).learn(called, applied, returned);
    applied
}

fn complete_all(calls: Vec<QueuedCall>, joined: &BatchResult) {
    for call in calls {
        call.complete(joined.clone());
    }
}

/// Delivers the encoded [`Outputs`] to the calls. Calls without an output retry alone. Returns the
/// number of applied calls.
fn deliver_outputs(calls: Vec<QueuedCall>, outputs: &[u8]) -> usize {
    let outputs = match Outputs::decode(outputs) {
        Ok(outputs) => outputs,
        Err(error) => {
            // The calls were applied, but their outputs are unknown.
            warn!(%error, "the answer to a batch of calls cannot be read");
            complete_all(calls, &BatchResult::Unknown);
            return 0;
        }
    };
    let mut outputs = outputs.iter();
    let applied = outputs.len();
    for call in calls {
        call.complete(match outputs.next() {
            Some(output) => BatchResult::Applied(output.into()),
            None => BatchResult::RetryAlone,
        });
    }
    applied
}

impl QueuedCall {
    fn complete(self, joined: BatchResult) {
        // The caller may have stopped waiting.
        drop(self.reply.send(joined));
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use mosaik_base::{id::PeerId, rt::Tasks};

    use super::*;

    fn shared(tasks: &Tasks) -> Arc<LocalGroup> {
        LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), tasks)
    }

    /// Tries to queue a call of `len` bytes.
    fn join(shared: &Arc<LocalGroup>, len: usize) -> Option<BatchedCall> {
        let command = Bytes::from(vec![7; len]);
        shared
            .client()
            .batcher()
            .join(shared, &command, &Traces::NONE)
    }

    /// A group with enough calls in flight to enable batching.
    fn crowded(tasks: &Tasks) -> Arc<LocalGroup> {
        let shared = shared(tasks);
        (0..MIN_CALLS).for_each(|_| shared.client().batcher().enter());
        shared
    }

    #[tokio::test]
    async fn few_or_large_calls_are_not_batched() {
        let tasks = Tasks::new(tracing::Span::none());
        assert!(join(&shared(&tasks), 1).is_none());
        let shared = crowded(&tasks);
        assert!(join(&shared, MAX_LEN).is_some());
        assert!(join(&shared, MAX_LEN + 1).is_none());
        let joined = (0..MAX_CALLS + 10).filter_map(|_| join(&shared, 1));
        let joined: Vec<BatchedCall> = joined.collect();
        assert_eq!(joined.len(), MAX_CALLS - 1);
        shared.client().batcher().leave();
        assert!(shared.client().batcher().take_back(&joined[0]));
        assert!(join(&shared, 1).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn leaderless_calls_retry_alone_and_task_exits() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let before = tasks.len();
        for _ in 0..2 {
            let joined = (0..100).filter_map(|_| join(&shared, 1));
            let results = join_all(joined.collect::<Vec<_>>()).await;
            assert_eq!(results, vec![BatchResult::RetryAlone; 100]);
            assert_eq!(tasks.len(), before + 1);
            rt::sleep(LINGER * 2).await;
            assert_eq!(tasks.len(), before);
        }
    }

    #[tokio::test]
    async fn only_unsent_call_can_be_taken_back() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let batcher = shared.client().batcher();
        let waits: Vec<BatchedCall> = (0..3).filter_map(|_| join(&shared, 1)).collect();
        assert!(batcher.take_back(&waits[1]) && !batcher.take_back(&waits[1]));
        // Two calls are queued, and the target is three.
        assert!(batcher.next(3).now_or_never().is_none());
        let last = join(&shared, 1).unwrap();
        let batch = batcher.next(3).await.unwrap();
        let numbers: Vec<u64> = batch.iter().map(|call| call.number).collect();
        assert_eq!(numbers, [0, 2, 3]);
        assert!(!batcher.take_back(&waits[0]) && !batcher.take_back(&last));
    }

    #[tokio::test]
    async fn calls_beyond_full_batch_are_sent_alone() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let batcher = shared.client().batcher();
        lock(&batcher.queue).max_calls = 20;
        let waits: Vec<_> = (0..30).filter_map(|_| join(&shared, 1)).collect();
        assert_eq!(waits.len(), 20);
        assert_eq!(batcher.next(1000).await.unwrap().len(), 20);
        assert!(join(&shared, 1).is_some());
    }

    /// The results of three calls, given outputs of these lengths. Each output is filled with its
    /// length.
    fn results(lens: &[usize]) -> Vec<BatchResult> {
        let call = |number| {
            let (reply, results) = oneshot::channel();
            let command = Bytes::new();
            let call = QueuedCall {
                number,
                command,
                traces: Traces::NONE,
                reply,
            };
            (call, results)
        };
        let (calls, results): (Vec<_>, Vec<_>) = (0..3).map(call).unzip();
        let mut ends = Vec::new();
        let mut bytes = Vec::new();
        for len in lens {
            bytes.resize(bytes.len() + len, *len as u8);
            ends.push(bytes.len());
        }
        let outputs = Outputs::encode(&ends, &bytes).unwrap();
        assert_eq!(deliver_outputs(calls, &outputs), lens.len());
        let results = results
            .into_iter()
            .map(|mut results| results.try_recv().unwrap());
        results.collect()
    }

    #[test]
    fn each_call_gets_its_output_or_retries_alone() {
        let applied = |bytes: &[u8]| BatchResult::Applied(bytes.into());
        let each = [applied(&[2, 2]), applied(&[]), applied(&[3, 3, 3])];
        assert_eq!(results(&[2, 0, 3]), each);
        assert_eq!(
            results(&[2]),
            [
                applied(&[2, 2]),
                BatchResult::RetryAlone,
                BatchResult::RetryAlone
            ]
        );
        assert_eq!(results(&[]), [const { BatchResult::RetryAlone }; 3]);
    }

    #[test]
    fn batch_size_adapts_to_output_size() {
        let mut queue = Queue::default();
        queue.learn(1024, 1024, 1024);
        assert_eq!((queue.max_calls, queue.bypass), (MAX_CALLS, 0));
        queue.learn(100, 100, 100 * 1024);
        assert_eq!((queue.max_calls, queue.bypass), (128, 0));
        // Tiny batches gain little, and partly applied batches waste work. Both increase the
        // back-off.
        queue.learn(4, 4, MAX_CALLS_OUTPUT);
        assert_eq!((queue.max_calls, queue.bypass), (MIN_CALLS, FIRST_PENALTY));
        queue.learn(4, 3, 0);
        assert_eq!(
            (queue.max_calls, queue.bypass),
            (MAX_CALLS, FIRST_PENALTY * 2)
        );
    }

    #[tokio::test]
    async fn partial_batch_suspends_batching() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        lock(&shared.client().batcher().queue).learn(2, 1, 1);
        assert!((0..FIRST_PENALTY).all(|_| join(&shared, 1).is_none()));
        assert!(join(&shared, 1).is_some());
    }

    #[tokio::test]
    async fn shutdown_releases_queued_calls() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let waits: Vec<_> = (0..20).filter_map(|_| join(&shared, 1)).collect();
        tasks.cancel();
        tasks.wait().await;
        assert_eq!(join_all(waits).await, vec![BatchResult::RetryAlone; 20]);
        assert!(!lock(&shared.client().batcher().queue).has_sender);
    }
}
