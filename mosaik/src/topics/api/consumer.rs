//! The handle that reads messages in order.

use std::{
    collections::BTreeSet,
    fmt,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{FutureExt as _, Stream, future::BoxFuture};
use mosaik_base::{
    error_text::ErrorText,
    rt::{self, lock, next_method},
    status::{Kind, LayerStatus, Subject},
};
use mosaik_streams::{Key, Streams, Undecodable};
use serde::de::DeserializeOwned;

use super::{condition::TopicWhen, worker::DurableWorkerBuilder};
use crate::{
    groups::layer::Reporter,
    outbox::OutboxMark,
    topics::{
        client::{
            access::Access,
            codec::Codec,
            cursor::{Cursor, ERROR_PAUSE},
            holder::Holder,
        },
        error::{CommitError, ReadError},
        message::Start,
        state::position::TopicPosition,
    },
};

/// Configures a consumer or a worker of a durable topic.
///
/// By default, it begins with the oldest retained message. If the topic knows its name or its share, the stored place counts, and no
/// other start except [`resume_exactly`](Self::resume_exactly).
#[must_use = "call `build` to get the consumer"]
pub struct DurableConsumerBuilder<T> {
    access: Access,
    codec: Codec,
    streams: Streams,
    start: Start,
    exact_start: Option<Start>,
    keys: Option<BTreeSet<Key>>,
    name: Option<String>,
    datum: PhantomData<fn() -> T>,
}

impl<T> DurableConsumerBuilder<T> {
    pub(super) fn new(access: Access, codec: Codec, streams: Streams) -> Self {
        Self {
            access,
            codec,
            streams,
            start: Start::Oldest,
            exact_start: None,
            keys: None,
            name: None,
            datum: PhantomData,
        }
    }

    /// Lets the topic store the consumer's position, and keep the later messages. An earlier consumer of this name is replaced.
    ///
    /// The name has at most 100 bytes and no `#`. It stays until an operator removes it.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Begins with the message after `position`, unless the topic knows the consumer's name.
    pub fn resume(mut self, position: TopicPosition) -> Self {
        self.start = Start::After(position);
        self
    }

    /// Begins with the message after `position`, or with the oldest message for `None`, whatever is stored under the consumer's name.
    ///
    /// To apply each message exactly once, store its position in the same transaction as its result, and pass that position here.
    /// A [`name`](Self::name) then keeps the later messages. [Commit](DurableConsumer::commit) a stored position now and then, so that
    /// the earlier messages can expire.
    ///
    /// With [`keys`](Self::keys), the messages of other keys expire without a commit. So also store
    /// [`position`](DurableConsumer::position) while your keys are silent, or the next start reports a gap.
    pub fn resume_exactly(mut self, position: impl Into<Option<TopicPosition>>) -> Self {
        self.exact_start = Some(position.into().map_or(Start::Oldest, Start::After));
        self
    }

    /// Begins with the first message that was stored at `time` or later, by the clock of the topic's group.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.start = Start::since(time);
        self
    }

    /// Begins after the messages that the topic has when the consumer comes [online](TopicWhen::online).
    pub fn latest(mut self) -> Self {
        self.start = Start::Latest;
        self
    }

    /// Begins with the first message after a [mark](crate::outbox::Outbox::mark) of an outbox in the group named `sender`.
    ///
    /// The consumer gets exactly the later messages of that outbox, among the messages of other producers.
    pub fn after_mark(mut self, sender: impl Into<String>, mark: OutboxMark) -> Self {
        self.start = Start::Mark(sender.into(), mark);
        self
    }

    /// Receives only the messages with these keys, at most 2,048. The member compares the keys by their text.
    pub fn keys(mut self, keys: impl IntoIterator<Item: fmt::Display>) -> Self {
        self.keys
            .get_or_insert_default()
            .extend(keys.into_iter().map(|key| Key::of(&key.to_string())));
        self
    }

    /// Joins a durable consumer group, which the API calls a *share*. Each message becomes a job
    /// for one of the workers that use this name.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(builder: mosaik::topics::DurableConsumerBuilder<String>) -> anyhow::Result<()> {
    /// let worker = builder.share("settlers").tries(10).build();
    /// # Ok(()) }
    /// ```
    #[doc(alias("consumer group", "work queue"))]
    pub fn share(mut self, name: impl Into<String>) -> DurableWorkerBuilder<T> {
        if self.keys.is_some() || self.name.is_some() {
            self.access
                .refuse("a share cannot be combined with `keys` or `name`");
        }
        if self.exact_start.is_some() {
            self.access
                .refuse("a share cannot be combined with `resume_exactly`");
        }
        DurableWorkerBuilder::new(
            self.access,
            self.codec,
            &self.streams,
            self.start,
            name.into(),
        )
    }

    /// Creates the consumer, which takes its name and reads ahead at once.
    pub fn build(mut self) -> DurableConsumer<T> {
        if self.keys.is_some() && !self.codec.layout.has_key {
            self.access.refuse("`keys` needs a type with a `#[key]`");
        }
        let is_exact = self.exact_start.is_some();
        let start = self.exact_start.unwrap_or(self.start);
        let holder = self
            .name
            .map(|name| Holder::new(&self.access, name, is_exact));
        DurableConsumer {
            keys: self.keys.clone(),
            cursor: Cursor::open(self.access, start, self.keys, holder),
            codec: self.codec,
            time: None,
            unreadable: None,
            failures: None,
            datum: PhantomData,
        }
    }
}

