//! The unread bytes of a value, with the limits that a peer's schema must respect.

use serde::{
    Deserialize,
    de::{Error as _, value::Error},
};

use crate::{
    declare::schema::model::{Ref, Table, Type},
    wire,
};

/// The maximum nesting of values, which protects the stack.
const MAX_DEPTH: usize = 128;
/// The number of nested values that any input may hold. Values such as `()` take no bytes, so the
/// length of the input does not bound them.
const MIN_VALUES: usize = 64 * 1024;
/// The number of further values that each byte allows.
const VALUES_PER_BYTE: usize = 16;

pub(super) struct Input<'de> {
    bytes: &'de [u8],
    depth: usize,
    values_left: usize,
}

impl<'de> Input<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self {
            bytes,
            depth: 0,
            values_left: bytes
                .len()
                .saturating_mul(VALUES_PER_BYTE)
                .saturating_add(MIN_VALUES),
        }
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
        if self.depth == MAX_DEPTH || self.values_left == 0 {
            return Err(Error::custom(
                "the value nests too deeply, or has too many empty items",
            ));
        }
        self.values_left -= 1;
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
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
            Type::Unit => Ok(()),
            Type::Bool | Type::U8 | Type::I8 => self.take::<u8>().map(drop),
            Type::U16 | Type::U32 | Type::U64 | Type::U128 => self.take::<u128>().map(drop),
            Type::I16 | Type::I32 | Type::I64 | Type::I128 => self.take::<i128>().map(drop),
            Type::F32 => self.take::<f32>().map(drop),
            Type::F64 => self.take::<f64>().map(drop),
            Type::Char | Type::Str | Type::Bytes => self.take::<&[u8]>().map(drop),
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
            Type::Struct { body, .. } => self.skip(table, body.types()),
            Type::Enum { variants, .. } => {
                let variant = self.variant(variants)?;
                self.skip(table, variant.body.types())
            }
        }
    }
}
