//! Topic and group declarations: name, location, schema source and options.

use std::{any::TypeId, fmt, sync::Mutex, time::Duration};

use mosaik_base::{
    compact::VecMap,
    rt::lock,
    schema::{Schema, SchemaError},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    codec::Codec,
    once::checked,
    rules::{KeyOf, Predicates},
};
use crate::tickets::RequiredTickets;

/// A type with a `#[mosaik::stream]` declaration.
pub trait Declared: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Returns the topic declaration of this type.
    fn declaration() -> TopicDecl;
}

/// One declared topic.
#[derive(Clone, Debug)]
pub struct TopicDecl {
    /// The name on the wire, by default `<package name>/<type name>`.
    pub name: &'static str,
    /// The name of the Rust type, for display.
    pub type_name: &'static str,
    /// The Rust type, for look-up by type.
    pub type_id: TypeId,
    /// The source location of the declaration.
    pub location: Location,
    /// How the type's schema is found.
    pub schema: SchemaSource,
    /// The options set in the declaration.
    pub options: TopicOptions,
}

impl TopicDecl {
    /// The schema of the declared type `T`, in the codec that its messages travel in.
    #[doc(hidden)]
    pub fn schema_of<T: DeserializeOwned + 'static>(
        &self,
        name: &str,
    ) -> Result<Schema, SchemaError> {
        match self.schema {
            SchemaSource::Traced(trace) => self.options.codec.traced(trace),
            SchemaSource::Stated(version) => self.options.codec.stated(name, version, checked::<T>),
        }
    }
}

/// How the schema of a declared type is found.
#[derive(Clone, Copy)]
pub enum SchemaSource {
    /// Traced through the type's `Deserialize`, nested types included.
    Traced(fn() -> Result<Schema, SchemaError>),
    /// Stated by the author as `schema = "…"`, for types that cannot be traced.
    Stated(&'static str),
}

impl SchemaSource {
    /// Traces or derives the schema.
    ///
    /// # Errors
    /// Fails if the type cannot be traced. The error explains the fix.
    pub fn resolve(&self, name: &str) -> Result<Schema, SchemaError> {
        match self {
            Self::Traced(trace) => trace(),
            Self::Stated(version) => Ok(Schema::stated(name, version)),
        }
    }
}

impl fmt::Debug for SchemaSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Traced(_) => f.write_str("Traced"),
            Self::Stated(version) => f.debug_tuple("Stated").field(version).finish(),
        }
    }
}

/// A place in source code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The file, as the compiler saw it.
    pub file: &'static str,
    /// The line number, starting at one.
    pub line: u32,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// The policy for when the slowest consumer fills the buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lag {
    /// The producer's `send` waits, so no message is lost in transit. It waits for a connected consumer
    /// without a limit, unless the topic declares [`stall`](TopicOptions::stall).
    #[default]
    Block,
    /// The slowest consumer skips its oldest messages, and is notified of their number.
    DropOldest,
    /// The slowest consumer is disconnected at once. It returns to the newest messages when it reads
    /// again, and is notified of the number that it missed.
    Disconnect,
}

/// The options of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicOptions {
    /// Messages buffered for the slowest consumer. Default 16,384, at least 1.
    pub capacity: usize,
    /// Bytes buffered for the slowest consumer. Default 4 MiB; one message always fits.
    pub capacity_bytes: usize,
    /// The policy for a full buffer. Default [`Lag::Block`].
    pub lag: Lag,
    /// How long a producer waits for a consumer that has lost its connection. Default 5 s.
    ///
    /// If a topic declares this option, a connected consumer that blocks the producer and reads nothing for
    /// this long is disconnected too, and misses messages.
    pub stall: Duration,
    /// Whether the topic declares `stall`.
    #[doc(hidden)]
    pub has_stall: bool,
    /// The maximum number of concurrent consumers per producer. Default 4,096.
    pub max_consumers: usize,
    /// Consumers needed before a producer is online. Default 1; with 0 it is online at once.
    pub online_when: usize,
    /// The tickets that producers and consumers require of each other. Default: none. Tickets are
    /// not checked within one node.
    pub tickets: RequiredTickets,
    /// The number of past messages that a new consumer receives, per key if the topic has keys. Default 0.
    pub history: usize,
    /// Memory for the history of all keys, in bytes. Beyond it the oldest messages go. Default 16 MiB.
    pub history_bytes: usize,
    /// Memory of each share for the jobs of failing keys, in bytes. Each job counts 256 bytes more than its size.
    /// Beyond this reserve, such jobs take capacity from other keys. Default 64 MiB.
    pub reserve_bytes: usize,
    /// The encoding of the messages. Default [`Codec::Automatic`].
    pub codec: Codec,
    /// The predicates that a producer applies to its consumers.
    #[doc(hidden)]
    pub producer_requires: Predicates,
    /// The predicates that a consumer applies to its producers.
    #[doc(hidden)]
    pub consumer_requires: Predicates,
    #[doc(hidden)]
    pub key: Option<KeyOf>,
    /// Whether the topic has `retain`.
    #[doc(hidden)]
    pub is_durable: bool,
}

