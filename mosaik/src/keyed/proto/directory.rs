//! The replicated list of keys, and its changes.

use std::collections::{BTreeMap, BTreeSet};

use mosaik_base::id::{PeerId, keyed::MAX_KEYS};
use serde::{Deserialize, Serialize};

use super::placement::{Candidate, Shortage, fill};

/// The most deletions that a directory remembers. Beyond that, it takes no new key.
pub(crate) const MAX_TOMBSTONES: usize = 100_000;

/// The random id of one attempt to found a key.
pub(crate) type Generation = u128;
pub(crate) type DirectoryId = u128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Directory {
    /// Drawn by the first change, and zero before.
    pub(crate) id: DirectoryId,
    /// Changes with each import, after which a creator must ask the hosts again.
    pub(crate) epoch: u64,
    pub(crate) entries: BTreeMap<String, Entry>,
    /// The keys that cannot be created again, each with whether that is known only from a backup.
    pub(crate) deleted: BTreeMap<String, bool>,
    /// The generations that hosts erase.
    pub(crate) tombstones: BTreeSet<Generation>,
    /// The generations that have served, although the key has another generation here. Also holds the [notes](super::notes).
    pub(crate) rivals: BTreeMap<Generation, String>,
    /// The other directories of which hosts have keys, and whether an operator has adopted each.
    pub(crate) others: BTreeMap<DirectoryId, bool>,
    /// The end of each backup's hold, in milliseconds of the group's uptime.
    holds: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) generation: Generation,
    pub(crate) phase: KeyPhase,
    pub(crate) terms: Terms,
    pub(crate) hosts: BTreeSet<PeerId>,
    /// Former hosts that may still be members.
    pub(crate) leaving: BTreeSet<PeerId>,
    /// The id of the deletion for which the key takes no commands.
    pub(crate) freeze: Option<u64>,
}

/// The facts that never change within a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) founders: usize,
    /// Whether the key serves only after an import.
    pub(crate) needs_import: bool,
}

