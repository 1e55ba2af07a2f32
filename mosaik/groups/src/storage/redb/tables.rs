//! The database tables, and the invariants between them.

use std::path::Path;

use ::redb::{ReadTransaction, ReadableTable as _, ReadableTableMetadata as _, TableDefinition};
use mosaik_base::{compact::VecMap, id::GroupId, wire};

use crate::storage::{
    error::OpenError,
    record::{self, Record, UnsealError},
    state::GroupState,
};

/// The format number of the database.
///
/// Opening sets `NeedsWal`, and a clean shutdown sets `Complete`. So a missing WAL counts as a loss only
/// after a crash. A database of version 0.1.0 has no WAL, and is always `Complete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// The database holds every commit.
    Complete = 1,
    /// The WAL may hold later commits.
    NeedsWal = 2,
}

/// The format of a group's state.
const STATE_FORMAT: u8 = 1;

/// Database-wide numbers, stored under the keys below.
pub(super) const NUMBERS: TableDefinition<'_, &str, u64> = TableDefinition::new("numbers");
/// The [`Format`] of the database.
pub(super) const FORMAT_KEY: &str = "format";
/// A random id that identifies this database.
pub(super) const ID_KEY: &str = "id";
/// Counts the commits.
pub(super) const SEQUENCE_KEY: &str = "sequence";

/// State by group.
pub(super) const STATES: TableDefinition<'_, &[u8; 32], &[u8]> = TableDefinition::new("states");
/// Entries by group and index.
pub(super) const RECORDS: TableDefinition<'_, &[u8; KEY_LEN], &[u8]> =
    TableDefinition::new("records");

const KEY_LEN: usize = 40;

/// The key of an entry. Keys sort by group, then by index.
pub(super) fn key(group: GroupId, index: u64) -> [u8; KEY_LEN] {
    let mut key = [0; KEY_LEN];
    key[..32].copy_from_slice(group.as_bytes());
    key[32..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The index in a key.
pub(super) fn index(key: &[u8; KEY_LEN]) -> u64 {
    let mut index = [0; 8];
    index.copy_from_slice(&key[32..]);
    u64::from_be_bytes(index)
}

pub(super) fn encode_state(state: &GroupState) -> Result<Vec<u8>, wire::EncodeError> {
    let mut bytes = vec![STATE_FORMAT];
    bytes.extend(wire::encode(state)?);
    Ok(bytes)
}

/// The data that is loaded when a database is opened.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) format: Format,
    pub(super) id: u64,
    pub(super) sequence: u64,
    pub(super) states: VecMap<GroupId, GroupState>,
}

/// Loads everything except the entries, and checks that the stored entries match the group states.
pub(super) fn load(path: &Path, txn: &ReadTransaction) -> Result<Contents, OpenError> {
    let damaged = |error: ::redb::Error| OpenError::damaged(path, error);
    let numbers = txn
        .open_table(NUMBERS)
        .map_err(|error| damaged(error.into()))?;
    let number = |name: &str| {
        let held = numbers.get(name).map_err(|error| damaged(error.into()))?;
        let held = held.map(|held| held.value());
        held.ok_or_else(|| OpenError::damaged(path, format!("it has no {name}")))
    };
    let format = match number(FORMAT_KEY)? {
        1 => Format::Complete,
        2 => Format::NeedsWal,
        found => {
            return Err(OpenError::Format {
                path: path.into(),
                found,
                supported: Format::NeedsWal as u64,
            });
        }
    };
    let mut states = VecMap::new();
    let table = txn
        .open_table(STATES)
        .map_err(|error| damaged(error.into()))?;
    for row in table.iter().map_err(|error| damaged(error.into()))? {
        let (group, bytes) = row.map_err(|error| damaged(error.into()))?;
        let state = decode_state(path, bytes.value())?;
        states.insert(GroupId::from_bytes(*group.value()), state);
    }
    let contents = Contents {
        format,
        id: number(ID_KEY)?,
        sequence: number(SEQUENCE_KEY)?,
        states,
    };
    verify(path, txn, &contents.states)?;
    Ok(contents)
}

fn decode_state(path: &Path, bytes: &[u8]) -> Result<GroupState, OpenError> {
    match bytes.split_first() {
        Some((&STATE_FORMAT, state)) => {
            wire::decode(state).map_err(|error| OpenError::damaged(path, error))
        }
        Some((&found, _)) => Err(OpenError::format(path, found, STATE_FORMAT)),
        None => Err(OpenError::damaged(path, "a state is empty")),
    }
}

/// Checks both ends of each log and the total number of entries. Keys are unique, so this rules out
/// gaps.
///
/// The other entries are covered by page checksums, and are verified when they are read.
fn verify(
    path: &Path,
    txn: &ReadTransaction,
    states: &VecMap<GroupId, GroupState>,
) -> Result<(), OpenError> {
    let damaged = |error: ::redb::Error| OpenError::damaged(path, error);
    let records = txn
        .open_table(RECORDS)
        .map_err(|error| damaged(error.into()))?;
    let mut promised = 0;
    for (group, state) in states {
        let log = key(*group, 0)..=key(*group, u64::MAX);
        let mut log = records
            .range(log.start()..=log.end())
            .map_err(|error| damaged(error.into()))?;
        let first = log
            .next()
            .transpose()
            .map_err(|error| damaged(error.into()))?;
        let first = first.map(|(key, value)| (*key.value(), value.value().to_vec()));
        let last = log
            .next_back()
            .transpose()
            .map_err(|error| damaged(error.into()))?;
        let last = last.map(|(key, value)| (*key.value(), value.value().to_vec()));
        let last = last.or_else(|| first.clone());
        let ends = first.as_ref().zip(last.as_ref());
        let ends = ends.map(|((first, _), (last, _))| (index(first), index(last)));
        let expected = (state.len() > 0).then(|| (state.first, state.next() - 1));
        if ends != expected {
            let text = format!("{group:?} has entries {ends:?}, and should have {expected:?}");
            return Err(OpenError::damaged(path, text));
        }
        if let Some((key, sealed)) = last {
            let last = Record::unseal(&key, index(&key), &sealed);
            let last = last.map_err(|error| match error {
                // The entry's own checksum omits this number, but redb has just verified all pages.
                UnsealError::Format { found } => OpenError::format(path, found, record::FORMAT),
                error => OpenError::damaged(path, error),
            })?;
            if Some(last.id) != state.last {
                let text = format!("{group:?} ends at {}, not at {:?}", last.id, state.last);
                return Err(OpenError::damaged(path, text));
            }
        }
        promised += state.len();
    }
    let held = records.len().map_err(|error| damaged(error.into()))?;
    if held != promised {
        let text = format!("it has {held} entries, and should have {promised}");
        return Err(OpenError::damaged(path, text));
    }
    Ok(())
}
