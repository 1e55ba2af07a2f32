//! Finds out which names are aliases of one field or variant.
//!
//! `Deserialize` lists all member names and aliases together, without saying which member an alias
//! belongs to. So the tracer passes each name to the type, as a map key or variant name, and
//! compares the resulting members.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    mem,
};

use serde::de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor};

use super::{TraceError, Tracer};
use crate::{
    compact::{VecMap, VecSet},
    schema::model::OR,
};

/// All names that a type announces for its members, in the order of the members.
pub(super) type Names = &'static [&'static str];

/// The name lists seen during a trace.
#[derive(Default)]
pub(super) struct Aliases {
    /// Lists that contain aliases, because they have more names than the type has members.
    found: VecSet<Names>,
    /// For each list being probed, the member mark of each name probed so far.
    marks: VecMap<Names, Vec<u64>>,
}

impl Aliases {
    /// Returns the state for a second trace that probes the lists found, or `None` if there are
    /// none.
    pub(super) fn asking(&self) -> Option<Self> {
        let marks = self.found.iter().map(|names| (*names, Vec::new()));
        (!self.found.is_empty()).then(|| Self {
            found: VecSet::new(),
            marks: marks.collect(),
        })
    }

    /// Returns the names of `count` members. An aliased member gets all its names, or its index if
    /// the names are unknown.
    pub(super) fn members(&mut self, names: Names, count: usize) -> Vec<String> {
        if names.len() == count {
            return names.iter().map(|name| (*name).to_owned()).collect();
        }
        self.found.insert(names);
        let marks = self.marks.get(names).into_iter().flatten();
        let marked: Vec<_> = names.iter().copied().zip(marks).collect();
        let members = marked.chunk_by(|one, other| one.1 == other.1);
        let members = members.map(|member| {
            let names: Vec<_> = member.iter().map(|(name, _)| *name).collect();
            names.join(OR)
        });
        let members: Vec<_> = members.collect();
        match members.len() == count {
            true => members,
            false => (0..count).map(|place| place.to_string()).collect(),
        }
    }
}

/// Finds out which member of a type a name refers to.
pub(super) struct AliasProbe<'a> {
    tracer: &'a mut Tracer,
    names: Names,
    marks: Vec<u64>,
}

impl<'a> AliasProbe<'a> {
    /// Returns the probe for the next name in the list, if any.
    pub(super) fn next(tracer: &'a mut Tracer, names: Names) -> Option<Self> {
        let asked = tracer.aliases.marks.get(names)?.len();
        if asked == names.len() {
            return None;
        }
        // Only a successful probe reinserts the list, so a failed probe is not repeated.
        let marks = tracer.aliases.marks.remove(names)?;
        Some(Self {
            tracer,
            names,
            marks,
        })
    }

    /// Probes a struct. The trace continues in the next round.
    pub(super) fn ask<'de, V: Visitor<'de>>(mut self, visitor: V) -> TraceError {
        drop(visitor.visit_map(&mut self));
        self.end()
    }

    /// Probes the seed that identifies a member. The trace continues in the next round.
    pub(super) fn ask_for<'de, S: DeserializeSeed<'de>>(mut self, seed: S) -> TraceError {
        self.answer(seed);
        self.end()
    }

    fn answer<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) {
        let Some(name) = self.names.get(self.marks.len()) else {
            return;
        };
        let name = IntoDeserializer::<TraceError>::into_deserializer(*name);
        if let Ok(member) = seed.deserialize(name) {
            self.marks.push(mark(&member));
            let marks = mem::take(&mut self.marks);
            self.tracer.aliases.marks.insert(self.names, marks);
        }
    }

    fn end(self) -> TraceError {
        self.tracer.retry = true;
        TraceError::Refused("only its names were asked for".into())
    }
}

impl<'de> MapAccess<'de> for &mut AliasProbe<'_> {
    type Error = TraceError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TraceError> {
        self.answer(seed);
        Err(TraceError::unseen())
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, _: S) -> Result<S::Value, TraceError> {
        Err(TraceError::unseen())
    }
}

/// Identifies a member by its discriminant in the enum that serde derives. If `M` is not an enum,
/// all members get the same mark.
fn mark<M>(member: &M) -> u64 {
    let mut hasher = DefaultHasher::new();
    mem::discriminant(member).hash(&mut hasher);
    hasher.finish()
}
