//! A schema together with the facts that only its type knows, such as the defaults of fields.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::input::{FieldId, Owner, Spans, spans};
use crate::{
    compact::{VecMap, VecSet},
    error_text::ErrorText,
    schema::{
        Kind, Lengths, Schema,
        model::{Body, Field, OR, Table, Type},
    },
};

/// The keys in `defaults` of the fixed lengths and of the attachments. No table has such a type, so
/// these keys collide with no field.
const LENGTHS: FieldId = ((u32::MAX, 0), 0);
const ATTACHMENT: FieldId = ((u32::MAX, 0), 1);
const OPTIONS: FieldId = ((u32::MAX, 1), 0);
const VALUES: FieldId = ((u32::MAX, 3), 0);

/// Everything that a node needs to convert the values of a type that it does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct FullSchema {
    /// The schema, with the names of all aliases.
    #[serde(serialize_with = "encode", deserialize_with = "decode")]
    pub schema: Schema,
    /// The encoded value that each field gets if a writer lacks the field.
    pub(super) defaults: VecMap<FieldId, Vec<u8>>,
    /// The structs that deny unknown fields.
    pub(super) closed: VecSet<Owner>,
    /// The fields that plain postcard omits when they are empty.
    pub(super) omitted: VecSet<FieldId>,
    /// Whether plain postcard differs in more than `omitted`, as it does after a skipped variant.
    pub is_irregular: bool,
}

impl Serialize for FullSchema {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for FullSchema {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut full = Self::deserialize(deserializer)?;
        if let Some(lengths) = full.defaults.get(&LENGTHS) {
            let lengths = Lengths::decode(lengths).map_err(D::Error::custom)?;
            full.schema.lengths = Some(Arc::new(lengths));
        }
        Ok(full)
    }
}

impl FullSchema {
    /// Creates a schema in which no field has a default.
    pub fn bare(schema: &Schema) -> Self {
        let lengths = schema.lengths().map(|lengths| (LENGTHS, lengths.encode()));
        Self {
            schema: schema.with_aliases(),
            defaults: lengths.into_iter().collect(),
            closed: VecSet::new(),
            omitted: VecSet::new(),
            is_irregular: false,
        }
    }

    /// Whether the schemas or their fixed lengths differ.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.schema != other.schema || self.schema.length_difference(&other.schema).is_some()
    }

    /// Takes the fixed lengths of an equal schema.
    pub fn copy_lengths(&mut self, other: &Self) {
        self.schema.lengths.clone_from(&other.schema.lengths);
        let lengths = other.defaults.get(&LENGTHS).cloned();
        self.defaults.extend(lengths.map(|bytes| (LENGTHS, bytes)));
    }

    /// Adds bytes to the encoding, without changing its layout.
    pub fn attach(&mut self, bytes: Vec<u8>) {
        self.defaults.insert(ATTACHMENT, bytes);
    }

    pub fn attachment(&self) -> Option<&[u8]> {
        self.defaults.get(&ATTACHMENT).map(Vec::as_slice)
    }

    /// Like `attach`, for the options in a file of schemas.
    pub fn attach_options(&mut self, bytes: Vec<u8>) {
        self.defaults.insert(OPTIONS, bytes);
    }

    pub fn options(&self) -> Option<&[u8]> {
        self.defaults.get(&OPTIONS).map(Vec::as_slice)
    }

    pub(in crate::schema) fn default_of(&self, field: FieldId) -> Option<&[u8]> {
        self.defaults.get(&field).map(Vec::as_slice)
    }

    /// Like `attach`, for the accepted values in a file of schemas.
    pub(super) fn attach_values(&mut self, bytes: Vec<u8>) {
        self.defaults.insert(VALUES, bytes);
    }

    pub(super) fn values(&self) -> Option<&[u8]> {
        self.defaults.get(&VALUES).map(Vec::as_slice)
    }

    pub(super) fn table(&self) -> Option<&Table> {
        match &self.schema.kind {
            Kind::Traced(table) => Some(table),
            Kind::Stated { .. } => None,
        }
    }

    /// Converts an encoded value to the bytes that `wire::write_released` gives for the value.
    pub fn released(&self, bytes: &[u8]) -> Result<Vec<u8>, ErrorText> {
        let table = match self.table() {
            Some(table) if !self.omitted.is_empty() => table,
            _ => return Ok(bytes.to_vec()),
        };
        let spans = spans(table, bytes).map_err(ErrorText::of)?;
        let omitted = outermost(&spans, |field, range| {
            self.omitted.contains(&field) && bytes[range] == [0]
        });
        Ok(without(bytes, &omitted))
    }

    /// Whether a field or a variant has several names.
    pub fn has_aliases(&self) -> bool {
        let mut owners = self.table().into_iter().flat_map(owners);
        owners.any(|(_, _, variant, fields)| {
            variant.contains(OR) || fields.iter().any(|field| field.name.contains(OR))
        })
    }

    /// Lists all named fields and variants, as `Type.field`, `Type::Variant` and `Type::Variant.field`.
    pub fn members(&self) -> Vec<String> {
        let mut members = Vec::new();
        for (_, name, variant, fields) in self.table().into_iter().flat_map(owners) {
            let owners = match variant {
                "" => vec![name.to_owned()],
                variant => paths(&[name.to_owned()], "::", variant),
            };
            members.extend(
                fields
                    .iter()
                    .flat_map(|field| paths(&owners, ".", &field.name)),
            );
            if !variant.is_empty() {
                members.extend(owners);
            }
        }
        members
    }
}

/// Joins each name of an owner with each name of its member.
pub(super) fn paths(owners: &[String], separator: &str, member: &str) -> Vec<String> {
    let owners = owners.iter();
    owners
        .flat_map(|owner| {
            member
                .split(OR)
                .map(move |name| format!("{owner}{separator}{name}"))
        })
        .collect()
}

/// Lists all structs and variants, each with its type name, variant name and named fields.
pub(super) fn owners(table: &Table) -> Vec<(Owner, &str, &str, &[Field])> {
    fn fields(body: &Body) -> &[Field] {
        match body {
            Body::Struct(fields) => fields,
            _ => &[],
        }
    }
    let mut owners = Vec::new();
    for (at, ty) in (0..).zip(table.iter()) {
        match ty {
            Type::Struct { name, body } => owners.push(((at, 0), &**name, "", fields(body))),
            Type::Enum { name, variants } => {
                for (index, variant) in variants.iter().enumerate() {
                    owners.push(((at, index), name, &variant.name, fields(&variant.body)));
                }
            }
            _ => {}
        }
    }
    owners
}

/// Returns the wanted ranges that are not inside another wanted range.
pub(super) fn outermost(
    spans: &Spans,
    wanted: impl Fn(FieldId, Range<usize>) -> bool,
) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (field, range) in spans {
        if ranges.last().is_none_or(|last| last.end <= range.start) && wanted(*field, range.clone())
        {
            ranges.push(range.clone());
        }
    }
    ranges
}

/// Copies the bytes outside `ranges`, which must ascend.
pub(super) fn without(bytes: &[u8], ranges: &[Range<usize>]) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut next = 0;
    for range in ranges {
        kept.extend_from_slice(&bytes[next..range.start]);
        next = range.end;
    }
    kept.extend_from_slice(&bytes[next..]);
    kept
}

fn encode<S: Serializer>(schema: &Schema, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&schema.encode())
}

fn decode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Schema, D::Error> {
    Schema::decode(<&[u8]>::deserialize(deserializer)?).map_err(D::Error::custom)
}
