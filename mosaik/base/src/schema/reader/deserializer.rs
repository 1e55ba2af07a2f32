//! Passes the requests of `Deserialize` to a [`Source`].

use std::{any::type_name, marker::PhantomData, mem::needs_drop};

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
    value::{StrDeserializer, U32Deserializer},
};

use super::{
    error::ReadError,
    source::{Container, Empty, Form, Identifier, Layout, Mark, Member, Names, RustType, Source},
};

/// The deserializer for the current position of a source.
pub struct Reader<'a, S: ?Sized>(&'a mut S);

impl<'de, S: Source<'de> + ?Sized> Reader<'_, S> {
    /// Reads the whole value of `source`.
    pub fn read<T: Deserialize<'de>>(source: &mut S) -> Result<T, ReadError> {
        Reader(source).required(Member::Root, PhantomData)
    }

    fn required<D: DeserializeSeed<'de>>(
        &mut self,
        member: Member,
        seed: D,
    ) -> Result<D::Value, ReadError> {
        match self.0.begin_member(member, type_name::<D::Value>()) {
            Ok(true) => self.member(member, seed),
            Ok(false) => Err(self.0.no_member()),
            Err(error) => Err(error),
        }
    }

    fn optional<D: DeserializeSeed<'de>>(
        &mut self,
        member: Member,
        seed: D,
    ) -> Result<Option<D::Value>, ReadError> {
        match self.0.begin_member(member, type_name::<D::Value>()) {
            Ok(true) => self.member(member, seed).map(Some),
            Ok(false) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads a member that has begun.
    fn member<D: DeserializeSeed<'de>>(
        &mut self,
        member: Member,
        seed: D,
    ) -> Result<D::Value, ReadError> {
        let value = seed.deserialize(Reader(&mut *self.0));
        self.0.end_member(member, error_of(&value))?;
        value
    }

    fn begin<T>(&mut self, container: &Container) -> Result<Layout, ReadError> {
        let ty = RustType {
            name: type_name::<T>(),
            size: size_of::<T>(),
        };
        self.0.begin(container, &ty)
    }

    fn empty<V: Visitor<'de>>(self, empty: Empty, visitor: V) -> Result<V::Value, ReadError> {
        self.0.read_empty(empty, type_name::<V::Value>())?;
        let value = visitor.visit_unit();
        self.0.end_leaf(error_of(&value).is_none());
        value
    }

    fn fields<V: Visitor<'de>>(
        mut self,
        container: &Container,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        let value = match self.begin::<V::Value>(container)? {
            Layout::ByName => visitor.visit_map(NamedFields(Reader(&mut *self.0))),
            _ => visitor.visit_seq(Reader(&mut *self.0)),
        };
        self.0.end(container, error_of(&value))?;
        value
    }

    fn identified<T>(&mut self, member: Result<T, ReadError>) -> Result<T, ReadError> {
        let mark = member.as_ref().ok().map(Mark::of);
        self.0.identified(mark, type_name::<T>())?;
        member
    }
}

fn error_of<T>(value: &Result<T, ReadError>) -> Option<&ReadError> {
    let Err(error) = value else {
        return None;
    };
    Some(error)
}

macro_rules! leaves {
    ($($deserialize:ident => $visit:ident($read:ident);)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
            let value = visitor.$visit(self.0.$read(type_name::<V::Value>())?);
            self.0.end_leaf(error_of(&value).is_none());
            value
        }
    )+};
}

macro_rules! empties {
    ($($deserialize:ident($($argument:ident: $ty:ty)?) => $empty:expr;)+) => {$(
        fn $deserialize<V: Visitor<'de>>(
            self,
            $($argument: $ty,)?
            visitor: V,
        ) -> Result<V::Value, ReadError> {
            self.empty($empty, visitor)
        }
    )+};
}

macro_rules! containers {
    ($($deserialize:ident($($argument:ident: $ty:ty),*) => $visit:ident($container:expr);)+) => {$(
        fn $deserialize<V: Visitor<'de>>(
            mut self,
            $($argument: $ty,)*
            visitor: V,
        ) -> Result<V::Value, ReadError> {
            let container = &$container;
            self.begin::<V::Value>(container)?;
            let value = visitor.$visit(Reader(&mut *self.0));
            self.0.end(container, error_of(&value))?;
            value
        }
    )+};
}

impl<'de, S: Source<'de> + ?Sized> Deserializer<'de> for Reader<'_, S> {
    type Error = ReadError;

    leaves! {
        deserialize_bool => visit_bool(read_bool);
        deserialize_i8 => visit_i8(read_i8);
        deserialize_i16 => visit_i16(read_i16);
        deserialize_i32 => visit_i32(read_i32);
        deserialize_i64 => visit_i64(read_i64);
        deserialize_i128 => visit_i128(read_i128);
        deserialize_u8 => visit_u8(read_u8);
        deserialize_u16 => visit_u16(read_u16);
        deserialize_u32 => visit_u32(read_u32);
        deserialize_u64 => visit_u64(read_u64);
        deserialize_u128 => visit_u128(read_u128);
        deserialize_f32 => visit_f32(read_f32);
        deserialize_f64 => visit_f64(read_f64);
        deserialize_char => visit_char(read_char);
        deserialize_bytes => visit_borrowed_bytes(read_bytes);
        deserialize_byte_buf => visit_borrowed_bytes(read_bytes);
    }

