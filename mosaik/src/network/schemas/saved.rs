//! The options in a file of schemas.
//!
//! They are attached to a schema. Files up to version 0.1.3 have none. A later version may append fields to
//! [`SavedGroup`], [`SavedTopic`] and [`SavedService`]. Since 0.1.5, [`SavedOutlines`] follow the last two.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    schema::{FullSchema, Schema, leaf::Outline},
    wire,
};
use mosaik_net::{
    declare::{Place, TopicOptions},
    tickets::RequiredTickets,
};
use mosaik_services::MethodTypes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    groups::{Durability, Options, check_of_key},
    network::joining::{self, Nodes},
};

/// The file has no list of services. So a service is saved as a topic, whose name has this prefix.
pub(super) const SERVICE_PREFIX: &str = "service\0";

/// Keys that tell the usual types of `per` apart: the greatest value of each integer type, and some texts.
const SAMPLE_KEYS: [&str; 15] = [
    "0",
    "-1",
    "127",
    "255",
    "32767",
    "65535",
    "2147483647",
    "4294967295",
    "9223372036854775807",
    "18446744073709551615",
    "170141183460469231731687303715884105727",
    "340282366920938463463374607431768211455",
    "a",
    "text",
    "67e55044-10b1-426f-9247-bb680e5fe0c8",
];

#[derive(Serialize, Deserialize)]
pub(super) struct SavedGroup {
    /// Whether the group is one key of a keyed group, whose directory has the options.
    pub(super) is_key: bool,
    /// `None` for a client.
    pub(super) member: Option<SavedMember>,
}

/// The options that concern other members.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedMember {
    pub(super) founders: usize,
    pub(super) voters: usize,
    pub(super) is_volatile: bool,
    pub(super) needs_disk: bool,
    /// `None` if the group was listed without a node.
    pub(super) has_data_dir: Option<bool>,
    pub(super) evict_after: Duration,
    pub(super) recover_after: Option<Duration>,
    pub(super) heartbeat: Option<Duration>,
    pub(super) election_timeout: Option<(Duration, Duration)>,
    pub(super) key: KeyMark,
    pub(super) also_accepted: Option<KeyMark>,
    pub(super) tickets: Vec<String>,
    pub(super) member_tickets: Vec<String>,
    pub(super) withdrawn_tickets: Vec<String>,
    /// The tags of the option `join`. `None` stands for `always`.
    pub(super) join: Option<Vec<String>>,
    /// The sample keys that the type of `per` accepts.
    pub(super) sample_keys: Vec<String>,
}

/// Tells two keys apart, except for one pair in 65,536.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum KeyMark {
    Open,
    /// The first bytes of the check value that a member announces in full to its peers. A salt would do harm: each
    /// further group or file would then give away further bits.
    Secret([u8; 2]),
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedTopic {
    pub(super) is_durable: bool,
    pub(super) key_field: Option<String>,
    pub(super) tickets: Vec<String>,
    pub(super) limits: Option<SavedLimits>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedService {
    pub(super) methods: VecMap<String, MethodTypes>,
}

/// The encoded outlines of the types of a topic or a service that travel as JSON.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SavedOutlines(VecMap<Place, Vec<u8>>);

impl SavedOutlines {
    pub(super) fn add(&mut self, place: Place, schema: &Schema) {
        self.0
            .extend(schema.outline().map(|outline| (place, outline.encode())));
    }

    /// Reads the outlines that follow options of the type `T`. There are none in a file of 0.1.4 or older.
    pub(super) fn after<T: DeserializeOwned>(schema: &FullSchema) -> Result<Self, ErrorText> {
        let Some(bytes) = schema.options() else {
            return Ok(Self::default());
        };
        match wire::decode_first::<T>(bytes).map_err(damaged)? {
            (_, []) => Ok(Self::default()),
            (_, rest) => Ok(wire::decode_first(rest).map_err(damaged)?.0),
        }
    }

    pub(super) fn get(&self, place: &Place) -> Result<Option<Outline>, ErrorText> {
        self.0
            .get(place)
            .map(|bytes| Outline::decode(bytes))
            .transpose()
    }
}

/// The limits of a durable topic. A greater value keeps more.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedLimits {
    pub(crate) retain_millis: u64,
    pub(crate) retain_bytes: u64,
    pub(crate) remember_millis: u64,
    pub(crate) keeps_unread: bool,
}

