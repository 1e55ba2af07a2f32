//! Converts the rows of one collection to JSON.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    schema::{Dialect, JsonText, Schema, Style},
    wire,
};
use serde_json::{Value, json};

use super::{
    error::{Error, ErrorKind},
    value::Input,
};
use crate::{
    collections::{
        Row, Verb,
        outline::{Kind, Outline},
    },
    groups::GroupSchema,
};

/// A collection, as one member declares it.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) schema: Arc<GroupSchema>,
    pub(super) schema_id: [u8; 16],
    /// The position of the collection in its store.
    pub(super) index: usize,
    pub(super) outline: Outline,
    pub(super) kind: Kind,
    /// The type of a vector's indices, of a counter's value, or of a lock's token.
    number: Option<Schema>,
}

/// A part of an item.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Key,
    Value,
    Priority,
}

impl Shape {
    pub(super) fn new(
        schema: Arc<GroupSchema>,
        index: usize,
        outline: Outline,
        kind: Kind,
        dialect: Dialect,
    ) -> Self {
        let number = match kind {
            Kind::Counter => Schema::trace::<i128>(),
            _ => Schema::trace::<u64>(),
        };
        let style = Style::new(Arc::default(), None, dialect);
        Self {
            schema_id: schema.id(),
            schema,
            index,
            outline,
            kind,
            number: number.ok().map(|number| number.with_style(style)),
        }
    }

    /// The type of a part, and its name in errors.
    pub(super) fn part(&self, part: Part) -> Result<(&Schema, &'static str), Error> {
        let kind = self.kind;
        let (schema, name) = match (part, kind) {
            (Part::Key, Kind::Vec) => (&self.number, "index"),
            (Part::Key, _) => (&self.outline.key, "key"),
            (Part::Value, Kind::Counter) => (&self.number, "value"),
            (Part::Value, _) => (&self.outline.value, "value"),
            (Part::Priority, _) => (&self.outline.priority, "priority"),
        };
        let lacking = || ErrorKind::Invalid.because(format!("a `{kind:?}` has no {name}s"));
        Ok((schema.as_ref().ok_or_else(lacking)?, name))
    }

    pub(super) fn key(&self, key: &Input, watches: bool) -> Result<Bytes, Error> {
        if watches && self.kind == Kind::Vec {
            return Err(ErrorKind::Invalid.because("elements move, so watch the whole `Vec`"));
        }
        let (schema, name) = self.part(Part::Key)?;
        key.encode(schema, name)
    }

    /// Fails unless the key, or its absence, selects a value that has a version.
    pub(super) fn check_versioned(&self, key: Option<&Input>) -> Result<(), Error> {
        match (self.kind, key) {
            (Kind::Map | Kind::SortedMap, Some(_)) | (Kind::Cell, None) => Ok(()),
            _ => Err(ErrorKind::Invalid
                .because("only the items of a map and the value of a `Cell` have versions")),
        }
    }

    /// The line for an item. If the caller has given the key, the line leaves it out.
    pub(super) fn item(&self, row: &Row, is_keyed: bool) -> Result<JsonText, Error> {
        let mut parts = self.parts(row)?;
        let only = match self.kind {
            Kind::Set if is_keyed => return Ok(json!(true).into()),
            Kind::Set => "key",
            Kind::Map | Kind::SortedMap if is_keyed => "value",
            Kind::Map | Kind::SortedMap | Kind::PriorityQueue => {
                return Ok(JsonText::object(parts));
            }
            Kind::Vec | Kind::Cell | Kind::Once | Kind::Counter | Kind::Lock => "value",
        };
        Ok(parts.remove(only).unwrap_or_else(|| Value::Null.into()))
    }

    /// The line for a reading without items.
    pub(super) fn absent(&self, key: Option<&Input>) -> Result<Option<JsonText>, Error> {
        match (self.kind, key) {
            (Kind::Set, Some(_)) => Ok(Some(json!(false).into())),
            (_, Some(key)) => {
                Err(ErrorKind::NotFound
                    .because(format!("the collection has no item `{}`", key.text)))
            }
            (Kind::Cell | Kind::Once | Kind::Lock, None) => Ok(Some(Value::Null.into())),
            (_, None) => Ok(None),
        }
    }

    pub(super) fn change(&self, row: &Row) -> Result<JsonText, Error> {
        let mut parts = self.parts(row)?;
        let verb = format!("{:?}", row.verb).to_lowercase();
        parts.insert("change", json!(verb).into());
        Ok(JsonText::object(parts))
    }

    fn parts(&self, row: &Row) -> Result<VecMap<&'static str, JsonText>, Error> {
        let mut parts = VecMap::new();
        if matches!(row.verb, Verb::Reset | Verb::Listed | Verb::Cleared) {
            return Ok(parts);
        }
        let index = |bytes| {
            wire::decode::<u64>(bytes)
                .map(|index| JsonText::from(json!(index)))
                .map_err(Error::unreadable)
        };
        if let Some(key) = &self.outline.key {
            parts.insert("key", decode(key, &row.key)?);
        } else if self.kind == Kind::Vec {
            parts.insert("index", index(&row.key)?);
        }
        if row.verb == Verb::Swapped {
            parts.insert("with", index(&row.value)?);
        }
        if matches!(row.verb, Verb::Set | Verb::Inserted) {
            parts.extend(self.value(&row.value)?.map(|value| ("value", value)));
            if let Some(priority) = &self.outline.priority {
                parts.insert("priority", decode(priority, &row.priority)?);
            }
        }
        Ok(parts)
    }

    fn value(&self, bytes: &[u8]) -> Result<Option<JsonText>, Error> {
        Ok(match (&self.outline.value, self.kind) {
            (Some(schema), _) => Some(decode(schema, bytes)?),
            (None, Kind::Counter) => Some(decode(self.part(Part::Value)?.0, bytes)?),
            (None, Kind::Lock) => {
                let (holder, token): (PeerId, u64) =
                    wire::decode(bytes).map_err(Error::unreadable)?;
                let token = match self.number.as_ref().is_some_and(Schema::is_readable) {
                    true => json!(token.to_string()),
                    false => json!(token),
                };
                Some(json!({ "holder": holder.to_string(), "token": token }).into())
            }
            (None, _) => None,
        })
    }
}

fn decode(schema: &Schema, bytes: &[u8]) -> Result<JsonText, Error> {
    schema.to_large_json(bytes).map_err(Error::unreadable)
}
