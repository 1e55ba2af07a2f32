//! Calls of this node that wait at the same time: they go as one batch.
//!
//! Who calls alone waits for nobody. Where many calls are under way, those that come next are [gathered](crate::groups::leader::batch_loop)
//! and share what an item of the log costs: a place in the session, the way to the leader and back, and what each replica
//! notes of it. Nothing else changes for them. Those that were not applied with the others, as one before them panicked,
//! returned a lot, or was refused, are sent again one by one; and one that is to wait no longer is taken back, unless it was
//! sent.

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
use tokio::sync::{Notify, oneshot};
use tracing::{debug, warn};

use super::{group_inner::GroupInner, pending_command::PendingCommand};
use crate::{
    groups::{
        api::error::GroupError,
        leader::batch_loop::{BatchFuture, BatchSource, gather},
        machine::{MAX_APART, Outputs},
        proto::blob::Blob,
    },
    rt::{self, lock},
};

/// So many calls have to be under way that the next ones join: a few are answered sooner alone.
const CROWD: usize = 16;
/// Longest command that joins others, in bytes: longer ones gain little.
const MAX_LEN: usize = 4096;
/// Most calls of a batch.
const MAX_CALLS: usize = 1024;
/// So many calls go alone after the first batch of which not all were applied, or that can hold but a few.
const FIRST_PENALTY: usize = 1024;
/// Most of them.
const MAX_PENALTY: usize = 64 * 1024;
/// How long the task that sends batches waits for more before it ends.
const LINGER: Duration = Duration::from_secs(1);

/// The calls of this node that may join each other.
#[derive(Debug, Default)]
pub(crate) struct CallBatcher {
    /// How many are under way, joined or not.
    under_way: AtomicUsize,
    queue: Mutex<Queue>,
    enough: Notify,
}

/// Those that are not sent yet.
#[derive(Debug)]
struct Queue {
    calls: Vec<QueuedCall>,
    /// How many a batch holds, by what the last returned. When as many wait, others go alone.
    most: usize,
    /// So many calls are still to go alone.
    apart: usize,
    /// How many were to, last.
    penalty: usize,
    /// The number of the next.
    next: u64,
    /// How many are waited for.
    target: usize,
    /// Whether there is a task that sends them.
    served: bool,
}

#[derive(Debug)]
struct QueuedCall {
    number: u64,
    command: Bytes,
    reply: oneshot::Sender<BatchResult>,
}

/// What becomes of a call that has joined others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BatchResult {
    /// It is applied, here too, and returned this.
    Applied(Blob),
    /// It was not applied with them, and never will be: it has to be sent alone.
    Alone,
    /// Nobody knows whether it was applied.
    Unknown,
    /// The network is shut down.
    Ended,
}

/// Waits for what becomes of a call that has joined others.
#[derive(Debug)]
pub(crate) struct BatchedCall {
    number: u64,
    told: oneshot::Receiver<BatchResult>,
}

impl Future for BatchedCall {
    type Output = BatchResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<BatchResult> {
        let joined = ready!(self.told.poll_unpin(cx));
        Poll::Ready(joined.unwrap_or(BatchResult::Ended))
    }
}

impl CallBatcher {
    /// A call begins.
    pub(crate) fn enter(&self) {
        self.under_way.fetch_add(1, Ordering::Relaxed);
    }

    /// It ends.
    pub(crate) fn leave(&self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }

    /// Has a command join others, if there are many.
    pub(crate) fn join(&self, shared: &Arc<GroupInner>, command: &Bytes) -> Option<BatchedCall> {
        if self.under_way.load(Ordering::Relaxed) < CROWD || command.len() > MAX_LEN {
            return None;
        }
        let (reply, told) = oneshot::channel();
        let mut queue = lock(&self.queue);
        if queue.apart > 0 {
            queue.apart -= 1;
            return None;
        }
        if queue.calls.len() >= queue.most {
            return None;
        }
        let number = queue.next;
        queue.next += 1;
        queue.calls.push(QueuedCall {
            number,
            command: command.clone(),
            reply,
        });
        let enough = queue.calls.len() >= queue.target;
        let served = std::mem::replace(&mut queue.served, true);
        drop(queue);
        if !served {
            let sending = BatchSender {
                shared: shared.clone(),
                ended: false,
            };
            shared.tasks().spawn(gather(sending));
        } else if enough {
            self.enough.notify_one();
        }
        Some(BatchedCall { number, told })
    }

