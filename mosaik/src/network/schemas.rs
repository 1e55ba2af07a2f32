//! The schemas of a whole program, for a check before a deployment.

use std::{any::TypeId, fmt, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Network;
use crate::{
    compact::VecMap,
    declare,
    groups::GroupTypes,
    schema::{FullSchema, Schema, SchemaError, Transcoder},
    wire,
};

/// The start of the encoding, with its format number.
const MAGIC: &[u8] = b"mosaik-schemas-1";

/// The types of a program's groups, stores and topics, with the defaults of their fields.
///
/// Save [`encode`](Self::encode) with each release. [`diff`](Self::diff) and `mosaik schema diff`
/// then say whether the next release can be deployed node by node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProgramSchemas {
    groups: VecMap<String, GroupTypes>,
    topics: VecMap<String, Arc<FullSchema>>,
}

impl ProgramSchemas {
    /// Collects the groups and stores that `network` has opened. They need not be online.
    pub fn of(network: &Network) -> Self {
        Self {
            groups: network.groups().types(),
            topics: VecMap::new(),
        }
    }

    /// Adds a topic.
    ///
    /// # Errors
    /// Fails if `T` cannot be traced and states no schema.
    pub fn with_topic<T: Serialize + DeserializeOwned + 'static>(
        mut self,
        name: &str,
    ) -> Result<Self, SchemaError> {
        let schema = match declare::topic_of_type(TypeId::of::<T>()) {
            Some(declared) => declared.schema.resolve(name)?,
            None => Schema::trace::<T>()?,
        };
        let (_, rules) = Schema::trace_written::<T>(schema.is_stated());
        self.topics
            .insert(name.into(), Arc::new(FullSchema::of::<T>(&schema, &rules)));
        Ok(self)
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

    /// Compares this deployed program with the `next` program.
    pub fn diff(&self, next: &Self) -> SchemaDiff {
        let mut diff = SchemaDiff { lines: Vec::new() };
        diff.add("group", &self.groups, &next.groups, |old, new| {
            new.replacing(old)
        });
        diff.add("topic", &self.topics, &next.topics, |old, new| {
            if !old.differs_from(new) {
                return Ok("unchanged".into());
            }
            Transcoder::check_reader(old, new)
                .map_err(|why| format!("new consumers cannot read old producers: {why}"))?;
            Transcoder::check_reader(new, old)
                .map_err(|why| format!("deploy the consumers first: {why}"))?;
            Ok("read by name in both directions".into())
        });
        diff
    }
}

/// The result of [`ProgramSchemas::diff`]. Displays one line for each group, store and topic.
#[derive(Clone, Debug)]
pub struct SchemaDiff {
    lines: Vec<(String, Result<String, String>)>,
}

impl SchemaDiff {
    /// Whether the nodes can be replaced one by one, in any order.
    pub fn fits(&self) -> bool {
        self.lines.iter().all(|(_, verdict)| verdict.is_ok())
    }

    fn add<T>(
        &mut self,
        kind: &str,
        old: &VecMap<String, T>,
        new: &VecMap<String, T>,
        compare: fn(&T, &T) -> Result<String, String>,
    ) {
        for name in old
            .keys()
            .chain(new.keys().filter(|name| !old.contains_key(*name)))
        {
            let verdict = match (old.get(name), new.get(name)) {
                (Some(old), Some(new)) => compare(old, new),
                (None, _) => Ok("added".into()),
                (_, None) => Ok("removed".into()),
            };
            self.lines
                .push((format!("{kind} `{}`", name.escape_debug()), verdict));
        }
    }
}

impl fmt::Display for SchemaDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines
            .iter()
            .try_for_each(|(what, verdict)| match verdict {
                Ok(how) => writeln!(f, "{what} fits: {how}"),
                Err(why) => writeln!(f, "{what} does not fit: {why}"),
            })
    }
}
