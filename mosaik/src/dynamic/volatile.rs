//! Publishes to a volatile topic, and subscribes to it.

use std::{slice, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use mosaik_base::{
    compact::VecMap,
    id::{PeerId, TopicId},
    rt,
    schema::{JsonText, Schema},
    wire::MAX_FRAME,
};
use mosaik_net::{
    declare::{Described, Description, EncodedMessage, Place, Verdict},
    transport::{CloseCode, ConnectError},
};
use mosaik_services::Outcome;
use mosaik_streams::{ConsumedType, Consumer, Event, Judged, Producer, RecvError, When};
use serde_json::Value;

use super::{
    client::Client,
    declarer::Declarer,
    error::{Error, ErrorKind},
    formats::Formats,
    types::Type,
    value::{Batch, Input, describe_topic},
};
use crate::operator::Patience;

/// The most consumers that are asked at once, so that a dead consumer costs no time.
const MAX_ASKED: usize = 3;
/// The pause while no consumer checks messages.
const RETRY: Duration = Duration::from_millis(200);
/// The largest message, in bytes: 15 MiB. The frame of its check may hold further messages.
const MAX_DATUM: usize = MAX_FRAME - (1 << 20);

/// Sends messages in the type of one of the topic's consumers, from [`Client::publisher`].
///
/// A node with that type first decodes each message, and computes its key.
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    pub(crate) producer: Producer<EncodedMessage>,
    consumed: ConsumedType,
    schema: Schema,
    description: Description,
}

/// Opens any number of subscribers of a volatile topic, which share the schemas of its producers. From
/// [`Client::volatile_topic`].
#[derive(Debug)]
pub struct VolatileTopic {
    client: Client,
    topic: String,
    formats: Arc<Formats>,
}

/// Reads each message by the schema of its producer, from [`Client::subscriber`].
#[derive(Debug)]
pub struct Subscriber {
    consumer: Consumer<Bytes>,
    formats: Arc<Formats>,
    /// The connected producers, each with whether its history has ended.
    producers: VecMap<PeerId, bool>,
    /// An event that waits for the schema of its producer.
    held: Option<Event<Bytes>>,
}

impl Client {
    /// Creates a producer of a volatile topic.
    ///
    /// # Errors
    /// Fails if no consumer on another node gives its type.
    pub async fn publisher(&self, topic: &str) -> Result<Publisher, Error> {
        let consumed = self.consumed_type(topic).await?;
        self.publisher_of(topic, consumed).await
    }

    /// Creates a [passive](crate::ConsumerBuilder::passive) consumer of a volatile topic, which slows no producer.
    /// Without `keys`, it receives all messages.
    pub fn subscriber(&self, topic: &str, keys: &[String]) -> Subscriber {
        self.volatile_topic(topic).open(keys, false)
    }

    /// Follows the schemas of a volatile topic's producers, for many subscribers.
    pub fn volatile_topic(&self, topic: &str) -> VolatileTopic {
        VolatileTopic {
            client: self.clone(),
            topic: topic.into(),
            formats: Arc::new(Formats::follow(self, topic)),
        }
    }

    /// The type that a producer or a consumer of a volatile topic declares.
    ///
    /// # Errors
    /// Fails if no node describes the type.
    pub async fn datum_type(&self, topic: &str) -> Result<Type, Error> {
        let description = self.description(None, Described::Topic, topic).await?;
        let lacking = || ErrorKind::NotFound.because(format!("no live peer declares `{topic}`"));
        description
            .datum()
            .as_ref()
            .map(Type::of)
            .ok_or_else(lacking)
    }

    pub(crate) async fn consumed_type(&self, topic: &str) -> Result<ConsumedType, Error> {
        let (consumed, _) = self.ask_consumers(topic, None, &[]).await?;
        Ok(consumed)
    }

    pub(crate) async fn publisher_of(
        &self,
        topic: &str,
        consumed: ConsumedType,
    ) -> Result<Publisher, Error> {
        let description = self.description(None, Described::TopicInput, topic).await?;
        Ok(Publisher {
            client: self.clone(),
            producer: self.network.streams().produce_encoded(topic, &consumed),
            schema: description.apply(&Place::Datum, &consumed.full.schema),
            consumed,
            description,
        })
    }

    /// Returns the first answer of a consumer with the `wanted` type.
    async fn ask_consumers(
        &self,
        topic: &str,
        wanted: Option<&ConsumedType>,
        payloads: &[Bytes],
    ) -> Result<Judged, Error> {
        let id = TopicId::from_name(topic);
        let ask = |peer: PeerId| {
            let asked = self.network.streams().check_at(peer, id, payloads.to_vec());
            rt::timeout(self.timeout, asked).boxed()
        };
        let consumers = stream::iter(self.typed_consumers(id));
        let mut answers = consumers.map(ask).buffer_unordered(MAX_ASKED).boxed();
        let mut failure = ErrorKind::NotFound.because("no live peer consumes that type");
        while let Some(answer) = answers.next().await {
            match answer.unwrap_or(Err(ConnectError::TimedOut)) {
                Ok(judged) if wanted.is_none_or(|wanted| *wanted == judged.0) => return Ok(judged),
                Ok(_) => {}
                Err(error) => failure = unanswered(&error),
            }
        }
        Err(failure.context(format!("no consumer of `{topic}` checks JSON")))
    }

