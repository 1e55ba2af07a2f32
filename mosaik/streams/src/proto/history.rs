//! The last messages of each key, for consumers that join or return later.
//!
//! The history copies its records. A slice of the ring would keep a whole chunk alive for a rare key.
//!
//! The message that deletes a key stays as a *tombstone*. Only consumers that may know the key read it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
};

use bytes::Bytes;

use super::key::Key;

/// The approximate memory of a message besides its record, in bytes.
const OVERHEAD: usize = 256;
/// Maximum number of messages that one page looks at. Writers wait meanwhile.
pub(crate) const PAGE: usize = 256;

/// At most `depth` messages of each key, and at most `max_bytes` in all.
#[derive(Debug)]
pub(crate) struct History {
    depth: usize,
    max_bytes: usize,
    bytes: usize,
    records: BTreeMap<u64, Past>,
    /// The sequence numbers of each key, oldest first.
    by_key: BTreeMap<Key, VecDeque<u64>>,
    tombstones: BTreeSet<u64>,
    /// The number of times that a key has lost its last message for lack of room.
    dropped_keys: u64,
    /// From this sequence number on, the history has the last message or the tombstone of each key.
    complete_from: u64,
}

/// A message of the history.
#[derive(Clone, Debug)]
pub(crate) struct Past {
    pub(crate) seq: u64,
    pub(crate) key: Key,
    pub(crate) record: Bytes,
    pub(crate) is_tombstone: bool,
}

/// Selects from the history as it was before the message `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View {
    pub(crate) end: u64,
    /// The number of messages of each key.
    pub(crate) depth: usize,
    pub(crate) shows_tombstones: bool,
}

impl View {
    /// `of_key` lists at least the later messages of the key.
    pub(crate) fn shows(&self, message: &Past, of_key: &VecDeque<u64>) -> bool {
        let later = || before(of_key, self.end) - before(of_key, message.seq + 1);
        message.seq < self.end
            && (self.shows_tombstones || !message.is_tombstone)
            && later() < self.depth
    }
}

/// The number of sequence numbers before `end`.
fn before(seqs: &VecDeque<u64>, end: u64) -> usize {
    seqs.partition_point(|seq| *seq < end)
}

impl History {
    pub(crate) fn new(depth: usize, max_bytes: usize) -> Self {
        Self {
            depth,
            max_bytes,
            bytes: 0,
            records: BTreeMap::new(),
            by_key: BTreeMap::new(),
            tombstones: BTreeSet::new(),
            dropped_keys: 0,
            complete_from: 0,
        }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.depth > 0
    }

    pub(crate) fn dropped_keys(&self) -> u64 {
        self.dropped_keys
    }

