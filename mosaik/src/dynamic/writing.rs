//! Puts and removes single items, through the command that each collection has for its writes.

use bytes::Bytes;

use super::{
    error::{Error, ErrorKind},
    shape::{Part, Shape},
    store::Store,
    value::{Answer, Input},
};
use crate::{collections::outline::Kind, groups::Method, schema::Schema, services::Outcome};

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
        use Part::{Key, Priority, Value};
        let shape = self.shape(field).await?;
        let (variant, given) = match (shape.kind, parts) {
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
            (kind, _) => return Err(misuse(kind, usage(kind))),
        };
        let method = self.writer(&shape)?;
        let write = self
            .encode(method, write_of(&shape, variant, &given)?)
            .await?;
        let answer = self.group.send(method, &write).await?;
        let has = |path: &str| {
            Answer::decode(method.returns, &answer)
                .map(|answer| answer.value.pointer(path).is_some())
        };
        let conflict = match shape.kind {
            Kind::Once if has("/Err")? => "the `Once` has a value already",
            Kind::Vec if has("/Replaced/Err")? => "the index is beyond the end",
            Kind::PriorityQueue if evicts_itself(method, &write, &answer)? => {
                "the queue is full, and has evicted the new item"
            }
            _ => return Ok(()),
        };
        Err(ErrorKind::Conflict
            .because(conflict)
            .with_outcome(Outcome::Ran))
    }

    /// Removes the item with a key or an index, or without a key the value of a `Cell`. Returns whether the item was there.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does, and for a `Once`, a `Counter` or a `Lock`.
    pub async fn remove(&self, field: Option<&str>, key: Option<&Input>) -> Result<bool, Error> {
        let shape = self.shape(field).await?;
        let (variant, given) = match (shape.kind, key) {
            (kind @ (Kind::Once | Kind::Counter | Kind::Lock), _) => {
                return Err(misuse(kind, "has no item that can be removed"));
            }
            (Kind::Cell, None) => ("Clear", Vec::new()),
            (_, Some(key)) => ("Remove", vec![(Part::Key, key)]),
            (kind, None) => return Err(misuse(kind, "needs the key or the index of the item")),
        };
        let method = self.writer(&shape)?;
        let write = self
            .encode(method, write_of(&shape, variant, &given)?)
            .await?;
        let answer = self.group.send(method, &write).await?;
        // A `bool` or an `Option` follows the variant. JSON would show a removed `None` as an absent item.
        Ok(answer.get(1) == Some(&1))
    }

    async fn encode(&self, method: Method<'_>, write: Input) -> Result<Bytes, Error> {
        let encode = |takes: &Schema| write.encode(takes, "write");
        let declarer = self.group.declarer(method.name);
        declarer.arguments(method.takes, &encode).await
    }

    fn writer(&self, shape: &Shape) -> Result<Method<'_>, Error> {
        self.group.find(&shape.schema.collections[shape.index])
    }
}

/// Builds a variant of the collection's writes. Its name is part of the schema, so it never changes.
fn write_of(shape: &Shape, variant: &str, given: &[(Part, &Input)]) -> Result<Input, Error> {
    let mut texts = Vec::new();
    for (part, input) in given {
        let (schema, name) = shape.part(*part)?;
        texts.push(input.fitted(schema, name)?);
    }
    let write = match &texts[..] {
        [] => format!(r#""{variant}""#),
        [only] => format!(r#"{{"{variant}":{only}}}"#),
        several => format!(r#"{{"{variant}":[{}]}}"#, several.join(",")),
    };
    Ok(Input::json(write))
}

fn evicts_itself(method: Method<'_>, write: &[u8], answer: &[u8]) -> Result<bool, Error> {
    let write = Answer::decode(method.takes, write)?.value;
    let answer = Answer::decode(method.returns, answer)?.value;
    Ok(answer.pointer("/Inserted/evicted/1") == write.pointer("/Insert/1"))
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
