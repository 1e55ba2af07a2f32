//! The data of an outline, and a cursor that follows a JSON text through it.

use serde::{Deserialize, Serialize};

use super::shapes::Shapes;
use crate::{
    compact::{VecMap, VecSet},
    error_text::{ErrorText, error_text},
    schema::model::{Body, Field, OR, Ref, Table, Type, is_named},
    wire,
};

/// The most options and newtypes around one value. In a peer's outline, they may form a circle.
const MAX_WRAPPERS: usize = 32;

/// The JSON that a type reads. A sender reads each value back, so the outline also covers all that the type writes.
///
/// A later version may append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The types, with a JSON leaf for each opaque part.
    pub(in crate::schema) table: Table,
    pub(super) members: VecMap<Owner, Members>,
    /// The opaque parts that are decimals. Only output needs them, so they are not saved with a program's schemas.
    #[serde(skip)]
    pub(super) decimals: VecSet<Ref>,
    /// The fields of the opaque parts. If there are any, they are encoded after the decimals.
    #[serde(skip)]
    pub(super) shapes: Shapes,
}

/// The position of a struct or an enum in the table, and for a variant with named fields also its index.
pub(in crate::schema) type Owner = (Ref, Option<usize>);

/// The facts about the fields of an object, or the variants of an enum, that a table has no place for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::schema) struct Members {
    /// The indices of the fields that must not be left out.
    pub(in crate::schema) required: VecSet<usize>,
    /// Whether further fields may be required. No sample was found for a required field, whose error hides theirs.
    pub(super) may_require_more: bool,
    /// Whether an unknown name is an error, as with `deny_unknown_fields`, or in an enum without `other`.
    pub(super) rejects_unknown: bool,
    /// Whether the object has fields that the table lacks, as with `flatten`, or with `tag` on a struct.
    pub(in crate::schema) is_partial: bool,
    /// Whether serde has derived the visitor. A hand-written visitor may accept names that it doesn't list, or choose
    /// the type of one field by the value of another.
    pub(super) is_derived: bool,
    /// The names that the type has written for the samples. `None` if it has written no sample with this owner.
    pub(super) written: Option<VecSet<String>>,
}

impl Outline {
    pub fn encode(&self) -> Vec<u8> {
        match self.shapes.is_empty() {
            true => wire::encode(self),
            false => wire::encode(&(self, VecSet::<Ref>::new(), &self.shapes)),
        }
        .expect("postcard can encode every outline")
    }

    /// Like [`encode`](Self::encode), for a peer that prints values.
    pub fn encode_with_decimals(&self) -> Vec<u8> {
        match self.shapes.is_empty() {
            true => wire::encode(&(self, &self.decimals)),
            false => wire::encode(&(self, &self.decimals, &self.shapes)),
        }
        .expect("postcard can encode every outline")
    }

    /// Reads an outline from a peer or from a file.
    pub fn decode(bytes: &[u8]) -> Result<Self, ErrorText> {
        let damaged = |why: ErrorText| error_text!("the outline of the JSON is damaged: {why}");
        let undecodable = |error| damaged(ErrorText::of(error));
        let (mut outline, mut rest) = wire::decode_first::<Self>(bytes).map_err(undecodable)?;
        if !rest.is_empty() {
            (outline.decimals, rest) = wire::decode_first(rest).map_err(undecodable)?;
        }
        if !rest.is_empty() {
            outline.shapes = wire::decode(rest).map_err(undecodable)?;
        }
        outline.table.check().map_err(damaged)?;
        Ok(outline)
    }

    /// The name of the outermost struct or enum.
    pub fn name(&self) -> Option<&str> {
        self.table.get(Table::ROOT).name()
    }

    pub(in crate::schema) fn is_decimal(&self, at: Ref) -> bool {
        self.decimals.contains(&at)
    }

    /// The names of the types whose fields are only partly known.
    pub(in crate::schema) fn partial_types(&self) -> impl Iterator<Item = &str> {
        let is_partial = |at: &Ref| {
            let mut owners = self.members.iter();
            owners.any(|(owner, members)| owner.0 == *at && members.is_partial)
        };
        let partial = self.table.refs().filter(is_partial);
        partial.filter_map(|at| self.table.get(at).name())
    }

    /// The default claims nothing, so it can stand in for the facts that a faulty peer has left out.
    pub(in crate::schema) fn members_of(&self, owner: Owner) -> Members {
        self.members.get(&owner).cloned().unwrap_or_default()
    }

