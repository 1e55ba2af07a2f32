//! Appends to a durable topic, and reads it.

use std::{fmt, future::poll_fn, slice};

use mosaik_base::{
    id::GroupId,
    schema::{Dialect, JsonText, Schema},
};
use mosaik_net::declare::{self, Described, Description};
use serde_json::Value;

use super::{
    client::Client,
    declarer::Declarer,
    error::{Error, ErrorKind},
    group::is_group,
    hosts::{Hosts, Subject},
    types::Type,
    value::{Batch, Input, describe_topic},
};
use crate::{
    groups::layer::Principal,
    topics::{
        CommitError, MAX_DATUM, ReadError, Sent, TopicPosition,
        operator::{
            Connection, Cursor, GROUP_PREFIX, OnceKey, Operator, Place, RawProducer, Schemas,
        },
    },
};

/// Appends messages in the schema of the topic's newest message, or else in the declared schema. From [`Client::durable_publisher`].
///
/// A storing node first decodes each message with the declared type, and computes its key.
pub struct DurablePublisher {
    client: Client,
    topic: String,
    pub(crate) producer: RawProducer,
    schema: Schema,
    description: Description,
    hosts: Hosts,
}

/// Opens any number of subscribers of a durable topic over one connection. From [`Client::durable_topic`].
pub struct DurableTopic {
    client: Client,
    connection: Connection,
    description: Description,
    hosts: Hosts,
}

/// Reads each message by the schema that it was stored in. From [`Client::durable_subscriber`].
pub struct DurableSubscriber {
    pub(crate) cursor: Cursor,
    schemas: Schemas,
}

/// A message of a durable topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredDatum {
    /// The message, or `{"undecoded":HEX}` if its schema does not describe it.
    pub value: JsonText,
    /// The position, after which a subscriber can resume.
    pub position: TopicPosition,
    /// When the message was stored, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether `value` is the message itself, and not its undecoded bytes.
    pub is_decoded: bool,
}

impl Client {
    /// Connects to a durable topic, which may be empty.
    ///
    /// # Errors
    /// Fails if the topic is unknown, does not answer, or refuses this node.
    pub async fn durable_publisher(&self, topic: &str) -> Result<DurablePublisher, Error> {
        let hosts = self.storing_nodes(topic);
        let connection = self.operator(topic)?.open(topic);
        let describe = || self.description(None, Described::TopicInput, topic);
        let mut description = None;
        if self.is_portable() {
            description = Some(describe().await?);
        }
        let converter = description
            .as_ref()
            .and_then(|description| description.converter(&declare::Place::Datum));
        let opening = RawProducer::open(connection, converter.map(|converter| converter.full));
        let producer = Box::pin(opening).await.map_err(Error::of_topic)?;
        let description = match description {
            Some(description) => description,
            None => describe().await?,
        };
        Ok(DurablePublisher {
            client: self.clone(),
            topic: topic.into(),
            schema: description.apply(&declare::Place::Datum, &producer.schema),
            producer,
            description,
            hosts,
        })
    }

    /// Reads a durable topic from a place on. Without `keys`, reads all messages. A known `name` continues at its committed position.
    ///
    /// # Errors
    /// Fails if the topic is unknown.
    pub async fn durable_subscriber(
        &self,
        topic: &str,
        place: Place,
        keys: &[String],
        name: Option<&str>,
    ) -> Result<DurableSubscriber, Error> {
        let name = name.map(str::to_owned);
        Ok(self.durable_topic(topic).await?.open(place, keys, name))
    }

    /// Connects to a durable topic, for many subscribers.
    ///
    /// # Errors
    /// Fails if the topic is unknown.
    pub async fn durable_topic(&self, topic: &str) -> Result<DurableTopic, Error> {
        let hosts = self.storing_nodes(topic);
        let connection = self.operator(topic)?.open(topic);
        let description = match self.dialect {
            Dialect::Plain => Description::default(),
            Dialect::Readable => self.description(None, Described::Topic, topic).await?,
            // A conversion needs the defaults.
            Dialect::Portable => self.description(None, Described::TopicInput, topic).await?,
        };
        Ok(DurableTopic {
            client: self.clone(),
            connection,
            description,
            hosts,
        })
    }

    fn storing_nodes(&self, topic: &str) -> Hosts {
        let group = GroupId::from_name(&format!("{GROUP_PREFIX}{topic}"));
        Hosts::note(&self.network, Subject::Group(group))
    }

