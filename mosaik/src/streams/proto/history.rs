//! The last datums of each key, for consumers that join or return later.
//!
//! The history copies its records. A slice of the ring would keep a whole chunk alive for a rare key.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use bytes::Bytes;

use super::key::Key;

/// The approximate memory of a datum besides its record, in bytes.
const OVERHEAD: usize = 256;

/// At most `depth` datums of each key, and at most `max_bytes` in all.
#[derive(Debug)]
pub(crate) struct History {
    depth: usize,
    max_bytes: usize,
    bytes: usize,
    records: BTreeMap<u64, (Key, Bytes)>,
    /// The sequence numbers of each key, oldest first.
    by_key: BTreeMap<Key, VecDeque<u64>>,
}

impl History {
    pub(crate) fn new(depth: usize, max_bytes: usize) -> Self {
        Self {
            depth,
            max_bytes,
            bytes: 0,
            records: BTreeMap::new(),
            by_key: BTreeMap::new(),
        }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.depth > 0
    }

    pub(crate) fn push(&mut self, seq: u64, key: Key, record: Bytes) {
        self.bytes += record.len() + OVERHEAD;
        self.records.insert(seq, (key, record));
        let of_key = self.by_key.entry(key).or_default();
        of_key.push_back(seq);
        if of_key.len() > self.depth {
            self.drop_oldest_of(key);
        }
        while self.bytes > self.max_bytes
            && let Some((_, (key, _))) = self.records.first_key_value()
        {
            self.drop_oldest_of(*key);
        }
    }

    fn drop_oldest_of(&mut self, key: Key) {
        let Some(of_key) = self.by_key.get_mut(&key) else {
            return;
        };
        if let Some((_, record)) = of_key.pop_front().and_then(|seq| self.records.remove(&seq)) {
            self.bytes -= record.len() + OVERHEAD;
        }
        if of_key.is_empty() {
            self.by_key.remove(&key);
        }
    }

    /// Lists the datums in `range` that are among the last `depth` of their key.
    pub(crate) fn range(
        &self,
        range: Range<u64>,
        depth: usize,
    ) -> impl Iterator<Item = (u64, Key, &Bytes)> {
        let all = self
            .records
            .range(range)
            .map(|(seq, (key, record))| (*seq, *key, record));
        all.filter(move |(seq, key, _)| {
            self.by_key[key]
                .iter()
                .nth_back(depth)
                .is_none_or(|older| older < seq)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flooded_history_stays_fair_and_bounded() {
        let mut history = History::new(2, 10 * OVERHEAD);
        for seq in 0..100 {
            history.push(
                seq,
                Key::of(if seq == 3 { "rare" } else { "flood" }),
                Bytes::new(),
            );
        }
        for (depth, expected) in [(9, &[3, 98, 99][..]), (1, &[3, 99]), (0, &[])] {
            assert_eq!(
                history
                    .range(0..100, depth)
                    .map(|datum| datum.0)
                    .collect::<Vec<_>>(),
                expected
            );
        }
        for seq in 100..1000 {
            history.push(seq, Key::of(&seq.to_string()), Bytes::new());
        }
        assert!(history.records.keys().copied().eq(990..1000));
        assert_eq!(history.by_key.len(), 10);
    }
}
