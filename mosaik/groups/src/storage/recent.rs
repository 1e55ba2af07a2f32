//! A cache of the log's tail: entries that are not durable yet, or that followers will likely need.
//!
//! The cached entries are consecutive and extend to the end of the log. Only entries that the
//! engine has stored may be evicted. A reader therefore finds each entry either here or in the
//! engine.

use std::{collections::VecDeque, ops::Range};

use super::record::{LogId, Record};

/// Maximum number of entries that stay cached after the engine has stored them.
const MAX_RECORDS: usize = 1024;
/// Approximate size limit for these entries: 1 MiB.
const MAX_BYTES: usize = 1024 * 1024;

#[derive(Debug)]
pub(super) struct TailCache {
    records: VecDeque<Record>,
    /// Index of the first cached entry, or of the log's next entry if the cache is empty.
    first: u64,
    bytes: usize,
    /// For each in-flight write, in order, the first index that must stay cached until the write
    /// completes. The sequence is non-decreasing.
    pending: VecDeque<u64>,
}

impl TailCache {
    /// Creates an empty cache for a log whose next entry has index `next`.
    pub(super) fn new(next: u64) -> Self {
        Self {
            records: VecDeque::new(),
            first: next,
            bytes: 0,
            pending: VecDeque::new(),
        }
    }

    /// Index of the first cached entry. Earlier entries must be read from the engine.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    pub(super) fn append(&mut self, records: &[Record]) {
        if self.records.is_empty()
            && let Some(first) = records.first()
        {
            self.first = first.id.index;
        }
        self.bytes += records.iter().map(Record::size).sum::<usize>();
        self.records.extend(records.iter().cloned());
        debug_assert!(
            self.records
                .back()
                .is_none_or(|last| last.id.index + 1 == self.first + self.records.len() as u64),
            "the cached entries must be consecutive"
        );
    }

    /// Removes all entries that follow `after`.
    pub(super) fn truncate(&mut self, after: Option<LogId>) {
        let next = after.map_or(0, |after| after.index + 1);
        while let Some(record) = self.records.pop_back_if(|last| last.id.index >= next) {
            self.bytes -= record.size();
        }
        if self.records.is_empty() {
            self.first = self.first.min(next);
        }
    }

    /// Removes all entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        while self
            .records
            .front()
            .is_some_and(|record| record.id.index <= upto.index)
        {
            self.drop_first();
        }
        self.first = self.first.max(upto.index + 1);
    }

    /// Registers an in-flight write. Entries from `first` on stay cached until the write is
    /// [done](Self::done).
    pub(super) fn begin(&mut self, first: u64) {
        // After a truncation, the engine has stale entries from `first` on until this write is done. So the
        // completion of an earlier write must not evict their replacements.
        for pending in self.pending.iter_mut().rev() {
            if *pending <= first {
                break;
            }
            *pending = first;
        }
        self.pending.push_back(first);
        debug_assert!(
            self.pending.iter().is_sorted(),
            "the oldest write must protect the entries of all later writes"
        );
    }

    /// Completes the oldest in-flight write, and evicts durable entries that exceed the limits.
    pub(super) fn done(&mut self) {
        self.pending.pop_front();
        let durable = self.pending.front().copied().unwrap_or(u64::MAX);
        while (self.records.len() > MAX_RECORDS || self.bytes > MAX_BYTES) && self.first < durable {
            self.drop_first();
        }
    }

    /// Reads `range`. Stops after the entry that brings the total size to `max_bytes` or more.
    pub(super) fn read(&self, range: Range<u64>, max_bytes: usize) -> Vec<Record> {
        let skipped = range.start.saturating_sub(self.first);
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let mut used = 0;
        let wanted = self.records.iter().skip(skipped);
        let wanted = wanted.take_while(|record| {
            let more = used < max_bytes && record.id.index < range.end;
            used += record.size();
            more
        });
        wanted.cloned().collect()
    }

    fn drop_first(&mut self) {
        if let Some(record) = self.records.pop_front() {
            self.bytes -= record.size();
            self.first = record.id.index + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::storage::record::Kind;

    fn records(range: Range<u64>, size: usize) -> Vec<Record> {
        let record = |index| Record {
            id: LogId { term: 1, index },
            kind: Kind::Blank,
            payload: Bytes::from(vec![0; size]),
        };
        range.map(record).collect()
    }

    fn indices(recent: &TailCache) -> Vec<u64> {
        let records = recent.read(0..u64::MAX, usize::MAX);
        records.iter().map(|record| record.id.index).collect()
    }

    #[test]
    fn entries_stay_cached_until_durable() {
        let mut recent = TailCache::new(0);
        recent.append(&records(0..10, MAX_BYTES));
        recent.begin(0);
        recent.append(&records(10..12, MAX_BYTES));
        recent.begin(10);
        assert_eq!(recent.first(), 0);
        recent.done();
        assert_eq!(indices(&recent), [10, 11]);
        recent.done();
        assert!(indices(&recent).is_empty());
        assert_eq!(recent.first(), 12);
    }

    #[test]
    fn replacement_entries_wait_for_own_write() {
        let mut recent = TailCache::new(0);
        recent.append(&records(0..10, MAX_BYTES));
        recent.begin(0);
        recent.truncate(Some(LogId { term: 1, index: 4 }));
        recent.begin(5);
        recent.append(&records(5..7, MAX_BYTES));
        recent.begin(5);
        recent.done();
        assert_eq!(indices(&recent), [5, 6]);
        recent.done();
        assert_eq!(indices(&recent), [5, 6]);
        recent.done();
        assert_eq!(recent.first(), 7);
    }

    #[test]
    fn read_is_bounded_but_returns_first_entry() {
        let mut recent = TailCache::new(3);
        recent.append(&records(3..9, 1000));
        let read = |range, max| recent.read(range, max).len();
        assert_eq!(read(3..9, usize::MAX), 6);
        assert_eq!(read(4..6, usize::MAX), 2);
        assert_eq!(read(4..9, 1), 1);
        assert_eq!(read(4..9, 1500), 2);
        assert_eq!(read(9..20, 1500), 0);
    }

    proptest! {
        /// After any operation, the cached entries are consecutive and extend to the end of the
        /// log.
        #[test]
        #[ignore = "long"]
        fn cache_extends_to_end_of_log(steps in prop::collection::vec((0u8..5, 0u64..40), 0..100)) {
            let mut recent = TailCache::new(0);
            let mut purged = 0;
            let mut next = 0u64;
            for (step, n) in steps {
                match step {
                    0 | 1 => {
                        recent.begin(next);
                        recent.append(&records(next..next + n, MAX_BYTES / 8));
                        next += n;
                    }
                    2 if purged < next => {
                        next = (purged + n).min(next);
                        recent.begin(next);
                        recent.truncate(next.checked_sub(1).map(|index| LogId { term: 1, index }));
                    }
                    3 if n > 0 => {
                        purged = (purged + n).max(purged);
                        next = next.max(purged);
                        recent.begin(u64::MAX);
                        recent.purge(LogId { term: 1, index: purged - 1 });
                    }
                    _ => recent.done(),
                }
                let found = indices(&recent);
                prop_assert_eq!(&found, &(recent.first()..next).collect::<Vec<_>>());
            }
        }
    }
}