    /// Whether the history has the last message or the tombstone of each key that has changed from `seq` on.
    pub(crate) fn is_complete_from(&self, seq: u64) -> bool {
        seq >= self.complete_from
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    /// Adds a message. Calls `evicted` with each message that gives way, and with the later messages of its key.
    pub(crate) fn push(&mut self, message: Past, mut evicted: impl FnMut(&Past, &VecDeque<u64>)) {
        let seq = message.seq;
        let key = message.key;
        let depth = if message.is_tombstone { 1 } else { self.depth };
        self.bytes += message.record.len() + OVERHEAD;
        self.tombstones.extend(message.is_tombstone.then_some(seq));
        self.records.insert(seq, message);
        let of_key = self.by_key.entry(key).or_default();
        of_key.push_back(seq);
        for _ in depth..of_key.len() {
            self.drop_oldest_of(key, &mut evicted);
        }
        while self.bytes > self.max_bytes
            && let Some(&seq) = (self.tombstones.first()).or(self.records.keys().next())
        {
            let Past {
                key, is_tombstone, ..
            } = self.records[&seq];
            self.drop_oldest_of(key, &mut evicted);
            if !self.has(&key) {
                self.dropped_keys += u64::from(!is_tombstone);
                self.complete_from = self.complete_from.max(seq + 1);
            }
        }
    }

    fn drop_oldest_of(&mut self, key: Key, evicted: &mut impl FnMut(&Past, &VecDeque<u64>)) {
        let Some(of_key) = self.by_key.get_mut(&key) else {
            return;
        };
        if let Some(message) = of_key.pop_front().and_then(|seq| self.records.remove(&seq)) {
            self.bytes -= message.record.len() + OVERHEAD;
            self.tombstones.remove(&message.seq);
            evicted(&message, of_key);
        }
        if of_key.is_empty() {
            self.by_key.remove(&key);
        }
    }

    /// The sequence number of the first message in `range`, or else the end of the range.
    pub(crate) fn first_in(&self, range: Range<u64>) -> u64 {
        let first = self.records.range(range.clone()).next();
        first.map_or(range.end, |(seq, _)| *seq)
    }

    /// Returns the next messages of a view, and the sequence number at which the next page begins.
    pub(crate) fn page(&self, from: u64, view: View) -> (Vec<Past>, u64) {
        let mut messages = self
            .records
            .range(from..view.end)
            .map(|(_, message)| message);
        let page = messages.by_ref().take(PAGE);
        let shown = page.filter(|message| view.shows(message, &self.by_key[&message.key]));
        let shown = shown.cloned().collect();
        (
            shown,
            messages.next().map_or(view.end, |message| message.seq),
        )
    }

    /// Like `page`, but looks only at the given keys.
    pub(crate) fn page_of(&self, keys: &BTreeSet<Key>, from: u64, view: View) -> (Vec<Past>, u64) {
        let mut seqs = BTreeSet::new();
        let mut end = view.end;
        for of_key in keys.iter().filter_map(|key| self.by_key.get(key)) {
            let first_shown = before(of_key, view.end).saturating_sub(view.depth);
            for seq in of_key.range(first_shown.max(before(of_key, from))..) {
                if *seq >= end {
                    break;
                }
                seqs.insert(*seq);
                if seqs.len() > PAGE {
                    end = seqs.pop_last().unwrap_or(end);
                }
            }
        }
        let page = seqs.iter().map(|seq| &self.records[seq]);
        let shown = page.filter(|message| view.shows(message, &self.by_key[&message.key]));
        (shown.cloned().collect(), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(history: &mut History, seq: u64, key: &str, is_tombstone: bool) {
        let key = Key::of(key);
        let record = Bytes::new();
        let message = Past {
            seq,
            key,
            record,
            is_tombstone,
        };
        history.push(message, |_, _| {});
    }

    fn seqs(history: &History, depth: usize, shows_tombstones: bool) -> Vec<u64> {
        let view = View {
            end: u64::MAX,
            depth,
            shows_tombstones,
        };
        let (page, _) = history.page(0, view);
        page.iter().map(|message| message.seq).collect()
    }

    #[test]
    fn flooded_history_stays_fair_and_bounded() {
        let mut history = History::new(2, 10 * OVERHEAD);
        for seq in 0..100 {
            push(
                &mut history,
                seq,
                if seq == 3 { "rare" } else { "flood" },
                false,
            );
        }
        for (depth, expected) in [(9, &[3, 98, 99][..]), (1, &[3, 99]), (0, &[])] {
            assert_eq!(seqs(&history, depth, false), expected);
        }
        assert_eq!(history.dropped_keys(), 0);
        for seq in 100..1000 {
            push(&mut history, seq, &seq.to_string(), false);
        }
        assert!(history.records.keys().copied().eq(990..1000));
        assert_eq!((history.by_key.len(), history.dropped_keys()), (10, 892));
    }

    #[test]
    fn tombstone_replaces_its_key_and_gives_way_first() {
        let mut history = History::new(2, 3 * OVERHEAD);
        for (seq, key) in (0..).zip(["kept", "gone", "gone", "gone"]) {
            push(&mut history, seq, key, seq == 3);
        }
        assert_eq!(seqs(&history, 2, true), [0, 3]);
        assert_eq!(seqs(&history, 2, false), [0]);
        assert!(history.is_complete_from(0));
        (4..6).for_each(|seq| push(&mut history, seq, "new", false));
        assert_eq!(seqs(&history, 2, true), [0, 4, 5]);
        assert!(!history.is_complete_from(3) && history.is_complete_from(4));
        assert_eq!(history.dropped_keys(), 0);
    }
}
