//! Converts an event to the declared type through serde's data model.
//!
//! A conversion fails if a number is out of range or a field would be dropped. JSON cannot serve as the
//! model, because it turns NaN and nested options into `null`.

use serde::{
    Serialize,
    de::{
        Deserializer, Error as _, IntoDeserializer, Visitor,
        value::{Error, MapAccessDeserializer, MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any, ser,
};

/// Any serialized value. A variant is a map with one entry.
#[derive(Debug)]
pub(super) enum Value {
    Unit,
    Bool(bool),
    Signed(i128),
    Unsigned(u128),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
    Option(Option<Box<Value>>),
    Seq(Vec<Value>),
    Map(Vec<(Value, Value)>),
}

type Made = Result<Value, Error>;

impl Value {
    pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Made {
        value.serialize(Parts::default())
    }

    /// Whether a float with this number of binary digits holds the value. A fraction may be rounded.
    fn fits_float(&self, digits: u32, max: f64) -> bool {
        match *self {
            Self::Signed(number) => number.unsigned_abs() <= 1 << digits,
            Self::Unsigned(number) => number <= 1 << digits,
            Self::Float(number) => !number.is_finite() || number.abs() <= max,
            _ => true,
        }
    }
}

/// Serializes one value, and collects its parts. The keys and values of a map alternate.
#[derive(Default)]
struct Parts {
    variant: Option<&'static str>,
    parts: Vec<Value>,
}

impl Parts {
    fn of_variant(variant: &'static str) -> Self {
        Self {
            variant: Some(variant),
            parts: Vec::new(),
        }
    }

    fn push<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Error> {
        self.parts.push(Value::of(part)?);
        Ok(())
    }

    fn finish(self, make: impl FnOnce(Vec<Value>) -> Value) -> Made {
        let value = make(self.parts);
        Ok(match self.variant {
            Some(name) => Value::Map(vec![(Value::Text(name.into()), value)]),
            None => value,
        })
    }
}

fn map_of(parts: Vec<Value>) -> Value {
    let mut parts = parts.into_iter();
    Value::Map(std::iter::from_fn(|| parts.next().zip(parts.next())).collect())
}

macro_rules! primitives {
    ($($method:ident($ty:ty) => $variant:ident;)+) => {$(
        fn $method(self, value: $ty) -> Made {
            Ok(Value::$variant(value.into()))
        }
    )+};
}

type Name = &'static str;

impl ser::Serializer for Parts {
    type Ok = Value;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    primitives! {
        serialize_bool(bool) => Bool; serialize_char(char) => Text; serialize_str(&str) => Text;
        serialize_i8(i8) => Signed; serialize_i16(i16) => Signed; serialize_i32(i32) => Signed;
        serialize_i64(i64) => Signed; serialize_i128(i128) => Signed;
        serialize_u8(u8) => Unsigned; serialize_u16(u16) => Unsigned; serialize_u32(u32) => Unsigned;
        serialize_u64(u64) => Unsigned; serialize_u128(u128) => Unsigned;
        serialize_f32(f32) => Float; serialize_f64(f64) => Float; serialize_bytes(&[u8]) => Bytes;
    }

    fn serialize_none(self) -> Made {
        Ok(Value::Option(None))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Made {
        Ok(Value::Option(Some(Box::new(Value::of(value)?))))
    }

    fn serialize_unit(self) -> Made {
        Ok(Value::Unit)
    }

    fn serialize_unit_struct(self, _: Name) -> Made {
        Ok(Value::Unit)
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Made {
        Self::of_variant(variant).finish(|_| Value::Unit)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Made {
        Value::of(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Made {
        let value = Value::of(value)?;
        Self::of_variant(variant).finish(|_| value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, name: Name, _: usize) -> Result<Self, Error> {
        Ok(Self::of_variant(name))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        name: Name,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(Self::of_variant(name))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! compounds {
    ($($kind:ident: $($method:ident($($key:ident)?))+ => $make:expr;)+) => {$(
        impl ser::$kind for Parts {
            type Ok = Value;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? part: &T) -> Result<(), Error> {
                $(self.push($key)?;)?
                self.push(part)
            })+

            fn end(self) -> Made {
                self.finish($make)
            }
        }
    )+};
}

compounds! {
    SerializeSeq: serialize_element() => Value::Seq;
    SerializeTuple: serialize_element() => Value::Seq;
    SerializeTupleStruct: serialize_field() => Value::Seq;
    SerializeTupleVariant: serialize_field() => Value::Seq;
    SerializeMap: serialize_key() serialize_value() => map_of;
    SerializeStruct: serialize_field(key) => map_of;
    SerializeStructVariant: serialize_field(key) => map_of;
}

impl IntoDeserializer<'_, Error> for Value {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! floats {
    ($($method:ident($ty:ident))+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.fits_float($ty::MANTISSA_DIGITS, $ty::MAX.into()) {
                true => self.deserialize_any(visitor),
                false => Err(Error::custom(concat!("a number is too large for ", stringify!($ty)))),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for Value {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Unit => visitor.visit_unit(),
            Self::Bool(value) => visitor.visit_bool(value),
            // Most visitors accept no 128-bit integers.
            Self::Signed(number) => match i64::try_from(number) {
                Ok(number) => visitor.visit_i64(number),
                Err(_) => visitor.visit_i128(number),
            },
            Self::Unsigned(number) => match u64::try_from(number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_u128(number),
            },
            Self::Float(number) => visitor.visit_f64(number),
            Self::Text(text) => visitor.visit_string(text),
            Self::Bytes(bytes) => visitor.visit_byte_buf(bytes),
            Self::Option(None) => visitor.visit_none(),
            Self::Option(Some(value)) => visitor.visit_some(*value),
            Self::Seq(items) => SeqDeserializer::new(items.into_iter()).deserialize_any(visitor),
            Self::Map(entries) => {
                MapDeserializer::new(entries.into_iter()).deserialize_any(visitor)
            }
        }
    }

    floats! { deserialize_f32(f32) deserialize_f64(f64) }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        _: &'static [Name],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Map(entries) if entries.len() == 1 => {
                let variant = MapDeserializer::new(entries.into_iter());
                visitor.visit_enum(MapAccessDeserializer::new(variant))
            }
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("the declared type lacks one of its fields"))
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 char str string bytes byte_buf option unit
        unit_struct seq tuple tuple_struct map struct identifier
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fmt::Debug};

    use serde::{Deserialize, de::DeserializeOwned};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Fill<N> {
        Cancelled,
        Partial(N),
        Full { lots: N },
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Empty {}

    #[track_caller]
    fn check<T: DeserializeOwned + PartialEq + Debug>(event: impl Serialize, expected: Option<T>) {
        assert_eq!(T::deserialize(Value::of(&event).unwrap()).ok(), expected);
    }

    #[test]
    fn conversion_keeps_value_or_fails() {
        check((1, "a", 0.5), Some((1_u128, "a".to_owned(), 0.5_f32)));
        check(Some(None::<i32>), Some(Some(None::<u64>)));
        check(
            [Fill::Cancelled, Fill::Partial(1), Fill::Full { lots: 2 }],
            Some(vec![
                Fill::Cancelled,
                Fill::Partial(1_u8),
                Fill::Full { lots: 2 },
            ]),
        );
        check::<u64>(-1, None);
        check::<u64>(1.5, None);
        check::<f32>(1e300, None);
        check::<f64>(u64::MAX, None);
        check::<(u8,)>((1, 2), None);
        check::<Empty>(BTreeMap::from([("lots", 1)]), None);
    }
}
