//! A topic's name, schema and options.

use std::any::TypeId;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::TopicId,
    schema::{
        Fingerprint, Lengths, Origin, Plan, Readable, Schema,
        leaf::{self, Outline},
    },
    wire,
};
use mosaik_net::{
    declare::{self, AnyMessage, Codec, TopicDecl, TopicOptions, checked, traced},
    discovery::{Entry, MAX_LISTED},
};
use serde::{Serialize, de::DeserializeOwned};

use super::proto::fence::Fence;

/// A topic as this node sees it.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) name: String,
    /// `None` disables the schema check.
    pub(crate) schema: Option<Schema>,
    /// `None` for a topic without a type.
    pub(crate) resolve: Option<Resolve>,
    pub(crate) decode: Option<DecodeAny>,
    /// The type, for the check of a message that was made without it.
    pub(crate) origin: Option<Origin>,
    pub(crate) options: TopicOptions,
    /// The fencing token of a producer.
    pub(crate) fence: Option<u64>,
    /// The [issuer](Fence::issuer) of that token.
    pub(crate) issuer: Option<u64>,
}

/// [`Schema::resolve`] for the topic's type.
type Resolve = fn(&Schema, &Schema) -> Result<Plan, ErrorText>;
/// Takes a message, and whether it is JSON.
pub(crate) type DecodeAny = fn(&[u8], bool) -> AnyMessage;

fn decode_any<T: DeserializeOwned + 'static>(bytes: &[u8], is_json: bool) -> AnyMessage {
    match decode_own::<T>(bytes, is_json) {
        Ok(message) => Ok(Box::new(message)),
        Err(error) => Err(error),
    }
}

/// Decodes a message that has this node's schema.
pub(crate) fn decode_own<T: DeserializeOwned>(bytes: &[u8], is_json: bool) -> Result<T, ErrorText> {
    if is_json {
        return leaf::read_message(bytes);
    }
    match wire::decode(bytes) {
        Ok(message) => Ok(message),
        Err(error) => Err(ErrorText::of(error)),
    }
}

