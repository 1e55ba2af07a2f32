//! Derives the fencing token of a leader, which grows across charters and imports.
//!
//! A token is an *epoch* followed by the Raft term. The epoch is the founding time of the charter in
//! milliseconds, unless an import has set a higher *floor*. A descendant is dated after the epoch of
//! its ancestor, and an import sets the floor above the epoch of the export.
//!
//! If a charter ends in favour of another, the survivor raises its floor above the epoch of the ended charter.
//!
//! The time is stored as a part of the charter id, and the floor as a part of the import id. A marker tells
//! such ids from the random ids in the data of early releases.

use super::founding::charter::{Charter, CharterId};

/// The bits of a token below its epoch.
const TERM_BITS: u32 = 20;
/// The distance to the next epoch. A term may overflow its bits, so this leaves room for 2^28 terms.
const GAP: u64 = 256;
/// The greatest epoch, with which tokens stay below 2^63.
pub(crate) const MAX_EPOCH: u64 = (1 << 43) - GAP;
const MARKER: [u8; 4] = *b"fnc1";

pub(crate) fn token(epoch: u64, term: u64) -> u64 {
    (epoch.min(MAX_EPOCH) << TERM_BITS).saturating_add(term)
}

/// The first epoch whose tokens exceed all tokens of `epoch`.
pub fn next_epoch(epoch: u64) -> u64 {
    epoch.saturating_add(GAP)
}

/// Creates the id of a charter with an on-disk log, founded at `millis` since 1970.
pub(crate) fn charter_id(millis: u64, mut random: [u8; 12]) -> CharterId {
    random[1..3].copy_from_slice(&(millis % 1000).to_be_bytes()[6..]);
    random[3..7].copy_from_slice(&MARKER);
    CharterId::founded_at(u32::try_from(millis / 1000).unwrap_or(u32::MAX), random)
}

/// The epoch of a charter without imports. An older version may have founded it as a descendant.
pub(crate) fn epoch(charter: &Charter) -> u64 {
    let after_parent = charter.parent.and_then(founded).map_or(0, next_epoch);
    epoch_of_id(charter.charter_id).max(after_parent)
}

/// The epoch that an id alone implies. The id of an older version may be entirely random, so its
/// seconds count as milliseconds, below all dated charters.
pub fn epoch_of_id(id: CharterId) -> u64 {
    founded(id).unwrap_or_else(|| number(&id.as_bytes()[..4]))
}

/// Returns `epoch` if an export must carry it, because the charter id implies a lower epoch.
pub fn unimplied(id: CharterId, epoch: u64) -> Option<u64> {
    (epoch > epoch_of_id(id)).then_some(epoch)
}

fn founded(id: CharterId) -> Option<u64> {
    let bytes = id.as_bytes();
    (bytes[7..11] == MARKER).then(|| number(&bytes[..4]) * 1000 + number(&bytes[5..7]))
}

/// Creates the id of an import that sets `floor`.
pub fn import_id(floor: u64, mut random: [u8; 16]) -> [u8; 16] {
    random[..6].copy_from_slice(&floor.min(MAX_EPOCH).to_be_bytes()[2..]);
    random[6..10].copy_from_slice(&MARKER);
    random
}

/// The floor that an import has set.
pub(crate) fn floor(import: [u8; 16]) -> u64 {
    match import[6..10] == MARKER {
        true => number(&import[..6]),
        false => 0,
    }
}

/// Identifies an import in a cursor. An id that only holds a floor stands for no import.
pub(crate) fn import_tag(import: [u8; 16]) -> u64 {
    match import == import_id(floor(import), [0; 16]) {
        true => 0,
        false => number(&import[8..]),
    }
}

/// Reads at most eight bytes as a big-endian number.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_epochs_above_those_of_older_versions() {
        let now = 1_800_000_000_123;
        assert_eq!(epoch_of_id(charter_id(now, [9; 12]).in_memory()), now);
        assert!(epoch_of_id(CharterId::from_bytes([0xff; 16])) < now);
        assert_eq!(floor(import_id(now, [9; 16])), now);
        assert_eq!(floor([9; 16]), 0);
        assert!(token(next_epoch(now), 1) > token(now, 100_000_000));
        assert!(token(u64::MAX, 100_000_000) < 1 << 63);
    }
}
