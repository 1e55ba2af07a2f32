//! The unread bytes of a value, with the limits that a peer's schema must respect.

use std::ops::Range;

use serde::{
    Deserialize,
    de::{Error as _, value::Error},
};

use crate::{
    schema::model::{Body, Ref, Table, Type},
    wire,
};

/// The maximum nesting of values, which protects the stack.
const MAX_DEPTH: usize = 128;
/// The number of nested values that any input may hold. Values such as `()` take no bytes, so the
/// length of the input does not bound them.
const MIN_VALUES: usize = 64 * 1024;
/// The number of further values that each byte allows.
const VALUES_PER_BYTE: usize = 16;

/// The maximum nesting for walks that call no `Deserialize`, and so have small stack frames.
pub(super) const MAX_WALK_DEPTH: usize = 1024;

pub(super) const TOO_NESTED: &str = "the value nests too deeply, or has too many empty items";

/// A struct or a struct variant: the position of its type, and the index of the variant or 0.
pub(super) type Owner = (Ref, usize);

/// A named field: its owner and its index.
pub(super) type FieldId = (Owner, usize);

/// The named fields of a value with their byte ranges, each before its nested fields.
pub(super) type Spans = Vec<(FieldId, Range<usize>)>;

/// Finds the named fields in one encoded value.
pub(super) fn spans(table: &Table, bytes: &[u8]) -> Result<Spans, Error> {
    let mut input = Input::new(bytes);
    input.depth_left = MAX_WALK_DEPTH;
    input.spans = Some(Vec::new());
    input.skip(table, [Table::ROOT])?;
    Ok(input.spans.unwrap_or_default())
}

/// The number of nested values that an input of this size may hold.
pub(super) fn most_values(len: usize) -> usize {
    len.saturating_mul(VALUES_PER_BYTE)
        .saturating_add(MIN_VALUES)
}

pub(super) struct Input<'de> {
    bytes: &'de [u8],
    total: usize,
    depth_left: usize,
    values_left: usize,
    /// The fields that were skipped, if they are recorded.
    spans: Option<Spans>,
}

impl<'de> Input<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self {
            bytes,
            total: bytes.len(),
            depth_left: MAX_DEPTH,
            spans: None,
            values_left: most_values(bytes.len()),
        }
    }

    pub(super) fn rest(&self) -> &'de [u8] {
        self.bytes
    }

    pub(super) fn take_bytes(&mut self, count: usize) -> Result<&'de [u8], Error> {
        let ended = wire::DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd);
        self.bytes
            .split_off(..count)
            .ok_or_else(|| Error::custom(ended))
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn take<T: Deserialize<'de>>(&mut self) -> Result<T, Error> {
        let (value, rest) = wire::decode_first(self.bytes).map_err(Error::custom)?;
        self.bytes = rest;
        Ok(value)
    }

    /// Reads an integer of the writer's type as an `I`.
    pub(super) fn integer<I: TryFrom<i128> + TryFrom<u128>>(
        &mut self,
        written: &Type,
    ) -> Result<I, Error> {
        let integer = match written {
            Type::U8 => I::try_from(u128::from(self.take::<u8>()?)).ok(),
            Type::I8 => I::try_from(i128::from(self.take::<i8>()?)).ok(),
            // All wider integers are varints.
            Type::U16 | Type::U32 | Type::U64 | Type::U128 => {
                I::try_from(self.take::<u128>()?).ok()
            }
            Type::I16 | Type::I32 | Type::I64 | Type::I128 => {
                I::try_from(self.take::<i128>()?).ok()
            }
            _ => None,
        };
        integer.ok_or_else(|| Error::custom("an integer is out of range"))
    }

    /// Reads a discriminant, and returns its variant.
    pub(super) fn variant<'a, V>(&mut self, variants: &'a [V]) -> Result<&'a V, Error> {
        let variant = variants.get(self.take::<usize>()?);
        variant.ok_or_else(|| Error::custom("a variant is not in the writer's schema"))
    }

    /// Reads a value inside another value, within the limits.
    pub(super) fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.enter()?;
        let value = read(self);
        self.leave();
        value
    }

    /// Begins a value inside another value, within the limits.
    #[inline]
    pub(super) fn enter(&mut self) -> Result<(), Error> {
        if self.depth_left == 0 || self.values_left == 0 {
            return Err(Error::custom(TOO_NESTED));
        }
        self.values_left -= 1;
        self.depth_left -= 1;
        Ok(())
    }

    #[inline]
    pub(super) fn leave(&mut self) {
        self.depth_left += 1;
    }

    /// Skips one value of each of `types`.
    pub(super) fn skip(
        &mut self,
        table: &Table,
        types: impl IntoIterator<Item = Ref>,
    ) -> Result<(), Error> {
        let mut types = types.into_iter();
        types.try_for_each(|at| self.nested(|input| input.skip_one(table, at)))
    }

    fn skip_one(&mut self, table: &Table, at: Ref) -> Result<(), Error> {
        match table.get(at) {
            Type::Option(item) => {
                let is_some: bool = self.take()?;
                self.skip(table, is_some.then_some(*item))
            }
            Type::Seq(item) => {
                (0..self.take::<usize>()?).try_for_each(|_| self.skip(table, [*item]))
            }
            Type::Map { key, value } => {
                (0..self.take::<usize>()?).try_for_each(|_| self.skip(table, [*key, *value]))
            }
            Type::Tuple(items) => self.skip(table, items.iter().copied()),
            Type::Array { item, len } => (0..*len).try_for_each(|_| self.skip(table, [*item])),
            Type::Struct { body, .. } => self.skip_body(table, (at, 0), body),
            Type::Enum { variants, .. } => {
                let (index, _) = wire::decode_first(self.bytes).map_err(Error::custom)?;
                let variant = self.variant(variants)?;
                self.skip_body(table, (at, index), &variant.body)
            }
            primitive => self.skip_primitive(primitive),
        }
    }

    pub(super) fn skip_primitive(&mut self, ty: &Type) -> Result<(), Error> {
        match ty {
            Type::Unit => Ok(()),
            Type::Bool | Type::U8 | Type::I8 => self.take::<u8>().map(drop),
            Type::U16 | Type::U32 | Type::U64 | Type::U128 => self.take::<u128>().map(drop),
            Type::I16 | Type::I32 | Type::I64 | Type::I128 => self.take::<i128>().map(drop),
            Type::F32 => self.take::<f32>().map(drop),
            Type::F64 => self.take::<f64>().map(drop),
            Type::Char | Type::Str | Type::Bytes => self.take::<&[u8]>().map(drop),
            _ => Err(Error::custom("the plan does not fit its schema")),
        }
    }

    fn skip_body(&mut self, table: &Table, owner: Owner, body: &Body) -> Result<(), Error> {
        for (index, ty) in body.types().enumerate() {
            let start = self.total - self.len();
            let place = match &mut self.spans {
                Some(spans) if matches!(body, Body::Struct(_)) => {
                    // The span is listed before those of its inner fields, and gets its end below.
                    spans.push(((owner, index), start..start));
                    Some(spans.len() - 1)
                }
                _ => None,
            };
            self.skip(table, [ty])?;
            if let (Some(spans), Some(place)) = (&mut self.spans, place) {
                spans[place].1.end = self.total - self.bytes.len();
            }
        }
        Ok(())
    }
}
