//! Digests the content of a request, so that a repeated idempotency key can be told from a reused one.
//!
//! A retry may come from a later release than the first attempt, so the digest must outlast the usual changes of a type.
//! A field counts by its name, and adds nothing while it is `None`, zero or empty. The width of an integer, a newtype,
//! and the order of fields or of a map's entries do not count either.
//!
//! These digests are stored, so the function is part of format level 6.

use serde::de::{Error as _, value::Error};

use super::input::Input;
use crate::{
    schema::{
        Kind, Schema,
        leaf::Node,
        model::{Body, Ref, Table, Type},
    },
    wire::{digest_bytes, mix},
};

/// The digest of `None`, of zero, and of any empty value.
const EMPTY: u64 = 0;

impl Schema {
    /// Digests one encoded value. If the schema cannot walk the value, as a stated one cannot, its bytes count.
    #[doc(hidden)]
    pub fn content_digest(&self, bytes: &[u8]) -> u64 {
        let input = &mut Input::new(bytes);
        let digest = match &self.kind {
            Kind::Traced(table) => of_value(table, Table::ROOT, input).ok(),
            Kind::Stated { .. } if self.is_json() => of_json(input).ok(),
            Kind::Stated { .. } => None,
        };
        digest.unwrap_or_else(|| digest_bytes(bytes))
    }
}

fn of_value(table: &Table, at: Ref, input: &mut Input<'_>) -> Result<u64, Error> {
    input.nested(|input| match table.get(at) {
        ty if ty.is_json() => of_json(input),
        Type::Option(item) => match input.take()? {
            true => Ok(mix(1, of_value(table, *item, input)?)),
            false => Ok(EMPTY),
        },
        Type::Seq(item) if *table.get(*item) == Type::U8 => Ok(digest_bytes(input.take()?)),
        Type::Seq(item) => (0..input.take::<usize>()?).try_fold(EMPTY, |digest, _| {
            Ok(mix(digest, of_value(table, *item, input)?))
        }),
        Type::Map { key, value } => (0..input.take::<usize>()?).try_fold(EMPTY, |sum, _| {
            let key = of_value(table, *key, input)?;
            let entry = mix(mix(1, key), of_value(table, *value, input)?);
            Ok(sum.wrapping_add(entry))
        }),
        Type::Tuple(items) => of_fields(table, (0..).zip(items.iter().copied()), input),
        Type::Array { item, len } => {
            of_fields(table, (0..u64::from(*len)).map(|at| (at, *item)), input)
        }
        Type::Struct { body, .. } => of_body(table, body, input),
        Type::Enum { variants, .. } => {
            let variant = input.variant(variants)?;
            let name = digest_bytes(variant.name.as_bytes());
            Ok(mix(name, of_body(table, &variant.body, input)?))
        }
        Type::Unit => Ok(EMPTY),
        Type::Bool => Ok(of_integer(input.take::<u8>()?.into())),
        Type::U128 => Ok(of_integer(input.take()?)),
        Type::F32 => Ok(of_integer(f64::from(input.take::<f32>()?).to_bits().into())),
        Type::F64 => Ok(of_integer(input.take::<f64>()?.to_bits().into())),
        Type::Char | Type::Str | Type::Bytes => Ok(digest_bytes(input.take()?)),
        integer => Ok(of_integer(input.integer::<i128>(integer)?.cast_unsigned())),
    })
}

fn of_json(input: &mut Input<'_>) -> Result<u64, Error> {
    let node = Node::parse(input.take()?).map_err(Error::custom)?;
    Ok(node.content_digest())
}

fn of_body(table: &Table, body: &Body, input: &mut Input<'_>) -> Result<u64, Error> {
    match body {
        Body::Unit => Ok(EMPTY),
        Body::NewType(item) => of_value(table, *item, input),
        Body::Tuple(items) => of_fields(table, (0..).zip(items.iter().copied()), input),
        Body::Struct(fields) => {
            let fields = fields.iter();
            let named = fields.map(|field| (digest_bytes(field.name.as_bytes()), field.ty));
            of_fields(table, named, input)
        }
    }
}

