//! The handle that appends messages.

use std::{
    collections::VecDeque,
    fmt,
    marker::PhantomData,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{Stream, StreamExt as _, future::OptionFuture};
use mosaik_base::rt;
use serde::Serialize;

use crate::{
    groups::{GroupExplanation, When},
    topics::{
        client::{
            access::Access,
            batcher::{Batcher, OnceKey, Queued},
            codec::Codec,
        },
        error::AppendError,
        proto::pipeline::MAX_IN_FLIGHT,
        sent::Sent,
        state::{
            block::Record,
            delayed::{DelayedId, DueTime},
            limits::{Capacity, Limits},
            once::NewDelayed,
            position::TopicPosition,
        },
    },
};

/// The most batches that `send_all` has open: those in flight, a full one that can follow at once, and one that has just begun.
const PIPELINE: usize = MAX_IN_FLIGHT + 2;

/// Appends messages to a durable topic.
///
/// Clones are one producer. Its messages are stored in the order in which their futures were first polled. Messages that are sent
/// concurrently share a sync. If a batch fails, the messages that wait behind it fail too.
///
/// A busy producer has up to three full batches in flight. If one of them ends in
/// [`AppendError::InDoubt`], so do the batches in flight behind it. Even then, the topic never stores a batch without
/// the one before it.
pub struct DurableProducer<T> {
    access: Arc<Access>,
    batcher: Arc<Batcher>,
    max_delayed: Capacity,
    datum: PhantomData<fn(T)>,
}

impl<T: Serialize + 'static> DurableProducer<T> {
    pub(super) fn new(access: Access, codec: Codec, limits: Limits, max_delayed: Capacity) -> Self {
        let batcher = Batcher::new(access.caller.clone(), codec, limits);
        Self {
            access: Arc::new(access),
            batcher,
            max_delayed,
            datum: PhantomData,
        }
    }

    /// Appends a message to the topic, and returns its position.
    ///
    /// `Ok` means that a majority of the topic's voters has synced the message to disk. No consumer
    /// needs to be connected. Because each call waits for an fsync, send concurrently or use
    /// [`send_all`](Self::send_all) for throughput.
    ///
    /// # Errors
    ///
    /// After [`AppendError::InDoubt`] or [`AppendError::Closed`], the message may have been stored,
    /// and sending it again could store it twice. If you intend to retry, use
    /// [`send_once`](Self::send_once) from the first attempt on. For any error,
    /// [`AppendError::outcome`] says whether the message may have been stored.
    ///
    /// # Cancel safety
    ///
    /// The message is queued when the future is first polled. If you drop the future after that,
    /// the message may still be stored.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(trades: mosaik::topics::DurableProducer<String>) -> anyhow::Result<()> {
    /// let position = trades.send("2 ETH at 4200".into()).await?;
    /// println!("stored at offset {}", position.offset());
    /// # Ok(()) }
    /// ```
    #[doc(alias = "publish")]
    pub async fn send(&self, message: T) -> Result<TopicPosition, AppendError> {
        self.push(message, None, None)?.stored().await
    }

    /// Appends a message unless the topic already knows its idempotency key.
    ///
    /// `Ok` means that a majority of the voters has synced a message with this key. If any producer
    /// has sent an equal message with this key before, nothing is stored, and you get the position of the first message. To learn
    /// whether that has happened, use [`send_if_new`](Self::send_if_new).
    ///
    /// A topic knows each key for the time of its option `remember`, by default 2 minutes. It knows its latest 100,000 keys at any age.
    ///
    /// # Errors
    ///
    /// Fails as [`send`](Self::send) does. While the topic remembers the key, it is safe to repeat
    /// the call after any error.
    ///
    /// Fails with [`AppendError::KeyReused`] if the first message was another one. So build a message once, with its timestamp,
    /// and send that message in each attempt. An added field doesn't make a message differ while it is `None`.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the message may still be stored. Call again with the same key to
    /// make sure that it is.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(trades: mosaik::topics::DurableProducer<String>, trade: String) -> anyhow::Result<()> {
    /// use mosaik::topics::AppendError;
    ///
    /// let position = match trades.send_once("trade-17", trade.clone()).await {
    ///     Err(AppendError::InDoubt(_)) => trades.send_once("trade-17", trade).await?,
    ///     result => result?,
    /// };
    /// # Ok(()) }
    /// ```
    #[doc(alias("idempotency key", "deduplication"))]
    pub async fn send_once(
        &self,
        key: impl fmt::Display,
        message: T,
    ) -> Result<TopicPosition, AppendError> {
        Ok(self.send_if_new(key, message).await?.value)
    }

    /// Like [`send_once`](Self::send_once), and also says whether the call was a repetition.
    ///
    /// # Errors
    ///
    /// See [`send_once`](Self::send_once).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(trades: mosaik::topics::DurableProducer<String>, trade: String) -> anyhow::Result<()> {
    /// let sent = trades.send_if_new("trade-17", trade).await?;
    /// if sent.is_repetition {
    ///     println!("the topic has had this trade since offset {}", sent.value.offset());
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn send_if_new(
        &self,
        key: impl fmt::Display,
        message: T,
    ) -> Result<Sent<TopicPosition>, AppendError> {
        let key = key.to_string();
        let once = OnceKey {
            key: &key,
            principal: None,
        };
        self.push(message, Some(once), None)?.sent().await
    }

    /// Appends all messages of a stream, in batches that share an fsync.
    ///
    /// `Ok` means that the stream has ended, and that a majority of the voters has synced all its
    /// messages.
    ///
    /// # Errors
    ///
    /// Stops at the first error. The topic then has a prefix of the stream, without a gap, but the
    /// error doesn't say how long that prefix is. Its [`outcome`](AppendError::outcome) describes only
    /// the message that failed. For an import that you can repeat, use [`send_once`](Self::send_once).
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. The messages that it has taken from the stream may or may
    /// not be stored.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(trades: mosaik::topics::DurableProducer<String>, backlog: Vec<String>) -> anyhow::Result<()> {
    /// trades.send_all(futures::stream::iter(backlog)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn send_all(&self, datums: impl Stream<Item = T>) -> Result<(), AppendError> {
        let mut datums = pin!(datums);
        let mut open = VecDeque::<Queued>::new();
        let ended = loop {
            tokio::select! {
                biased;
                datum = datums.next(), if open.len() < PIPELINE => match datum.map(|datum| self.push(datum, None, open.back())) {
                    Some(Ok(queued)) if open.back().is_some_and(|previous| previous.shares_batch(&queued)) => {}
                    Some(Ok(queued)) => open.push_back(queued),
                    Some(Err(error)) => break Err(error),
                    None => break Ok(()),
                },
                Some(stored) = OptionFuture::from(open.front().cloned().map(Queued::stored)) => {
                    stored?;
                    open.pop_front();
                }
            }
        };
        for batch in open {
            batch.stored().await?;
        }
        ended
    }

    /// Stores a message now, and appends it to the topic after `delay`.
    ///
    /// `Ok` means that a majority of the topic's voters has synced the message, so it survives restarts and is part of backups.
    /// While it waits, it has no offset, holds up no other message of its key, and is seen by no consumer or worker. It is
    /// appended once the clock of the topic's leader reaches its time, or later if the topic is full or offline. Messages with
    /// the same time keep the order in which the topic has accepted them.
    ///
    /// A delayed message takes the same way to the topic as a plain one. So concurrent calls share a sync, the topic accepts
    /// them in the order in which they were first polled, and [`flush`](Self::flush) waits for them.
    ///
    /// With the returned id, an [operator](crate::topics::operator::Operator::cancel_delayed) can cancel the message.
    ///
    /// # Errors
    ///
    /// Fails with [`AppendError::Full`] beyond [`max_delayed`](crate::topics::TopicBuilder::max_delayed), by default 100,000 waiting
    /// messages or 64 MiB. That fails no other message. A topic whose log is full still takes delayed messages, but they fail
    /// together with a plain message of this producer that is in flight.
    ///
    /// After [`AppendError::InDoubt`] or [`AppendError::Closed`], the message may have been stored. If you intend to retry,
    /// use [`send_after_once`](Self::send_after_once) from the first attempt on.
    ///
    /// # Cancel safety
    ///
    /// The message is queued when the future is first polled. If you drop the future after that,
    /// the message may still be stored.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mails: mosaik::topics::DurableProducer<String>) -> anyhow::Result<()> {
    /// use std::time::Duration;
    ///
    /// let id = mails.send_after(Duration::from_secs(86_400), "How was your first day?".into()).await?;
    /// println!("the reminder has the id {id}");
    /// # Ok(()) }
    /// ```
    #[doc(alias("schedule", "delay"))]
    pub async fn send_after(&self, delay: Duration, message: T) -> Result<DelayedId, AppendError> {
        Ok(self.delay(None, after(delay), message).await?.value)
    }

    /// Like [`send_after`](Self::send_after), with a time of day. If that time has passed, the message is appended at once.
    ///
    /// The message waits for the wall clock of the topic's leader, also after that clock has been set back.
    ///
    /// # Errors
    ///
    /// See [`send_after`](Self::send_after).
    pub async fn send_at(&self, time: SystemTime, message: T) -> Result<DelayedId, AppendError> {
        Ok(self.delay(None, at(time), message).await?.value)
    }

    /// Like [`send_after`](Self::send_after), unless the topic already knows the idempotency key. The first message then
    /// keeps its time, or has been appended already. To learn of that, use [`send_after_if_new`](Self::send_after_if_new).
    ///
    /// The topic knows the key while the message waits, and afterwards as long as a key of [`send_once`](Self::send_once),
    /// whose keys are separate. Cancelling the message frees its key. The id is always [`DelayedId::of_key`].
    ///
    /// # Errors
    ///
    /// See [`send_after`](Self::send_after). While the topic knows the key, it is safe to repeat the call after any error.
    /// Fails with [`AppendError::KeyReused`] if the first message was another one, whatever their times are.
    pub async fn send_after_once(
        &self,
        key: impl fmt::Display,
        delay: Duration,
        message: T,
    ) -> Result<DelayedId, AppendError> {
        Ok(self.send_after_if_new(key, delay, message).await?.value)
    }

    /// Like [`send_after_once`](Self::send_after_once), and also says whether the call was a repetition.
    ///
    /// # Errors
    ///
    /// See [`send_after_once`](Self::send_after_once).
    pub async fn send_after_if_new(
        &self,
        key: impl fmt::Display,
        delay: Duration,
        message: T,
    ) -> Result<Sent<DelayedId>, AppendError> {
        let id = DelayedId::of_key(key);
        self.delay(Some(id), after(delay), message).await
    }

    /// Like [`send_after_once`](Self::send_after_once), with a time of day.
    ///
    /// # Errors
    ///
    /// See [`send_after_once`](Self::send_after_once).
    pub async fn send_at_once(
        &self,
        key: impl fmt::Display,
        time: SystemTime,
        message: T,
    ) -> Result<DelayedId, AppendError> {
        Ok(self.send_at_if_new(key, time, message).await?.value)
    }

    /// Like [`send_at_once`](Self::send_at_once), and also says whether the call was a repetition.
    ///
    /// # Errors
    ///
    /// See [`send_after_once`](Self::send_after_once).
    pub async fn send_at_if_new(
        &self,
        key: impl fmt::Display,
        time: SystemTime,
        message: T,
    ) -> Result<Sent<DelayedId>, AppendError> {
        let id = DelayedId::of_key(key);
        self.delay(Some(id), at(time), message).await
    }

    async fn delay(
        &self,
        once: Option<DelayedId>,
        time: DueTime,
        datum: T,
    ) -> Result<Sent<DelayedId>, AppendError> {
        let writer = &self.batcher.writer;
        let (key, payload) = writer
            .codec
            .encode(&datum)
            .map_err(|why| AppendError::Encode(why.into()))?;
        let id = once.unwrap_or_else(|| DelayedId(rt::random_bytes()));
        let message = NewDelayed {
            id,
            request: once.map(|_| writer.request_digest(None, [payload.as_slice()])),
            time,
            key,
            payload: payload.into(),
        };
        let queued = self.batcher.push_delayed(message, self.max_delayed)?;
        Sent::new(id, queued.accepted().await?)
    }

    fn push(
        &self,
        message: T,
        once: Option<OnceKey<'_>>,
        follows: Option<&Queued>,
    ) -> Result<Queued, AppendError> {
        let (key, payload) = self
            .batcher
            .writer
            .codec
            .encode(&message)
            .map_err(|why| AppendError::Encode(why.into()))?;
        self.batcher.push(
            Record {
                key,
                payload: &payload,
            },
            once,
            follows,
        )
    }
}