impl TopicOptions {
    /// The default options, usable in constants.
    pub const DEFAULT: Self = Self {
        capacity: 16_384,
        capacity_bytes: 4 * 1024 * 1024,
        lag: Lag::Block,
        stall: Duration::from_secs(5),
        has_stall: false,
        max_consumers: 4096,
        online_when: 1,
        tickets: RequiredTickets::new(),
        history: 0,
        history_bytes: 16 * 1024 * 1024,
        reserve_bytes: 64 * 1024 * 1024,
        codec: Codec::Automatic,
        producer_requires: Predicates::NONE,
        consumer_requires: Predicates::NONE,
        key: None,
        is_durable: false,
    };

    #[doc(hidden)]
    pub fn set_stall(&mut self, limit: Duration) {
        self.stall = limit;
        self.has_stall = true;
    }

    /// Whether the options let a slow consumer miss messages. If not, no connected consumer is cut, and a gap is an error.
    #[doc(hidden)]
    pub fn allows_gaps(&self) -> bool {
        self.lag != Lag::Block || self.has_stall
    }
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Generates the setters that the attribute and a named topic share, for a type with an `options` field.
///
/// The caller imports `Arc`, `Entry`, `Lag` and `TopicOptions`.
#[doc(hidden)]
#[macro_export]
macro_rules! __topic_setters {
    () => {
        /// Sets [`TopicOptions::capacity`].
        #[must_use]
        pub fn capacity(mut self, datums: usize) -> Self {
            self.options.capacity = datums;
            self
        }

        /// Sets [`TopicOptions::capacity_bytes`].
        #[must_use]
        pub fn capacity_bytes(mut self, bytes: usize) -> Self {
            self.options.capacity_bytes = bytes;
            self
        }

        /// Sets [`TopicOptions::max_consumers`].
        #[must_use]
        pub fn max_consumers(mut self, consumers: usize) -> Self {
            self.options.max_consumers = consumers;
            self
        }

        /// Sets [`TopicOptions::online_when`].
        #[must_use]
        pub fn online_when(mut self, consumers: usize) -> Self {
            self.options.online_when = consumers;
            self
        }

        /// Sets [`TopicOptions::lag`].
        #[must_use]
        pub fn lag(mut self, policy: Lag) -> Self {
            self.options.lag = policy;
            self
        }

        /// Sets [`TopicOptions::codec`].
        #[must_use]
        pub fn codec(mut self, codec: $crate::declare::Codec) -> Self {
            self.options.codec = codec;
            self
        }

        /// Sets [`TopicOptions::history`].
        #[must_use]
        pub fn history(mut self, datums: usize) -> Self {
            self.options.history = datums;
            self
        }

        /// Sets [`TopicOptions::history_bytes`].
        #[must_use]
        pub fn history_bytes(mut self, bytes: usize) -> Self {
            self.options.history_bytes = bytes;
            self
        }

        /// Sets [`TopicOptions::reserve_bytes`].
        #[must_use]
        pub fn reserve_bytes(mut self, bytes: usize) -> Self {
            self.options.reserve_bytes = bytes;
            self
        }

        /// Adds a predicate that producers and consumers apply to each other, unless they share a node.
        #[must_use]
        pub fn require(
            mut self,
            predicate: impl Fn(&Entry) -> bool + Send + Sync + 'static,
        ) -> Self {
            let predicate = Arc::new(predicate);
            self.options.producer_requires.add(predicate.clone());
            self.options.consumer_requires.add(predicate);
            self
        }

        /// Adds a predicate that a producer applies to its consumers.
        #[must_use]
        pub fn producer_require(
            mut self,
            predicate: impl Fn(&Entry) -> bool + Send + Sync + 'static,
        ) -> Self {
            self.options.producer_requires.add(Arc::new(predicate));
            self
        }

        /// Adds a predicate that a consumer applies to its producers.
        #[must_use]
        pub fn consumer_require(
            mut self,
            predicate: impl Fn(&Entry) -> bool + Send + Sync + 'static,
        ) -> Self {
            self.options.consumer_requires.add(Arc::new(predicate));
            self
        }
    };
}
pub use __topic_setters as topic_setters;

/// One declared group.
#[derive(Clone, Debug)]
pub struct GroupDecl {
    /// The name on the wire, by default `<package name>/<type name>`.
    pub name: &'static str,
    /// The name of the state type, for display.
    pub type_name: &'static str,
    /// The Rust type of its state, for look-up by type.
    pub type_id: TypeId,
    /// The source location of the declaration.
    pub location: Location,
    /// How the schema of its state is found.
    pub schema: SchemaSource,
}

/// A topic, group or store that a binary declares.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Declaration {
    /// A topic, by `#[mosaik::stream]`.
    Topic(TopicDecl),
    /// A group, by `#[mosaik::group]`.
    Group(GroupDecl),
    /// A store of collections, by `#[mosaik::replicated]`; the state of its group is the struct.
    Store(GroupDecl),
}

