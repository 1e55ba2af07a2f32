//! Compares a host's record of a key with the directory, and names the host's next step.

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::directory::{Change, Directory, DirectoryId, Entry, Generation, KeyPhase, Step, Terms};

/// A host stores this before its member writes a log, and removes it after the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) directory: DirectoryId,
    pub(crate) generation: Generation,
    pub(crate) terms: Terms,
    pub(crate) stage: Stage,
    /// See [`Entry::freeze`].
    pub(crate) freeze: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Stage {
    Planned,
    Founded,
    /// The generation has been founded, but the directory has another. The log stays, and no member runs.
    SetAside,
}

/// A host acts on a duty only after a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Duty {
    Rest,
    Store(Record),
    Commit(Change),
    /// Let the member found, and commit `Founded` if it leads.
    Found,
    /// Keep the members in line with the entry's hosts.
    Serve(Entry),
    /// Save an export, and erase the key.
    Erase,
}

pub(crate) fn duty(directory: &Directory, me: PeerId, key: &str, record: Option<Record>) -> Duty {
    let entry = directory.entries.get(key);
    let Some(record) = record else {
        return entry.map_or(Duty::Rest, |entry| {
            without_record(directory.id, me, key, entry)
        });
    };
    let Record {
        generation,
        terms,
        stage,
        ..
    } = record;
    if directory.tombstones.contains(&generation) {
        // Only an order to delete or forget the key makes a tombstone, and no generation is used twice.
        return Duty::Erase;
    }
    if record.directory != directory.id {
        return match directory.others.get(&record.directory) {
            None => Duty::Commit(Change::Meet(record.directory)),
            Some(false) => Duty::Rest,
            Some(true) => Duty::Store(Record {
                directory: directory.id,
                ..record
            }),
        };
    }
    let claim = || {
        Duty::Commit(Change::Claim {
            key: key.into(),
            generation,
            terms,
            host: me,
            directory: directory.id,
        })
    };
    let enter = |stage| Duty::Store(Record { stage, ..record });
    let is_excluded = directory.excludes(key, generation);
    match (entry.filter(|entry| entry.generation == generation), stage) {
        // No member serves before the directory has `Founded`, and a charter needs all planned hosts.
        (Some(own), Stage::Planned) if own.phase == KeyPhase::Planned => Duty::Found,
        (Some(_), Stage::Planned) => enter(Stage::Founded),
        (Some(own), Stage::SetAside) if own.phase == KeyPhase::Founded => enter(Stage::Founded),
        (Some(own), Stage::Founded) if own.freeze != record.freeze => Duty::Store(Record {
            freeze: own.freeze,
            ..record
        }),
        (Some(own), Stage::Founded) if own.phase == KeyPhase::Founded && !own.lacks(me) => {
            Duty::Serve(own.clone())
        }
        // This member has never served, and another generation or a deletion has taken its place.
        (None, Stage::Planned)
            if is_excluded || entry.is_some_and(|entry| entry.hosts.contains(&me)) =>
        {
            Duty::Erase
        }
        // Another host may know that this generation has been founded.
        (None, Stage::Planned) => Duty::Rest,
        (None, Stage::Founded) if is_excluded => enter(Stage::SetAside),
        // Such a history never claims the key, because a restored directory may have forgotten the history that won.
        (_, Stage::SetAside)
            if directory
                .rivals
                .get(&generation)
                .is_some_and(|of| of == key) =>
        {
            Duty::Rest
        }
        (_, Stage::SetAside) => Duty::Commit(Change::Rival(key.into(), generation)),
        _ => claim(),
    }
}

/// Whether the directory lists a founded key without this host, which has a copy of that key.
pub(crate) fn is_replaced(directory: &Directory, me: PeerId, key: &str, record: Record) -> bool {
    matches!(duty(directory, me, key, Some(record)), Duty::Serve(entry) if !entry.lists(me))
}

fn without_record(directory: DirectoryId, me: PeerId, key: &str, entry: &Entry) -> Duty {
    let generation = entry.generation;
    let terms = entry.terms;
    if entry.leaving.contains(&me) {
        return Duty::Commit(Change::Step(key.into(), generation, Step::Left(me)));
    }
    let stage = match entry.phase {
        _ if !entry.hosts.contains(&me) => return Duty::Rest,
        KeyPhase::Planned => Stage::Planned,
        _ => Stage::Founded,
    };
    Duty::Store(Record {
        directory,
        generation,
        terms,
        stage,
        freeze: entry.freeze,
    })
}

/// The export that a host saves before it erases a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Export {
    /// Only an operator removes the file.
    Lasting,
    Expiring,
    None,
}

impl Directory {
    /// The export of a key whose duty is its erasure.
    pub(crate) fn export_of(&self, record: Record) -> Export {
        match self.deletion_of(record.generation) {
            // A second history may have acknowledged commands that nobody meant to delete.
            _ if record.stage == Stage::SetAside => Export::Lasting,
            None => Export::Lasting,
            Some(deletion) if !deletion.has_export => Export::None,
            // The key may have been given up as lost, and restored from a backup that lacks this host's latest commands.
            Some(deletion) if deletion.is_forced => Export::Lasting,
            Some(_) => Export::Expiring,
        }
    }
}

#[cfg(test)]
mod tests;