impl<T> DurableProducer<T> {
    /// Waits for the messages that this producer and its clones have in flight.
    ///
    /// A message whose [`send`](Self::send) has returned needs no flush. Call this before a
    /// shutdown, for example, if other tasks are still waiting in `send`, or if you have dropped
    /// such a future.
    ///
    /// `Ok` means that a majority of the voters has synced each message that was in flight when the
    /// flush was first polled. It says nothing about a message that had already failed by then.
    ///
    /// # Errors
    ///
    /// Fails if one of those messages fails. **Any error leaves the outcome of the earlier messages
    /// unknown,** because it describes only the last message. For example, if one batch ends in
    /// [`AppendError::InDoubt`], a batch that still waits behind it fails with
    /// [`AppendError::Unavailable`], and so does the flush. To retry safely, use
    /// [`send_once`](Self::send_once) from the first attempt on.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only waits. The messages stay in flight, but a later
    /// flush doesn't report those that have failed in the meantime.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(trades: mosaik::topics::DurableProducer<String>) -> anyhow::Result<()> {
    /// // Other tasks may still be sending through clones of `trades`.
    /// trades.flush().await?;
    /// # Ok(()) }
    /// ```
    pub async fn flush(&self) -> Result<(), AppendError> {
        self.batcher.flush().await
    }