    /// Takes a call back; `false` if it was sent.
    pub(crate) fn take_back(&self, wait: &BatchedCall) -> bool {
        let mut queue = lock(&self.queue);
        let at = queue
            .calls
            .iter()
            .position(|call| call.number == wait.number);
        at.map(|at| queue.calls.remove(at)).is_some()
    }

    /// Waits until so many are there, or as many as a batch holds. `None` if none came for a while: the next one finds
    /// another task then.
    async fn next(&self, target: usize) -> Option<Vec<QueuedCall>> {
        loop {
            if let Some(batch) = lock(&self.queue).take(target) {
                return Some(batch);
            }
            let enough = rt::timeout(LINGER, self.enough.notified()).await;
            if enough.is_err() && lock(&self.queue).end() {
                return None;
            }
            // Those who were answered together ask again together: all that can run do so first.
            tokio::task::yield_now().await;
        }
    }
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            calls: Vec::new(),
            most: MAX_CALLS,
            apart: 0,
            penalty: 0,
            next: 0,
            target: 0,
            served: false,
        }
    }
}

impl Queue {
    /// The next batch, if so many are there; else they are waited for.
    fn take(&mut self, target: usize) -> Option<Vec<QueuedCall>> {
        let target = target.min(self.most);
        if self.calls.len() < target {
            self.target = target;
            return None;
        }
        // Who comes now is looked for, and need not say so.
        self.target = usize::MAX;
        let rest = self.calls.split_off(self.calls.len().min(self.most));
        Some(std::mem::replace(&mut self.calls, rest))
    }

    /// Of a batch of so many calls, so many were applied, and returned so many bytes.
    fn learn(&mut self, calls: usize, applied: usize, returned: usize) {
        // Half of what there may be, since others may return more.
        let fit = MAX_APART / 2 * applied.max(1) / returned.max(1);
        self.most = fit.clamp(CROWD, MAX_CALLS);
        if applied < calls || fit < CROWD {
            self.penalty = (self.penalty * 2).clamp(FIRST_PENALTY, MAX_PENALTY);
            self.apart = self.penalty;
        } else {
            self.penalty /= 2;
        }
    }

    /// Ends the task that sends them, if none are there.
    fn end(&mut self) -> bool {
        self.served = !self.calls.is_empty();
        !self.served
    }
}

/// Sends batches of calls, until none come any more.
struct BatchSender {
    shared: Arc<GroupInner>,
    /// Whether another task sends those that come now.
    ended: bool,
}

impl Drop for BatchSender {
    /// The network stops: those who wait find that out by themselves.
    fn drop(&mut self) {
        if !self.ended {
            let mut queue = lock(&self.shared.client().joining().queue);
            queue.served = false;
            tell_all(std::mem::take(&mut queue.calls), &BatchResult::Alone);
        }
    }
}

impl BatchSource for BatchSender {
    type Each = QueuedCall;

    /// On long ways there are many, one every [millisecond](crate::groups::leader::batch_loop) or so.
    const MAX_IN_FLIGHT: usize = 1024;

    fn len(&mut self) -> usize {
        lock(&self.shared.client().joining().queue).calls.len()
    }

    async fn next(&mut self, target: usize) -> Option<Vec<QueuedCall>> {
        let next = self.shared.client().joining().next(target).await;
        self.ended = next.is_none();
        next
    }

    async fn send(&mut self, batch: Vec<QueuedCall>) -> BatchFuture {
        send(self.shared.clone(), batch).boxed()
    }
}

