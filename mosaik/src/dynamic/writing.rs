//! Puts and removes single items, through the command that each collection has for its writes.
//!
//! That command takes an enum, such as `MapWrite<K, V>`. This program lacks `K` and `V`, so it picks a
//! variant by name, and lets the store's schema encode the fields. For example, putting a key
//! and a value into a map sends `Insert(key, value)`.

use bytes::Bytes;
use mosaik_base::schema::Schema;
use mosaik_services::Outcome;

use super::{
    error::{Error, ErrorKind},
    shape::{Part, Shape},
    store::Store,
    value::{Answer, Input},
    version::Version,
};
use crate::{collections::outline::Kind, groups::Method};

impl Store {
    /// Writes one item.
    ///
    /// | collection | `parts` |
    /// |---|---|
    /// | `Map`, `SortedMap` | key, value |
    /// | `Set` | element |
    /// | `Vec` | value, to append; or index, value, to replace |
    /// | `Cell`, `Once`, `Counter` | value |
    /// | `PriorityQueue` | key, value, priority |
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does. Gives [`ErrorKind::Conflict`] if a `Once` is set already,
    /// an index is beyond the end, or a full queue evicts the new item.
    pub async fn put(&self, field: Option<&str>, parts: &[Input]) -> Result<(), Error> {
        let shape = self.shape(field).await?;
        let write = Write::put(shape.kind, parts)?;
        let applied = self.apply(&shape, write).await?;
        match applied.conflict(shape.kind)? {
            Some(conflict) => Err(ErrorKind::Conflict
                .because(conflict)
                .with_outcome(Outcome::Ran)),
            None => Ok(()),
        }
    }

    /// Removes the item with a key or an index, or without a key the value of a `Cell`. Returns whether the item was there.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does, and for a `Once`, a `Counter` or a `Lock`.
    pub async fn remove(&self, field: Option<&str>, key: Option<&Input>) -> Result<bool, Error> {
        let shape = self.shape(field).await?;
        let write = Write::remove(shape.kind, key)?;
        let applied = self.apply(&shape, write).await?;
        // JSON cannot answer this, because it shows both a removed `None` and an absent item as `null`.
        shape
            .kind
            .has_removed(&applied.result)
            .map_err(|error| Error::unreadable(error).with_outcome(Outcome::Ran))
    }

    /// Sets or removes the value of a map's key, or without a key the value of a `Cell`, but only if that value
    /// has the version `current`. The comparison and the write are one atomic step.
    ///
    /// A `current` of `None` expects that there is no value, and a `new` of `None` removes the value. If the
    /// version differs, nothing is written, and the inner `Err` has the actual version.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does, and for other collections.
    pub async fn compare_exchange(
        &self,
        field: Option<&str>,
        key: Option<&Input>,
        current: Option<Version>,
        new: Option<&Input>,
    ) -> Result<Result<(), Option<Version>>, Error> {
        let shape = self.shape(field).await?;
        shape.check_versioned(key)?;

        // JSON cannot spell this write, because `null` would mean both a removal and a value of `None`. So the
        // key and the value are cut from the plain writes. A removal is its variant's byte and the key, and a
        // `put` has the value after those.
        let (method, removal) = self.encode(&shape, Write::remove(shape.kind, key)?).await?;
        let encoded_key = removal.slice(1..);
        let mut encoded_value = None;
        if let Some(new) = new {
            let parts = Vec::from_iter(key.into_iter().chain([new]).cloned());
            let (_, put) = self.encode(&shape, Write::put(shape.kind, &parts)?).await?;
            if !put[1..].starts_with(&encoded_key) {
                let why = "the key has a default that changes, so give all its fields";
                return Err(ErrorKind::Invalid.because(why));
            }
            encoded_value = Some(put.slice(removal.len()..));
        }

        let current = current.map(|version| version.0);
        let command = shape
            .kind
            .encode_exchange(encoded_key, current, encoded_value)
            .map_err(|why| ErrorKind::Invalid.because(why))?;
        let result = self.group.send(method, &command).await?;
        let exchanged = shape.kind.decode_exchange(&result).ok_or_else(|| {
            Error::unreadable("the result of the exchange is malformed")
                .with_outcome(Outcome::MayHaveRun)
        })?;
        Ok(exchanged.map_err(|actual| actual.map(Version)))
    }

