//! Finds out which names are aliases of one field or variant.
//!
//! `Deserialize` lists all member names and aliases together, without saying which member an alias
//! belongs to. So the tracer passes each name to the type, as a map key or variant name, and
//! compares the resulting members.

use std::mem;

use super::Tracer;
use crate::{
    compact::{VecMap, VecSet},
    schema::{
        model::OR,
        reader::{Mark, Names, TraceError},
    },
};

/// The name lists seen during a trace.
#[derive(Default)]
pub(super) struct Aliases {
    /// Lists that contain aliases, because they have more names than the type has members.
    found: VecSet<Names>,
    /// For each list being probed, the member mark of each name probed so far.
    marks: VecMap<Names, Vec<Mark>>,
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
pub(super) struct AliasProbe {
    pub(super) name: &'static str,
    names: Names,
    marks: Vec<Mark>,
}

impl AliasProbe {
    /// Returns the probe for the next name in the list, if any.
    pub(super) fn next(tracer: &mut Tracer, names: Names) -> Option<Self> {
        let name = names.get(tracer.aliases.marks.get(names)?.len())?;
        // Only a successful probe reinserts the list, so a failed probe is not repeated.
        let marks = tracer.aliases.marks.remove(names)?;
        Some(Self { name, names, marks })
    }

    /// Records the member that the name refers to, unless the type has refused the name.
    pub(super) fn answer(&mut self, tracer: &mut Tracer, member: Option<Mark>) {
        if let Some(member) = member {
            self.marks.push(member);
            let marks = mem::take(&mut self.marks);
            tracer.aliases.marks.insert(self.names, marks);
        }
    }

    /// Returns the error that ends the round. The trace continues in the next round.
    pub(super) fn end(tracer: &mut Tracer) -> TraceError {
        tracer.retry = true;
        TraceError::Refused("only its names were asked for".into())
    }
}
