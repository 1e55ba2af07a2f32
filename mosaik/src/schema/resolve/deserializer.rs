//! The deserializer that follows a [`Plan`] through postcard bytes.

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
    value::{Error, StrDeserializer, U32Deserializer},
};

use super::{
    input::Input,
    pairing::StepId,
    plan::{Plan, Step, VariantId},
};
use crate::schema::model::Type;

impl Plan {
    /// Decodes exactly one value of the type that the plan was made for.
    pub(crate) fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, String> {
        let mut input = Input::new(bytes);
        let value = T::deserialize(self.value(0, &mut input)).map_err(|error| error.to_string())?;
        match input.len() {
            0 => Ok(value),
            extra => Err(format!("{extra} bytes left over after a value")),
        }
    }

    fn value<'a, 'de>(&'a self, step: StepId, input: &'a mut Input<'de>) -> Value<'a, 'de> {
        Value {
            plan: self,
            step: &self.steps[step],
            input,
        }
    }
}

/// The deserializer of one value.
struct Value<'a, 'de> {
    plan: &'a Plan,
    step: &'a Step,
    input: &'a mut Input<'de>,
}

impl<'de> Value<'_, 'de> {
    fn inner<S: DeserializeSeed<'de>>(&mut self, step: StepId, seed: S) -> Result<S::Value, Error> {
        self.input
            .nested(|input| seed.deserialize(self.plan.value(step, input)))
    }

    /// Lets `visit` read `len` members. An unread member would shift all later values.
    fn members<T>(
        self,
        len: usize,
        visit: impl FnOnce(&mut Members<'_, 'de>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut members = Members {
            container: self,
            next: 0,
            len,
        };
        let value = visit(&mut members)?;
        if members.next != len {
            return Err(unplanned());
        }
        Ok(value)
    }
}

fn unplanned() -> Error {
    Error::custom("the type deserializes differently than its schema says")
}

macro_rules! integers {
    ($($deserialize:ident => $visit:ident;)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.step {
                Step::Primitive(written) => visitor.$visit(self.input.integer(written)?),
                _ => Err(unplanned()),
            }
        }
    )+};
}

macro_rules! primitives {
    ($($deserialize:ident => $visit:ident($ty:ident);)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.step {
                Step::Primitive(Type::$ty) => visitor.$visit(self.input.take()?),
                _ => Err(unplanned()),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for Value<'_, 'de> {
    type Error = Error;

    integers! {
        deserialize_i8 => visit_i8;
        deserialize_i16 => visit_i16;
        deserialize_i32 => visit_i32;
        deserialize_i64 => visit_i64;
        deserialize_i128 => visit_i128;
        deserialize_u8 => visit_u8;
        deserialize_u16 => visit_u16;
        deserialize_u32 => visit_u32;
        deserialize_u64 => visit_u64;
        deserialize_u128 => visit_u128;
    }

    primitives! {
        deserialize_bool => visit_bool(Bool);
        deserialize_f32 => visit_f32(F32);
        deserialize_f64 => visit_f64(F64);
        deserialize_char => visit_char(Char);
        deserialize_str => visit_borrowed_str(Str);
        deserialize_string => visit_borrowed_str(Str);
        deserialize_bytes => visit_borrowed_bytes(Bytes);
        deserialize_byte_buf => visit_borrowed_bytes(Bytes);
    }

    serde::forward_to_deserialize_any!(identifier);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(unplanned())
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.unit_variant()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Step::Option(item) = self.step else {
            return Err(unplanned());
        };
        if !self.input.take::<bool>()? {
            return visitor.visit_none();
        }
        self.input
            .nested(|input| visitor.visit_some(self.plan.value(*item, input)))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = match self.step {
            Step::Seq(_) => self.input.take()?,
            Step::ByPosition(steps) => steps.len(),
            _ => return Err(unplanned()),
        };
        self.members(len, |members| visitor.visit_seq(members))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = match self.step {
            Step::Map(_) => self.input.take()?,
            Step::ByName(fields) => fields.len(),
            _ => return Err(unplanned()),
        };
        self.members(len, |members| visitor.visit_map(members))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.struct_variant(fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (plan, step) = (self.plan, self.step);
        self.input
            .nested(|input| visitor.visit_enum(Value { plan, step, input }))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> EnumAccess<'de> for Value<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let Step::Enum(variants) = self.step else {
            return Err(unplanned());
        };
        let (id, body) = self.input.variant(variants)?;
        let variant = match id {
            VariantId::Known(index) => seed.deserialize(U32Deserializer::<Error>::new(*index)),
            // serde names the variant in its error, or chooses the `#[serde(other)]` variant.
            VariantId::Unknown(name) => seed.deserialize(StrDeserializer::new(name)),
        };
        Ok((variant?, self.plan.value(*body, self.input)))
    }
}

impl<'de> VariantAccess<'de> for Value<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match self.step {
            Step::Primitive(Type::Unit) => Ok(()),
            Step::Skip(types) => self.input.skip(&self.plan.writer, types.iter().copied()),
            _ => Err(unplanned()),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        match self.step {
            Step::ByName(_) => self.deserialize_map(visitor),
            _ => self.deserialize_seq(visitor),
        }
    }
}

/// The items, entries or fields of a container.
struct Members<'a, 'de> {
    container: Value<'a, 'de>,
    next: usize,
    len: usize,
}

impl<'de> SeqAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let step = match self.container.step {
            _ if self.next == self.len => return Ok(None),
            Step::Seq(item) | Step::Map([_, item]) => *item,
            Step::ByPosition(steps) => steps[self.next],
            Step::ByName(fields) => fields[self.next].1,
            _ => return Err(unplanned()),
        };
        self.next += 1;
        self.container.inner(step, seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        // A false length must not cause a large allocation.
        Some(self.len - self.next).filter(|left| *left <= self.container.input.len())
    }
}

impl<'de> MapAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let key = match self.container.step {
            _ if self.next == self.len => return Ok(None),
            Step::Map([key, _]) => self.container.inner(*key, seed),
            Step::ByName(fields) => seed.deserialize(StrDeserializer::new(&fields[self.next].0)),
            _ => Err(unplanned()),
        };
        key.map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next_element_seed(seed)?.ok_or_else(unplanned)
    }
}