    /// The cursor for the JSON of the type at `at`. Options and newtypes leave no trace in JSON, so it passes them.
    pub(in crate::schema::leaf) fn cursor(&self, mut at: Ref) -> Option<Cursor<'_>> {
        for _ in 0..MAX_WRAPPERS {
            match self.table.get(at) {
                ty if ty.is_json() && !self.is_decimal(at) => return None,
                Type::Option(inner)
                | Type::Struct {
                    body: Body::NewType(inner),
                    ..
                } => at = *inner,
                _ => {
                    return Some(Cursor {
                        outline: self,
                        owner: (at, None),
                    });
                }
            }
        }
        None
    }
}

impl Members {
    /// The names under which a member may be written: the one that was seen, or else all of its `names`.
    pub(in crate::schema) fn spellings<'n>(&self, names: &'n str) -> Vec<&'n str> {
        let mut all: Vec<_> = names.split(OR).collect();
        if all.len() > 1 {
            // serde allows a single name that contains the separator.
            all.push(names);
        }
        let is_seen = |name: &&str| self.written.iter().any(|seen| seen.contains(*name));
        if all.iter().any(is_seen) {
            all.retain(is_seen);
        }
        all
    }
}

/// The part of an outline that describes one JSON value. An opaque or unknown value has no cursor, unless it is a decimal.
#[derive(Clone, Copy)]
pub(in crate::schema::leaf) struct Cursor<'a> {
    outline: &'a Outline,
    pub(super) owner: Owner,
}

impl<'a> Cursor<'a> {
    pub(in crate::schema::leaf) fn ty(self) -> &'a Type {
        self.outline.table.get(self.owner.0)
    }

    /// The fields, if the value is a struct or the content of a variant.
    pub(super) fn body(self) -> Option<&'a Body> {
        match (self.ty(), self.owner.1) {
            (Type::Struct { body, .. }, _) => Some(body),
            (Type::Enum { variants, .. }, Some(index)) => Some(&variants[index].body),
            _ => None,
        }
    }

    /// Whether the table has all fields or variants of the value.
    pub(super) fn lists_all_members(self) -> bool {
        let members = self.outline.members.get(&self.owner);
        members.is_some_and(|members| !members.is_partial)
    }

    /// Whether the value is a struct that certainly has no field with this name.
    pub(in crate::schema::leaf) fn lacks(self, key: &str) -> bool {
        let Some(Body::Struct(fields)) = self.body() else {
            return false;
        };
        let members = self.outline.members.get(&self.owner);
        members.is_some_and(|members| members.is_derived && !members.is_partial)
            && !fields.iter().any(|field| is_named(&field.name, key))
    }

    /// Returns a field of the struct that none of the `keys` names.
    pub(in crate::schema::leaf) fn field_besides<'k>(
        self,
        keys: impl Iterator<Item = &'k str> + Clone,
    ) -> Option<&'a str> {
        let Some(Body::Struct(fields)) = self.body() else {
            return None;
        };
        let is_given = |field: &&Field| keys.clone().any(|key| is_named(&field.name, key));
        let absent = fields.iter().find(|field| !is_given(field))?;
        let members = self.outline.members_of(self.owner);
        members.spellings(&absent.name).first().copied()
    }

    /// Moves to the value under a key of an object.
    pub(in crate::schema::leaf) fn member(self, key: &str) -> Option<Self> {
        let at = match (self.body(), self.ty()) {
            (Some(Body::Struct(fields)), _) => {
                fields.iter().find(|field| is_named(&field.name, key))?.ty
            }
            (None, Type::Map { value, .. }) => *value,
            (None, Type::Enum { variants, .. }) => {
                let index = variants
                    .iter()
                    .position(|variant| is_named(&variant.name, key))?;
                let Body::NewType(content) = variants[index].body else {
                    let owner = (self.owner.0, Some(index));
                    return Some(Self { owner, ..self });
                };
                content
            }
            _ => return None,
        };
        self.outline.cursor(at)
    }

    /// Moves to an item of an array.
    pub(in crate::schema::leaf) fn item(self, index: usize) -> Option<Self> {
        let at = match (self.body(), self.ty()) {
            (Some(Body::Tuple(items)), _) | (_, Type::Tuple(items)) => items.get(index)?,
            (_, Type::Seq(item) | Type::Array { item, .. }) => item,
            _ => return None,
        };
        self.outline.cursor(*at)
    }
}

#[cfg(feature = "test-support")]
crate::fuzz::formats::pin_types!("schemas/outline of JSON": Outline);
