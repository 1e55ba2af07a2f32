//! The public handle for receiving messages.

use std::{
    fmt,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, future::poll_fn, stream::FusedStream};
use mosaik_base::{
    id::PeerId,
    metrics,
    rt::{self, next_method},
    schema::leaf,
    wire,
};
use serde::de::DeserializeOwned;
use tracing::{debug, warn};

use super::{condition::When, position::Position};
use crate::{
    consumed::ConsumedBytes,
    consumer::{
        receipts::Ticket,
        receive_queue::{Delivery, Envelope, Item, Taken},
    },
    error::{RecvError, TryRecvError},
    explanation::StreamExplanation,
    info::ChannelInfo,
    node::Subscription,
    proto::{receipt::Receipt, record, subscription},
    reason::WatchedHandle,
};

/// Receives messages of type `T` from all current and future producers of a topic, local or remote.
///
/// Each producer's messages arrive in order and without duplicates. Any gap is reported in place, by
/// an error of [`recv`](Self::recv) or by an [`Event::Lagged`]. Producers are served round-robin, with no ordering between them. Messages
/// are decoded when they are read. Unread messages fill the consumer's window, then the producers'
/// buffers, and finally block the producers.
///
/// A consumer is also a [`Stream`], which passes over gaps as [`next`](Self::next) does.
#[doc(alias("subscriber", "subscription"))]
pub struct Consumer<T> {
    subscription: Subscription,
    current: Option<Current>,
    /// The producer of the most recently opened batch.
    origin: Option<PeerId>,
    decode: Decode<T>,
    /// The last records that yielded no message, until they are reported.
    skipped: Option<Skipped>,
    /// Whether the last message could not be decoded.
    has_failed: bool,
    /// Whether a gap at the most recently opened item fails `recv`.
    fails_at_gap: bool,
    /// Set if the last event came from a job.
    #[doc(hidden)]
    pub job: Option<Ticket>,
    /// Whether this consumer, or the worker around it, has yielded the end of its stream.
    pub(super) has_ended: bool,
}

/// Decodes a message from a range of a batch. Logs the error of an undecodable message, and leaves it in the batch.
type Decode<T> = fn(&mut Current, Range<usize>) -> Option<T>;

/// What a call does at a gap that the topic does not allow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gaps {
    Report,
    Skip,
}

/// Records that yield an event instead of a message.
enum Skipped {
    Fenced { producer: PeerId, dropped: u64 },
    Undecodable { producer: PeerId },
}

/// The batch of records being consumed.
struct Current {
    peer: PeerId,
    consumed_bytes: Arc<ConsumedBytes>,
    records: Bytes,
    envelope: Envelope,
    is_job: bool,
    /// The position before the first record.
    from: Option<subscription::Position>,
    /// Byte offset of the next record.
    next: usize,
    /// Why the last record could not be decoded.
    error: String,
}

impl Current {
    fn decode<T: DeserializeOwned>(&mut self, part: Range<usize>) -> Option<T> {
        let bytes = &self.records[part];
        match &self.envelope.plan {
            None => wire::decode(bytes)
                .map_err(|error| self.log_undecodable(&error))
                .ok(),
            Some(plan) => plan
                .decode_message(bytes)
                .map_err(|error| self.log_undecodable(&error))
                .ok(),
        }
    }

    /// A plan can lead only from one string to another, so none is needed.
    fn decode_json<T: DeserializeOwned>(&mut self, part: Range<usize>) -> Option<T> {
        match leaf::read_message(&self.records[part]) {
            Ok(message) => Some(message),
            Err(error) => {
                self.log_undecodable(&error);
                None
            }
        }
    }

    #[cold]
    fn log_undecodable(&mut self, error: &dyn fmt::Display) {
        self.error = error.to_string();
        metrics::message_undecodable();
        if self.is_job {
            return debug!(peer = %self.peer.short(), %error, "handing back an undecodable job");
        }
        warn!(peer = %self.peer.short(), %error, "skipping undecodable message");
        metrics::missed(1);
    }

