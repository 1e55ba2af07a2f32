//! Builds producers, consumers and workers.

use std::{collections::BTreeSet, fmt::Display, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::error_text::{ErrorText, error_text};
use mosaik_net::declare::{self, Declaration, Declared, MessageEncoder};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    consumer::Consumer, handlers::run_handlers, job::JobControl, position::Position,
    producer::Producer, streams::Streams, worker::Worker,
};
use crate::{
    consumer::{job_tracker::JobTracker, receive_queue::ReceiveQueue},
    driver,
    error::RecvError,
    node::Subscription,
    proto::{
        fence::Fence,
        key::Key,
        receipt::{KeyLimit, Terms},
        subscription::{Filter, Preferences, Presence},
    },
    topic::{self, Topic},
};

/// The default limit on unconsumed bytes that each producer may send to a consumer: 2 MiB.
pub const DEFAULT_WINDOW: usize = 2 * 1024 * 1024;

/// Largest window, in bytes.
const MAX_WINDOW: usize = 1 << 30;

/// Maximum number of keys that a consumer selects. They must fit into one request.
const MAX_KEYS: usize = 2048;

/// Longest name of a share, in bytes.
const MAX_SHARE_NAME: usize = 256;

/// The least prefetch for each handler: the job that it runs, and the next one.
const JOBS_PER_HANDLER: u32 = 2;

impl Streams {
    /// Creates a producer of the topic that `T` declares, or else of a topic named after the type.
    ///
    /// Use this for a type without `#[mosaik::stream]`. For a declared type, prefer `Topic::producer`.
    ///
    /// Producers of one topic share a buffer. If the wire format does not support `T`, or `T` is an
    /// instance of a generic declaration, the handle is *refused*. Calls on a refused handle fail
    /// with the reason.
    pub fn produce<T: Serialize + DeserializeOwned + Send + 'static>(&self) -> Producer<T> {
        self.producer_builder().build()
    }

    /// Creates a consumer of the topic that `T` declares, or else of a topic named after the type.
    ///
    /// Use this for a type without `#[mosaik::stream]`. For a declared type, prefer `Topic::consumer`.
    ///
    /// The type needs `Serialize` too, because mosaik lets it write samples to learn its fields.
    pub fn consume<T: Serialize + DeserializeOwned + Send + 'static>(&self) -> Consumer<T> {
        self.consumer_builder().build()
    }

    /// Returns a builder for a consumer of `T`'s topic with custom options. For a declared type, prefer
    /// `Topic::consumer_builder`.
    pub fn consumer_builder<T: Serialize + DeserializeOwned + Send + 'static>(
        &self,
    ) -> ConsumerBuilder<T> {
        self.builder_of(Topic::of_type::<T>().map(Topic::with_type::<T>))
    }

    /// Returns a builder for a producer of `T`'s topic with custom options. For a declared type, prefer
    /// `Topic::producer_builder`.
    pub fn producer_builder<T: Serialize + DeserializeOwned + Send + 'static>(
        &self,
    ) -> ProducerBuilder<T> {
        self.producer_of(Topic::of_type::<T>())
    }

    /// A producer of the topic that `T` declares; registers instances of generic declarations.
    #[doc(hidden)]
    pub fn declared_producer<T: Declared>(&self) -> ProducerBuilder<T> {
        self.producer_of(declared::<T>())
    }

    /// A consumer of the topic that `T` declares; registers instances of generic declarations.
    #[doc(hidden)]
    pub fn declared_consumer<T: Declared>(&self) -> ConsumerBuilder<T> {
        self.builder_of(declared::<T>())
    }

    pub(super) fn producer_of<T>(&self, topic: Result<Topic, ErrorText>) -> ProducerBuilder<T> {
        ProducerBuilder {
            streams: self.clone(),
            topic: topic.and_then(named),
            marker: PhantomData,
        }
    }

    pub(super) fn builder_of<T: 'static>(
        &self,
        topic: Result<Topic, ErrorText>,
    ) -> ConsumerBuilder<T> {
        let (topic, refused) = match topic.and_then(named) {
            Ok(topic) => (topic, None),
            Err(reason) => (Topic::refused::<T>(), Some(reason.into())),
        };
        let request = Request {
            streams: self.clone(),
            topic,
            refused,
            window: DEFAULT_WINDOW,
            keys: None,
            history: u32::MAX,
            resume: Position::default(),
            preferences: Preferences::default(),
            key_limit: None,
        };
        ConsumerBuilder {
            request,
            marker: PhantomData,
        }
    }
}