/// Has calls applied as one batch, unless all give up, and tells them what became of it; how many were applied.
async fn send(shared: Arc<GroupInner>, mut calls: Vec<QueuedCall>) -> usize {
    calls.retain(|call| !call.reply.is_closed());
    if calls.is_empty() {
        return 0;
    }
    // Without a leader each waits by itself, and is told what is missing.
    if !shared.is_led() {
        tell_all(calls, &BatchResult::Alone);
        return 0;
    }
    let len = calls.iter().map(|call| call.command.len()).sum();
    let mut commands = Vec::with_capacity(len);
    for call in &mut calls {
        commands.extend_from_slice(&std::mem::take(&mut call.command));
    }
    let called = calls.len();
    let all_gave_up = async {
        for call in &mut calls {
            call.reply.closed().await;
        }
    };
    let applied = async {
        let count = u32::try_from(called).unwrap_or(u32::MAX);
        let mut execution = PendingCommand::of_calls(shared.clone(), count, commands.into())?;
        execution.outcome().await
    };
    let outcome = tokio::select! {
        biased;
        outcome = applied => outcome,
        () = all_gave_up => return 0,
    };
    let (applied, returned) = match outcome {
        Ok(outputs) => (tell_each(calls, &outputs), outputs.len()),
        Err(error) => {
            debug!(%error, "calls that were to go together were not applied");
            let joined = match error {
                GroupError::SessionExpired => BatchResult::Unknown,
                // It was not applied, or there is nothing left that anything could be sent to.
                _ => BatchResult::Alone,
            };
            tell_all(calls, &joined);
            (0, 0)
        }
    };
    lock(&shared.client().joining().queue).learn(called, applied, returned);
    applied
}

fn tell_all(calls: Vec<QueuedCall>, joined: &BatchResult) {
    for call in calls {
        call.tell(joined.clone());
    }
}

/// Tells calls what they returned, or that they were not applied, by encoded [`Outputs`]; how many were.
fn tell_each(calls: Vec<QueuedCall>, outputs: &[u8]) -> usize {
    let outputs = match Outputs::decode(outputs) {
        Ok(outputs) => outputs,
        Err(error) => {
            // They were applied, and nobody knows what they returned.
            warn!(%error, "the answer to a batch of calls cannot be read");
            tell_all(calls, &BatchResult::Unknown);
            return 0;
        }
    };
    let mut outputs = outputs.iter();
    let applied = outputs.len();
    for call in calls {
        call.tell(match outputs.next() {
            Some(output) => BatchResult::Applied(output.into()),
            None => BatchResult::Alone,
        });
    }
    applied
}

impl QueuedCall {
    fn tell(self, joined: BatchResult) {
        // Who called may have gone.
        drop(self.reply.send(joined));
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::{id::PeerId, rt::Tasks};

    fn shared(tasks: &Tasks) -> Arc<GroupInner> {
        GroupInner::new("g", PeerId::from_bytes([1; 32]), Vec::new(), tasks)
    }

    /// A call that has joined, of which there may be many.
    fn join(shared: &Arc<GroupInner>, len: usize) -> Option<BatchedCall> {
        let command = Bytes::from(vec![7; len]);
        shared.client().joining().join(shared, &command)
    }

    /// Enough calls are under way.
    fn crowded(tasks: &Tasks) -> Arc<GroupInner> {
        let shared = shared(tasks);
        (0..CROWD).for_each(|_| shared.client().joining().enter());
        shared
    }

    #[tokio::test]
    async fn few_calls_and_long_ones_go_alone() {
        let tasks = Tasks::new(tracing::Span::none());
        assert!(join(&shared(&tasks), 1).is_none());
        let shared = crowded(&tasks);
        assert!(join(&shared, MAX_LEN).is_some());
        assert!(join(&shared, MAX_LEN + 1).is_none());
        let joined = (0..MAX_CALLS + 10).filter_map(|_| join(&shared, 1));
        let joined: Vec<BatchedCall> = joined.collect();
        assert_eq!(joined.len(), MAX_CALLS - 1);
        shared.client().joining().leave();
        assert!(shared.client().joining().take_back(&joined[0]));
        assert!(join(&shared, 1).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn those_who_lack_a_leader_are_told_to_go_alone_and_nothing_stays_behind() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let before = tasks.len();
        for _ in 0..2 {
            let joined = (0..100).filter_map(|_| join(&shared, 1));
            let told = join_all(joined.collect::<Vec<_>>()).await;
            assert_eq!(told, vec![BatchResult::Alone; 100]);
            assert_eq!(tasks.len(), before + 1);
            rt::sleep(LINGER * 2).await;
            assert_eq!(tasks.len(), before);
        }
    }

    #[tokio::test]
    async fn a_call_is_taken_back_or_sent() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let joining = shared.client().joining();
        let waits: Vec<BatchedCall> = (0..3).filter_map(|_| join(&shared, 1)).collect();
        assert!(joining.take_back(&waits[1]) && !joining.take_back(&waits[1]));
        // Two are there, and three are wanted.
        assert!(joining.next(3).now_or_never().is_none());
        let last = join(&shared, 1).unwrap();
        let batch = joining.next(3).await.unwrap();
        let numbers: Vec<u64> = batch.iter().map(|call| call.number).collect();
        assert_eq!(numbers, [0, 2, 3]);
        assert!(!joining.take_back(&waits[0]) && !joining.take_back(&last));
    }

    #[tokio::test]
    async fn a_batch_holds_so_many_calls_and_others_go_alone() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let joining = shared.client().joining();
        lock(&joining.queue).most = 20;
        let waits: Vec<_> = (0..30).filter_map(|_| join(&shared, 1)).collect();
        assert_eq!(waits.len(), 20);
        assert_eq!(joining.next(1000).await.unwrap().len(), 20);
        assert!(join(&shared, 1).is_some());
    }