    pub(crate) fn operator(&self, topic: &str) -> Result<Operator, Error> {
        if !is_group(&self.network, &format!("{GROUP_PREFIX}{topic}")) {
            return Err(ErrorKind::NotFound.because(format!("no live peer stores `{topic}`")));
        }
        let key = self.key.clone();
        let operator = Operator::new(self.network.groups()).timeout(self.timeout);
        Ok(operator.keys(move |_| key.clone()))
    }
}

impl DurableTopic {
    /// Reads from a place on. Without `keys`, reads all messages.
    pub fn subscriber(&self, place: Place, keys: &[String]) -> DurableSubscriber {
        self.open(place, keys, None)
    }

    /// The position after which a subscriber at `place` would continue.
    ///
    /// # Errors
    /// Fails if the topic does not answer, or no subscriber could continue there.
    pub async fn locate(&self, place: Place) -> Result<TopicPosition, Error> {
        let located = Box::pin(self.connection.locate(place)).await;
        located.map_err(Error::of_topic)
    }

    /// The type that a storing node declares. Only a readable or a portable client has fetched that type.
    pub fn datum_type(&self) -> Option<Type> {
        self.description.datum().as_ref().map(Type::of)
    }

    /// Whether a new handle would have the same type. That ends when a storing node comes or goes.
    pub fn is_current(&self) -> bool {
        self.hosts.are_current(&self.client.network)
    }

    fn open(&self, place: Place, keys: &[String], name: Option<String>) -> DurableSubscriber {
        let description = self.description.clone();
        DurableSubscriber {
            cursor: self.connection.cursor(place, keys, name),
            schemas: Schemas::new(description),
        }
    }
}

impl DurablePublisher {
    /// The most messages of one [`send_batch`](Self::send_batch).
    pub const MAX_BATCH: usize = 4096;

    /// The type of the messages.
    pub fn datum_type(&self) -> Type {
        Type::of(&self.schema)
    }

    /// See [`DurableTopic::is_current`].
    pub fn is_current(&self) -> bool {
        self.hosts.are_current(&self.client.network)
    }

    /// Returns an object with the type of a `datum`, and the key field and formats of the `declaration`.
    pub fn describe(&self) -> Value {
        describe_topic(&self.schema, &self.description)
    }

    /// Returns once a majority has synced the message. Concurrent calls have no order.
    ///
    /// # Errors
    /// Fails if the message does not fit, or is not acknowledged. The publisher stays usable.
    pub async fn send(&self, message: &Input) -> Result<TopicPosition, Error> {
        Ok(self.send_for(None, None, message).await?.value)
    }

    /// Like [`send`](Self::send), but stores nothing while the topic remembers `id`, and then returns the first position.
    ///
    /// # Errors
    /// See [`send`](Self::send). A repetition is safe. Another message with a known `id` fails with [`ErrorKind::KeyReused`].
    pub async fn send_once(&self, id: &str, message: &Input) -> Result<TopicPosition, Error> {
        Ok(self.send_for(None, Some(id), message).await?.value)
    }

    /// Like [`send_once`](Self::send_once), on behalf of a named client of this program, as a gateway needs it. The result
    /// also says whether the call was a repetition.
    ///
    /// # Errors
    /// Also fails with [`ErrorKind::KeyReused`] if another client has used `id`, even for an equal message.
    pub async fn send_for(
        &self,
        client: Option<&str>,
        id: Option<&str>,
        message: &Input,
    ) -> Result<Sent<TopicPosition>, Error> {
        let message = self.prepare(slice::from_ref(message)).await.only()?;
        let queued = self.producer.push(&message, once_key(client, id), None);
        let sent = queued.map_err(Error::of_append)?.sent().await;
        sent.map_err(Error::of_append)
    }

    /// Stores all messages in their order, or none of them, and returns their positions once a majority has synced them.
    ///
    /// With an `id`, a repetition of the same batch stores nothing while the topic remembers that id, and returns
    /// the first positions. A message of [`send_once`](Self::send_once) counts as a batch of one.
    ///
    /// # Errors
    /// Fails as [`send`](Self::send) does, and names the index of a message that does not fit. Also fails for
    /// more than [`MAX_BATCH`](Self::MAX_BATCH) messages, or more than 4 MiB. Another batch with a known `id` fails with
    /// [`ErrorKind::KeyReused`], and stores nothing.
    pub async fn send_batch(
        &self,
        id: Option<&str>,
        messages: &[Input],
    ) -> Result<Vec<TopicPosition>, Error> {
        Ok(self.send_batch_for(None, id, messages).await?.value)
    }

