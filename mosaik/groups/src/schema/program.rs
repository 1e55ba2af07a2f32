//! The schema of the local program, with the code that only this program has.

use std::sync::Arc;

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    schema::{FullSchema, Schema},
    wire::{self, DecodeError},
};
use serde::de::DeserializeOwned;

use super::{
    model::{GroupSchema, Key, Part, Role},
    revision::Revisions,
};
use crate::proto::versions::Methods;

/// The paths of a program's fields and variants, and whether the group's schema has each of them.
pub(crate) type Members = VecMap<String, bool>;

/// Returns the bytes after the first value.
pub(crate) type Skip = fn(&[u8]) -> Result<&[u8], DecodeError>;

/// The [`Skip`] of a type.
pub(crate) fn skip<T: DeserializeOwned>(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match wire::decode_first::<T>(bytes) {
        Ok((_, rest)) => Ok(rest),
        Err(error) => Err(error),
    }
}

/// Walks the arguments of a command that consists of several types, one after another.
pub(crate) type Compound = fn(&mut dyn Cursor) -> Result<(), ErrorText>;

/// A position in commands that are being converted.
pub trait Cursor {
    /// The bytes that are not converted yet.
    fn rest(&self) -> &[u8];

    /// Copies bytes that mean the same in both schemas.
    fn copy(&mut self, len: usize);

    /// Converts one value.
    fn convert(&mut self, role: Role, number: u64) -> Result<(), ErrorText>;

    /// Whether the group lacks the collection with this write command.
    fn is_gained(&self, number: u64) -> bool;

    /// The bytes that are converted so far.
    fn converted(&mut self) -> &mut Vec<u8>;
}

impl dyn Cursor + '_ {
    /// Copies and returns a value of one of the library's own types.
    pub fn pass<T: DeserializeOwned>(&mut self) -> Result<T, ErrorText> {
        let (value, rest) = wire::decode_first(self.rest()).map_err(ErrorText::of)?;
        self.copy(self.rest().len() - rest.len());
        Ok(value)
    }
}

/// One collection of the local program's store.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    /// The number of the write command.
    pub number: u64,
    /// The number of zero bytes that encode the collection before its first write.
    pub(crate) unused_len: usize,
}

/// The name of a method, the names of its arguments, and the argument that is the key of `once`.
pub(crate) type ArgumentNames = (&'static str, &'static [&'static str], Option<&'static str>);

/// The schema of the local program.
#[derive(Clone, Debug, Default)]
pub struct ProgramSchema {
    pub schema: Arc<GroupSchema>,
    pub revisions: Revisions,
    pub queries: Methods,
    /// The type of the events, which members do not compare.
    pub events: Option<Arc<FullSchema>>,
    /// The number and the walk of the transaction command.
    pub(crate) compound: Option<(u64, Compound)>,
    pub arguments: Vec<ArgumentNames>,
    pub slots: Vec<Slot>,
    /// The list of a store's collections, as the fingerprint covers it.
    pub(crate) store_layout: Option<Schema>,
    pub members: Arc<Members>,
    /// Finds the end of each unchanged value. A stated schema cannot do that.
    pub(super) skips: VecMap<Key, Skip>,
}

impl ProgramSchema {
    /// Adds a type whose values stand alone.
    pub fn add(&mut self, key: Key, what: String, full: FullSchema) {
        if key.0.is_replicated() {
            let members = full.members().into_iter().map(|path| (path, true));
            Arc::make_mut(&mut self.members).extend(members);
        }
        let full = Arc::new(full);
        self.schema_mut().parts.insert(key, Part { what, full });
    }

    /// Adds a type whose values may be followed by other values.
    pub(crate) fn add_value(&mut self, key: Key, what: String, full: FullSchema, skip: Skip) {
        self.skips.insert(key, skip);
        self.add(key, what, full);
    }

    pub(crate) fn schema_mut(&mut self) -> &mut GroupSchema {
        Arc::make_mut(&mut self.schema)
    }
}
