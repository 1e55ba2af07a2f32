//! Log metadata: small values that a group's log stores under numeric keys.
//!
//! A value is set by `Op::SetMetadata`, atomically with the other
//! operations of the same write.

use bytes::Bytes;
use mosaik_base::compact::VecMap;

use super::Op;
use crate::proto::founding::charter::CharterId;

/// The persistent state of the founding protocol.
pub(crate) const FOUNDING_KEY: u8 = 1;
/// The pointer to the current snapshot file: see [`machine`](crate::machine).
pub(crate) const SNAPSHOT_KEY: u8 = 2;
/// The id of the charter that the log belongs to.
pub(crate) const CHARTER_KEY: u8 = 3;
/// The commands that the members have reported supporting: see
/// [`versions`](crate::proto::versions).
pub(crate) const VERSIONS_KEY: u8 = 4;
/// Set when a member without a quorum yields to another charter. Holds the member's own charter id,
/// then the other charter id.
pub(crate) const YIELD_KEY: u8 = 5;
/// The member's last digests before format level 6: see [`unsealed`](crate::machine::unsealed).
pub(crate) const DIGESTS_KEY: u8 = 9;
/// The boot id of the kernel under which the member runs. A clean stop removes it.
pub(crate) const KERNEL_KEY: u8 = 16;
/// A copy of the group's `.types` file, once the log holds values.
pub(crate) const TYPES_KEY: u8 = 17;
/// The last round trip to each other voter, if the charter has a slow timing.
pub(crate) const ROUND_TRIPS_KEY: u8 = 18;
/// The group's name, for messages about a log that the program does not open.
pub(crate) const NAME_KEY: u8 = 24;
/// Set once the member has left the group. Holds 1 if other members may still count on its vote, or else 0.
pub(crate) const LEFT_KEY: u8 = 25;
/// The id of the last charter that this writer has joined. An erased log keeps it.
pub(crate) const HELD_KEY: u8 = 26;
/// The commands that have panicked before format level 6.
pub(crate) const PANICS_KEY: u8 = 32;
/// The index of an entry that the state contradicts, so that a finished effect could run again.
pub(crate) const CONTRADICTED_KEY: u8 = 33;
// Earlier versions have used the keys 35 and 36, which a log may still hold.
/// The pointer to the spare snapshot file.
pub(crate) const SPARE_KEY: u8 = 37;
/// The last [declaration](crate::proto::declaration) of each voter.
pub(crate) const DECLARATIONS_KEY: u8 = 44;
/// The first entries of purged terms.
pub(crate) const TERMS_KEY: u8 = 48;

/// Returns the id of the charter that the log belongs to, if recorded.
pub(crate) fn charter_id(metadata: &VecMap<u8, Bytes>) -> Option<CharterId> {
    decode_id(metadata.get(&CHARTER_KEY)?)
}

pub(crate) fn decode_id(bytes: &[u8]) -> Option<CharterId> {
    bytes.try_into().ok().map(CharterId::from_bytes)
}

/// Returns the operation which records that this writer has held a charter.
pub(crate) fn holds(charter_id: CharterId) -> Op {
    Op::SetMetadata(HELD_KEY, Some(charter_id.as_bytes().to_vec().into()))
}

/// Returns the operation which records that a member of charter `ours` yielded to `other`.
pub(crate) fn yields(ours: CharterId, other: CharterId) -> Op {
    let both = [*ours.as_bytes(), *other.as_bytes()].concat();
    Op::SetMetadata(YIELD_KEY, Some(both.into()))
}

/// Returns the charter that yielded and the charter that it yielded to, if recorded.
pub(crate) fn yielded(metadata: &VecMap<u8, Bytes>) -> Option<(CharterId, CharterId)> {
    let both = metadata.get(&YIELD_KEY)?;
    let (ours, other) = both.split_first_chunk::<16>()?;
    let other = <[u8; 16]>::try_from(other).ok()?;
    Some((CharterId::from_bytes(*ours), CharterId::from_bytes(other)))
}

/// Returns the operation which records that the member has left the group.
pub(crate) fn leaves(keeps_vote: bool) -> Op {
    Op::SetMetadata(LEFT_KEY, Some(vec![u8::from(keeps_vote)].into()))
}

/// Returns the operation which records the entry that the state contradicts, or removes that record.
pub(crate) fn contradicts(index: Option<u64>) -> Op {
    let bytes = index.map(|index| index.to_le_bytes().to_vec().into());
    Op::SetMetadata(CONTRADICTED_KEY, bytes)
}

/// Returns the entry that the state contradicts, if recorded.
pub fn contradicted(metadata: &VecMap<u8, Bytes>) -> Option<u64> {
    let bytes = metadata.get(&CONTRADICTED_KEY)?.first_chunk()?;
    Some(u64::from_le_bytes(*bytes))
}

/// The warning for a failed write of [`leaves`].
pub(crate) const UNRECORDED_DEPARTURE: &str =
    "the departure is not recorded, so drains and backups still expect the group";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_unique() {
        let metadata = [
            FOUNDING_KEY,
            SNAPSHOT_KEY,
            CHARTER_KEY,
            VERSIONS_KEY,
            YIELD_KEY,
            DIGESTS_KEY,
            KERNEL_KEY,
            TYPES_KEY,
            ROUND_TRIPS_KEY,
            NAME_KEY,
            LEFT_KEY,
            HELD_KEY,
            PANICS_KEY,
            CONTRADICTED_KEY,
            // The keys of earlier versions.
            35,
            36,
            SPARE_KEY,
            DECLARATIONS_KEY,
            TERMS_KEY,
        ];
        assert_eq!(
            std::collections::BTreeSet::from(metadata).len(),
            metadata.len()
        );
    }

    #[test]
    fn yield_record_round_trips() {
        let ours = CharterId::from_bytes([1; 16]);
        let other = CharterId::from_bytes([2; 16]);
        let Op::SetMetadata(number, Some(bytes)) = yields(ours, other) else {
            panic!("expected a metadata write");
        };
        assert_eq!(yielded(&[(number, bytes)].into()), Some((ours, other)));
        assert_eq!(yielded(&VecMap::new()), None);
    }
}