    empties! {
        deserialize_unit() => Empty::Unit;
        deserialize_unit_struct(name: &'static str) => Empty::Struct(name);
        deserialize_ignored_any() => Empty::Ignored;
    }

    containers! {
        deserialize_seq() => visit_seq(Container::Seq);
        deserialize_map() => visit_map(Container::Map);
        deserialize_tuple(len: usize) => visit_seq(Container::Tuple(len));
        deserialize_tuple_struct(name: &'static str, len: usize) => visit_seq(Container::TupleStruct(name, len));
        deserialize_enum(name: &'static str, names: Names) => visit_enum(Container::Enum(name, names));
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let value = visitor.visit_borrowed_str(self.0.read_str(type_name::<V::Value>())?);
        if const { !needs_drop::<V::Value>() }
            && let Ok(value) = &value
        {
            self.0.parsed(Mark::of(value), type_name::<V::Value>());
        }
        self.0.end_leaf(error_of(&value).is_none());
        value
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.0.form() {
            Form::Empty => self.empty(Empty::Any, visitor),
            Form::Bool => self.deserialize_bool(visitor),
            Form::U64 => self.deserialize_u64(visitor),
            Form::I64 => self.deserialize_i64(visitor),
            Form::F64 => self.deserialize_f64(visitor),
            Form::Str => self.deserialize_str(visitor),
            Form::Seq => self.deserialize_seq(visitor),
            Form::Map => self.deserialize_map(visitor),
            Form::Verbatim(name) => self.deserialize_newtype_struct(name, visitor),
        }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        if let Some(number) = self.0.tag_number() {
            return visitor.visit_u64(number);
        }
        match self.0.is_human_readable() {
            true => self.deserialize_str(visitor),
            false => self.empty(Empty::Any, visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        let container = &Container::Newtype(name);
        let value = match self.begin::<V::Value>(container)? {
            Layout::ByName => visitor.visit_map(Reader(&mut *self.0)),
            _ => visitor.visit_newtype_struct(Reader(&mut *self.0)),
        };
        self.0.end(container, error_of(&value))?;
        value
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ReadError> {
        if let Layout::Absent = self.begin::<V::Value>(&Container::Option)? {
            return visitor.visit_none();
        }
        let value = visitor.visit_some(Reader(&mut *self.0));
        self.0.end(&Container::Option, error_of(&value))?;
        value
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.fields(&Container::Struct(name, names), visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, S: Source<'de> + ?Sized> SeqAccess<'de> for Reader<'_, S> {
    type Error = ReadError;

    fn next_element_seed<D: DeserializeSeed<'de>>(
        &mut self,
        seed: D,
    ) -> Result<Option<D::Value>, ReadError> {
        self.optional(Member::Value, seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, S: Source<'de> + ?Sized> MapAccess<'de> for Reader<'_, S> {
    type Error = ReadError;

    fn next_key_seed<D: DeserializeSeed<'de>>(
        &mut self,
        seed: D,
    ) -> Result<Option<D::Value>, ReadError> {
        self.optional(Member::Key, seed)
    }

    fn next_value_seed<D: DeserializeSeed<'de>>(&mut self, seed: D) -> Result<D::Value, ReadError> {
        self.required(Member::Value, seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, S: Source<'de> + ?Sized> EnumAccess<'de> for Reader<'_, S> {
    type Error = ReadError;
    type Variant = Self;

    fn variant_seed<D: DeserializeSeed<'de>>(
        mut self,
        seed: D,
    ) -> Result<(D::Value, Self), ReadError> {
        let variant = match self.0.variant()? {
            Identifier::Index(index) => seed.deserialize(U32Deserializer::new(index)),
            Identifier::Name(name) => seed.deserialize(StrDeserializer::new(name)),
        };
        Ok((self.identified(variant)?, self))
    }
}

impl<'de, S: Source<'de> + ?Sized> VariantAccess<'de> for Reader<'_, S> {
    type Error = ReadError;

    fn unit_variant(self) -> Result<(), ReadError> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<D: DeserializeSeed<'de>>(
        mut self,
        seed: D,
    ) -> Result<D::Value, ReadError> {
        self.required(Member::Content, seed)
    }

    containers! {
        tuple_variant(len: usize) => visit_seq(Container::TupleVariant(len));
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.fields(&Container::StructVariant(names), visitor)
    }
}

/// The fields of a struct with [`Layout::ByName`].
struct NamedFields<'a, S: ?Sized>(Reader<'a, S>);

impl<'de, S: Source<'de> + ?Sized> MapAccess<'de> for NamedFields<'_, S> {
    type Error = ReadError;

    fn next_key_seed<D: DeserializeSeed<'de>>(
        &mut self,
        seed: D,
    ) -> Result<Option<D::Value>, ReadError> {
        let Self(reader) = self;
        let Some(name) = reader.0.field()? else {
            return Ok(None);
        };
        let field = seed.deserialize(StrDeserializer::new(name));
        reader.identified(field).map(Some)
    }

    fn next_value_seed<D: DeserializeSeed<'de>>(&mut self, seed: D) -> Result<D::Value, ReadError> {
        self.0.required(Member::Value, seed)
    }
}