    /// What each of three calls is told that got the outputs of these lengths, and of one byte in place of each.
    fn told(lens: &[usize]) -> Vec<BatchResult> {
        let call = |number| {
            let (reply, told) = oneshot::channel();
            let command = Bytes::new();
            let call = QueuedCall {
                number,
                command,
                reply,
            };
            (call, told)
        };
        let (calls, told): (Vec<_>, Vec<_>) = (0..3).map(call).unzip();
        let (mut ends, mut bytes) = (Vec::new(), Vec::new());
        for len in lens {
            bytes.resize(bytes.len() + len, *len as u8);
            ends.push(bytes.len());
        }
        let outputs = Outputs::encode(&ends, &bytes).unwrap();
        assert_eq!(tell_each(calls, &outputs), lens.len());
        let told = told.into_iter().map(|mut told| told.try_recv().unwrap());
        told.collect()
    }

    #[test]
    fn each_call_gets_its_own_output_or_goes_alone() {
        let applied = |bytes: &[u8]| BatchResult::Applied(bytes.into());
        let each = [applied(&[2, 2]), applied(&[]), applied(&[3, 3, 3])];
        assert_eq!(told(&[2, 0, 3]), each);
        assert_eq!(
            told(&[2]),
            [applied(&[2, 2]), BatchResult::Alone, BatchResult::Alone]
        );
        assert_eq!(told(&[]), [const { BatchResult::Alone }; 3]);
    }

    #[test]
    fn batches_are_as_large_as_what_they_return_allows() {
        let mut queue = Queue::default();
        queue.learn(1024, 1024, 1024);
        assert_eq!((queue.most, queue.apart), (MAX_CALLS, 0));
        queue.learn(100, 100, 100 * 1024);
        assert_eq!((queue.most, queue.apart), (128, 0));
        // Few would gain little, and of some a part was for nothing: the next ones go alone, ever more of them.
        queue.learn(4, 4, MAX_APART);
        assert_eq!((queue.most, queue.apart), (CROWD, FIRST_PENALTY));
        queue.learn(4, 3, 0);
        assert_eq!((queue.most, queue.apart), (MAX_CALLS, FIRST_PENALTY * 2));
    }

    #[tokio::test]
    async fn after_a_batch_that_was_cut_short_calls_go_alone_for_a_while() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        lock(&shared.client().joining().queue).learn(2, 1, 1);
        assert!((0..FIRST_PENALTY).all(|_| join(&shared, 1).is_none()));
        assert!(join(&shared, 1).is_some());
    }

    #[tokio::test]
    async fn those_who_wait_when_the_network_stops_are_told_so() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = crowded(&tasks);
        let waits: Vec<_> = (0..20).filter_map(|_| join(&shared, 1)).collect();
        tasks.cancel();
        tasks.wait().await;
        assert_eq!(join_all(waits).await, vec![BatchResult::Alone; 20]);
        assert!(!lock(&shared.client().joining().queue).served);
    }
}
