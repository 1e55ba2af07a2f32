//! Collects and encodes the schemas of a program.

use std::{any::TypeId, sync::Arc};

use mosaik_base::{
    compact::VecMap,
    id::{TOPIC_PREFIX, keyed},
    schema::{FullSchema, Schema, SchemaError, leaf},
    wire,
};
use mosaik_net::declare::{self, Declaration, Place, TopicDecl};
use mosaik_services::ServiceListing;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::saved::{
    self, SERVICE_PREFIX, SavedGroup, SavedLimits, SavedMember, SavedOutlines, SavedService,
    SavedTopic,
};
use crate::{
    groups::{GroupTypes, Listing},
    network::Network,
};

/// The start of the encoding, with its format number.
const MAGIC: &[u8] = b"mosaik-schemas-1";

/// The names, types and options of a program's groups, stores, topics and services.
///
/// Save [`encode`](Self::encode) with each release. [`diff`](Self::diff) and `mosaik schema diff`
/// then say whether the next release can be deployed node by node.
///
/// A unit test needs no node: begin with `default()`, and add each declaration with [`with_group`](Self::with_group) and
/// its siblings. If builders set names or options at run time, begin with [`of`](Self::of). The options of that node's
/// members then take precedence over the declared options.
///
/// Of a ticket, only the class is saved. Of a key, only 16 bits are saved, from the hash that members announce to their peers.
#[doc(alias("schema evolution", "schema migration"))]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProgramSchemas {
    pub(super) groups: VecMap<String, GroupTypes>,
    pub(super) topics: VecMap<String, Arc<FullSchema>>,
}

impl ProgramSchemas {
    /// Collects the groups and stores that `network` has opened. They need not be online.
    ///
    /// A client has only its types listed. For a keyed group, first call `get` with any key.
    pub fn of(network: &Network) -> Self {
        let mut schemas = Self::default();
        for listing in network.groups().listings() {
            schemas.add_group(listing);
        }
        schemas
    }

    pub(crate) fn add_group(&mut self, mut group: Listing) {
        let given = group.options.as_ref();
        let given = given.map(|options| SavedMember::of(&group.name, options, group.has_data_dir));
        let listed = self.groups.get(&group.name).and_then(GroupTypes::state);
        let member = match saved::read::<SavedGroup>(listed) {
            // A builder may have set options that the declaration lacks.
            Ok(Some(listed)) => listed.member.or(given),
            Ok(None) | Err(_) => given,
        };
        let options = SavedGroup {
            is_key: group.is_placed,
            member,
        };
        if let Some(state) = group.types.state_mut() {
            saved::attach(state, &options);
        }
        // The groups of durable topics and the directories have only the library's types.
        if !group.name.starts_with(TOPIC_PREFIX)
            && keyed::family_of_directory(&group.name).is_none()
        {
            group.types.record_values();
        }
        self.groups.insert(group.name, group.types);
    }

