//! Support code for macro expansions. Not part of the public API.
//!
//! Expansions contain no logic: they register a declaration and call the generic functions here.

pub mod checks;

use std::{
    any::{TypeId, type_name},
    fmt::Display,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

pub use inventory;
use mosaik_base::{
    compact::VecMap,
    schema::{Schema, SchemaError},
};
pub use mosaik_macros::restore_fields;
use mosaik_net::{
    declare::{KeyOf, topic_setters},
    discovery::Entry,
    tickets::TicketValidator,
};
use serde::de::DeserializeOwned;

#[cfg(feature = "groups")]
use crate::collections::layout_of;
#[cfg(feature = "groups")]
pub use crate::collections::{
    Connectable, DeclaredCollections, DeclaredStore, Entered, ListedStore, Replicated, Stored,
    builder_of_one, client_of_one, collection_client, listing_of, transaction_of, views_of,
};
#[cfg(feature = "groups")]
pub use crate::groups::{
    AnyKey, Application, AskError, Batch, BatchOfAtMostTwelve, DeclaredGroup, Here, Interface,
    OrderCheck, Previous, Reply, Unencodable, Unknown, number,
};
#[cfg(feature = "groups")]
pub use crate::groups::{LeadTask, Listing, PerCheck, Resources, TaskOutcome};
pub use mosaik_base::error_text::ErrorText;
pub use mosaik_net::declare::comparison::{AnyPair, Comparison, ListPair, Pair, compared};
pub use mosaik_net::declare::{
    Codec, Declared, GenericDecl, GroupDecl, Lag, Location, SchemaSource, Submission, TopicDecl,
    TopicOptions,
};
// For the gateway, which reads its options as a node reads its variables.
pub use crate::network::values::{PeerList, is_true, read_secret};
#[cfg(feature = "groups")]
pub use crate::network::{Joining, Nodes};
#[cfg(feature = "topics")]
pub use crate::topics::topic_group;
#[cfg(feature = "groups")]
pub use crate::{
    groups::layer::Layer,
    key::{is_key, key_of},
    outbox::declare as outbox,
};
pub use mosaik_base::schema::DeclaredSamples;
#[cfg(feature = "services")]
pub use mosaik_services::{Items, ListedService, ServiceListing};

/// Builds the topic declaration of `T`.
pub fn declaration<T: 'static>(
    name: &'static str,
    file: &'static str,
    line: u32,
    schema: SchemaSource,
    options: TopicOptions,
) -> TopicDecl {
    TopicDecl {
        name,
        type_name: type_name::<T>(),
        type_id: TypeId::of::<T>(),
        location: Location { file, line },
        schema,
        options,
    }
}

/// The declaration of the group whose state is `T`.
#[cfg(feature = "groups")]
pub fn group_declaration<T: 'static>(
    name: &'static str,
    file: &'static str,
    line: u32,
    schema: SchemaSource,
) -> GroupDecl {
    GroupDecl {
        name,
        type_name: type_name::<T>(),
        type_id: TypeId::of::<T>(),
        location: Location { file, line },
        schema,
    }
}

/// Asserts at compile time that `T` declares commands and queries.
#[cfg(feature = "groups")]
pub const fn application<T: Application>() {}

/// Traces the schema of `T`.
pub fn trace<T: DeserializeOwned>() -> Result<Schema, SchemaError> {
    Schema::trace::<T>()
}

/// Traces the schema of the message `T`, or falls back to JSON.
pub fn trace_message<T: DeserializeOwned + 'static>() -> Result<Schema, SchemaError> {
    Codec::Automatic.traced(mosaik_net::declare::traced::<T>)
}

/// The schema of a message with `codec = json`.
pub fn json_message() -> Result<Schema, SchemaError> {
    Ok(Schema::json(None))
}

/// Traces the schema of the collections of `D`.
#[cfg(feature = "groups")]
pub fn trace_store<D: Replicated>() -> Result<Schema, SchemaError> {
    layout_of::<D>()
}

/// The topic name of an instance of a generic declaration: `base` and the type's arguments, as in
/// `oracle.price<u64>`.
///
/// Each name is leaked once per type. The leak is bounded, because a binary has finitely many
/// types.
pub fn instance_name<T: 'static>(base: &'static str) -> &'static str {
    static NAMES: Mutex<VecMap<(&str, TypeId), &'static str>> = Mutex::new(VecMap::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.entry((base, TypeId::of::<T>())).or_insert_with(|| {
        let path = mosaik_net::declare::default_topic_name::<T>();
        let arguments = path.find('<').map_or("", |at| &path[at..]);
        format!("{base}{arguments}").leak()
    })
}

/// A builder for the options of a topic declaration.
#[derive(Debug)]
pub struct Options {
    options: TopicOptions,
}

impl Options {
    /// The defaults.
    pub const DEFAULT: Self = Self {
        options: TopicOptions::DEFAULT,
    };

    topic_setters!();

    /// Marks a topic with `retain`.
    pub fn durable(mut self) -> Self {
        self.options.is_durable = true;
        self
    }

    /// Sets [`TopicOptions::stall`].
    pub fn stall(mut self, millis: u64) -> Self {
        self.options.set_stall(Duration::from_millis(millis));
        self
    }

    /// Adds to [`TopicOptions::tickets`].
    pub fn ticket(mut self, validator: impl TicketValidator) -> Self {
        self.options.tickets.require(validator);
        self
    }

    /// Sets the field that `#[key]` marks.
    pub fn key<T: 'static, K: Display + 'static>(mut self, key: fn(&T) -> &K) -> Self {
        self.options.key = Some(KeyOf::new(key));
        self
    }

    /// Names the field that `#[key]` marks.
    pub fn key_field(mut self, name: &'static str) -> Self {
        if let Some(key) = &mut self.options.key {
            key.field = name;
        }
        self
    }

    /// Returns the finished options.
    pub fn build(self) -> TopicOptions {
        self.options
    }
}