impl<T> fmt::Debug for DurableConsumerBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableConsumerBuilder")
            .field("topic", &self.access.topic())
            .finish_non_exhaustive()
    }
}

/// Reads the messages of a durable topic in order, each with its position.
pub struct DurableConsumer<T> {
    cursor: Cursor,
    codec: Codec,
    keys: Option<BTreeSet<Key>>,
    time: Option<u64>,
    /// If the next message is unreadable, the pause before that error is returned again.
    unreadable: Option<Mutex<BoxFuture<'static, ()>>>,
    /// Exists from the first unreadable message on.
    failures: Option<Arc<DecodeFailures>>,
    datum: PhantomData<fn() -> T>,
}

/// Shows a consumer's unreadable messages in the health of its own node.
///
/// The topic's leader reports only a consumer that has a name, and only while it stays before such a message.
struct DecodeFailures {
    topic: Subject,
    last: Undecodable,
}

impl DecodeFailures {
    fn register(access: &Access) -> Arc<Self> {
        let failures = Arc::new(Self {
            topic: Subject::new(Kind::Topic, access.topic()),
            last: Undecodable::default(),
        });
        let reporter = Arc::downgrade(&failures);
        access.caller.shared.add_reporter(reporter);
        failures
    }
}

impl Reporter for DecodeFailures {
    fn report(&self, status: &mut LayerStatus) {
        if let Some(reason) = self.last.current() {
            let fault = Undecodable::fault(&self.topic, &reason);
            status.problems.push(fault);
        }
    }
}

impl<T: DeserializeOwned + 'static> DurableConsumer<T> {
    /// Waits for the next message, and returns it with its position.
    ///
    /// All consumers see the messages in the same order. The call keeps waiting while the topic is
    /// offline. Receiving a message doesn't mark it as handled, so a named consumer must also
    /// [`commit`](Self::commit).
    ///
    /// # Errors
    ///
    /// A [`ReadError`] says why the next message cannot be returned, for example because retention
    /// has dropped it. The consumer stays in its place, so no message is left out unless you call
    /// [`skip_gap`](Self::skip_gap).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut trades: mosaik::topics::DurableConsumer<String>) -> anyhow::Result<()> {
    /// let (trade, position) = trades.recv().await?;
    /// println!("{}: {trade}", position.offset());
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<(T, TopicPosition), ReadError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    next_method! {
        /// Like [`recv`](Self::recv), but returns `None` once the network has shut down.
    }

    /// Like [`recv`](Self::recv), but returns `None` once the consumer has caught up. By then it has returned at least the messages that
    /// were acknowledged before its `build`.
    ///
    /// # Errors
    ///
    /// Fails as `recv` does, and likewise stays in its place.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut trades: mosaik::topics::DurableConsumer<String>) -> anyhow::Result<()> {
    /// // Load the history before serving requests.
    /// let mut history = Vec::new();
    /// while let Some((trade, _)) = trades.recv_stored().await? {
    ///     history.push(trade);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn recv_stored(&mut self) -> Result<Option<(T, TopicPosition)>, ReadError> {
        poll_fn(|cx| match self.poll_recv(cx) {
            Poll::Pending if self.lag() == Some(0) => Poll::Ready(Ok(None)),
            polled => polled.map_ok(Some),
        })
        .await
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<(T, TopicPosition), ReadError>> {
        if let Some(pause) = &self.unreadable {
            ready!(lock(pause).poll_unpin(cx));
            self.unreadable = None;
            self.cursor.access.check_open()?;
        }
        loop {
            let budget = ready!(tokio::task::coop::poll_proceed(cx));
            let has_message = ready!(self.cursor.poll_ready(cx));
            budget.made_progress();
            if let Some(next) = has_message.and_then(|()| self.take_message())? {
                return Poll::Ready(Ok(next));
            }
        }
    }

    /// Returns `None` for a message of another key, which comes if its producer's type had no `#[key]`.
    fn take_message(&mut self) -> Result<Option<(T, TopicPosition)>, ReadError> {
        self.codec.learn(&std::mem::take(&mut self.cursor.layouts));
        let (run, payload) = self.cursor.peek().ok_or(ReadError::Closed)?;
        let position = run.first;
        let time = run.time;
        let payload = payload.ok_or_else(|| "its record is malformed".into());
        let message: T = payload
            .and_then(|payload| self.codec.decode(run.layout, payload))
            .map_err(|why: ErrorText| {
                let register = || DecodeFailures::register(&self.cursor.access);
                let failures = self.failures.get_or_insert_with(register);
                failures.last.note_failure(&why);
                self.unreadable = Some(Mutex::new(rt::sleep(ERROR_PAUSE).boxed()));
                let error = ReadError::Unreadable {
                    position,
                    why: why.into(),
                };
                self.cursor.report_error(&error);
                error
            })?;
        if let Some(failures) = &self.failures {
            failures.last.note_success();
        }
        let is_other = |keys: &BTreeSet<Key>| {
            self.codec
                .key_of(&message)
                .is_some_and(|key| !keys.contains(&key))
        };
        if self.keys.as_ref().is_some_and(is_other) {
            self.cursor.pass();
            return Ok(None);
        }
        self.cursor.advance();
        self.time = Some(time);
        Ok(Some((message, position)))
    }
}