/// Refuses a topic whose name cannot be announced.
fn named(topic: Topic) -> Result<Topic, ErrorText> {
    topic::check_name(&topic.name).map_err(|error| {
        format!("{error}: give it another with `name = \"…\"` or `streams().topic(…)`")
    })?;
    Ok(topic)
}

fn declared<T: Declared>() -> Result<Topic, ErrorText> {
    let decl = T::declaration();
    declare::register_instance(Declaration::Topic(decl.clone())).map_err(ErrorText::of)?;
    Ok(Topic::of_decl::<T>(&decl)?.with_type::<T>())
}

/// Options of a producer.
#[derive(Debug)]
#[must_use = "call `build` to get the producer"]
pub struct ProducerBuilder<T> {
    streams: Streams,
    topic: Result<Topic, ErrorText>,
    marker: PhantomData<fn(T)>,
}

impl<T: Serialize + DeserializeOwned + Send + 'static> ProducerBuilder<T> {
    /// Marks the messages with a fencing token, such as a lock's token or a
    /// leader's token. Never use a leader's term, which starts again with each charter.
    ///
    /// A consumer that knows a greater token drops them, and reports
    /// [`Event::Fenced`](crate::Event::Fenced). A producer without a token counts as token 0. A greater
    /// token closes the other producers of the topic, on any node. On one node, a smaller token is refused.
    ///
    /// A bare number doesn't say who has issued it, so all such tokens of a topic must come from one group or lock. In a task,
    /// prefer `Lead::producer`, which checks that.
    ///
    /// A consumer that is older than the producer gets the messages from the first, or an event for the gap.
    ///
    /// That includes passive consumers, consumers with key filters, and consumer groups. If the
    /// producer has closed by the time that such a consumer connects, and has another version of
    /// the type, the consumer may get `Lagged` in place of the messages.
    ///
    /// A term is far below any real token. So if you roll back to a build that uses the term,
    /// consumers ignore that build's producers. Recreate the consumers in that case, and call
    /// `forget_fence()` on saved positions, which remember the greatest token too.
    pub fn fence(mut self, token: u64) -> Self {
        if let Ok(topic) = &mut self.topic {
            topic.fence = Some(token);
        }
        self
    }

    /// Names the group or the store that has issued the [token](Self::fence).
    #[doc(hidden)]
    pub fn issued_by(mut self, issuer: u64) -> Self {
        if let Ok(topic) = &mut self.topic {
            topic.issuer = Some(issuer);
        }
        self
    }

    /// Creates the producer.
    pub fn build(self) -> Producer<T> {
        let written = self.topic.and_then(|topic| {
            let writing =
                MessageEncoder::of_message::<T>(topic.schema.as_ref()).map_err(ErrorText::of)?;
            let topic = topic.with_type::<T>();
            Ok((writing.with_key(topic.options.key.clone()), topic))
        });
        let node = &self.streams.node;
        match written {
            Ok((writing, topic)) => Producer::new(node.guard(topic), writing),
            Err(reason) => Producer::new(
                node.refused_guard(Topic::refused::<T>(), reason.into()),
                Arc::default(),
            ),
        }
    }
}

