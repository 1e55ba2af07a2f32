//! The schemas of all types that a group writes.

use std::{fmt, sync::Arc};

use mosaik_base::{
    compact::{Order as _, VecMap},
    schema::FullSchema,
};
use serde::{Deserialize, Serialize};

use super::{
    revision::{Revisions, find_revision, revise_fingerprint},
    settings::Setting,
};
use crate::proto::{timers::TimerMethod, versions::Signature};

/// The use of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// The kinds of a store's collections, and the types that order their contents.
    Keys,
    State,
    Arguments,
    Output,
    /// The read set of a transaction, for one collection.
    Reads,
    Query,
    Answer,
}

impl Role {
    /// Whether all replicas must agree on the type.
    pub(super) fn is_replicated(self) -> bool {
        !matches!(self, Self::Query | Self::Answer)
    }
}

/// A role and a method number. The number is 0 if there is no method name.
pub(super) type Key = (Role, u64);

pub(crate) const STATE: Key = (Role::State, 0);

/// Precedes the write command in the clause of a retired collection. This text is part of the disk format.
pub(super) const RETIRED: &str = "retired ";

/// A digest of one or more types. It does not cover defaults.
pub(crate) type SchemaId = [u8; 16];

/// The schemas of a group's state and methods. The encoding is part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSchema {
    /// Whether each command begins with its method number.
    pub(crate) is_named: bool,
    /// The state's fingerprint without and with overflow checks.
    pub fingerprints: [[u8; 32]; 2],
    /// The write commands of a store's collections, in order, or the sorted [timer methods](Self::timers) and [settings](Self::settings).
    /// A [revision](super::revision) precedes the timer methods. The clauses of [retired collections](super::store) follow the write commands.
    pub collections: Vec<String>,
    /// The signature of each named command.
    pub signatures: VecMap<u64, Signature>,
    pub(super) parts: VecMap<Key, Part>,
}

/// One type of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    /// The use of the type, in words. Schemas have no field for a method's name, so it stands here in backticks.
    pub(super) what: String,
    pub(super) full: Arc<FullSchema>,
}

impl Part {
    pub(super) fn method(&self) -> Option<&str> {
        self.what.split('`').nth(1)
    }
}

impl GroupSchema {
    /// The fingerprint for this build profile.
    pub fn fingerprint(&self) -> [u8; 32] {
        self.fingerprints[usize::from(cfg!(debug_assertions))]
    }

    pub fn is_store(&self) -> bool {
        !self.store_commands().is_empty()
    }

    /// The write commands of a store's collections. Empty for other groups.
    pub fn store_commands(&self) -> &[String] {
        match self.collections.first() {
            Some(first)
                if TimerMethod::parse(first).is_some() || Setting::parse(first).is_some() =>
            {
                &[]
            }
            _ => {
                let commands = self
                    .collections
                    .iter()
                    .take_while(|line| !line.starts_with(RETIRED));
                &self.collections[..commands.count()]
            }
        }
    }

    pub fn timers(&self) -> Vec<TimerMethod> {
        let texts = self.collections.iter();
        texts.filter_map(|text| TimerMethod::parse(text)).collect()
    }

    pub fn settings(&self) -> Vec<Setting> {
        let texts = self.clauses_besides_revision().iter();
        texts.filter_map(|text| Setting::parse(text)).collect()
    }

    pub fn revision(&self) -> u32 {
        self.revision_clause().unwrap_or_default().newest
    }

    pub(super) fn revision_clause(&self) -> Option<Revisions> {
        Revisions::parse(self.clauses().first()?)
    }

    /// The same types in another revision.
    pub fn at_revision(&self, revision: u32) -> Arc<Self> {
        self.with_revisions(Revisions::only(revision))
    }

    pub(super) fn with_revisions(&self, revisions: Revisions) -> Arc<Self> {
        let mut schema = self.clone();
        if self.revision_clause().is_some() {
            schema.collections.remove(0);
        }
        if let Some(clause) = revisions.clause() {
            schema.collections.insert(0, clause);
        }
        for fingerprint in &mut schema.fingerprints {
            *fingerprint = revise_fingerprint(*fingerprint, self.revision(), revisions.newest);
        }
        Arc::new(schema)
    }

