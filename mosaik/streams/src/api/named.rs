//! Topics whose names and options are known only at run time.

use std::{any::TypeId, fmt::Display, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{error_text::ErrorText, schema::samples_setter};
use mosaik_net::{
    declare::{self, Codec, KeyOf, Lag, TopicOptions, topic_setters},
    discovery::Entry,
    tickets::TicketValidator,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    builder::{ConsumerBuilder, ProducerBuilder},
    consumer::Consumer,
    producer::Producer,
    streams::Streams,
};
use crate::topic::Topic;

/// The longest `stall`: ten years. A deadline must not overflow.
const MAX_STALL: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

impl Streams {
    /// Returns a handle to the topic `name`, with messages of type `T`.
    ///
    /// Use this if the name or an option is known only at run time. Otherwise declare the topic, and use `Topic`.
    pub fn topic<T>(&self, name: impl Into<String>) -> NamedTopic<T> {
        NamedTopic {
            streams: self.clone(),
            name: name.into(),
            options: TopicOptions::DEFAULT,
            stated: None,
            marker: PhantomData,
        }
    }
}

/// A topic selected by name. Returned by [`Streams::topic`].
///
/// The options start at their defaults. Of a declaration on `T`, only `#[key]` and `codec` apply. The
/// producers of a topic on one node have the options of the first.
///
/// Set the options with methods, as in `topic.key(|price| &price.0).history(1).produce()`.
#[derive(Debug)]
pub struct NamedTopic<T> {
    streams: Streams,
    name: String,
    options: TopicOptions,
    stated: Option<String>,
    marker: PhantomData<fn() -> T>,
}

impl<T> NamedTopic<T> {
    topic_setters!();
    samples_setter!(#[must_use]);

    /// Sets [`TopicOptions::stall`].
    #[must_use]
    pub fn stall(mut self, limit: Duration) -> Self {
        self.options.set_stall(limit.min(MAX_STALL));
        self
    }

    /// Adds to [`TopicOptions::tickets`].
    #[must_use]
    pub fn ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.tickets.require(validator);
        self
    }

    /// Selects the key of a message, as `#[key]` does.
    #[must_use]
    pub fn key<K: Display + ?Sized + 'static>(mut self, key: fn(&T) -> &K) -> Self
    where
        T: 'static,
    {
        self.options.key = Some(KeyOf::new(key));
        self
    }

    /// States a version in place of the traced schema, as `schema = "…"` does.
    #[must_use]
    pub fn schema(mut self, version: impl Into<String>) -> Self {
        self.stated = Some(version.into());
        self
    }
}

impl NamedTopic<Bytes> {
    /// Creates a consumer that returns messages of any type as raw postcard bytes, without a schema
    /// check. Use [`Streams::describe`] to get the schema.
    pub fn consume_raw(&self) -> Consumer<Bytes> {
        self.raw_builder().build_raw()
    }

    #[doc(hidden)]
    pub fn raw_builder(&self) -> ConsumerBuilder<Bytes> {
        self.streams.builder_of(Ok(Topic {
            options: self.options.clone(),
            ..Topic::raw(&self.name)
        }))
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> NamedTopic<T> {
    /// Creates a producer of this topic. If the name and the options are constants, prefer
    /// `Topic::producer`.
    pub fn produce(&self) -> Producer<T> {
        self.producer_builder().build()
    }

    /// Returns a builder for a producer with a [fencing token](ProducerBuilder::fence). Otherwise use
    /// [`produce`](Self::produce).
    pub fn producer_builder(&self) -> ProducerBuilder<T> {
        self.streams.producer_of(self.resolved())
    }

    /// Creates a consumer of this topic with default options. If the name and the options are constants, prefer
    /// `Topic::consumer`.
    pub fn consume(&self) -> Consumer<T> {
        self.consumer_builder().build()
    }

    /// Returns a builder for a consumer with custom options.
    pub fn consumer_builder(&self) -> ConsumerBuilder<T> {
        self.streams
            .builder_of(self.resolved().map(Topic::with_type::<T>))
    }

    fn resolved(&self) -> Result<Topic, ErrorText> {
        let mut options = self.options.clone();
        if let Some(declared) = declare::topic_of_type(TypeId::of::<T>()) {
            options.key = options.key.or_else(|| declared.options.key.clone());
            if options.codec == Codec::Automatic {
                options.codec = declared.options.codec;
            }
        }
        let topic = match &self.stated {
            Some(version) => Topic::stated::<T>(&self.name, version, options.codec)?,
            None => Topic::undeclared::<T>(&self.name, options.codec)?,
        };
        Ok(Topic { options, ..topic })
    }
}