/// Options of a consumer.
#[derive(Debug)]
#[must_use = "call `build` to get the consumer"]
pub struct ConsumerBuilder<T> {
    request: Request,
    marker: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned + Send + 'static> ConsumerBuilder<T> {
    /// Sets how many unconsumed bytes each producer may send. Default: [`DEFAULT_WINDOW`]. The
    /// value is clamped to between 1 byte and 1 GiB. The consumer may additionally hold one chunk
    /// of up to 64 KiB, or one message.
    #[doc(alias("backpressure", "flow control"))]
    pub fn window(mut self, bytes: usize) -> Self {
        self.request.window = bytes.clamp(1, MAX_WINDOW);
        self
    }

    /// Receives only the messages with these keys, at most 2,048. Keys are compared by their text, at the
    /// producer. A producer whose topic has no key refuses the consumer.
    pub fn keys(mut self, keys: impl IntoIterator<Item: Display>) -> Self {
        self.request
            .keys
            .get_or_insert_default()
            .extend(keys.into_iter().map(|key| Key::of(&key.to_string())));
        self
    }

    /// Receives at most this number of past messages per producer and key. Default: the whole history.
    pub fn history(mut self, messages: usize) -> Self {
        self.request.history = u32::try_from(messages).unwrap_or(u32::MAX);
        self
    }

    /// Continues after a saved [`Consumer::position`].
    ///
    /// Each producer sends the later messages that its history or buffer still has. The others are
    /// reported as [`Event::Lagged`](crate::Event::Lagged). A position of another topic is refused.
    ///
    /// If a producer in the position no longer exists, the consumer gets `Event::Restarted` soon after its node has
    /// met another node. A node that finds no peers waits half a minute before it concludes that the producer is gone.
    pub fn resume(mut self, position: Position) -> Self {
        self.request.resume = position;
        self
    }

    /// Reports [`Event::HistoryEnd`](crate::Event::HistoryEnd) after the past messages of each subscription.
    pub fn mark_history_end(mut self) -> Self {
        self.request.preferences.marks_history_end = true;
        self
    }

    /// Only looks at the topic. The consumer does not count for `online_when`, for conditions or for `flush`, and
    /// `send` never waits for it. If it falls a full buffer behind, it sees [`Event::Lagged`](crate::Event::Lagged).
    pub fn passive(mut self) -> Self {
        self.request.preferences.presence = Presence::Passive;
        self
    }

    /// Like [`passive`](Self::passive), but the consumer counts for `online_when` and for conditions.
    #[doc(hidden)]
    pub fn unawaited(mut self) -> Self {
        self.request.preferences.presence = Presence::Counted;
        self
    }

    /// Joins a consumer group, which the API calls a *share*. Each message goes to one of the
    /// workers that use this name.
    ///
    /// A producer starts the share when the first worker connects, without history. The share lasts until
    /// [`Producer::remove_share`], also in the node's next producer of the topic. A share cannot be
    /// combined with `keys`, `history`, `resume`, `mark_history_end` or `passive`.
    ///
    /// A producer that has reached its limit of shares makes room for a new one by removing a share
    /// that has neither workers nor jobs.
    ///
    /// Dropping a producer's last handle doesn't drop its jobs: the node keeps them until workers
    /// have done them, for up to 256 dropped producers. The node's next producer of the topic
    /// counts those jobs in its `flush`, and takes them over if it has the same type and options.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(builder: mosaik::ConsumerBuilder<String>) -> anyhow::Result<()> {
    /// let worker = builder.share("mailers").prefetch(8).build();
    /// # Ok(()) }
    /// ```
    #[doc(alias("consumer group", "queue group", "work queue"))]
    pub fn share(self, name: impl Into<String>) -> WorkerBuilder<T> {
        WorkerBuilder {
            consumer: self,
            name: name.into(),
            terms: Terms::DEFAULT,
            concurrency: None,
        }
    }

    /// Creates the consumer and starts subscribing to producers.
    pub fn build(self) -> Consumer<T> {
        Consumer::new(self.request.subscribe(None))
    }
}

