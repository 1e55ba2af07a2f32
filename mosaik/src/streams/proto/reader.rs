//! Selects one consumer's records: first from the history, then from the ring.
//!
//! Every sequence number reaches the consumer as a datum, in a gap or in a skip. So the consumer
//! knows its position without a number on each datum.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    history::History,
    key::{Key, RingKeys},
    record::{self, Control, Piece},
    ring::Batch,
};

/// The records that are selected for one consumer.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// `None` selects all keys.
    keys: Option<BTreeSet<Key>>,
    /// The sequence number after the selected records.
    next: u64,
    selected: VecDeque<Piece>,
}

impl Reader {
    pub(crate) fn new(keys: Option<BTreeSet<Key>>, fence: Option<u64>) -> Self {
        Self {
            keys,
            next: 0,
            selected: fence
                .map(|token| Piece::Control(Control::Fence { token }))
                .into_iter()
                .collect(),
        }
    }

    /// Selects the history before `live`, where the consumer's cursor starts. Returns the first sequence
    /// number. A consumer that resumes has missed the holes, and a new consumer has not.
    pub(crate) fn replay(
        &mut self,
        history: &History,
        resume: Option<u64>,
        depth: usize,
        live: u64,
    ) -> u64 {
        let (from, depth) = resume.map_or((0, depth), |next| (next.min(live), usize::MAX));
        let mut past = history.range(from..live, depth).peekable();
        let first = past.peek().map_or(live, |(seq, ..)| *seq);
        self.next = first;
        for (seq, key, record) in past {
            self.pass(seq, resume.is_some());
            match self.wants(key) {
                true => self.select(1, record.clone()),
                false => self.pass(seq + 1, false),
            }
        }
        self.pass(live, resume.is_some());
        first
    }

    /// Selects from a batch of the ring. The ring may have dropped datums before the batch.
    pub(crate) fn add(&mut self, batch: Batch, keys: &RingKeys) {
        self.pass(batch.first, true);
        if self.keys.is_none() {
            return self.select(batch.count, batch.records);
        }
        for (seq, range) in (batch.first..).zip(record::ranges(&batch.records)) {
            match keys.get(seq).is_some_and(|key| self.wants(key)) {
                // A copy lets the ring free the chunk, which the consumer's window does not count.
                true => self.select(1, Bytes::copy_from_slice(&batch.records[range])),
                false => self.pass(seq + 1, false),
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Piece> {
        self.selected.pop_front()
    }

    fn wants(&self, key: Key) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(&key))
    }

    fn select(&mut self, count: u64, records: Bytes) {
        self.next += count;
        self.selected.push_back(Piece::Datums { count, records });
    }

    /// Passes over the datums before `to`.
    fn pass(&mut self, to: u64, are_missed: bool) {
        let count = to - std::mem::replace(&mut self.next, to);
        match self.selected.back_mut() {
            _ if count == 0 => {}
            _ if are_missed => self
                .selected
                .push_back(Piece::Control(Control::Gap { missed: count })),
            Some(Piece::Control(Control::Skip { count: skipped })) => *skipped += count,
            _ => self
                .selected
                .push_back(Piece::Control(Control::Skip { count })),
        }
    }
}