/// Digests fields that are given by their label and their type. The label stands for a name or a position.
fn of_fields(
    table: &Table,
    mut fields: impl Iterator<Item = (u64, Ref)>,
    input: &mut Input<'_>,
) -> Result<u64, Error> {
    fields.try_fold(EMPTY, |sum, (label, ty)| {
        Ok(match of_value(table, ty, input)? {
            EMPTY => sum,
            value => sum.wrapping_add(mix(label, value)),
        })
    })
}

fn of_integer(bits: u128) -> u64 {
    match bits {
        0 => EMPTY,
        _ => mix(mix(0, (bits >> 64) as u64), bits as u64),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap};

    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::{json::Json, wire};

    #[derive(Serialize, Deserialize)]
    struct Old {
        to: String,
        cents: u32,
    }

    #[derive(Serialize, Deserialize)]
    struct New {
        memo: Option<String>,
        cents: u64,
        tip: u64,
        to: String,
    }

    fn of<T: Serialize + DeserializeOwned>(value: T) -> u64 {
        let schema = Schema::trace::<T>().unwrap();
        schema.content_digest(&wire::encode(&value).unwrap())
    }

    fn json(text: &str) -> u64 {
        let value: serde_json::Value = serde_json::from_str(text).unwrap();
        of(Json::new(&value).unwrap())
    }

    fn new(memo: Option<&str>, cents: u64, tip: u64) -> New {
        New {
            memo: memo.map(Into::into),
            cents,
            tip,
            to: "bob".into(),
        }
    }

    #[test]
    fn evolved_type_keeps_the_digest() {
        let old = Old {
            to: "bob".into(),
            cents: 5,
        };
        assert_eq!(of((7_u8, old)), of((7_u64, new(None, 5, 0), None::<u8>)));
        let entries = || (0..100_u32).map(|key| (key, key % 3));
        assert_eq!(
            of(HashMap::<_, _>::from_iter(entries())),
            of(BTreeMap::from_iter(entries()))
        );
        assert_eq!(
            json(r#"{"a":1,"b":[2]}"#),
            json(r#"{"b":[2],"c":null,"a":1}"#)
        );
    }

    #[test]
    fn other_content_has_another_digest() {
        let digests = [
            of(new(None, 5, 0)),
            of(new(None, 0, 5)),
            of(new(None, 6, 0)),
            of(new(Some(""), 5, 0)),
            of(vec![0_u64]),
            of(vec![0_u64, 0]),
            of(vec![1_u64, 2]),
            of(vec![2_u64, 1]),
            of((1_u64, 2_u64)),
            of((2_u64, 1_u64)),
            of(BTreeMap::from([(1, 2), (3, 4)])),
            of(BTreeMap::from([(1, 4), (3, 2)])),
            of(Ok::<u8, u8>(0)),
            of(Err::<u8, u8>(0)),
            of(-1_i64),
            of(u64::MAX),
            of("a".to_owned()),
            of("a\0".to_owned()),
            json(r#"{"a":1}"#),
            json(r#"{"a":"1"}"#),
            json(r#"{"a":[null]}"#),
            json(r#"{"a":0}"#),
        ];
        assert_eq!(BTreeSet::from(digests).len(), digests.len(), "{digests:x?}");
    }

    #[test]
    fn json_with_a_stated_version_is_parsed_too() {
        let text = wire::encode(r#"{"b":null,"a":1}"#).unwrap();
        assert_eq!(
            Schema::json(Some("v1")).content_digest(&text),
            json(r#"{"a":1}"#)
        );
    }

    #[test]
    fn digest_never_changes() {
        assert_eq!(
            of((new(Some("rent"), 5, 1), vec![Ok::<i8, ()>(-1)])),
            12_182_594_975_597_333_393
        );
        assert_eq!(json(r#"{"a":[1.5,"x"]}"#), 15_587_412_075_215_821_845);
    }
}