impl ConsumerBuilder<Bytes> {
    #[doc(hidden)]
    pub fn build_raw(self) -> Consumer<Bytes> {
        Consumer::raw(self.request.subscribe(None))
    }
}

/// Options of a worker. Returned by [`ConsumerBuilder::share`].
#[derive(Debug)]
#[must_use = "call `run`, or call `build` to get the worker"]
pub struct WorkerBuilder<T> {
    consumer: ConsumerBuilder<T>,
    name: String,
    terms: Terms,
    /// The number of handlers, if the worker runs any.
    concurrency: Option<u32>,
}

impl<T: DeserializeOwned + Send + 'static> WorkerBuilder<T> {
    /// The maximum number of unacknowledged jobs from each producer. Default 32, at least 1.
    /// [`run`](Self::run) raises it to at least twice its concurrency.
    ///
    /// With `run`, a worker gets at most `prefetch / concurrency` jobs of one key at a time, so
    /// that a slow key can't fill the prefetch and leave the other handlers idle. If one key has
    /// many quick jobs and the producer is far away, raise `prefetch`. The key's backlog still
    /// counts against the producer's buffer.
    ///
    /// If a key's jobs hang, they can fill the prefetch until the first one times out. From then
    /// on, that key gets only one job at a time while other keys succeed.
    pub fn prefetch(mut self, jobs: u32) -> Self {
        self.terms.prefetch = jobs;
        self
    }

    /// How long the application may spend on a job, from the moment that it takes the job. Then the try has
    /// failed. Default 30 s. [`still_working`](crate::JobControl::still_working) starts the time again.
    pub fn ack_timeout(mut self, limit: Duration) -> Self {
        self.terms.timeout = limit;
        self
    }

    /// The number of failed tries after which a message is abandoned. Default 5, at least 1.
    pub fn tries(mut self, tries: u32) -> Self {
        self.terms.tries = tries;
        self
    }

    /// The delay after the first failure of a job. Each further delay is four times as long, up to 64 times
    /// `first`. Default 0.5 s, so that the default tries span 42.5 s.
    pub fn retry_delay(mut self, first: Duration) -> Self {
        self.consumer.request.preferences.retry_delay = first;
        self
    }

    /// Calls `handler` for each job, with up to `concurrency` jobs running at once, until the node shuts down.
    ///
    /// Each job runs in a task of its own. If the handler returns `Ok`, the job is acknowledged. An error or a panic is a
    /// failed try, and the text of the last one appears in the job's [dead letter](crate::DeadLetter). With its
    /// [`JobControl`], the handler can choose another outcome, such as a snooze. Delivery is at least once, so the work must be
    /// safe to repeat.
    ///
    /// Jobs of one key run one after another, in the order in which their producer sent them. A job that waits for its key
    /// uses up no try, and takes up no handler.
    ///
    /// **A handler is cancelled** at its next `.await` if it exceeds the [`ack_timeout`](Self::ack_timeout), or if the worker
    /// loses touch with the job's producer, because another worker may then get the job's key. When the node shuts down, the
    /// running handlers may finish within `task_grace`, and then this call returns `Ok`.
    ///
    /// The timeout uses up a try. So does a lease that ends while the handler blocks its thread, so
    /// move such work into `spawn_blocking`. The other cancellations use up none.
    ///
    /// # Errors
    ///
    /// Returns [`RecvError::Refused`] if `concurrency` is 0, or if the worker's options or type are invalid.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running handlers. Their jobs are delivered again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn send_mail(_: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn run(builder: mosaik::ConsumerBuilder<String>) -> anyhow::Result<()> {
    /// builder
    ///     .share("mailers")
    ///     .run(16, |address, _job| async move {
    ///         send_mail(&address).await?;
    ///         // The compiler needs to know the type of the error.
    ///         anyhow::Ok(())
    ///     })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("concurrency", "process"))]
    pub async fn run<F, E>(
        mut self,
        concurrency: u32,
        handler: impl FnMut(T, JobControl) -> F,
    ) -> Result<(), RecvError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        if concurrency == 0 {
            let reason = "`run` needs a concurrency of at least 1";
            return Err(RecvError::Refused(reason.into()));
        }
        self.concurrency = Some(concurrency);
        let mut worker = self.build();
        run_handlers(&mut worker, concurrency, handler).await;
        let end = worker.consumer.closed();
        // The program may exit after this call, so the last acknowledgements must be sent.
        worker.drain().await;
        match end {
            RecvError::Closed => Ok(()),
            refused => Err(refused),
        }
    }

    /// Creates the worker and starts subscribing to producers.
    pub fn build(mut self) -> Worker<T> {
        if let Some(concurrency) = self.concurrency {
            let prefetch = (self.terms.prefetch).max(concurrency.saturating_mul(JOBS_PER_HANDLER));
            let request = &mut self.consumer.request;
            self.terms.prefetch = prefetch;
            // With these limits, the prefetch and the window are full only if each handler has a job that it can run.
            request.key_limit = Some(KeyLimit {
                jobs: prefetch / concurrency,
                job_bytes: request.window as u64 / u64::from(prefetch),
            });
        }
        let subscription = (self.consumer.request).subscribe(Some((self.name, self.terms)));
        // The queue of a refused worker has no job tracker.
        let tracker = subscription.receive_queue().tracker().cloned();
        Worker {
            tracker: tracker.unwrap_or_else(|| Arc::new(JobTracker::new(self.terms, None))),
            consumer: Consumer::new(subscription),
        }
    }
}