impl Declaration {
    /// `topic`, `group` or `store`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Topic(_) => "topic",
            Self::Group(_) => "group",
            Self::Store(_) => "store",
        }
    }

    /// The name on the wire.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Topic(topic) => topic.name,
            Self::Group(group) | Self::Store(group) => group.name,
        }
    }

    /// The name of the Rust type, for display.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Topic(topic) => topic.type_name,
            Self::Group(group) | Self::Store(group) => group.type_name,
        }
    }

    /// The id of the declared Rust type.
    pub fn type_id(&self) -> TypeId {
        match self {
            Self::Topic(topic) => topic.type_id,
            Self::Group(group) | Self::Store(group) => group.type_id,
        }
    }

    /// The source location of the declaration.
    pub fn location(&self) -> Location {
        match self {
            Self::Topic(topic) => topic.location,
            Self::Group(group) | Self::Store(group) => group.location,
        }
    }

    /// How the schema of its data, or of its state, is found.
    pub fn schema(&self) -> SchemaSource {
        match self {
            Self::Topic(topic) => topic.schema,
            Self::Group(group) | Self::Store(group) => group.schema,
        }
    }
}

/// A generic declaration. It is registered only so that lookups of its instances by type can be
/// rejected.
#[derive(Clone, Copy, Debug)]
pub struct GenericDecl {
    /// Returns the [`std::any::type_name`] of a `Marker` type, nested in two `const _: () = {…};`
    /// blocks next to the declared type. Unlike `module_path!()`, this name includes the enclosing
    /// function.
    pub marker: fn() -> &'static str,
    /// The type's own name.
    pub ident: &'static str,
    /// The source location of the declaration.
    pub location: Location,
}

impl GenericDecl {
    /// Whether the type called `type_name` is an instance of this declaration.
    ///
    /// Types with the same name in two blocks of a function share a path. An instance of either
    /// type matches both declarations.
    pub(super) fn has_instance(&self, type_name: &str) -> bool {
        let arguments = (self.marker)()
            .strip_suffix("_::_::Marker")
            .and_then(|scope| type_name.strip_prefix(scope))
            .and_then(|rest| rest.strip_prefix(self.ident));
        arguments.is_some_and(|arguments| arguments.starts_with('<'))
    }
}

/// The topic name of a type that declares none: its Rust type name.
pub fn default_topic_name<T: ?Sized>() -> &'static str {
    as_released(std::any::type_name::<T>())
}

/// Spells the library's own types in a type name with their paths in version 0.1.1, so that the topic keeps its name.
fn as_released(name: &'static str) -> &'static str {
    // The first match counts.
    const MOVED: [(&str, &str); 10] = [
        ("mosaik_base::schema::", "mosaik::declare::schema::"),
        ("mosaik_base::", "mosaik::"),
        ("mosaik_net::", "mosaik::"),
        (
            "mosaik_streams::api::position::",
            "mosaik::streams::position::",
        ),
        ("mosaik_streams::", "mosaik::streams::"),
        ("mosaik_services::", "mosaik::services::"),
        (
            "mosaik_groups::common::version::",
            "mosaik::groups::api::group::",
        ),
        ("mosaik_groups::common::", "mosaik::groups::api::"),
        (
            "mosaik_groups::snapshot::export_file::",
            "mosaik::groups::admin::file::",
        ),
        ("mosaik_groups::", "mosaik::groups::"),
    ];
    static NAMES: Mutex<VecMap<&str, &str>> = Mutex::new(VecMap::new());
    if !MOVED.iter().any(|(now, _)| name.contains(now)) {
        return name;
    }
    let respell = |path: &str| {
        let moved = |(now, then)| Some(format!("{then}{}", path.strip_prefix(now)?));
        MOVED.into_iter().find_map(moved).unwrap_or(path.into())
    };
    let paths = name.split_inclusive(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    let released = || &*paths.map(respell).collect::<String>().leak();
    lock(&NAMES).entry(name).or_insert_with(released)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_types_keep_their_paths() {
        let foreign = "Vec<(my_mosaik_base::schema::A, app::mosaik_base::schema::B)>";
        assert_eq!(as_released(foreign), foreign);
    }
}
