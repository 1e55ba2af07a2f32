//! The public handle for sending messages.
//!
//! The path of a message is kept short on both sides. `send` boxes its wait, so that its future stays
//! small. `Consumer::recv` builds no event for a message. Both inline the functions that they call. The
//! row "1 -> 1, 32 B" reaches 8.6 M/s, and 6.8 M/s without these steps (medians of 9 alternating runs).

use std::{
    fmt,
    marker::PhantomData,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures::{Sink, Stream, StreamExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Patience};
use mosaik_net::declare::MessageEncoder;
use serde::{Serialize, de::DeserializeOwned};

use super::{condition::When, dead_letters::DeadLetters};
use crate::{
    error::{RemoveShareError, SendError, TrySendError},
    explanation::StreamExplanation,
    info::{ChannelInfo, ShareInfo},
    node::{Node, ProducerGuard},
    producer::topic_producer::{Refusal, TopicProducer},
    reason::WatchedHandle,
};

/// Sends messages of type `T` to every consumer of a topic.
///
/// All producers of a topic on one node, including clones, share one buffer. Every consumer sees
/// messages in the order in which they entered the buffer. When the last producer is dropped,
/// consumers receive the buffered messages and are then notified that the producer left.
///
/// A producer is also a [`Sink`].
#[doc(alias = "publisher")]
pub struct Producer<T> {
    guard: Arc<ProducerGuard>,
    /// The number of undelivered messages that `flush` has reported, on this handle or a clone.
    reported: Arc<AtomicU64>,
    writing: Arc<MessageEncoder>,
    /// The `Sink` operation in progress.
    pending: Mutex<Option<Pending>>,
    marker: PhantomData<fn(T)>,
}

impl<T: Serialize + Send + 'static> Producer<T> {
    pub(crate) fn new(guard: Arc<ProducerGuard>, writing: Arc<MessageEncoder>) -> Self {
        let reported = AtomicU64::new(guard.topic_producer().undelivered());
        Self {
            guard,
            writing,
            reported: Arc::new(reported),
            pending: Mutex::default(),
            marker: PhantomData,
        }
    }

    /// Sends a message to every consumer of the topic.
    ///
    /// `Ok` means that the message is in this node's buffer, not that anyone has received it. Call
    /// [`flush`](Self::flush) to wait for delivery. The buffer is in memory, so a message that must
    /// survive a crash needs a durable topic.
    ///
    /// The call waits while fewer consumers are connected than the topic's `online_when` (one by
    /// default), and logs the cause after 5 seconds. With the default `lag = block`, it also
    /// applies backpressure, by waiting while the slowest consumer is a full buffer behind. That
    /// wait has no limit while the consumer is connected, and `Network::health` names the
    /// consumer. If the topic declares `stall`, a consumer that reads nothing for that long is disconnected.
    ///
    /// For a type that rejects the made-up values from which mosaik learns its schema, and for some
    /// types with `#[serde(from = "…")]`, the call checks each message by decoding it again. It is
    /// then slower, and fails if the message would decode to a different value.
    ///
    /// # Errors
    ///
    /// Fails if the network is shut down, the producer was rejected or fenced, or the message
    /// cannot be encoded. With `lag = block`, a full consumer group without workers keeps the call
    /// waiting for ten minutes, and then fails it with [`SendError::NoWorker`]. In each case, the
    /// message was not sent to anybody.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future before it completes, the message is not sent, and is dropped with the
    /// future. [`try_send`](Self::try_send) gives it back instead.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(prices: mosaik::Producer<u64>) -> anyhow::Result<()> {
    /// prices.send(4_200).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "publish")]
    pub async fn send(&self, message: T) -> Result<(), SendError> {
        // A write with room never yields, so a send loop would otherwise starve other tasks.
        for _ in 0..self.topic_producer().budget_units() {
            tokio::task::consume_budget().await;
        }
        match self
            .topic_producer()
            .try_push(&message, &self.writing, false)
        {
            Ok(()) => return Ok(()),
            Err(refusal) => failed(refusal)?,
        }
        let topic_producer = self.topic_producer();
        let node = self.guard.node();
        Box::pin(push(topic_producer, node, &self.writing, message, false)).await
    }

    /// Sends a message as the last one of its key, and deletes that key from the history.
    ///
    /// Connected and resuming consumers receive the message, so let the message say that its key has ended. New
    /// consumers receive nothing of the key. Otherwise this call is like [`send`](Self::send).
    ///
    /// `Ok` means that the message is in this node's buffer, not that anyone has received it. Call
    /// [`flush`](Self::flush) to wait for delivery.
    ///
    /// # Errors
    ///
    /// Fails as `send` does, and with [`SendError::Encode`] if the topic has no key. No error leaves
    /// the outcome unknown: the message was not sent, and the key was not deleted.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future before it completes, the message is not sent, and the key stays in
    /// the history.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<Order: mosaik::serde::Serialize + Send + 'static>(orders: mosaik::Producer<Order>, cancelled: Order) -> anyhow::Result<()> {
    /// // Consumers that connect later receive nothing of this order.
    /// orders.delete_key(cancelled).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "tombstone")]
    pub async fn delete_key(&self, last: T) -> Result<(), SendError> {
        tokio::task::consume_budget().await;
        let topic_producer = self.topic_producer();
        let node = self.guard.node();
        if topic_producer.refused().is_none() && topic_producer.topic().options.key.is_none() {
            let why = format!("topic `{}` has no `#[key]` to delete", self.topic());
            return Err(SendError::Encode(why));
        }
        push(topic_producer, node, &self.writing, last, true).await
    }

    /// Sends a message if that is possible without waiting.
    ///
    /// Use this in synchronous code, or where you would rather shed load than slow down. As with
    /// [`send`](Self::send), `Ok` means only that the message is in this node's buffer.
    ///
    /// # Errors
    ///
    /// [`TrySendError::Full`] and [`TrySendError::Offline`] return the message, so that you can
    /// retry. [`TrySendError::Failed`] holds an error of `send`. In each case, the message was not
    /// sent.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(prices: mosaik::Producer<u64>) -> anyhow::Result<()> {
    /// use mosaik::streams::TrySendError;
    ///
    /// match prices.try_send(4_200) {
    ///     Err(TrySendError::Full(price) | TrySendError::Offline(price)) => println!("skipped {price}"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        match self
            .topic_producer()
            .try_push(&message, &self.writing, false)
        {
            Ok(()) => Ok(()),
            Err(Refusal::Full { .. }) => Err(TrySendError::Full(message)),
            Err(Refusal::Offline) => Err(TrySendError::Offline(message)),
            Err(refusal) => failed(refusal).map_err(TrySendError::Failed),
        }
    }

    /// Sends every item of `messages`, and returns once the last item is in the buffer. Pass the
    /// stream by `&mut` to keep access to its remaining items.
    ///
    /// # Errors
    ///
    /// Stops at the first message for which [`send`](Self::send) fails. The earlier messages have
    /// been sent. The failed message is dropped, and the later ones stay in the stream.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. If you drop the future while it waits for room or for a
    /// consumer, the one item that it has already taken from the stream is lost.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(prices: mosaik::Producer<u64>) -> anyhow::Result<()> {
    /// prices.send_all(futures::stream::iter([4_200, 4_201])).await?;
    /// # Ok(()) }
    /// ```
    pub async fn send_all(&self, messages: impl Stream<Item = T>) -> Result<(), SendError> {
        let mut messages = pin!(messages);
        while let Some(message) = messages.next().await {
            self.send(message).await?;
        }
        Ok(())
    }

    /// Waits until every connected consumer's node has received all messages sent before the call.
    /// Each [share](crate::ConsumerBuilder::share) must have acknowledged or abandoned them.
    ///
    /// If a consumer's connection breaks, `flush` waits for it to reconnect, up to the topic's
    /// `stall` timeout. The call does not wait for a consumer that has never connected.
    ///
    /// Outside consumer groups, `Ok` doesn't mean that the receiving application has read the
    /// messages. Nor does it mean that every consumer has them: a consumer that has left, or was
    /// disconnected for being slow, can miss messages without failing the flush.
    ///
    /// # Errors
    ///
    /// [`SendError::Undelivered`] says how many messages no consumer received, or a share has abandoned. All
    /// producers of the topic on this node share a buffer, so their messages count too. Each message is reported once:
    /// the next `flush` of this producer or of a clone counts only later losses. The jobs of a dropped producer
    /// count too, unless a `flush` has reported them as abandoned.
    ///
    /// Acknowledgements lag behind the messages. So if a consumer is killed, the number may include
    /// messages that it received in its last half second.
    ///
    /// [`SendError::Unacknowledged`] says how many jobs wait in a share without workers.
    ///
    /// The call also fails if the producer is fenced, if the network shuts down first, or if the handle was refused.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Delivery continues, and the next `flush` reports what this one
    /// would have reported.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(prices: mosaik::Producer<u64>, network: mosaik::Network) -> anyhow::Result<()> {
    /// prices.send(4_200).await?;
    /// prices.flush().await?;
    /// network.shutdown().await;
    /// # Ok(()) }
    /// ```
    pub async fn flush(&self) -> Result<(), SendError> {
        let topic_producer = self.topic_producer();
        if let Some(reason) = topic_producer.refused() {
            return Err(SendError::Refused(reason.into()));
        }
        let seq = topic_producer.next();
        self.request_acks();
        let reported = self.reported.load(Ordering::Relaxed);
        let has_ended = || topic_producer.is_flushed(seq) || topic_producer.is_fenced();
        let settled = async {
            topic_producer.until(has_ended).await;
            self.jobs_of_predecessors().await
        };
        let earlier_jobs = tokio::select! {
            biased;
            jobs = settled => jobs,
            () = self.guard.node().tasks().cancelled() => return Err(SendError::Closed),
        };
        let was_fenced = std::mem::take(&mut topic_producer.state().was_fenced_by_all);
        if was_fenced || topic_producer.is_fenced() {
            topic_producer.state().shares.take_unreported();
            return Err(SendError::Fenced);
        }
        let report = topic_producer.report_before(seq);
        self.reported
            .fetch_max(report.undelivered, Ordering::Relaxed);
        // The jobs that this handle has seen abandoned are in both counts.
        let lost = (report.undelivered - reported).max(report.unreported_jobs);
        match (lost, report.open_jobs + earlier_jobs) {
            (0, 0) => Ok(()),
            (0, waiting) => Err(SendError::Unacknowledged(waiting)),
            (lost, waiting) => Err(SendError::Undelivered(lost + waiting)),
        }
    }

    /// Waits for the jobs that dropped producers with another type or other options have left in this producer's
    /// shares. Returns the number of jobs that no worker takes.
    async fn jobs_of_predecessors(&self) -> u64 {
        let own = self.topic_producer();
        if own.state().shares.is_empty() || own.is_fenced() {
            return 0;
        }
        let left = |earlier: &TopicProducer| {
            let names = own.state().shares.names();
            earlier.state().shares.left_in(&names)
        };
        // A wait for one predecessor makes the counts of the others stale.
        loop {
            let predecessors = self.predecessors();
            if let Some(jobs) = predecessors.iter().map(|producer| left(producer)).sum() {
                return jobs;
            }
            for earlier in &predecessors {
                earlier.until(|| left(earlier).is_some()).await;
            }
        }
    }

    /// The other producers of this topic on this node that are closed, and have open jobs.
    fn predecessors(&self) -> Vec<Arc<TopicProducer>> {
        let own = self.topic_producer();
        let mut closed = self.guard.node().all_closed_with_jobs(&own.topic().id);
        closed.retain(|producer| !Arc::ptr_eq(producer, own));
        closed
    }

    /// Returns a stream of the jobs that shares have abandoned, for a dead-letter queue.
    ///
    /// The producer keeps these jobs until a stream reads them, within the topic's `capacity` and
    /// `capacity_bytes`. If there are several streams, each job goes to one of them.
    pub fn abandoned(&self) -> DeadLetters<T>
    where
        T: DeserializeOwned,
    {
        DeadLetters::new(self.topic_producer().clone())
    }

    /// Returns the state of each share.
    pub fn shares(&self) -> Vec<ShareInfo> {
        self.topic_producer().state().shares.infos()
    }

    /// Removes a share that has no workers, so that it collects no more jobs. Abandons its open jobs, also those
    /// of dropped producers, and returns their number. Until then, the node's next producer of the topic continues the share.
    ///
    /// # Errors
    /// Fails if the share does not exist, or has workers.
    pub fn remove_share(&self, name: &str) -> Result<u64, RemoveShareError> {
        let own = self.topic_producer();
        let predecessors = self.predecessors();
        let earlier_shares = predecessors
            .iter()
            .flat_map(|producer| producer.state().shares.infos());
        let workers =
            earlier_shares.filter_map(|share| (share.name == name).then_some(share.workers));
        if let workers @ 1.. = workers.sum() {
            return Err(RemoveShareError::HasWorkers(workers));
        }
        let mut abandoned = own.state().remove_share(name)?;
        self.guard.node().forget_share(own, name);
        own.wake_waiting();
        for earlier in predecessors {
            // A predecessor may lack the share. If a worker has just come, it finishes the jobs.
            abandoned += earlier.state().remove_share(name).unwrap_or(0);
            earlier.wake_waiting();
        }
        Ok(abandoned)
    }

    /// Returns conditions to await, such as `when().online()`.
    pub fn when(&self) -> When {
        let of = WatchedHandle::Producer(Arc::downgrade(self.topic_producer()));
        When::new(
            self.topic_producer().status(),
            self.guard.node().clone(),
            of,
        )
    }

    /// Whether the number of consumers that the topic requires is connected.
    pub fn is_online(&self) -> bool {
        self.topic_producer().status().borrow().online
    }

    /// Describes the producer's channels and, if it is not online, what it is waiting for.
    pub fn explain(&self) -> StreamExplanation {
        StreamExplanation::of_producer(self.guard.node(), self.topic_producer())
    }

    /// Returns the state and statistics of the channel to each consumer.
    pub fn consumers(&self) -> Vec<ChannelInfo> {
        self.topic_producer().channels()
    }

    /// The ranges received by current and recently departed consumers.
    #[doc(hidden)]
    pub fn places(&self) -> Vec<crate::ReceivedRange> {
        self.topic_producer().places()
    }

    /// The topic's name on the wire.
    pub fn topic(&self) -> &str {
        &self.topic_producer().topic().name
    }

    /// Bytes buffered for consumers, without the reserves of shares. At most the topic's `capacity_bytes` plus one message.
    pub fn buffered_bytes(&self) -> usize {
        self.topic_producer().buffered_bytes()
    }

    /// Asks the consumers to acknowledge all sent messages without delay.
    #[doc(hidden)]
    pub fn request_acks(&self) {
        self.topic_producer().state().request_acks();
    }

    fn topic_producer(&self) -> &Arc<TopicProducer> {
        self.guard.topic_producer()
    }

    /// Polls the `Sink` operation in progress. Returns `None` if there is no operation.
    fn poll_pending(&mut self, cx: &mut Context<'_>) -> Poll<Option<Finished>> {
        let pending = self.pending();
        let Some(begun) = pending else {
            return Poll::Ready(None);
        };
        let finished = match begun {
            Pending::Send(future) => Finished::Send(ready!(future.as_mut().poll(cx))),
            Pending::Close(future) => Finished::Close(ready!(future.as_mut().poll(cx))),
        };
        *pending = None;
        Poll::Ready(Some(finished))
    }

    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        match ready!(self.poll_pending(cx)) {
            Some(Finished::Send(result) | Finished::Close(result)) => Poll::Ready(result),
            None => Poll::Ready(Ok(())),
        }
    }

    fn pending(&mut self) -> &mut Option<Pending> {
        let pending = self.pending.get_mut();
        pending.unwrap_or_else(PoisonError::into_inner)
    }
}