    /// The revision in which these types have `fingerprint`, in either build profile.
    pub fn revision_with(&self, fingerprint: [u8; 32]) -> Option<u32> {
        let mut known = self.fingerprints.iter();
        known.find_map(|known| find_revision(*known, self.revision(), fingerprint))
    }

    pub(super) fn clauses_besides_revision(&self) -> &[String] {
        &self.clauses()[usize::from(self.revision_clause().is_some())..]
    }

    /// The revision, timer methods, settings and retirements, which change only at a switch although they are no types.
    pub(super) fn clauses(&self) -> &[String] {
        &self.collections[self.store_commands().len()..]
    }

    pub(crate) fn add_clause(&mut self, clause: String) {
        self.collections.push(clause);
        self.collections.order();
    }

    /// The digest of the state's type and the clauses.
    pub(super) fn clauses_id(&self) -> SchemaId {
        let mut hasher = hashed(self.parts.get(&STATE).map(|part| (&STATE, part)));
        self.hash_clauses(hasher.update(b"timers"));
        finished(&hasher)
    }

    /// Adds nothing for a group without clauses, so that the stored digests of such a group stay valid.
    pub(crate) fn hash_clauses(&self, hasher: &mut blake3::Hasher) {
        for clause in self.clauses() {
            hasher.update(clause.as_bytes());
        }
    }

    pub fn state(&self) -> Option<&Arc<FullSchema>> {
        self.parts.get(&STATE).map(|part| &part.full)
    }

    /// The digest of all replicated types and clauses.
    pub fn id(&self) -> SchemaId {
        let mut hasher = hashed(self.parts.iter().filter(|(key, _)| key.0.is_replicated()));
        self.hash_clauses(&mut hasher);
        finished(&hasher)
    }

    /// Lists the types that both schemas have in different versions.
    pub(super) fn differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (Key, &'a Part, &'a Part)> {
        let both = self
            .parts
            .iter()
            .filter_map(|(key, part)| Some((*key, part, other.parts.get(key)?)));
        both.filter(|(_, a, b)| !Arc::ptr_eq(&a.full, &b.full) && a.full.differs_from(&b.full))
    }

    /// Like `differences`, without queries.
    pub(super) fn replicated_differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (Key, &'a Part, &'a Part)> {
        self.differences(other)
            .filter(|(key, ..)| key.0.is_replicated())
    }

