//! The tracing deserializer, which records the type requested at each position in a value.

use std::any::type_name;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::{
    Key, MemberNames, TraceError, Tracer, Trial,
    aliases::{AliasProbe, Names},
    samples::{BOOLS, BYTES, CHARS, Sample, Samples, TEXTS, UNITS, integers},
    search::Position,
};
use crate::schema::model::{Body, Ref, Type};

/// The deserializer for one position in a value.
pub(super) struct Site<'a> {
    tracer: &'a mut Tracer,
    /// Receives the type found here. `None` if the position is only visited.
    slot: Option<&'a mut Option<Ref>>,
}

impl<'a> Site<'a> {
    pub(super) fn explored(tracer: &'a mut Tracer, slot: &'a mut Option<Ref>) -> Self {
        let slot = Some(slot);
        Self { tracer, slot }
    }

    fn inner(tracer: &'a mut Tracer, slot: &'a mut Option<Ref>, explore: bool) -> Self {
        let slot = explore.then_some(slot);
        Self { tracer, slot }
    }

    fn write(&mut self, ty: Type) {
        if let Some(slot) = &mut self.slot {
            **slot = Some(self.tracer.intern(ty));
        }
    }

    /// Registers an occurrence of the named type `V`.
    fn meet<V>(&mut self, name: &'static str, members: MemberNames) -> (Key, bool) {
        let key = Key {
            name,
            rust_name: type_name::<V>(),
            size: size_of::<V>(),
            members,
        };
        let (at, explore) = self.tracer.meet(key, self.slot.is_some());
        if let Some(slot) = &mut self.slot {
            **slot = Some(at);
        }
        (key, explore)
    }

    /// Offers a sample. If the type rejects it, the next round offers the next sample.
    fn leaf<'de, V: Visitor<'de>, S: Sample>(
        mut self,
        ty: Type,
        samples: &Samples<S>,
        visit: impl FnOnce(S) -> Result<V::Value, TraceError>,
    ) -> Result<V::Value, TraceError> {
        self.tracer.count()?;
        let usual = samples.get(self.tracer.pick(), 0);
        if let Some(search) = &mut self.tracer.search {
            let (sample, fixed) = search.sample(samples, usual);
            self.write(fixed.unwrap_or(ty));
            self.tracer.put(&sample);
            return visit(sample);
        }
        self.write(ty);
        let rust_name = type_name::<V::Value>();
        let refused = self.tracer.refused.get(rust_name).copied();
        let sample = samples.get(self.tracer.pick(), refused.unwrap_or(0));
        let count = samples.count(self.tracer.choice);
        self.tracer.put(&sample);
        let outcome = visit(sample);
        if outcome.is_ok() {
            self.tracer.took_sample = Some((rust_name, count));
        } else {
            self.tracer.took_sample = None;
            let refused = self.tracer.refused.entry(rust_name).or_default();
            *refused += 1;
            self.tracer.retry = *refused < count;
        }
        outcome
    }

    /// Deserializes members in order. Also returns the types of the members that the visitor read.
    fn members<'de, V: Visitor<'de>>(
        tracer: &mut Tracer,
        len: usize,
        explore: bool,
        names: Option<Names>,
        visitor: V,
    ) -> Result<(V::Value, Option<Vec<Ref>>), TraceError> {
        tracer.enter()?;
        let mut members = Members {
            tracer,
            explore,
            owner: type_name::<V::Value>(),
            names,
            left: len,
            seen: Vec::new(),
        };
        let value = visitor.visit_seq(&mut members)?;
        let seen = members.seen.iter().copied().collect();
        tracer.leave();
        Ok((value, seen))
    }

    /// Deserializes a struct or tuple struct.
    fn container<'de, V: Visitor<'de>>(
        mut self,
        name: &'static str,
        members: MemberNames,
        visitor: V,
        body: impl FnOnce(&mut Tracer, Vec<Ref>) -> Body,
    ) -> Result<V::Value, TraceError> {
        let (key, explore) = self.meet::<V::Value>(name, members);
        let len = match members {
            MemberNames::Unnamed(len) => len,
            MemberNames::Fields(names) | MemberNames::Variants(names) => names.len(),
        };
        let names = match members {
            MemberNames::Fields(names) => Some(names),
            MemberNames::Variants(_) | MemberNames::Unnamed(_) => None,
        };
        let (value, seen) = Self::members(self.tracer, len, explore, names, visitor)?;
        if explore {
            let seen = seen.ok_or_else(TraceError::unseen)?;
            let body = body(self.tracer, seen);
            self.tracer.define(key, body)?;
        }
        Ok(value)
    }
}

macro_rules! leaves {
    ($($deserialize:ident => $visit:ident($ty:ident: $samples:expr);)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TraceError> {
            self.leaf::<V, _>(Type::$ty, $samples, |sample| visitor.$visit(sample))
        }
    )+};
}

