//! Range-based set reconciliation: finds the ranges of peer ids in which two catalogs differ.
//!
//! In each round both sides send a [`Summary`] of every open range. A range with equal summaries is closed. A range in
//! which one side has at most one entry is a leaf: both sides send their entries of it. Every other range is split for
//! the next round. So the bytes grow with the difference, and only with the logarithm of the size (Meyer, *Range-Based Set
//! Reconciliation*, 2023).
//!
//! Peer ids are public keys, so they are spread evenly, and ranges are split by prefix. Both sides compute the same ranges
//! from the same summaries. The bounds of a range are never sent.

use std::ops::RangeInclusive;

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

/// Bits by which a split extends a prefix: a range is split in 16.
const SPLIT_BITS: u32 = 4;
/// Maximum number of open ranges in a round. Their summaries take at most 208 KiB, which fits a
/// frame.
const MAX_OPEN: usize = 16_384;

/// The peer ids that begin with the first `bits` bits of `prefix`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    prefix: u64,
    bits: u32,
}

impl Range {
    /// All peer ids.
    pub(crate) const ALL: Self = Self { prefix: 0, bits: 0 };

    /// The parts of this range whose prefixes are longer by `extra` bits, in order.
    fn split(self, extra: u32) -> impl Iterator<Item = Self> {
        let bits = self.bits + extra;
        (0..1u64 << extra).map(move |part| Self {
            prefix: self.prefix | part << (u64::BITS - bits),
            bits,
        })
    }

    /// The first and the last id of the range.
    pub(crate) fn ids(self) -> RangeInclusive<PeerId> {
        let id = |head: u64, fill: u8| {
            let mut bytes = [fill; 32];
            bytes[..8].copy_from_slice(&head.to_be_bytes());
            PeerId::from_bytes(bytes)
        };
        let free = u64::MAX.checked_shr(self.bits).unwrap_or(0);
        id(self.prefix, 0)..=id(self.prefix | free, u8::MAX)
    }
}

/// A digest of the entries in a range, equal for equal sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The number of entries.
    pub(crate) count: u64,
    /// The exclusive or of their fingerprints.
    pub(crate) fingerprint: u64,
}

impl Summary {
    /// Summarizes the entries that have these fingerprints.
    pub(crate) fn of(fingerprints: impl Iterator<Item = u64>) -> Self {
        fingerprints.fold(Self::default(), |sum, fingerprint| Self {
            count: sum.count + 1,
            fingerprint: sum.fingerprint ^ fingerprint,
        })
    }
}

/// The state of a search for differences. Both sides have the same state after each round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Search {
    /// The ranges that the next round compares. The search is over when there are none.
    pub(crate) open: Vec<Range>,
    /// The ranges whose entries both sides send.
    pub(crate) leaves: Vec<Range>,
}

impl Search {
    /// A search whose first round compares the whole catalogs.
    pub(crate) fn new() -> Self {
        Self {
            open: vec![Range::ALL],
            leaves: Vec::new(),
        }
    }

    /// Completes a round. Each side has one summary for each open range.
    pub(crate) fn compare(&mut self, ours: &[Summary], theirs: &[Summary]) {
        let open = std::mem::take(&mut self.open);
        for (range, (ours, theirs)) in open.into_iter().zip(ours.iter().zip(theirs)) {
            if ours == theirs {
                continue;
            }
            let can_split = range.bits < u64::BITS && self.open.len() < MAX_OPEN;
            if can_split && ours.count.min(theirs.count) > 1 {
                self.open.extend(range.split(SPLIT_BITS));
            } else {
                self.leaves.push(range);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn id_is_in_one_part_at_every_depth(
            bytes in prop_oneof![any::<[u8; 32]>(), Just([0; 32]), Just([u8::MAX; 32])],
        ) {
            let id = PeerId::from_bytes(bytes);
            let mut range = Range::ALL;
            while range.bits < u64::BITS {
                let parts: Vec<_> = range.split(SPLIT_BITS).filter(|part| part.ids().contains(&id)).collect();
                prop_assert_eq!(parts.len(), 1);
                range = parts[0];
            }
        }
    }

    #[test]
    fn search_is_bounded_if_all_summaries_differ() {
        let mut search = Search::new();
        for _ in 0..=u64::BITS / SPLIT_BITS {
            let open = search.open.len();
            assert!((1..=MAX_OPEN).contains(&open), "{open}");
            let all = |fingerprint| {
                vec![
                    Summary {
                        count: 2,
                        fingerprint
                    };
                    open
                ]
            };
            search.compare(&all(1), &all(2));
        }
        assert!(search.open.is_empty());
    }
}