    /// Builds conditions that wait for a state of the topic's group.
    pub fn when(&self) -> When {
        self.access.group().when()
    }

    /// Whether the topic's group is online. A producer needs no consumer.
    pub fn is_online(&self) -> bool {
        self.access.group().is_online()
    }

    /// Describes the topic's group and, if it is not online, what the producer is waiting for.
    pub fn explain(&self) -> GroupExplanation {
        self.batcher
            .writer
            .codec
            .explain(self.access.group().explain())
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        self.access.topic()
    }
}

impl<T> Clone for DurableProducer<T> {
    fn clone(&self) -> Self {
        Self {
            access: self.access.clone(),
            batcher: self.batcher.clone(),
            max_delayed: self.max_delayed,
            datum: PhantomData,
        }
    }
}

impl<T> fmt::Debug for DurableProducer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableProducer")
            .field("topic", &self.topic())
            .finish_non_exhaustive()
    }
}

fn after(delay: Duration) -> DueTime {
    DueTime::After(whole_millis(delay))
}

fn at(time: SystemTime) -> DueTime {
    DueTime::At(whole_millis(
        time.duration_since(UNIX_EPOCH).unwrap_or_default(),
    ))
}

/// Rounds up, so that no message comes early.
fn whole_millis(time: Duration) -> u64 {
    time.as_nanos()
        .div_ceil(1_000_000)
        .try_into()
        .unwrap_or(u64::MAX)
}
