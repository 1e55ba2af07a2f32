//! The small things that a group's log keeps besides its entries, by their numbers.
//!
//! Each is an [`Op::SetMetadata`](super::Op::SetMetadata) and changes with other parts of one write or not at all.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Op;
use crate::groups::proto::founding::charter::CharterId;

/// What the founding protocol remembers.
pub(crate) const FOUNDING_KEY: u8 = 1;
/// Which snapshot file counts: see [`machine`](crate::groups::machine).
pub(crate) const SNAPSHOT_KEY: u8 = 2;
/// The epoch whose log it is.
pub(crate) const CHARTER_KEY: u8 = 3;
/// Which commands the members were heard to know: see [`versions`](crate::groups::proto::versions).
pub(crate) const VERSIONS_KEY: u8 = 4;
/// To which charter a member without a quorum has yielded: the epoch of its own, then that of the other.
pub(crate) const YIELD_KEY: u8 = 5;

/// The epoch whose log it is, if the notes say so.
pub(crate) fn charter_id(notes: &BTreeMap<u8, Bytes>) -> Option<CharterId> {
    let name = notes.get(&CHARTER_KEY)?;
    let name = <[u8; 16]>::try_from(&name[..]).ok()?;
    Some(CharterId::from_bytes(name))
}

/// Notes that a member of the charter `ours` has yielded to another one.
pub(crate) fn yields(ours: CharterId, other: CharterId) -> Op {
    let both = [*ours.as_bytes(), *other.as_bytes()].concat();
    Op::SetMetadata(YIELD_KEY, Some(both.into()))
}

/// Which charter has yielded, and to which one, if the notes say so.
pub(crate) fn yielded(notes: &BTreeMap<u8, Bytes>) -> Option<(CharterId, CharterId)> {
    let both = notes.get(&YIELD_KEY)?;
    let (ours, other) = both.split_first_chunk::<16>()?;
    let other = <[u8; 16]>::try_from(other).ok()?;
    Some((CharterId::from_bytes(*ours), CharterId::from_bytes(other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_a_number_of_its_own() {
        let notes = [
            FOUNDING_KEY,
            SNAPSHOT_KEY,
            CHARTER_KEY,
            VERSIONS_KEY,
            YIELD_KEY,
        ];
        assert_eq!(std::collections::BTreeSet::from(notes).len(), notes.len());
    }

    #[test]
    fn charter_that_yielded_is_read_as_it_was_written() {
        let (ours, other) = (
            CharterId::from_bytes([1; 16]),
            CharterId::from_bytes([2; 16]),
        );
        let Op::SetMetadata(number, Some(bytes)) = yields(ours, other) else {
            panic!("a note");
        };
        assert_eq!(yielded(&[(number, bytes)].into()), Some((ours, other)));
        assert_eq!(yielded(&BTreeMap::new()), None);
    }
}