/// The phase of a key in its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyPhase {
    /// The hosts are chosen, and are founding the key.
    Planned,
    /// The key exists.
    Founded,
    /// The key is known from a backup, and no host has claimed it since.
    Restored,
    /// The hosts are saving and erasing the key.
    Deleting,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Changes a key, if its generation is the given one.
    Step(String, Generation, Step),
    Plan(String, Plan),
    /// A host has a generation that has been founded.
    Claim {
        key: String,
        generation: Generation,
        terms: Terms,
        host: PeerId,
        directory: DirectoryId,
    },
    /// A host has set this generation aside. Also stores a [note](super::notes).
    Rival(String, Generation),
    Forget(String),
    /// A host has a key of this other directory.
    Meet(DirectoryId),
    Adopt,
    Hold {
        id: u64,
        millis: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The epoch and the key's generation before the hosts were asked.
    pub(crate) seen: (u64, Option<Generation>),
    pub(crate) terms: Terms,
    pub(crate) candidates: Vec<Candidate>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Step {
    Founded,
    /// Adds a host, in the place of the given one if any.
    Replace(Option<PeerId>, Vec<Candidate>),
    /// A leaving host is no longer a member, or has erased the key.
    Left(PeerId),
    Freeze(u64),
    Thaw(u64),
    /// With an id, takes effect only while the key takes no commands: before its founding, or during that freeze.
    Delete(Option<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Denial {
    /// The directory has changed since the sender has read it.
    Stale,
    Held,
    Deleted,
    TooManyKeys,
    OtherDirectory,
    Short(Shortage),
}

/// For `Forget`, `Adopt` and `Hold`, the number of things that the change has found.
pub(crate) type Outcome = Result<usize, Denial>;

impl Directory {
    /// `random` must differ for each change.
    pub(crate) fn apply(&mut self, change: Change, uptime: u64, random: u128) -> Outcome {
        if self.id == 0 {
            self.id = random;
        }
        self.holds.retain(|_, end| *end > uptime);
        match change {
            Change::Step(key, generation, step) => self.step(key, generation, step)?,
            Change::Plan(key, plan) => self.plan(key, plan, random)?,
            Change::Claim { directory, .. } if directory != self.id => return Err(Denial::Stale),
            Change::Claim {
                key,
                generation,
                terms,
                host,
                ..
            } => self.claim(key, generation, terms, host),
            Change::Rival(key, generation) => _ = self.rivals.insert(generation, key),
            Change::Forget(key) => return Ok(self.forget(&key)),
            Change::Meet(other) if other == self.id => {}
            Change::Meet(other) => _ = self.others.entry(other).or_default(),
            Change::Adopt => {
                let mut adopted = 0;
                for is_adopted in self.others.values_mut() {
                    if !*is_adopted {
                        *is_adopted = true;
                        adopted += 1;
                    }
                }
                return Ok(adopted);
            }
            Change::Hold { id, millis } => {
                let earlier = self.holds.insert(id, uptime.saturating_add(millis));
                return Ok(usize::from(earlier.is_some()));
            }
        }
        Ok(0)
    }

    /// The keys may have moved since the backup, and planned keys may have served. So only the hosts' claims count.
    pub(crate) fn after_import(&mut self, epoch: u64) {
        self.epoch = epoch;
        self.holds.clear();
        for is_from_backup in self.deleted.values_mut() {
            *is_from_backup = true;
        }
        self.entries.retain(|_, entry| entry.exists());
        for entry in self.entries.values_mut() {
            *entry = Entry::new(
                entry.generation,
                KeyPhase::Restored,
                entry.terms,
                BTreeSet::new(),
            );
        }
    }

    /// Whether a backup has held the keys at the last change. The hold may have lapsed since.
    pub(crate) fn is_held(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Fails while keys may exist that this directory does not list.
    pub(crate) fn check_whole(&self) -> Result<(), Denial> {
        if self.others.values().all(|is_adopted| *is_adopted) {
            Ok(())
        } else {
            Err(Denial::OtherDirectory)
        }
    }

    /// Whether another generation, or a deletion, excludes this generation.
    pub(super) fn excludes(&self, key: &str, generation: Generation) -> bool {
        self.deleted.get(key) == Some(&false)
            || self.entries.get(key).is_some_and(|entry| {
                entry.phase == KeyPhase::Founded && entry.generation != generation
            })
    }

    fn plan(&mut self, key: String, plan: Plan, generation: Generation) -> Result<(), Denial> {
        self.check_whole()?;
        let entry = self.entries.get(&key);
        let is_free = match entry.map(|entry| entry.phase) {
            None | Some(KeyPhase::Planned) => true,
            Some(KeyPhase::Restored | KeyPhase::Deleting) => plan.terms.needs_import,
            Some(KeyPhase::Founded) => false,
        };
        if self.deleted.contains_key(&key) && !plan.terms.needs_import {
            return Err(Denial::Deleted);
        } else if !is_free || plan.seen != (self.epoch, entry.map(|entry| entry.generation)) {
            return Err(Denial::Stale);
        } else if self.is_held() {
            return Err(Denial::Held);
        } else if entry.is_none()
            && (self.entries.len() >= MAX_KEYS || self.tombstones.len() >= MAX_TOMBSTONES)
        {
            return Err(Denial::TooManyKeys);
        }
        let candidates = self.with_loads(&key, plan.candidates);
        let hosts = fill(
            BTreeSet::new(),
            plan.terms.founders,
            &candidates,
            generation,
        )
        .map_err(Denial::Short)?;
        debug_assert_eq!(hosts.len(), plan.terms.founders);
        self.deleted.remove(&key);
        self.entries.insert(
            key,
            Entry::new(generation, KeyPhase::Planned, plan.terms, hosts),
        );
        Ok(())
    }

    fn step(&mut self, key: String, generation: Generation, step: Step) -> Result<(), Denial> {
        let mut entry = self
            .entries
            .get(&key)
            .filter(|entry| entry.generation == generation)
            .ok_or(Denial::Stale)?
            .clone();
        match (step, entry.phase) {
            // A repeated step changes nothing, so it succeeds even while a backup holds the keys.
            (Step::Founded, KeyPhase::Founded) | (Step::Delete(_), KeyPhase::Deleting) => {}
            (Step::Founded | Step::Freeze(_) | Step::Delete(_), _) if self.is_held() => {
                return Err(Denial::Held);
            }
            (Step::Founded, KeyPhase::Planned) => entry.phase = KeyPhase::Founded,
            (Step::Replace(old, mut candidates), KeyPhase::Founded) => {
                let before = entry.hosts.clone();
                entry.hosts.retain(|host| Some(*host) != old);
                candidates.retain(|candidate| Some(candidate.peer) != old);
                let need = entry.terms.founders.min(entry.hosts.len() + 1);
                let all = self.with_loads(&key, candidates);
                // Choosing a leaving host would undo a move, so that host is the last resort.
                let mut staying = all.clone();
                staying.retain(|candidate| !entry.leaving.contains(&candidate.peer));
                let choose =
                    |among: &[Candidate]| fill(entry.hosts.clone(), need, among, generation);
                let chosen = choose(&staying).or_else(|_| choose(&all));
                entry.hosts = chosen.map_err(Denial::Short)?;
                entry.leaving = &(&entry.leaving | &before) - &entry.hosts;
            }
            (Step::Left(host), _) => _ = entry.leaving.remove(&host),
            (Step::Freeze(id), KeyPhase::Founded) if entry.freeze.is_none() => {
                entry.freeze = Some(id)
            }
            (Step::Thaw(id), _) => _ = entry.freeze.take_if(|freeze| *freeze == id),
            (Step::Delete(id), phase)
                if id.is_none() || id == entry.freeze || phase == KeyPhase::Planned =>
            {
                entry.phase = KeyPhase::Deleting;
                entry.leaving.append(&mut entry.hosts);
                self.deleted.insert(key.clone(), false);
                self.bury_rivals(&key);
                self.tombstones.insert(generation);
            }
            _ => return Err(Denial::Stale),
        }
        // Hosts that are away erase the key later. Without a quorum, they serve nothing until then.
        match entry.phase == KeyPhase::Deleting && entry.leaving.len() <= entry.terms.founders / 2 {
            true => self.entries.remove(&key),
            false => self.entries.insert(key, entry),
        };
        Ok(())
    }

    fn claim(&mut self, key: String, generation: Generation, terms: Terms, host: PeerId) {
        if self.tombstones.contains(&generation) || self.excludes(&key, generation) {
            return;
        }
        self.deleted.remove(&key);
        self.rivals.remove(&generation);
        let known = self
            .entries
            .remove(&key)
            .filter(|entry| entry.phase == KeyPhase::Founded);
        let mut entry = known
            .unwrap_or_else(|| Entry::new(generation, KeyPhase::Founded, terms, BTreeSet::new()));
        debug_assert_eq!(
            entry.generation, generation,
            "a host would join another generation of its key"
        );
        if entry.lacks(host) {
            entry.hosts.insert(host);
        }
        self.entries.insert(key, entry);
    }

    fn forget(&mut self, key: &str) -> usize {
        let was_deleted = self.deleted.remove(key).is_some();
        if was_deleted {
            self.entries.remove(key);
        }
        self.bury_rivals(key) + usize::from(was_deleted)
    }

    fn bury_rivals(&mut self, key: &str) -> usize {
        let current = self.entries.get(key).map(|entry| entry.generation);
        // The current generation must get no tombstone here, or its hosts would erase it.
        self.rivals
            .retain(|generation, _| Some(*generation) != current);
        let before = self.rivals.len();
        self.tombstones.extend(
            self.rivals
                .iter()
                .filter(|(_, of)| *of == key)
                .map(|(generation, _)| generation),
        );
        self.rivals.retain(|_, of| of != key);
        before - self.rivals.len()
    }

    /// Adds all keys but `key` to the loads.
    fn with_loads(&self, key: &str, mut candidates: Vec<Candidate>) -> Vec<Candidate> {
        for candidate in &mut candidates {
            let hosted = self
                .entries
                .iter()
                .filter(|(other, entry)| *other != key && entry.lists(candidate.peer));
            candidate.load = candidate.load.saturating_add(hosted.count());
        }
        candidates
    }
}

impl Entry {
    fn new(generation: Generation, phase: KeyPhase, terms: Terms, hosts: BTreeSet<PeerId>) -> Self {
        Self {
            generation,
            phase,
            terms,
            hosts,
            leaving: BTreeSet::new(),
            freeze: None,
        }
    }

    /// Whether the key has a state, which may be unavailable.
    pub(crate) fn exists(&self) -> bool {
        self.phase != KeyPhase::Deleting
            && (self.phase != KeyPhase::Planned || self.terms.needs_import)
    }

    pub(crate) fn lists(&self, host: PeerId) -> bool {
        self.hosts.contains(&host) || self.leaving.contains(&host)
    }

    /// Whether a node that holds the key should become one of its hosts.
    pub(super) fn lacks(&self, host: PeerId) -> bool {
        !self.lists(host) && self.hosts.len() < self.terms.founders
    }
}