impl<T> DurableConsumer<T> {
    /// Stores that all messages through `position` are handled. The next consumer of this name begins after them.
    ///
    /// A commit takes one sync, so a fast consumer commits only now and then. The stored position never moves back.
    ///
    /// Committing after the work gives at-least-once processing, because a crash repeats the
    /// messages since the last commit. For exactly-once processing, see
    /// [`resume_exactly`](DurableConsumerBuilder::resume_exactly).
    ///
    /// # Errors
    ///
    /// After [`CommitError::Unavailable`], the position may or may not be stored, and it is safe to
    /// commit again. After [`CommitError::Replaced`], this consumer has lost its name and should
    /// stop. The call also fails if the consumer has no name, or has not received `position`.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the position may still be stored. It is safe to commit again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut audit: mosaik::topics::DurableConsumer<String>) -> anyhow::Result<()> {
    /// let (trade, position) = audit.recv().await?;
    /// println!("audited {trade}");
    /// audit.commit(position).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("commit offset", "checkpoint"))]
    pub fn commit(
        &self,
        position: TopicPosition,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<T> {
        self.cursor.commit(position)
    }

    /// Gives up the messages that the last error has named as dropped, lost or unreadable. Returns `false` after any other result.
    pub fn skip_gap(&mut self) -> bool {
        if self.unreadable.take().is_some() {
            self.cursor.advance();
            return true;
        }
        self.cursor.skip_gap()
    }

    /// The last message that the consumer has returned or passed. `None` until `recv` has found the start.
    pub fn position(&self) -> Option<TopicPosition> {
        self.cursor.position
    }

    /// The time at which the topic stored the message that `recv` has returned last.
    pub fn stored_at(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_millis(self.time?))
    }

    /// The number of messages after [`position`](Self::position), as of the latest page.
    pub fn lag(&self) -> Option<u64> {
        Some(self.cursor.end.saturating_sub(self.cursor.position?.offset))
    }

    /// Builds conditions that wait for a state of the consumer.
    pub fn when(&self) -> TopicWhen {
        TopicWhen {
            group: self.cursor.access.group().when(),
            has_place: self.cursor.has_place.subscribe(),
        }
    }

    /// See [`TopicWhen::online`].
    pub fn is_online(&self) -> bool {
        self.when().is_online()
    }

    /// Describes the topic's group, and what the consumer is waiting for.
    pub fn explain(&self) -> String {
        let group = self.codec.explain(self.cursor.access.group().explain());
        match self.cursor.obstacle() {
            Some(why) => format!("{group}  the consumer waits: {why}\n"),
            None => group.to_string(),
        }
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        self.cursor.access.topic()
    }
}

impl<T: DeserializeOwned + 'static> Stream for DurableConsumer<T> {
    type Item = Result<(T, TopicPosition), ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_recv(cx).map(|received| match received {
            Err(ReadError::Closed) => None,
            received => Some(received),
        })
    }
}

impl<T> fmt::Debug for DurableConsumer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableConsumer")
            .field("topic", &self.topic())
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}