macro_rules! self_describing {
    ($($deserialize:ident)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, _: V) -> Result<V::Value, TraceError> {
            self.tracer.asked = Some(type_name::<V::Value>());
            Err(TraceError::SelfDescribing)
        }
    )+};
}

impl<'de> Deserializer<'de> for Site<'_> {
    type Error = TraceError;

    leaves! {
        deserialize_bool => visit_bool(Bool: &BOOLS);
        deserialize_i8 => visit_i8(I8: integers!(i8, 100));
        deserialize_i16 => visit_i16(I16: integers!(i16, 100));
        deserialize_i32 => visit_i32(I32: integers!(i32, 100));
        deserialize_i64 => visit_i64(I64: integers!(i64, 100));
        deserialize_i128 => visit_i128(I128: integers!(i128, 100));
        deserialize_u8 => visit_u8(U8: integers!(u8, 200));
        deserialize_u16 => visit_u16(U16: integers!(u16, 200));
        deserialize_u32 => visit_u32(U32: integers!(u32, 200));
        deserialize_u64 => visit_u64(U64: integers!(u64, 200));
        deserialize_u128 => visit_u128(U128: integers!(u128, 200));
        deserialize_f32 => visit_f32(F32: &Samples { pairs: &[[0.0, 1.5], [1.0, 2.0]], odd: &[] });
        deserialize_f64 => visit_f64(F64: &Samples { pairs: &[[0.0, 1.5], [1.0, 2.0]], odd: &[] });
        deserialize_char => visit_char(Char: &CHARS);
        deserialize_str => visit_borrowed_str(Str: &TEXTS);
        deserialize_string => visit_borrowed_str(Str: &TEXTS);
        deserialize_bytes => visit_borrowed_bytes(Bytes: &BYTES);
        deserialize_byte_buf => visit_borrowed_bytes(Bytes: &BYTES);
    }

    self_describing! { deserialize_any deserialize_identifier deserialize_ignored_any }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TraceError> {
        self.leaf::<V, _>(Type::Unit, &UNITS, |()| visitor.visit_unit())
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let ty = Type::Struct {
            name: name.into(),
            body: Body::Unit,
        };
        self.leaf::<V, _>(ty, &UNITS, |()| visitor.visit_unit())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TraceError> {
        let Self { tracer, slot } = self;
        let is_some = tracer.fill(slot.is_some());
        tracer.put(&is_some);
        let slot = match slot {
            Some(slot) if is_some => slot,
            Some(slot) => {
                // A trace that leaves options empty produces no schema, so any type will do.
                *slot = Some(tracer.intern(Type::Unit));
                return visitor.visit_none();
            }
            None => return visitor.visit_none(),
        };
        tracer.enter()?;
        let mut item = None;
        let value = visitor.visit_some(Site::explored(tracer, &mut item))?;
        *slot = item.map(|item| tracer.intern(Type::Option(item)));
        tracer.filled(is_some);
        tracer.leave();
        Ok(value)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let (key, explore) = self.meet::<V::Value>(name, MemberNames::Unnamed(1));
        let mut item = None;
        self.tracer.enter()?;
        let value = visitor.visit_newtype_struct(Site::inner(self.tracer, &mut item, explore))?;
        self.tracer.leave();
        if explore {
            let item = item.ok_or_else(TraceError::unseen)?;
            self.tracer.define(key, Body::NewType(item))?;
        }
        Ok(value)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TraceError> {
        let Self { tracer, slot } = self;
        let is_filled = tracer.fill(slot.is_some());
        let len = usize::from(is_filled);
        tracer.put(&len);
        let (value, seen) = Self::members(tracer, len, is_filled, None, visitor)?;
        tracer.end_collection(type_name::<V::Value>());
        tracer.filled(is_filled);
        if let Some(slot) = slot {
            let item = seen.and_then(|seen| seen.first().copied());
            *slot = match is_filled {
                true => item.map(|item| tracer.intern(Type::Seq(item))),
                false => Some(tracer.intern(Type::Unit)),
            };
        }
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let Self { tracer, slot } = self;
        let (value, seen) = Self::members(tracer, len, slot.is_some(), None, visitor)?;
        if let Some(slot) = slot {
            *slot = seen.map(|seen| tracer.intern(Type::tuple(seen)));
        }
        Ok(value)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let body = |_: &mut Tracer, types| Body::Tuple(types);
        self.container(name, MemberNames::Unnamed(len), visitor, body)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        if let Some(probe) = AliasProbe::next(self.tracer, names) {
            return Err(probe.ask(visitor));
        }
        if let Some(trial) = Trial::next(self.tracer, name, None, names) {
            return Err(trial.run(self.tracer, visitor));
        }
        let body = |tracer: &mut Tracer, types| tracer.fields(names, types);
        self.container(name, MemberNames::Fields(names), visitor, body)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TraceError> {
        let Self { tracer, slot } = self;
        tracer.enter()?;
        let is_filled = tracer.fill(slot.is_some());
        let entries = usize::from(is_filled);
        tracer.put(&entries);
        let mut members = Members {
            tracer,
            explore: is_filled,
            owner: type_name::<V::Value>(),
            names: None,
            left: 2 * entries,
            seen: Vec::new(),
        };
        let value = visitor.visit_map(&mut members)?;
        let seen = members.seen;
        tracer.filled(is_filled);
        tracer.end_collection(type_name::<V::Value>());
        tracer.leave();
        match (slot, seen.as_slice()) {
            (Some(slot), [Some(key), Some(item)]) => {
                let (key, value) = (*key, *item);
                *slot = Some(tracer.intern(Type::Map { key, value }));
            }
            (Some(slot), _) if !is_filled => *slot = Some(tracer.intern(Type::Unit)),
            _ => {}
        }
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let (key, explore) = self.meet::<V::Value>(name, MemberNames::Variants(names));
        let tracer = self.tracer;
        tracer.enter()?;
        let index = tracer.open(key, names, explore)?;
        let before = tracer.incomplete;
        let mut body = None;
        let value = visitor.visit_enum(Alternative {
            tracer: &mut *tracer,
            key,
            index,
            explore,
            body: &mut body,
        })?;
        tracer.close(key);
        tracer.leave();
        if explore {
            let complete = tracer.incomplete == before;
            tracer.explored(key, index, body, complete)?;
        }
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The members of a sequence, tuple, struct or map.
struct Members<'a> {
    tracer: &'a mut Tracer,
    explore: bool,
    /// The Rust name of the type that has the members.
    owner: &'static str,
    /// The type's name list, if the members are named fields.
    names: Option<Names>,
    left: usize,
    seen: Vec<Option<Ref>>,
}

impl Members<'_> {
    fn next<'de, S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TraceError> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let mut slot = None;
        let field = self.names.map(|names| (names, self.seen.len()));
        let field = field.map(|field| self.tracer.begin_field(field));
        let position = Position {
            owner: self.owner,
            names: self.names,
            index: self.seen.len(),
        };
        let value = self.tracer.member(position, |tracer| {
            seed.deserialize(Site::inner(tracer, &mut slot, self.explore))
        })?;
        if let Some(begun) = field {
            self.tracer.end_field(begun);
        }
        self.seen.push(slot);
        Ok(Some(value))
    }
}

impl<'de> SeqAccess<'de> for &mut Members<'_> {
    type Error = TraceError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TraceError> {
        self.next(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for &mut Members<'_> {
    type Error = TraceError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TraceError> {
        self.next(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, TraceError> {
        self.next(seed)?.ok_or_else(TraceError::unseen)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left / 2)
    }
}

/// One variant of an enum.
struct Alternative<'a> {
    tracer: &'a mut Tracer,
    key: Key,
    index: u32,
    explore: bool,
    body: &'a mut Option<Body>,
}

impl<'de> EnumAccess<'de> for Alternative<'_> {
    type Error = TraceError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self), TraceError> {
        if let MemberNames::Variants(names) = self.key.members
            && let Some(probe) = AliasProbe::next(self.tracer, names)
        {
            return Err(probe.ask_for(seed));
        }
        let index = self.index;
        match seed.deserialize(IntoDeserializer::<TraceError>::into_deserializer(index)) {
            Ok(variant) => Ok((variant, self)),
            Err(error) => {
                self.tracer.has_no_variant(self.key, index);
                Err(error)
            }
        }
    }
}

impl<'de> VariantAccess<'de> for Alternative<'_> {
    type Error = TraceError;

    fn unit_variant(self) -> Result<(), TraceError> {
        *self.body = Some(Body::Unit);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<S::Value, TraceError> {
        let mut item = None;
        let position = Position {
            owner: self.key.rust_name,
            names: None,
            index: self.index as usize,
        };
        let value = self.tracer.member(position, |tracer| {
            seed.deserialize(Site::inner(tracer, &mut item, self.explore))
        })?;
        *self.body = item.map(Body::NewType);
        Ok(value)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        let (value, seen) = Site::members(self.tracer, len, self.explore, None, visitor)?;
        *self.body = seen.map(Body::Tuple);
        Ok(value)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, TraceError> {
        if let Some(probe) = AliasProbe::next(self.tracer, names) {
            return Err(probe.ask(visitor));
        }
        if let Some(trial) = Trial::next(self.tracer, self.key.name, Some(self.index), names) {
            return Err(trial.run(self.tracer, visitor));
        }
        let (value, seen) =
            Site::members(self.tracer, names.len(), self.explore, Some(names), visitor)?;
        *self.body = seen.map(|types| self.tracer.fields(names, types));
        Ok(value)
    }
}