    /// Drops the unread messages of a fenced producer, and returns their number.
    fn discard(self) -> u64 {
        let unread = &self.records[self.next..];
        self.consumed_bytes.take(unread.len());
        self.consumed_bytes.wake();
        record::ranges(unread).count() as u64
    }
}

/// A message, or a change in one of the consumer's subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<T> {
    /// A message.
    Datum(T),
    /// The consumer missed messages from a producer at this point in the stream.
    ///
    /// The count covers the messages of all keys, so a consumer with a key filter may have missed
    /// fewer.
    Lagged {
        /// The producer.
        producer: PeerId,
        /// The number of missed messages.
        missed: u64,
    },
    /// A producer is connected; its messages follow.
    Joined(PeerId),
    /// A producer disconnected. All messages received from it precede this event.
    Left(PeerId),
    /// Messages were dropped, because another producer has a greater fencing token.
    Fenced {
        /// The producer that has lost its lead.
        producer: PeerId,
        /// The number of dropped messages.
        dropped: u64,
    },
    /// The producer has restarted or gone since the position to resume from, or it was lost and many others have
    /// come since. Or a [fenced](crate::ProducerBuilder::fence) producer is out of reach, and the consumer has
    /// not read its turn to the end, or cannot rule out a turn that it has never seen. The size of the gap is unknown,
    /// and may be zero.
    ///
    /// The event can arrive after a new leader's first messages, because the events of different
    /// producers aren't ordered. If the consumer reaches the old producer after all, an event with
    /// the exact number follows.
    ///
    /// A consumer can't rule out a whole turn if the fencing tokens skip a number, as they do after
    /// an election without a winner, and at each hand-over of a lock, whose tokens come from a
    /// clock. Nor can it if the previous leader's node becomes unreachable soon after its
    /// leadership has ended.
    ///
    /// A consumer that started before the first leader gets this event before its first message,
    /// unless you issue your own tokens from a counter that begins at no more than 2^20.
    Restarted(PeerId),
    /// A share has given up on a message after all tries. Only one [`Worker`](crate::Worker) is notified.
    Abandoned {
        /// The producer.
        producer: PeerId,
        /// The message, which needs no acknowledgement.
        datum: T,
    },
    /// The consumer has read the messages that the producer had when this subscription began. Only a consumer
    /// with [`mark_history_end`](crate::ConsumerBuilder::mark_history_end) gets this event.
    HistoryEnd(PeerId),
    /// The next gap may hide the last message of a key, or the deletion of a key, because the producer's history
    /// was full. Values that were read earlier may be out of date for good. A new consumer gets the current keys.
    HistoryIncomplete(PeerId),
}

impl<T> Event<T> {
    /// Converts the message of this event, if it has one. An abandoned job becomes a plain message.
    #[doc(hidden)]
    pub fn try_map<U, E>(self, convert: impl FnOnce(T) -> Result<U, E>) -> Result<Event<U>, E> {
        Ok(match self {
            Self::Datum(datum) | Self::Abandoned { datum, .. } => Event::Datum(convert(datum)?),
            Self::Lagged { producer, missed } => Event::Lagged { producer, missed },
            Self::Fenced { producer, dropped } => Event::Fenced { producer, dropped },
            Self::Joined(peer) => Event::Joined(peer),
            Self::Left(peer) => Event::Left(peer),
            Self::Restarted(peer) => Event::Restarted(peer),
            Self::HistoryEnd(peer) => Event::HistoryEnd(peer),
            Self::HistoryIncomplete(peer) => Event::HistoryIncomplete(peer),
        })
    }
}

impl<T: DeserializeOwned> Consumer<T> {
    pub(crate) fn new(subscription: Subscription) -> Self {
        match subscription.receive_queue().topic().is_json() {
            true => Self::with(subscription, Current::decode_json),
            false => Self::with(subscription, Current::decode),
        }
    }

    fn with(subscription: Subscription, decode: Decode<T>) -> Self {
        Self {
            subscription,
            current: None,
            origin: None,
            skipped: None,
            has_failed: false,
            fails_at_gap: false,
            job: None,
            has_ended: false,
            decode,
        }
    }