impl SavedMember {
    pub(super) fn of(group: &str, options: &Options, has_data_dir: Option<bool>) -> Self {
        Self {
            founders: options.founders.unwrap_or(1),
            voters: options.voters,
            is_volatile: options.durable == Durability::Volatile,
            needs_disk: options.durable == Durability::Required,
            has_data_dir,
            evict_after: options.evict_after,
            recover_after: options.recover_after,
            heartbeat: options.heartbeat,
            election_timeout: options.election_timeout,
            key: KeyMark::of(options.key.as_deref().unwrap_or_default()),
            also_accepted: options.also_accept_key.as_deref().map(KeyMark::of),
            tickets: classes(&options.tickets),
            member_tickets: classes(&options.member_tickets),
            withdrawn_tickets: options.withdrawn_tickets.clone(),
            sample_keys: SAMPLE_KEYS
                .into_iter()
                .filter(|key| options.per.0.is_some_and(|accepts| accepts(key)))
                .map(String::from)
                .collect(),
            join: match joining::writers_of(group) {
                Nodes::Always => None,
                Nodes::Tagged(tags) => Some(tags.iter().copied().map(String::from).collect()),
            },
        }
    }

    pub(super) fn accepts(&self, key: KeyMark) -> bool {
        self.key == key || self.also_accepted == Some(key)
    }
}

impl KeyMark {
    fn of(key: &str) -> Self {
        if key.is_empty() {
            return Self::Open;
        }
        let [first, second, ..] = check_of_key(Some(key));
        Self::Secret([first, second])
    }
}

impl SavedTopic {
    pub(super) fn of(options: &TopicOptions, limits: Option<SavedLimits>) -> Self {
        Self {
            is_durable: options.is_durable,
            key_field: options.key.as_ref().map(|key| key.field.into()),
            tickets: classes(&options.tickets),
            limits,
        }
    }
}

fn classes(tickets: &RequiredTickets) -> Vec<String> {
    tickets.classes().map(String::from).collect()
}

pub(super) fn attach(schema: &mut FullSchema, options: &impl Serialize) {
    schema.attach_options(wire::encode(options).expect("postcard can encode all options"));
}

/// Returns `None` if the schema was saved without options.
pub(super) fn read<T: DeserializeOwned>(
    schema: Option<&FullSchema>,
) -> Result<Option<T>, ErrorText> {
    let Some(bytes) = schema.and_then(FullSchema::options) else {
        return Ok(None);
    };
    match wire::decode_first(bytes) {
        Ok((options, _)) => Ok(Some(options)),
        Err(error) => Err(damaged(error).into()),
    }
}

fn damaged(error: wire::DecodeError) -> String {
    format!("the saved options are damaged: {error}")
}

#[cfg(test)]
mosaik_base::fuzz::formats::pin_types! {
    "schemas/options of a group": SavedGroup,
    "schemas/options of a topic": SavedTopic,
    "schemas/options of a service": SavedService,
    "schemas/saved outlines": SavedOutlines,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::network::ProgramSchemas;

    #[derive(Serialize, Deserialize)]
    struct Fill<Q> {
        qty: Q,
        price: serde_json::Value,
    }

    #[test]
    fn file_without_outlines_fits_as_in_its_own_version() {
        let empty = ProgramSchemas::default;
        let mut old = empty().with_topic::<Fill<u64>>("fills").unwrap();
        let new = empty().with_topic::<Fill<String>>("fills").unwrap();
        assert!(!old.diff(&new).fits());

        // A file of version 0.1.4 has nothing after the options.
        let message = Arc::make_mut(old.topics.get_mut("fills").unwrap());
        let options: SavedTopic = read(Some(message)).unwrap().unwrap();
        attach(message, &options);
        let old = ProgramSchemas::decode(&old.encode()).unwrap();
        for diff in [old.diff(&new), new.diff(&old)] {
            assert_eq!(
                diff.to_string(),
                "topic `fills` fits: unchanged; `value` is JSON, whose content is not compared\n"
            );
        }
    }
}
