//! The events that recent log entries have emitted on one replica.
//!
//! Events are not replicated. Each replica computes the same events when it applies an entry, also
//! when it replays its log after a restart.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::founding::charter::CharterId;

/// Memory for events: 64 MiB, as for the log between two snapshots.
const MAX_BYTES: usize = 64 << 20;

/// Maximum size of the encoded events of one entry: 8 MiB, so that they fit in a frame.
const MAX_ENTRY: usize = 8 << 20;

/// A page ends with the entry that reaches this size: 256 KiB.
const PAGE_BYTES: usize = 256 << 10;

/// The approximate memory of an entry besides its events, in bytes.
const OVERHEAD: usize = 128;

/// The place of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    /// `None` before the first page.
    pub(crate) charter: Option<CharterId>,
    /// The follower has all events up to and including this index.
    pub(crate) after: u64,
}

/// The events of one entry. Each event is a postcard byte string.
pub(crate) type Emitted = (u64, Bytes);

/// Consecutive entries with events of one type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    /// Whether events up to `next` are lost. Such a page has no entries.
    pub(crate) is_reset: bool,
    /// The encoded schema of the events. Empty if the follower has it.
    pub(crate) schema: Bytes,
    pub(crate) entries: VecDeque<Emitted>,
    pub(crate) next: Bookmark,
}

/// All events of the entries after `floor`, up to and including `last`.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    charter: Option<CharterId>,
    floor: u64,
    last: u64,
    /// Each entry with its encoded schema.
    entries: VecDeque<(Emitted, Bytes)>,
    bytes: usize,
    /// The events of the entry that is being applied, and their schema.
    pending: (Vec<u8>, Bytes),
    /// Whether that entry changes the state without complete events.
    is_incomplete: bool,
}

impl Journal {
    /// Adds an event of the entry that is being applied.
    pub(crate) fn emit(&mut self, schema: &Bytes, event: &[u8]) {
        let (events, known) = &mut self.pending;
        if events.is_empty() {
            *known = schema.clone();
        }
        self.is_incomplete = self.is_incomplete
            || known != schema
            || events.len() + event.len() > MAX_ENTRY
            || crate::wire::encode_onto(event, events).is_err();
    }

    /// Makes followers reset at the entry that is being applied.
    pub(crate) fn lose(&mut self) {
        self.is_incomplete = true;
    }

    /// Drops the events of an entry that will be applied again.
    pub(crate) fn abort(&mut self) {
        (self.pending, self.is_incomplete) = Default::default();
    }

    /// Completes an entry. An entry that is replayed adds nothing.
    pub(crate) fn commit(&mut self, charter: CharterId, index: u64) {
        self.restored(charter, index.saturating_sub(1));
        let (events, schema) = std::mem::take(&mut self.pending);
        let is_incomplete = std::mem::take(&mut self.is_incomplete);
        if index <= self.last {
            return;
        }
        if is_incomplete {
            return self.restored(charter, index);
        }
        self.last = index;
        if !events.is_empty() {
            self.bytes += events.len() + OVERHEAD;
            self.entries
                .push_back(((index, events.into_boxed_slice().into()), schema));
        }
        while self.bytes > MAX_BYTES
            && let Some(((index, events), _)) = self.entries.pop_front()
        {
            self.bytes -= events.len() + OVERHEAD;
            self.floor = index;
        }
    }

    /// Records that the state has reached `index`. If entries were skipped, their events are lost.
    pub(crate) fn restored(&mut self, charter: CharterId, index: u64) {
        if self.charter.replace(charter) != Some(charter) || index > self.last {
            (self.floor, self.last, self.bytes) = (index, index, 0);
            self.entries.clear();
        }
    }

    /// Returns the next events up to the entry `visible`.
    pub(crate) fn page(&self, from: Bookmark, visible: u64) -> Page {
        let end = visible.min(self.last);
        let is_reset = from.after < self.floor
            || from
                .charter
                .is_some_and(|known| Some(known) != self.charter);
        let after = if is_reset {
            self.floor
        } else {
            end.max(from.after)
        };
        let mut page = Page {
            is_reset,
            schema: Bytes::new(),
            entries: VecDeque::new(),
            next: Bookmark {
                charter: self.charter,
                after,
            },
        };
        let start = self
            .entries
            .partition_point(|((index, _), _)| *index <= from.after);
        let mut bytes = 0;
        for (entry, schema) in self
            .entries
            .range(start..)
            .take_while(|((index, _), _)| !is_reset && *index <= end)
        {
            if bytes > 0 && (bytes >= PAGE_BYTES || page.schema != schema) {
                page.next.after = entry.0 - 1;
                break;
            }
            bytes += entry.1.len() + OVERHEAD;
            page.schema = schema.clone();
            page.entries.push_back(entry.clone());
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHARTER: CharterId = CharterId::from_bytes([1; 16]);

    fn apply(journal: &mut Journal, index: u64) {
        journal.emit(&Bytes::new(), b"event");
        journal.commit(CHARTER, index);
    }

    #[track_caller]
    fn check(journal: &Journal, (after, visible): (u64, u64), expected: (bool, &[u64], u64)) {
        let page = journal.page(
            Bookmark {
                charter: Some(CHARTER),
                after,
            },
            visible,
        );
        let indices: Vec<_> = page.entries.iter().map(|entry| entry.0).collect();
        assert_eq!((page.is_reset, &indices[..], page.next.after), expected);
    }

    #[test]
    fn replay_adds_nothing_and_jump_resets() {
        let mut journal = Journal::default();
        for index in [1, 2, 1, 2, 3] {
            apply(&mut journal, index);
        }
        check(&journal, (0, 9), (false, &[1, 2, 3], 3));
        check(&journal, (1, 2), (false, &[2], 2));
        check(&journal, (7, 3), (false, &[], 7));
        apply(&mut journal, 8);
        check(&journal, (3, 9), (true, &[], 7));
        check(&journal, (7, 9), (false, &[8], 8));
        journal.lose();
        apply(&mut journal, 9);
        check(&journal, (8, 9), (true, &[], 9));
        journal.restored(CharterId::from_bytes([2; 16]), 4);
        check(&journal, (9, 4), (true, &[], 4));
    }

    #[test]
    fn large_events_are_paged_and_evicted() {
        let mut journal = Journal::default();
        for index in 1..=17 {
            journal.pending.0 = vec![0; MAX_BYTES / 16];
            journal.commit(CHARTER, index);
        }
        check(&journal, (0, 17), (true, &[], 2));
        check(&journal, (2, 17), (false, &[3], 3));
    }
}