    next_method! {
        /// Like [`recv`](Self::recv), but passes over gaps, and returns `None` once the network is
        /// shut down or the consumer was rejected. Prefer `recv` if you need every message.
        ///
        /// # Cancel safety
        ///
        /// This method is cancel safe. If another branch of a `select!` completes first, nothing
        /// has been consumed.
        ///
        /// # Examples
        ///
        /// ```no_run
        /// # async fn run(mut prices: mosaik::Consumer<u64>) -> anyhow::Result<()> {
        /// while let Some(price) = prices.next().await {
        ///     println!("{price}");
        /// }
        /// # Ok(()) }
        /// ```
    }

    /// Waits for the next message from any producer of the topic.
    ///
    /// Each producer's messages arrive in order and without duplicates.
    ///
    /// # Errors
    ///
    /// At a gap, the call logs an error and fails once with [`RecvError::Lagged`], and the next call
    /// continues after the gap. That happens after a long disconnection, for example, or for a
    /// message that cannot be decoded. To skip gaps, use [`next`](Self::next).
    ///
    /// A topic that declares `stall`, or another `lag` than `block`, expects gaps, so this method
    /// passes over them. Nor does it fail for messages from before the consumer began, or for
    /// [`Event::Restarted`] and [`Event::Fenced`]. [`next_event`](Self::next_event) reports all of these.
    ///
    /// Fails for good if the network is shut down or the consumer was rejected. Having no producer
    /// is not an error: the call waits for one.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut prices: mosaik::Consumer<u64>) -> anyhow::Result<()> {
    /// use std::time::Duration;
    ///
    /// tokio::select! {
    ///     price = prices.recv() => println!("{}", price?),
    ///     () = tokio::time::sleep(Duration::from_secs(1)) => println!("the feed is quiet"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<T, RecvError> {
        poll_fn(|cx| self.poll_message(cx, Gaps::Report)).await
    }

    /// Returns the next message if one has already arrived.
    ///
    /// # Errors
    ///
    /// Returns `Empty` if a message may arrive later, and `Closed` otherwise. Returns `Lagged` once
    /// at each gap that would fail [`recv`](Self::recv).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut prices: mosaik::Consumer<u64>) -> anyhow::Result<()> {
    /// // Wait for one price, and then skip ahead to the newest.
    /// let mut latest = prices.recv().await?;
    /// while let Ok(price) = prices.try_recv() {
    ///     latest = price;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        loop {
            let event = match self.step() {
                None => match self.subscription.receive_queue().take() {
                    Taken::Item(delivery) => self.open(delivery),
                    Taken::Nothing => return Err(TryRecvError::Empty),
                    Taken::Closed => return Err(self.closed().into()),
                },
                event => event,
            };
            match event {
                Some(Event::Datum(message)) => return Ok(message),
                Some(Event::Lagged { producer, missed }) if self.fails_at_gap => {
                    self.log_gap(producer, missed);
                    return Err(TryRecvError::Lagged { producer, missed });
                }
                // The next iteration reads the messages of a batch that was just opened.
                _ => {}
            }
        }
    }

    /// Waits for the next message or other [`Event`], such as a gap or a producer that has left.
    ///
    /// A gap is reported at its place among the messages, so you can tell when a view that you
    /// build from them has become incomplete. Returns `None` once the network is shut down or the
    /// consumer was rejected.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut prices: mosaik::Consumer<u64>) -> anyhow::Result<()> {
    /// use mosaik::streams::Event;
    ///
    /// while let Some(event) = prices.next_event().await {
    ///     match event {
    ///         Event::Datum(price) => println!("{price}"),
    ///         Event::Lagged { missed, .. } => println!("missed {missed} prices"),
    ///         other => println!("{other:?}"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn next_event(&mut self) -> Option<Event<T>> {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Returns conditions to await, such as `when().online()`.
    pub fn when(&self) -> When {
        let subscription = &self.subscription;
        let of = WatchedHandle::Consumer(Arc::downgrade(subscription.receive_queue()));
        When::new(
            subscription.receive_queue().status(),
            subscription.node().clone(),
            of,
        )
    }

    /// Whether a producer is connected.
    pub fn is_online(&self) -> bool {
        self.subscription.receive_queue().status().borrow().online
    }

    /// Describes the consumer's channels and, if it is not online, what it is waiting for.
    pub fn explain(&self) -> StreamExplanation {
        let node = self.subscription.node();
        StreamExplanation::of_consumer(node, self.subscription.receive_queue())
    }

    /// Returns the state and statistics of the channel from each producer.
    pub fn producers(&self) -> Vec<ChannelInfo> {
        self.subscription.receive_queue().channels()
    }

    pub(crate) fn subscription(&self) -> &Subscription {
        &self.subscription
    }

    /// The producer of the most recently returned message.
    #[doc(hidden)]
    pub fn origin(&self) -> Option<PeerId> {
        self.origin
    }

    /// The place after the last returned message, for [`resume`](crate::ConsumerBuilder::resume).
    pub fn position(&self) -> Position {
        let queue = self.subscription.receive_queue();
        let mut producers = queue.positions();
        if let Some(Current {
            peer,
            records,
            next,
            from: Some(from),
            ..
        }) = &self.current
        {
            let next = from
                .next
                .saturating_add(record::ranges(&records[..*next]).count() as u64);
            producers.retain(|(other, _)| other != peer);
            producers.push((*peer, subscription::Position { next, ..*from }));
        }
        Position {
            topic: self.topic().into(),
            producers,
            fence: queue.fences().common(),
        }
    }

    /// The topic's name on the wire.
    pub fn topic(&self) -> &str {
        &self.subscription.receive_queue().topic().name
    }

    /// Takes a short path inside a batch. The header of `producer.rs` has the figures.
    fn poll_message(&mut self, cx: &mut Context<'_>, gaps: Gaps) -> Poll<Result<T, RecvError>> {
        if self.current.is_some() {
            ready!(tokio::task::coop::poll_proceed(cx)).made_progress();
            if let Some(message) = self.next_in_batch() {
                return Poll::Ready(Ok(message));
            }
        }
        self.poll_message_among_events(cx, gaps)
    }

    fn poll_message_among_events(
        &mut self,
        cx: &mut Context<'_>,
        gaps: Gaps,
    ) -> Poll<Result<T, RecvError>> {
        loop {
            match ready!(self.poll_event(cx)) {
                Some(Event::Datum(message)) => return Poll::Ready(Ok(message)),
                Some(Event::Lagged { producer, missed })
                    if gaps == Gaps::Report && self.fails_at_gap =>
                {
                    self.log_gap(producer, missed);
                    return Poll::Ready(Err(RecvError::Lagged { producer, missed }));
                }
                Some(_) => {}
                None => break,
            }
        }
        self.has_ended = true;
        Poll::Ready(Err(self.closed()))
    }

    /// A loop such as `while let Ok(…)` drops the error of a gap, so the gap is also logged.
    #[cold]
    fn log_gap(&self, producer: PeerId, missed: u64) {
        let topic = self.topic();
        let producer = producer.short();
        rt::show::error(&format!(
            "a consumer of `{topic}` has missed {missed} message(s) of {producer}"
        ));
    }

    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event<T>>> {
        // Buffered messages are always ready, so a receive loop would otherwise starve other tasks.
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        loop {
            if let Some(event) = self.step() {
                budget.made_progress();
                return Poll::Ready(Some(event));
            }
            let Some(delivery) = ready!(self.subscription.receive_queue().poll_item(cx)) else {
                return Poll::Ready(None);
            };
            if let Some(event) = self.open(delivery) {
                budget.made_progress();
                return Poll::Ready(Some(event));
            }
        }
    }

    /// Makes a batch of messages current, or converts any other item to its event.
    fn open(&mut self, delivery: Delivery) -> Option<Event<T>> {
        let Delivery {
            peer,
            consumed_bytes,
            item,
            from,
            allows_gaps,
        } = delivery;
        let own = &self.subscription.receive_queue().topic().options;
        let is_late_start = matches!(item, Item::Forgotten(_));
        self.fails_at_gap = !(allows_gaps || own.allows_gaps() || is_late_start);
        match item {
            Item::Datums(records, mut envelope) => {
                self.job = envelope.job.take();
                self.origin = Some(peer);
                self.current = Some(Current {
                    peer,
                    consumed_bytes,
                    records: records.into_bytes(),
                    envelope,
                    is_job: self.job.is_some(),
                    from,
                    next: 0,
                    error: String::new(),
                });
                None
            }
            Item::Lagged(missed) | Item::Forgotten(missed) => Some(Event::Lagged {
                producer: peer,
                missed,
            }),
            Item::Joined => Some(Event::Joined(peer)),
            Item::Left => Some(Event::Left(peer)),
            Item::Restarted => Some(Event::Restarted(peer)),
            Item::HistoryEnd => Some(Event::HistoryEnd(peer)),
            Item::HistoryIncomplete => Some(Event::HistoryIncomplete(peer)),
            Item::Revoked(receipts) => {
                receipts.add(Receipt::Ready);
                None
            }
        }
    }

    /// The next event of the current batch.
    fn step(&mut self) -> Option<Event<T>> {
        if let Some(message) = self.next_in_batch() {
            return Some(Event::Datum(message));
        }
        Some(match self.skipped.take()? {
            Skipped::Fenced { producer, dropped } => Event::Fenced { producer, dropped },
            Skipped::Undecodable { producer } => Event::Lagged {
                producer,
                missed: 1,
            },
        })
    }

    /// Decodes the next message of the current batch. Returns `None` without a batch, and while
    /// skipped records are not reported.
    #[inline]
    fn next_in_batch(&mut self) -> Option<T> {
        if self.skipped.is_some() {
            return None;
        }
        let current = self.current.as_mut()?;
        let queue = self.subscription.receive_queue();
        if queue.is_fenced(current.envelope.fence) {
            let producer = current.peer;
            let token = current.envelope.fence.token;
            let dropped = self.current.take()?.discard();
            queue.count_fenced(producer, token, dropped);
            self.skipped = Some(Skipped::Fenced { producer, dropped });
            return None;
        }
        let start = current.next;
        let len = current.records.len();
        let part = record::payload_at(&current.records, start);
        let end = part.as_ref().map_or(len, |part| part.end);
        let is_record = part.is_some();
        let message = part.and_then(|part| (self.decode)(current, part));
        if is_record && message.is_none() {
            self.skipped = Some(Skipped::Undecodable {
                producer: current.peer,
            });
            self.has_failed = true;
            let queue = self.subscription.receive_queue();
            queue.undecodable.note_failure(&current.error);
        } else if self.has_failed && is_record {
            self.has_failed = false;
            self.subscription.receive_queue().undecodable.note_success();
        }
        current.next = end;
        current.consumed_bytes.take(end - start);
        if end == len {
            current.consumed_bytes.end_batch();
            self.current = None;
        }
        message
    }

    /// The error that `recv` returns once no message can follow.
    #[doc(hidden)]
    pub fn closed(&self) -> RecvError {
        match self.subscription.receive_queue().refused() {
            Some(reason) => RecvError::Refused(reason.into()),
            None => RecvError::Closed,
        }
    }
}

impl Consumer<Bytes> {
    /// Creates a consumer that returns messages undecoded.
    pub(crate) fn raw(subscription: Subscription) -> Self {
        Self::with(subscription, |current, part| {
            Some(current.records.slice(part))
        })
    }
}

impl<T: DeserializeOwned> Stream for Consumer<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.poll_message(cx, Gaps::Skip).map(Result::ok)
    }
}

impl<T: DeserializeOwned> FusedStream for Consumer<T> {
    fn is_terminated(&self) -> bool {
        self.has_ended
    }
}

impl<T> fmt::Debug for Consumer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("topic", &self.subscription.receive_queue().topic().name)
            .finish_non_exhaustive()
    }
}