    fn typed_consumers(&self, topic: TopicId) -> Vec<PeerId> {
        let catalog = self.network.discovery().catalog();
        let consumers = catalog.iter().filter(|entry| {
            entry
                .consumes(topic)
                .is_some_and(|info| info.fingerprint.is_some())
        });
        consumers.map(|entry| entry.peer()).collect()
    }
}

fn unanswered(error: &ConnectError) -> Error {
    let ConnectError::Refused { code, .. } = error else {
        return ErrorKind::Unavailable.because(error);
    };
    match code {
        CloseCode::NotFound => ErrorKind::NotFound.because(error),
        _ => ErrorKind::Refused.because(error),
    }
}

impl Publisher {
    /// Returns an object with the type of a `datum`, and the key field and formats of the `declaration`.
    pub fn describe(&self) -> Value {
        describe_topic(&self.schema, &self.description)
    }

    /// Builds conditions, such as a number of subscribed consumers.
    pub fn when(&self) -> When {
        self.producer.when()
    }

    /// Has the message checked, and then sends it as [`Producer::send`] does.
    ///
    /// # Errors
    /// Fails if the message does not fit, or if no consumer checks it within the timeout.
    pub async fn send(&self, message: &Input) -> Result<(), Error> {
        let message = self.prepare(slice::from_ref(message)).await.only()?;
        self.producer.send(message).await.map_err(Error::of_send)
    }

    /// Waits until the consumers have all messages.
    ///
    /// # Errors
    /// Fails as [`Producer::flush`] does.
    pub async fn flush(&self) -> Result<(), Error> {
        let flushed = self.producer.flush().await;
        flushed.map_err(|error| Error::of_send(error).with_outcome(Outcome::MayHaveRun))
    }

    pub(crate) async fn prepare(&self, inputs: &[Input]) -> Batch {
        let declarer = Declarer::of_topic(&self.client, self.producer.topic());
        let mut batch = declarer.batch(&self.schema, inputs, MAX_DATUM).await;
        if !batch.datums.is_empty() {
            let verdict = self.check(&batch.payloads()).await;
            batch.apply(verdict);
        }
        batch
    }

    /// Outlasts a restart of the consumer.
    async fn check(&self, payloads: &[Bytes]) -> Result<Verdict, Error> {
        let patience = Patience::new(self.client.timeout);
        let topic = self.producer.topic();
        loop {
            match self
                .client
                .ask_consumers(topic, Some(&self.consumed), payloads)
                .await
            {
                Ok((_, verdict)) => return Ok(verdict),
                Err(error) => patience.wait_or(RETRY, error).await?,
            }
        }
    }
}

impl VolatileTopic {
    /// Like [`Client::subscriber`], but the subscriber also gets an [`Event::HistoryEnd`] from each producer.
    pub fn subscriber(&self, keys: &[String]) -> Subscriber {
        self.open(keys, true)
    }

    fn open(&self, keys: &[String], marks_history_end: bool) -> Subscriber {
        let topic = self.client.network.streams().topic::<Bytes>(&self.topic);
        let mut builder = topic.raw_builder().passive();
        if !keys.is_empty() {
            builder = builder.keys(keys);
        }
        if marks_history_end {
            builder = builder.mark_history_end();
        }
        Subscriber {
            consumer: builder.build_raw(),
            formats: self.formats.clone(),
            producers: VecMap::new(),
            held: None,
        }
    }
}

impl Subscriber {
    /// Names the place after the last returned event. If two subscribers with the same keys are at the same place,
    /// the same messages follow for both. So a program that serves many readers can give each a subscriber for
    /// the history, and then let them share one subscriber.
    ///
    /// Returns `None` without a producer, and until each producer's history has ended. Only the subscribers of a
    /// [`VolatileTopic`] learn of that end.
    pub fn live_place(&self) -> Option<String> {
        if self.producers.is_empty() || self.producers.values().any(|is_live| !is_live) {
            return None;
        }
        let position = self.consumer.position();
        let place_at = |producer: &PeerId| {
            let (epoch, next) = position.at(producer)?;
            Some(format!("{producer}-{epoch}-{next};"))
        };
        self.producers.keys().map(place_at).collect()
    }

    /// Builds conditions, such as a number of connected producers.
    pub fn when(&self) -> When {
        self.consumer.when()
    }

    /// Waits for the next message, gap or change of producers. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the consumer is refused or closed. [`ErrorKind::Unreadable`] concerns only one message.
    pub async fn recv(&mut self) -> Result<Event<JsonText>, Error> {
        if self.held.is_none() {
            self.held = self.consumer.next_event().await;
        }
        let format = match (&self.held, self.consumer.origin()) {
            (Some(Event::Datum(_)), Some(producer)) => Some(self.formats.of(producer).await),
            _ => None,
        };
        let event = self
            .held
            .take()
            .ok_or_else(|| match self.consumer.closed() {
                error @ RecvError::Refused(_) => ErrorKind::Refused.because(error),
                error => ErrorKind::Failed.because(error),
            })?;
        match &event {
            Event::Joined(peer) => {
                self.producers.insert(*peer, false);
            }
            Event::Left(peer) => {
                self.producers.remove(peer);
            }
            Event::HistoryEnd(peer) if let Some(is_live) = self.producers.get_mut(peer) => {
                *is_live = true;
            }
            _ => {}
        }
        let decode = |datum: &[u8]| {
            let format = format.ok_or_else(|| Error::unreadable("a message without a producer"))?;
            format.to_json(datum).map_err(Error::unreadable)
        };
        event.try_map(|datum| decode(&datum))
    }
}