    /// Adds a topic.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced and states no schema.
    pub fn with_topic<T: Serialize + DeserializeOwned + 'static>(
        self,
        name: &str,
    ) -> Result<Self, SchemaError> {
        self.with_message::<T>(name, declare::topic_of_type(TypeId::of::<T>()), None)
    }

    pub(crate) fn with_message<T: Serialize + DeserializeOwned + 'static>(
        mut self,
        name: &str,
        declared: Option<&TopicDecl>,
        limits: Option<SavedLimits>,
    ) -> Result<Self, SchemaError> {
        let schema = match declared {
            Some(declared) => declared.schema_of::<T>(name)?,
            None => match declare::traced::<T>() {
                // The handles of such a type have no schema, and do not fall back.
                Err(error) if !error.forbids_carrying() => return Err(error),
                traced => Schema::or_json(traced)?,
            },
        };
        let schema = schema.with_rewrite(leaf::rewrite::<T>);
        let (_, rules) = Schema::trace_written::<T>(schema.is_stated());
        let message = FullSchema::of::<T>(&schema, &rules);
        self.add_topic(name, message, declared, limits);
        Ok(self)
    }

    fn add_topic(
        &mut self,
        name: &str,
        mut message: FullSchema,
        declared: Option<&TopicDecl>,
        limits: Option<SavedLimits>,
    ) {
        let options = declared.map(|declared| declared.options.clone());
        let options = SavedTopic::of(&options.unwrap_or_default(), limits);
        message.record_values();
        let mut outlines = SavedOutlines::default();
        outlines.add(Place::Datum, &message.schema);
        saved::attach(&mut message, &(options, outlines));
        self.topics.insert(name.into(), Arc::new(message));
    }

    pub(crate) fn add_service(&mut self, service: ServiceListing) -> Result<(), SchemaError> {
        let methods = service.methods?;
        let mut carrier = FullSchema::bare(&Schema::stated(service.name, "service"));
        let mut outlines = SavedOutlines::default();
        for (name, types) in &methods {
            outlines.add(Place::Takes(name.clone()), &types.request.schema);
            outlines.add(Place::Returns(name.clone()), &types.answer.schema);
        }
        saved::attach(&mut carrier, &(SavedService { methods }, outlines));
        let name = format!("{SERVICE_PREFIX}{}", service.name);
        self.topics.insert(name, Arc::new(carrier));
        Ok(())
    }

    /// The groups, stores and topics that this binary declares, and this list lacks. A test can assert that there are none.
    ///
    /// A durable topic counts as listed only with its group, which has most of its options.
    pub fn unlisted(&self) -> Vec<&'static str> {
        let is_listed = |declared: &Declaration| match declared {
            Declaration::Topic(topic) => {
                let group = format!("{TOPIC_PREFIX}{}", topic.name);
                self.topics.contains_key(topic.name)
                    && (!topic.options.is_durable || self.groups.contains_key(&group))
            }
            Declaration::Group(group) | Declaration::Store(group) => {
                self.groups.contains_key(group.name)
                    || self.any_key(group.name).is_some()
                    || declare::is_previous_type(group.type_id)
            }
            _ => false,
        };
        let mut unlisted = declare::declarations();
        unlisted.retain(|declared| !is_listed(declared));
        unlisted.dedup_by_key(|declared| declared.name());
        unlisted.iter().map(Declaration::name).collect()
    }

    /// The types that all keys of a keyed group have. A node that has opened no key does not list them.
    pub(super) fn any_key(&self, family: &str) -> Option<&GroupTypes> {
        let mut groups = self.groups.iter();
        let found = groups.find(|(name, _)| self.family_of(name) == Some(family));
        found.map(|(_, types)| types)
    }

    /// The keyed group of which `group` is a key.
    pub(super) fn family_of<'a>(&self, group: &'a str) -> Option<&'a str> {
        let (family, _) = keyed::split(group)?;
        let is_key = match saved::read::<SavedGroup>(self.groups.get(group)?.state()) {
            Ok(Some(options)) => options.is_key,
            Ok(None) => self.groups.contains_key(&keyed::directory_name(family)),
            // The comparison of a plain group reports the damage.
            Err(_) => false,
        };
        is_key.then_some(family)
    }

    /// Whether a version up to 0.1.3 has saved these schemas.
    #[cfg(feature = "cli")]
    pub(crate) fn lacks_options(&self) -> bool {
        let states = self.groups.values().filter_map(GroupTypes::state);
        let mut schemas = states.chain(self.topics.values().map(Arc::as_ref));
        schemas.any(|schema| schema.options().is_none())
    }

    /// The contents of a file for `mosaik schema diff`. Every later version reads them.
    pub fn encode(&self) -> Vec<u8> {
        [
            MAGIC,
            &wire::encode(self).expect("postcard can encode every schema"),
        ]
        .concat()
    }

    /// Reads the result of [`encode`](Self::encode).
    ///
    /// # Errors
    /// Returns [`SchemaError::Malformed`] for any other bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        let foreign =
            || SchemaError::Malformed("`ProgramSchemas::encode` did not write this".into());
        wire::decode(bytes.strip_prefix(MAGIC).ok_or_else(foreign)?)
            .map_err(|error| SchemaError::Malformed(error.to_string()))
    }
}