    /// Combines [`send_batch`](Self::send_batch) and [`send_for`](Self::send_for).
    ///
    /// # Errors
    /// Fails as those two methods do.
    pub async fn send_batch_for(
        &self,
        client: Option<&str>,
        id: Option<&str>,
        messages: &[Input],
    ) -> Result<Sent<Vec<TopicPosition>>, Error> {
        if messages.is_empty() {
            return Ok(Sent {
                value: Vec::new(),
                is_repetition: false,
            });
        }
        if messages.len() > Self::MAX_BATCH {
            let why = format!("a batch may have {} messages", Self::MAX_BATCH);
            return Err(ErrorKind::Invalid.because(why));
        }
        let batch = self.prepare(messages).await;
        if let Some(failure) = batch.failure {
            return Err(match failure.kind() {
                ErrorKind::Invalid | ErrorKind::Rejected => {
                    failure.context(format!("at index {} of the batch", batch.datums.len()))
                }
                _ => failure,
            });
        }
        let stored = self
            .producer
            .append_together(&batch.datums, once_key(client, id))
            .await;
        stored.map_err(Error::of_append)
    }

    pub(crate) async fn prepare(&self, inputs: &[Input]) -> Batch {
        let declarer = Declarer::of_topic(&self.client, &self.topic);
        let mut batch = declarer.batch(&self.schema, inputs, MAX_DATUM).await;
        if !batch.datums.is_empty() {
            let verdict = Box::pin(self.producer.check(batch.payloads())).await;
            batch.apply(verdict.map_err(Error::of_topic));
        }
        batch
    }
}

fn once_key<'a>(client: Option<&str>, id: Option<&'a str>) -> Option<OnceKey<'a>> {
    Some(OnceKey {
        key: id?,
        principal: client.map(Principal::named),
    })
}

impl DurableSubscriber {
    /// Waits for the next message. Cancel-safe.
    ///
    /// # Errors
    /// Fails as a typed consumer does, and stays in its place.
    pub async fn recv(&mut self) -> Result<StoredDatum, ReadError> {
        loop {
            if let Some(stored) = self.take(u64::MAX)? {
                return Ok(stored);
            }
            poll_fn(|cx| self.cursor.poll_page(cx)).await?;
        }
    }

    /// Like [`recv`](Self::recv), but returns `None` once the subscriber has reached the end that it last saw.
    ///
    /// # Errors
    /// See [`recv`](Self::recv).
    pub async fn recv_stored(&mut self) -> Result<Option<StoredDatum>, ReadError> {
        loop {
            if let Some(stored) = self.take(u64::MAX)? {
                return Ok(Some(stored));
            }
            if self.cursor.is_at_end() {
                return Ok(None);
            }
            poll_fn(|cx| self.cursor.poll_page(cx)).await?;
        }
    }

    /// The last message that was returned, skipped, or passed for its key. `None` until the topic has answered.
    pub fn position(&self) -> Option<TopicPosition> {
        self.cursor.position
    }

    /// Continues after messages that are dropped or lost. Returns `false` if the last error was of another kind.
    pub fn skip_gap(&mut self) -> bool {
        self.cursor.skip_gap()
    }

    /// Stores a position under the subscriber's name.
    ///
    /// # Errors
    /// Fails without a name, or if the topic does not answer.
    pub fn commit(
        &self,
        position: TopicPosition,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<> {
        self.cursor.commit(position)
    }

    /// Takes the next message of the current page, unless its offset is beyond `end`.
    pub(crate) fn take(&mut self, end: u64) -> Result<Option<StoredDatum>, ReadError> {
        self.schemas.learn(std::mem::take(&mut self.cursor.layouts));
        let next = self.cursor.peek();
        let Some((run, payload)) = next.filter(|(run, _)| run.first.offset() <= end) else {
            return Ok(None);
        };
        let payload = payload.ok_or_else(|| ReadError::Unreadable {
            position: run.first,
            why: "it is malformed".into(),
        })?;
        let decoded = self.schemas.try_decode(run.layout, payload);
        let stored = StoredDatum {
            is_decoded: decoded.is_ok(),
            value: decoded.unwrap_or_else(|undecoded| undecoded),
            position: run.first,
            time_ms: run.time,
        };
        self.cursor.advance();
        Ok(Some(stored))
    }
}

impl fmt::Debug for DurableTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableTopic").finish_non_exhaustive()
    }
}

impl fmt::Debug for DurablePublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurablePublisher").finish_non_exhaustive()
    }
}

impl fmt::Debug for DurableSubscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableSubscriber")
            .field("position", &self.cursor.position)
            .finish_non_exhaustive()
    }
}