type Begun = BoxFuture<'static, Result<(), SendError>>;

/// A `Sink` operation in progress.
enum Pending {
    /// A message waits for room.
    Send(Begun),
    /// Waiting for consumers to acknowledge all messages.
    Close(Begun),
}

/// The result of a `Sink` operation.
enum Finished {
    Send(Result<(), SendError>),
    Close(Result<(), SendError>),
}

/// Writes a message, waiting for consumers and for room.
async fn push<T: Serialize + 'static>(
    topic_producer: &TopicProducer,
    node: &Node,
    writing: &MessageEncoder,
    message: T,
    is_tombstone: bool,
) -> Result<(), SendError> {
    let mut waiting = None;
    let mut patience = Patience::new(node.tasks());
    loop {
        let changed = topic_producer.changed();
        tokio::pin!(changed);
        changed.as_mut().enable();
        match topic_producer.try_push(&message, writing, is_tombstone) {
            Ok(()) => return Ok(()),
            Err(Refusal::Full { deadline }) => {
                waiting.get_or_insert_with(|| topic_producer.wait());
                tokio::select! {
                    biased;
                    () = &mut changed => {}
                    () = rt::sleep_until(deadline) => {}
                }
            }
            Err(Refusal::Offline) => {
                waiting = None;
                node.await_consumers(topic_producer, &mut patience, changed)
                    .await;
            }
            Err(refusal) => failed(refusal)?,
        }
    }
}