impl Topic {
    /// The topic that `T` declares, or else a topic named after `T` with default options.
    ///
    /// # Errors
    /// Returns the reason if handles of `T` must be refused.
    pub(crate) fn of_type<T: DeserializeOwned + 'static>() -> Result<Self, ErrorText> {
        if let Some(decl) = declare::topic_of_type(TypeId::of::<T>()) {
            return Self::of_decl::<T>(decl);
        }
        let type_name = std::any::type_name::<T>();
        if let Some(origin) = declare::generic_origin(type_name) {
            let arguments = type_name.split_once('<').map_or("", |(_, rest)| rest);
            return Err(error_text!(
                "`{ident}` at {place} is generic, and its instances cannot be found by type: use \
                 `{ident}::<{arguments}::producer(&network)` or `::consumer(&network)`",
                ident = origin.ident,
                place = origin.location,
            ));
        }
        Self::undeclared::<T>(declare::default_topic_name::<T>(), Codec::Automatic)
    }

    /// A topic of any name for messages of type `T`.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced. Without a schema, a consumer with other fields would read wrong values.
    pub(crate) fn undeclared<T: DeserializeOwned + 'static>(
        name: &str,
        codec: Codec,
    ) -> Result<Self, ErrorText> {
        let schema = match (codec, traced::<T>()) {
            (Codec::Automatic, Ok(schema)) => schema,
            (Codec::Automatic, Err(error)) if !error.forbids_carrying() => {
                return Err(error_text!(
                    "{error}; for a type without a declaration, call `samples` or `schema` on `streams().topic(name)`"
                ));
            }
            _ => Schema::json(None),
        };
        Ok(Self {
            id: TopicId::from_name(name),
            name: name.into(),
            schema: Some(schema),
            resolve: Some(Schema::resolve::<T>),
            decode: Some(decode_any::<T>),
            origin: Some(Readable::of::<T>().into()),
            options: TopicOptions::default(),
            fence: None,
            issuer: None,
        })
    }

    /// A topic of any name whose schema is stated as `version`.
    pub(crate) fn stated<T: DeserializeOwned + 'static>(
        name: &str,
        version: &str,
        codec: Codec,
    ) -> Result<Self, ErrorText> {
        let schema = codec.stated(name, version, checked::<T>);
        Ok(Self {
            schema: Some(schema.map_err(ErrorText::of)?),
            ..Self::raw(name)
        })
    }

    /// A topic without a schema, whose messages are not decoded.
    pub(crate) fn raw(name: &str) -> Self {
        Self {
            id: TopicId::from_name(name),
            name: name.into(),
            schema: None,
            resolve: None,
            decode: None,
            origin: None,
            options: TopicOptions::default(),
            fence: None,
            issuer: None,
        }
    }

    /// The topic that type `T` declares.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced or the wire format does not support it.
    pub(crate) fn of_decl<T: DeserializeOwned + 'static>(
        decl: &TopicDecl,
    ) -> Result<Self, ErrorText> {
        if decl.options.is_durable {
            let name = decl.type_name;
            return Err(error_text!(
                "`{name}` is a durable topic: use `{name}::producer(&network)` or `::consumer(&network)`"
            ));
        }
        let refused = |error| format!("`{}` at {}: {error}", decl.type_name, decl.location);
        let schema = decl.schema_of::<T>(decl.name).map_err(refused)?;
        Ok(Self {
            id: TopicId::from_name(decl.name),
            name: decl.name.into(),
            schema: Some(schema),
            resolve: Some(Schema::resolve::<T>),
            decode: Some(decode_any::<T>),
            origin: Some(Readable::of::<T>().into()),
            options: decl.options.clone(),
            fence: None,
            issuer: None,
        })
    }

    /// Lets a description find the defaults and the primary names of the type, and a check look inside JSON.
    pub(crate) fn with_type<T: Serialize + DeserializeOwned + 'static>(self) -> Self {
        self.with_origin(Origin::of::<T>(), leaf::rewrite::<T>)
    }

    fn with_origin(mut self, origin: Origin, rewrite: leaf::Rewrite) -> Self {
        self.schema = self
            .schema
            .map(|schema| schema.with_origin(origin).with_rewrite(rewrite));
        self
    }

    /// The placeholder topic of a refused handle.
    pub(crate) fn refused<T: 'static>() -> Self {
        Self::raw(std::any::type_name::<T>())
    }

    /// Whether the schema was stated explicitly instead of traced.
    pub(crate) fn is_stated(&self) -> bool {
        self.schema.as_ref().is_some_and(Schema::is_stated)
    }

    /// Whether the messages travel as JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.schema.as_ref().is_some_and(Schema::is_json)
    }

    /// Whether the messages are not decoded.
    pub(crate) fn is_raw(&self) -> bool {
        self.schema.is_none() && self.decode.is_none()
    }

    /// The schema with which a consumer subscribes, unless it reads the producer's schema by name.
    pub(crate) fn consumed_schema(&self) -> Option<Schema> {
        match &self.schema {
            Some(schema) => Some(schema.with_aliases()),
            None => self.is_raw().then(Schema::any_bytes),
        }
    }

    /// The fingerprint to announce, which includes the names of aliased members.
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        let schema = self.schema.as_ref()?;
        Some(schema.with_aliases().fingerprint())
    }

    /// The producer's token with its issuer. A producer without a token has token 0.
    pub(crate) fn own_fence(&self) -> Fence {
        Fence {
            token: self.fence.unwrap_or(0),
            issuer: self.issuer,
        }
    }

    /// The token with which a peer produces the topic.
    pub(super) fn fence_of(&self, producer: &Entry) -> Option<Fence> {
        Some(Fence {
            token: producer.fence(&self.name)?,
            issuer: producer.issuer(&self.name),
        })
    }

    /// The reason for refusing a producer whose token has another issuer than that of a live producer.
    pub(super) fn conflict(&self) -> String {
        format!(
            "a task of another group or lock produces `{}`, and their fencing tokens can't be compared: give each \
             its own topic, or let all of them use a plain producer, which is not fenced",
            self.name
        )
    }

    /// Checks that another producer on this node can share or replace this producer's buffer.
    pub(crate) fn admits_producer(&self, other: &Self) -> Result<(), ErrorText> {
        self.compare(other.schema.as_ref())?;
        let name = &self.name;
        if self.options.key != other.options.key {
            return Err(error_text!(
                "only one of this node's producers of `{name}` has a key"
            ));
        }
        if self.own_fence().conflicts_with(other.own_fence()) {
            return Err(self.conflict().into());
        }
        match self.fence {
            Some(token) if other.fence < self.fence => Err(error_text!(
                "this node produces `{name}` with the greater fencing token {token}"
            )),
            _ if other.options != self.options
                && other.options != TopicOptions::DEFAULT
                && other.fence == self.fence =>
            {
                tracing::warn!(
                    topic = name,
                    "this node produces the topic with other options, which stay in force"
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Compares the producer's schema with a consumer's schema. Succeeds if either is missing.
    ///
    /// # Errors
    /// Returns a description of the difference.
    pub(crate) fn compare(&self, consumers: Option<&Schema>) -> Result<(), ErrorText> {
        let (mine, other) = match (&self.schema, consumers) {
            (_, Some(other)) if other.is_any_bytes() => return Ok(()),
            (Some(mine), Some(other)) => (mine, other),
            _ => return Ok(()),
        };
        self.compare_lengths(other.lengths())?;
        self.refusal(mine.with_aliases().difference(&other.with_aliases()))
    }

    /// Like `compare`, for the fixed lengths of a consumer's own type.
    pub(crate) fn compare_lengths(&self, consumers: Option<&Lengths>) -> Result<(), ErrorText> {
        let both = self.lengths().zip(consumers);
        self.refusal(both.and_then(|(mine, other)| mine.difference(other)))
    }

    /// Like `compare`, for the content of messages that travel as JSON. Fails only if the consumer can read no message.
    pub(crate) fn compare_outline(&self, consumers: Option<&Outline>) -> Result<(), ErrorText> {
        let both = self.outline().zip(consumers);
        self.refusal(
            both.and_then(|(mine, other)| mine.check_reader(other).err().map(String::from)),
        )
    }

    /// The outline of the type, if its messages travel as JSON.
    pub(crate) fn outline(&self) -> Option<&Outline> {
        self.schema.as_ref()?.outline()
    }

    pub(crate) fn lengths(&self) -> Option<&Lengths> {
        self.schema.as_ref()?.lengths()
    }

    fn refusal(&self, difference: Option<String>) -> Result<(), ErrorText> {
        match difference {
            None => Ok(()),
            Some(difference) => Err(error_text!(
                "producer (here) and consumer (there) declare topic `{}` differently: {difference}",
                self.name
            )),
        }
    }

    /// Whether a producer's entry has the tickets and meets the predicates that consumers require.
    /// Returns `None` while a ticket is being verified. No change of the catalog announces the verdict.
    pub(super) fn may_consume_from(&self, producer: &Entry) -> Option<bool> {
        match self.options.tickets.check_now(producer) {
            Ok(_) => Some(self.options.consumer_requires.hold(producer)),
            Err(denial) => (!denial.is_pending).then_some(false),
        }
    }
}

/// Maximum number of produced topics per node, and of announced consumed topics: 15,360. This
/// leaves room to announce about 2,000 groups.
pub(crate) const MAX_TOPICS: usize = MAX_LISTED / 32 * 15;
/// Longest name of a topic, in bytes.
const MAX_NAME: usize = 256;

/// Checks that the topic name can be announced.
pub fn check_name(name: &str) -> Result<(), ErrorText> {
    let len = name.len();
    if len > MAX_NAME {
        return Err(error_text!(
            "the topic's name has {len} bytes, and at most {MAX_NAME} can be announced"
        ));
    }
    if name.is_empty() {
        return Err("the topic's name is empty".into());
    }
    if name.chars().any(char::is_control) {
        return Err("the topic's name holds control characters".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Order {
        #[serde(alias = "px")]
        price: u64,
        size: u64,
    }

    mod plain {
        #[derive(serde::Deserialize)]
        #[expect(dead_code, reason = "only traced")]
        pub(super) struct Order {
            price: u64,
            size: u64,
        }
    }

    mod swapped {
        #[derive(serde::Deserialize)]
        #[expect(dead_code, reason = "only traced")]
        pub(super) struct Order {
            size: u64,
            #[serde(alias = "px")]
            price: u64,
        }
    }

    fn topic<T: DeserializeOwned + 'static>() -> Topic {
        Topic::undeclared::<T>("orders", Codec::Automatic).unwrap()
    }

    #[test]
    fn topics_with_aliases_are_compared_by_names() {
        let producer = topic::<Order>();
        let check = |consumer: Topic, differs: bool| {
            // Check both the local schema and its wire encoding.
            let received = consumer.consumed_schema();
            let received = received.map(|schema| Schema::decode(&schema.encode()).unwrap());
            for schema in [consumer.schema, received] {
                let compared = producer.compare(schema.as_ref());
                assert_eq!(compared.is_err(), differs, "{compared:?}");
            }
        };
        check(topic::<Order>(), false);
        check(topic::<plain::Order>(), false);
        check(topic::<swapped::Order>(), true);
    }
}