/// The options of a consumer, without its type.
#[derive(Debug)]
struct Request {
    streams: Streams,
    topic: Topic,
    refused: Option<String>,
    window: usize,
    keys: Option<BTreeSet<Key>>,
    history: u32,
    resume: Position,
    preferences: Preferences,
    key_limit: Option<KeyLimit>,
}

impl Request {
    fn subscribe(mut self, share: Option<(String, Terms)>) -> Subscription {
        let filter = self.filter(share);
        let refused = self
            .refused
            .or(filter.as_ref().err().map(ErrorText::to_string));
        let queue = ReceiveQueue::new(Arc::new(self.topic), self.window as u64, refused);
        queue.raise_fence(Fence {
            token: self.resume.fence,
            issuer: None,
        });
        let filter = filter.unwrap_or_default();
        let queue = queue.selecting(
            filter,
            self.preferences,
            self.key_limit,
            &self.resume.producers,
        );
        driver::subscribe(&self.streams.node, queue)
    }

    fn filter(&mut self, share: Option<(String, Terms)>) -> Result<Filter, ErrorText> {
        let resumes = self.resume != Position::default();
        if resumes && self.resume.topic != self.topic.name {
            return Err(error_text!(
                "the position belongs to the topic `{}`",
                self.resume.topic
            ));
        }
        let is_passive = self.preferences.presence == Presence::Passive;
        match (share, self.keys.take(), self.history) {
            (Some((name, _)), ..) if name.len() > MAX_SHARE_NAME => Err(error_text!(
                "the share's name is longer than {MAX_SHARE_NAME} bytes"
            )),
            (Some(_), ..) if is_passive || self.preferences.marks_history_end => {
                Err("a share cannot be combined with `passive` or `mark_history_end`".into())
            }
            (Some((name, terms)), None, u32::MAX) if !resumes => Ok(Filter::Share { name, terms }),
            (Some(_), ..) => {
                Err("a share cannot be combined with `keys`, `history` or `resume`".into())
            }
            (None, Some(keys), _) if keys.len() > MAX_KEYS => {
                Err(error_text!("a consumer can select at most {MAX_KEYS} keys"))
            }
            (None, None, u32::MAX) => Ok(Filter::All),
            (None, keys, history) => Ok(Filter::Some { keys, history }),
        }
    }
}