/// Converts a permanent refusal to an error. Returns `Ok` if waiting can help.
fn failed(refusal: Refusal) -> Result<(), SendError> {
    match refusal {
        Refusal::Full { .. } | Refusal::Offline => Ok(()),
        Refusal::Closed => Err(SendError::Closed),
        Refusal::Fenced => Err(SendError::Fenced),
        Refusal::NoWorker(share) => Err(SendError::NoWorker(share)),
        Refusal::Refused(why) => Err(SendError::Refused(why)),
        Refusal::Encode(why) => Err(SendError::Encode(why)),
    }
}

impl<T> Clone for Producer<T> {
    fn clone(&self) -> Self {
        Self {
            guard: self.guard.clone(),
            reported: self.reported.clone(),
            writing: self.writing.clone(),
            pending: Mutex::default(),
            marker: PhantomData,
        }
    }
}

impl<T> fmt::Debug for Producer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("topic", &self.guard.topic_producer().topic().name)
            .finish_non_exhaustive()
    }
}

// Flushing completes once the messages are in the buffer; closing once consumers have them.
impl<T: Serialize + Send + 'static> Sink<T> for Producer<T> {
    type Error = SendError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        // As in `send`, a loop that always finds room must not starve other tasks.
        ready!(tokio::task::coop::poll_proceed(cx)).made_progress();
        self.poll_sent(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: T) -> Result<(), SendError> {
        match self
            .topic_producer()
            .try_push(&message, &self.writing, false)
        {
            Ok(()) => return Ok(()),
            Err(refusal) => failed(refusal)?,
        }
        let topic_producer = self.topic_producer().clone();
        let node = self.guard.node().clone();
        let writing = self.writing.clone();
        let sending = async move { push(&topic_producer, &node, &writing, message, false).await };
        *self.pending() = Some(Pending::Send(Box::pin(sending)));
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        self.poll_sent(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        loop {
            match ready!(self.poll_pending(cx)) {
                Some(Finished::Close(result)) => return Poll::Ready(result),
                Some(Finished::Send(Err(error))) => return Poll::Ready(Err(error)),
                Some(Finished::Send(Ok(()))) | None => {
                    let this = self.clone();
                    let closing = async move { this.flush().await };
                    *self.pending() = Some(Pending::Close(Box::pin(closing)));
                }
            }
        }
    }
}