    /// Encodes a write, sends it to the store's group, and waits for the result.
    async fn apply(&self, shape: &Shape, write: Write<'_>) -> Result<Applied<'_>, Error> {
        let (method, command) = self.encode(shape, write).await?;
        let result = self.group.send(method, &command).await?;
        Ok(Applied {
            method,
            command,
            result,
        })
    }

    /// Returns the collection's command, and the write as its checked argument.
    pub(super) async fn encode(
        &self,
        shape: &Shape,
        write: Write<'_>,
    ) -> Result<(Method<'_>, Bytes), Error> {
        let method = self.group.find(&shape.schema.collections[shape.index])?;

        // Each input is first checked alone, so that an error speaks of the `key` or the `value`.
        let mut fields = Vec::new();
        for (part, input) in write.fields {
            let (schema, name) = shape.part(part)?;
            fields.push(input.fitted(schema, name)?);
        }

        let encode = |takes: &Schema| {
            takes
                .encode_variant("write", write.variant, &fields)
                .map(Bytes::from)
                .map_err(|why| ErrorKind::Invalid.because(why))
        };
        let declarer = self.group.declarer(method.name);
        let command = declarer.arguments(method.takes, &encode).await?;
        Ok((method, command))
    }
}

/// One variant of a collection's enum of writes, with the caller's input for each field.
pub(super) struct Write<'a> {
    /// The name is part of the store's schema, so it never changes.
    variant: &'static str,
    fields: Vec<(Part, &'a Input)>,
}

impl<'a> Write<'a> {
    pub(super) fn put(kind: Kind, parts: &'a [Input]) -> Result<Self, Error> {
        use Part::{Key, Priority, Value};
        let (variant, fields) = match (kind, parts) {
            (Kind::Map | Kind::SortedMap, [key, value]) => {
                ("Insert", vec![(Key, key), (Value, value)])
            }
            (Kind::Set, [key]) => ("Insert", vec![(Key, key)]),
            (Kind::Vec, [value]) => ("PushBack", vec![(Value, value)]),
            (Kind::Vec, [index, value]) => ("Set", vec![(Key, index), (Value, value)]),
            (Kind::Cell | Kind::Once, [value]) => ("Set", vec![(Value, value)]),
            (Kind::Counter, [value]) => ("Swap", vec![(Value, value)]),
            (Kind::PriorityQueue, [key, value, priority]) => (
                "Insert",
                vec![(Priority, priority), (Key, key), (Value, value)],
            ),
            _ => return Err(misuse(kind, usage(kind))),
        };
        Ok(Self { variant, fields })
    }

    fn remove(kind: Kind, key: Option<&'a Input>) -> Result<Self, Error> {
        let (variant, fields) = match (kind, key) {
            (Kind::Once | Kind::Counter | Kind::Lock, _) => {
                return Err(misuse(kind, "has no item that can be removed"));
            }
            (Kind::Cell, None) => ("Clear", Vec::new()),
            // For a `Cell`, `Shape::part` rejects the key before anything is sent.
            (_, Some(key)) => ("Remove", vec![(Part::Key, key)]),
            (_, None) => return Err(misuse(kind, "needs the key or the index of the item")),
        };
        Ok(Self { variant, fields })
    }
}

/// A write that the store has applied, and its result, both encoded.
struct Applied<'a> {
    method: Method<'a>,
    command: Bytes,
    result: Bytes,
}

impl Applied<'_> {
    /// Returns the reason if the collection has not kept the item of a `put`.
    fn conflict(&self, kind: Kind) -> Result<Option<&'static str>, Error> {
        Ok(match kind {
            Kind::Once if self.result_has("/Err")? => Some("the `Once` has a value already"),
            Kind::Vec if self.result_has("/Replaced/Err")? => Some("the index is beyond the end"),
            Kind::PriorityQueue if self.has_evicted_itself()? => {
                Some("the queue is full, and has evicted the new item")
            }
            _ => None,
        })
    }

    fn result_has(&self, json_pointer: &str) -> Result<bool, Error> {
        let result = Answer::decode(self.method.returns, &self.result)?
            .value
            .to_value();
        Ok(result.pointer(json_pointer).is_some())
    }

    fn has_evicted_itself(&self) -> Result<bool, Error> {
        // The caller may have spelled the key in several ways, so compare it as the schema prints it.
        let command = Answer::decode(self.method.takes, &self.command)?
            .value
            .to_value();
        let result = Answer::decode(self.method.returns, &self.result)?
            .value
            .to_value();

        // Both items have the form `(priority, key, value)`.
        let inserted_key = command.pointer("/Insert/1");
        let evicted_key = result.pointer("/Inserted/evicted/1");
        Ok(evicted_key == inserted_key)
    }
}

fn usage(kind: Kind) -> &'static str {
    match kind {
        Kind::Map | Kind::SortedMap => "takes a key and a value",
        Kind::Set | Kind::Cell | Kind::Once | Kind::Counter => "takes one value",
        Kind::Vec => "takes a value, or an index and a value",
        Kind::PriorityQueue => "takes a key, a value and a priority",
        Kind::Lock => "can only be held by a program",
    }
}

fn misuse(kind: Kind, rule: &str) -> Error {
    ErrorKind::Invalid.because(format!("a `{kind:?}` {rule}"))
}