    /// Whether the two schemas have other collections or clauses, or different versions of a replicated type.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.replicated_differences(other).next().is_some() || self.collections != other.collections
    }

    /// Like `differs_from`, but ignores the revisions.
    pub(crate) fn differs_besides_revision(&self, other: &Self) -> bool {
        self.replicated_differences(other).next().is_some()
            || self.store_commands() != other.store_commands()
            || self.clauses_besides_revision() != other.clauses_besides_revision()
    }

    /// Adds the wanted commands that only `other` has. Returns the same allocation if there are none.
    pub(crate) fn with_commands(
        self: &Arc<Self>,
        other: &Self,
        wanted: impl Fn(u64) -> bool,
    ) -> Arc<Self> {
        let mut extended = self.clone();
        for (&number, signature) in &other.signatures {
            if self.signatures.contains_key(&number) || !wanted(number) {
                continue;
            }
            let extended = Arc::make_mut(&mut extended);
            extended.signatures.insert(number, *signature);
            for key in [(Role::Arguments, number), (Role::Output, number)] {
                extended
                    .parts
                    .extend(other.parts.get(&key).map(|part| (key, part.clone())));
            }
        }
        extended
    }

    /// Removes the unwanted commands. Returns the same allocation if there are none.
    pub(crate) fn without_commands(self: &Arc<Self>, unwanted: impl Fn(u64) -> bool) -> Arc<Self> {
        let mut reduced = self.clone();
        for &number in self.signatures.keys().filter(|number| unwanted(**number)) {
            let reduced = Arc::make_mut(&mut reduced);
            reduced.signatures.remove(&number);
            reduced.parts.remove(&(Role::Arguments, number));
            reduced.parts.remove(&(Role::Output, number));
        }
        reduced
    }

    /// Whether a type has an alias. Digests do not cover the order of the members of such a type.
    pub(crate) fn has_aliases(&self) -> bool {
        self.parts.values().any(|part| part.full.has_aliases())
    }

    /// Whether a type has a fixed length, which digests do not cover either.
    pub(crate) fn has_lengths(&self) -> bool {
        let mut parts = self.parts.values();
        parts.any(|part| part.full.schema.lengths().is_some())
    }

    /// Whether some type has the same digest in both schemas, and another fixed length.
    pub(crate) fn differs_only_in_length(&self, other: &Self) -> bool {
        self.differences(other)
            .any(|(_, a, b)| a.full.schema == b.full.schema)
    }

    /// Adds the fixed lengths of equal types in `other`, where none are recorded. Returns the same
    /// allocation if there are none.
    pub(crate) fn with_lengths(self: &Arc<Self>, other: &Self) -> Arc<Self> {
        let mut extended = self.clone();
        for (key, known) in &other.parts {
            let lacks = |part: &Part| {
                part.full.schema.lengths().is_none() && part.full.schema == known.full.schema
            };
            if known.full.schema.lengths().is_some()
                && self.parts.get(key).is_some_and(lacks)
                && let Some(part) = Arc::make_mut(&mut extended).parts.get_mut(key)
            {
                Arc::make_mut(&mut part.full).copy_lengths(&known.full);
            }
        }
        extended
    }

    /// Replaces the queries with the queries of `other`.
    pub fn with_queries(&self, other: &Self) -> Self {
        let mut schema = self.clone();
        schema.parts.retain(|key, _| key.0.is_replicated());
        let queries = other.parts.iter().filter(|(key, _)| !key.0.is_replicated());
        schema
            .parts
            .extend(queries.map(|(key, part)| (*key, part.clone())));
        schema
    }

    /// Names the commands that only this schema has.
    pub(super) fn commands_missing_in<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a str> {
        let missing = self
            .parts
            .iter()
            .filter(|(key, _)| key.0 == Role::Arguments && !other.parts.contains_key(key));
        missing.map(|(_, part)| part.method().unwrap_or(&part.what))
    }
}

pub(super) fn digest<'a>(parts: impl IntoIterator<Item = (&'a Key, &'a Part)>) -> SchemaId {
    finished(&hashed(parts))
}

fn hashed<'a>(parts: impl IntoIterator<Item = (&'a Key, &'a Part)>) -> blake3::Hasher {
    let mut hasher = blake3::Hasher::new_derive_key("mosaik/group/schema/1");
    for ((role, number), part) in parts {
        hasher.update(&[*role as u8]).update(&number.to_le_bytes());
        hasher.update(part.full.schema.fingerprint().as_bytes());
    }
    hasher
}

fn finished(hasher: &blake3::Hasher) -> SchemaId {
    let mut id = SchemaId::default();
    hasher.finalize_xof().fill(&mut id);
    id
}

impl fmt::Display for GroupSchema {
    /// For a store, shows only the state. The library defines the commands.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<_> = self.parts.iter().collect();
        parts.retain(|(key, _)| !self.is_store() || **key == STATE);
        parts.order_by_key(|((role, number), _)| (!role.is_replicated(), *number, *role));
        for (at, (_, part)) in parts.into_iter().enumerate() {
            let gap = if at == 0 { "" } else { "\n\n" };
            write!(
                f,
                "{gap}// {}\n{}",
                part.what.escape_debug(),
                part.full.schema
            )?;
        }
        for clause in self.clauses() {
            write!(f, "\n\n// {}", clause.escape_debug())?;
        }
        Ok(())
    }
}
