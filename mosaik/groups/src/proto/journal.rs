//! The events that recent log entries have emitted on one replica.
//!
//! Events are not replicated. Each replica computes the same events when it applies an entry, also
//! when it replays its log after a restart. The events before that replay are saved with the snapshot.

use std::collections::VecDeque;

use bytes::Bytes;
use mosaik_base::wire::{self, DecodeError};
use serde::{Deserialize, Serialize};

use super::{
    compaction::Limits,
    cursor::{Cursor, TermStarts},
    founding::charter::CharterId,
    log_id::LogId,
};

/// Memory for events: 128 MiB, which is more than the log of a small state takes.
const MAX_BYTES: usize = 128 << 20;

/// Maximum size of the events that are saved with a snapshot: 64 MiB, which is more than the log that
/// the snapshot leaves.
const MAX_SAVED: usize = 64 << 20;

/// Maximum size of the encoded events of one entry: 8 MiB, so that they fit in a frame.
const MAX_ENTRY: usize = 8 << 20;

/// A page ends with the entry that reaches this size: 256 KiB.
const PAGE_BYTES: usize = 256 << 10;

/// The approximate memory of an entry besides its events, in bytes.
const OVERHEAD: usize = 128;

/// The place of an event follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// `None` before the first page.
    pub charter: Option<CharterId>,
    /// The follower has all events up to and including this index.
    pub after: u64,
}

impl From<Cursor> for Bookmark {
    fn from(Cursor { charter, after, .. }: Cursor) -> Self {
        Self { charter, after }
    }
}

impl From<Bookmark> for Cursor {
    fn from(Bookmark { charter, after }: Bookmark) -> Self {
        Self {
            charter,
            ..Self::bare(after)
        }
    }
}

/// The events of one entry. Each event is a postcard byte string.
pub type Emitted = (u64, Bytes);

/// Splits the events of one entry. Ends after an error.
pub fn each_event(mut events: &[u8]) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
    std::iter::from_fn(move || {
        let bytes = std::mem::take(&mut events);
        if bytes.is_empty() {
            return None;
        }
        Some(wire::decode_first(bytes).map(|(event, rest)| {
            events = rest;
            event
        }))
    })
}

/// Consecutive entries with events of one type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Whether events up to `next` are lost. Such a page has no entries.
    pub is_reset: bool,
    /// The encoded schema of the events. Empty if the follower has it.
    pub schema: Bytes,
    pub entries: VecDeque<Emitted>,
    pub next: Bookmark,
}

impl Page {
    pub fn empty(is_reset: bool, next: Bookmark) -> Self {
        Self {
            is_reset,
            schema: Bytes::new(),
            entries: VecDeque::new(),
            next,
        }
    }
}

/// The events of the entries after `floor`, up to and including the last entry of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEvents {
    floor: u64,
    /// Consecutive entries with events of one type, each run with its encoded schema.
    runs: Vec<(Bytes, Vec<Emitted>)>,
}

impl SavedEvents {
    /// Whether the indexes rise from the floor, as a journal assumes.
    pub fn is_sound(&self) -> bool {
        let indexes = self
            .runs
            .iter()
            .flat_map(|(_, run)| run)
            .map(|entry| entry.0);
        std::iter::once(self.floor)
            .chain(indexes)
            .is_sorted_by(|a, b| a < b)
    }

    /// Each encoded schema with its consecutive entries, oldest first.
    pub(crate) fn runs(&self) -> impl DoubleEndedIterator<Item = &(Bytes, Vec<Emitted>)> {
        self.runs.iter()
    }

    /// The index of the oldest entry with events.
    pub fn first(&self) -> Option<u64> {
        self.runs.iter().find_map(|(_, run)| Some(run.first()?.0))
    }

    /// Drops the events up to and including the entry at `index`.
    pub fn drop_through(&mut self, index: u64) {
        self.floor = self.floor.max(index);
        for (_, run) in &mut self.runs {
            run.retain(|entry| entry.0 > index);
        }
    }
}

/// All events of the entries after `floor`, up to and including `last`.
#[derive(Debug, Default)]
pub struct Journal {
    charter: Option<CharterId>,
    floor: u64,
    last: u64,
    /// Each entry with its encoded schema.
    entries: VecDeque<(Emitted, Bytes)>,
    bytes: usize,
    /// The bytes that were added since the last `take_gained`.
    gained: usize,
    /// The events of the entry that is being applied, and their schema.
    pending: (Vec<u8>, Bytes),
    /// Whether that entry changes the state without complete events.
    is_incomplete: bool,
    /// The digest of that entry's events.
    digest: u64,
    /// Identifies the last import up to `last`.
    import: u64,
    terms: TermStarts,
    /// The number of times that wrong events were discarded. An event follower that saw them must
    /// reset, and not continue with the events of another member.
    pub discards: u64,
    /// The place of the readable state, or `None` while the state changes. The state stays as it is
    /// while a reader locks a settled journal.
    pub settled: Option<Cursor>,
}

impl Journal {
    /// Empties a journal whose events may be wrong.
    pub fn discard(&mut self) {
        *self = Self {
            discards: self.discards + 1,
            ..Self::default()
        };
    }

    /// Adds an event of the entry that is being applied.
    pub(crate) fn emit(&mut self, schema: &Bytes, event: &[u8]) {
        let (events, known) = &mut self.pending;
        if events.is_empty() {
            *known = schema.clone();
        }
        self.is_incomplete = self.is_incomplete
            || known != schema
            || events.len() + event.len() > MAX_ENTRY
            || wire::encode_onto(event, events).is_err();
    }

    /// Adds the digest of an event of the entry that is being applied.
    pub(crate) fn add_digest(&mut self, digest: u64) {
        self.digest = wire::mix(self.digest, digest);
    }

    /// Takes the digest of the events of the entry that is being applied.
    pub(crate) fn take_digest(&mut self) -> u64 {
        std::mem::take(&mut self.digest)
    }

    /// Makes event followers reset at the entry that is being applied.
    pub fn lose(&mut self) {
        self.is_incomplete = true;
    }

    /// Drops the events of an entry that will be applied again.
    pub fn abort(&mut self) {
        self.digest = 0;
        self.pending = Default::default();
        self.is_incomplete = false;
    }

    /// Completes an entry. An entry that is replayed adds nothing.
    pub fn commit(&mut self, charter: CharterId, index: u64) {
        self.restored(charter, index.saturating_sub(1), None);
        let (events, schema) = std::mem::take(&mut self.pending);
        let is_incomplete = std::mem::take(&mut self.is_incomplete);
        if index <= self.last {
            return;
        }
        if is_incomplete {
            return self.restored(charter, index, None);
        }
        self.last = index;
        if !events.is_empty() {
            self.push((index, events.into_boxed_slice().into()), schema);
        }
    }

    /// Adds an entry, and evicts the oldest entries if the memory is used up.
    fn push(&mut self, entry: Emitted, schema: Bytes) {
        self.bytes += size(&entry);
        self.gained = self.gained.saturating_add(size(&entry));
        self.entries.push_back((entry, schema));
        self.shrink_to(MAX_BYTES);
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn take_gained(&mut self) -> usize {
        std::mem::take(&mut self.gained)
    }

    /// Evicts the oldest entries. The last entry stays, because no event follower may have read it yet.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && self.entries.len() > 1
            && let Some((oldest, _)) = self.entries.pop_front()
        {
            self.bytes -= size(&oldest);
            self.floor = oldest.0;
        }
        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// Whether the entry at `index` was committed or skipped.
    pub(crate) fn has_reached(&self, charter: CharterId, index: u64) -> bool {
        self.charter == Some(charter) && index <= self.last
    }

    /// Returns the events of the entries that the log keeps after a snapshot at `index`. Returns
    /// `None` if the journal has not reached that entry.
    pub fn save(&self, charter: CharterId, index: u64) -> Option<SavedEvents> {
        if !self.has_reached(charter, index) {
            return None;
        }
        let first_kept = index.saturating_sub(Limits::default().keep.entries);
        let mut saved = SavedEvents {
            floor: self.floor.max(first_kept).min(index),
            runs: Vec::new(),
        };
        let covered = self.entries.range(..self.count_through(index));
        let mut bytes = 0;
        for (entry, _) in covered.rev().take_while(|(entry, _)| entry.0 > first_kept) {
            bytes += size(entry);
            if bytes > MAX_SAVED {
                saved.floor = entry.0;
                break;
            }
        }
        let kept = self.count_through(saved.floor)..self.count_through(index);
        for (entry, schema) in self.entries.range(kept) {
            match saved.runs.last_mut() {
                Some((known, run)) if known == schema => run.push(entry.clone()),
                _ => saved.runs.push((schema.clone(), vec![entry.clone()])),
            }
        }
        Some(saved)
    }

    /// Records that the state has reached `index`. If entries were skipped, only the `saved` events
    /// remain.
    pub fn restored(&mut self, charter: CharterId, index: u64, saved: Option<SavedEvents>) {
        if self.has_reached(charter, index) {
            return;
        }
        if self.charter.replace(charter) != Some(charter) {
            self.terms.clear();
        }
        self.floor = saved.as_ref().map_or(index, |saved| saved.floor);
        self.last = index;
        self.bytes = 0;
        self.entries.clear();
        for (schema, run) in saved.into_iter().flat_map(|saved| saved.runs) {
            for entry in run {
                self.push(entry, schema.clone());
            }
        }
    }

    /// The number of entries up to and including `index`.
    fn count_through(&self, index: u64) -> usize {
        self.entries.partition_point(|(entry, _)| entry.0 <= index)
    }

    /// Records the term of an entry and the last import up to it, unless that entry is replayed.
    pub(crate) fn set_history(&mut self, entry: LogId, import: u64) {
        if entry.index != self.last {
            return;
        }
        self.import = import;
        self.terms.add(entry.index, entry.term);
    }

    /// Like `page`, but also resets a cursor of another import, or of entries that the group has lost.
    /// If `is_current`, the journal has all entries that were committed when the cursor was made, so a
    /// cursor beyond its end is reset too.
    pub fn resume(&self, from: Cursor, visible: u64, is_current: bool) -> (Page, Cursor) {
        let is_foreign = match from.after > self.last {
            true => is_current,
            false => from.import.is_some_and(|import| import != self.import),
        };
        let page = match is_foreign || self.terms.has_lost(&from) {
            true => Page::empty(
                true,
                Bookmark {
                    charter: self.charter,
                    after: self.floor,
                },
            ),
            false => self.page(from.into(), visible),
        };
        let is_reached = page.next.after <= self.last;
        let import = is_reached.then_some(self.import).or(from.import);
        let next = Cursor {
            import,
            term: if is_reached {
                self.terms.by(self.last)
            } else {
                from.term
            },
            ..page.next.into()
        };
        (page, next)
    }

    /// Returns the next events up to the entry `visible`.
    pub fn page(&self, from: Bookmark, visible: u64) -> Page {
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
        let mut page = Page::empty(
            is_reset,
            Bookmark {
                charter: self.charter,
                after,
            },
        );
        let start = self.count_through(from.after);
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
            bytes += size(entry);
            page.schema = schema.clone();
            page.entries.push_back(entry.clone());
        }
        page
    }
}

/// The approximate memory of an entry, in bytes.
fn size((_, events): &Emitted) -> usize {
    events.len() + OVERHEAD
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
        journal.restored(CharterId::from_bytes([2; 16]), 4, None);
        check(&journal, (9, 4), (true, &[], 4));
    }

    #[test]
    fn cursor_of_lost_entries_resets() {
        let mut journal = Journal::default();
        for (index, term) in [(1, 1), (2, 1), (3, 2)] {
            apply(&mut journal, index);
            journal.set_history(LogId { term, index }, 0);
        }
        for (after, term, is_reset) in [
            (2, Some(1), false),
            (3, Some(2), false),
            (3, None, false),
            (9, Some(3), false),
            (3, Some(1), true),
            (9, Some(1), true),
        ] {
            let from = Cursor {
                term,
                ..Cursor::bare(after)
            };
            let (page, _) = journal.resume(from, 3, false);
            assert_eq!(page.is_reset, is_reset, "{from:?}");
        }
    }

    #[test]
    fn cursor_of_other_import_or_beyond_end_resets() {
        let mut journal = Journal::default();
        (1..=3).for_each(|index| apply(&mut journal, index));
        journal.set_history(LogId { term: 1, index: 3 }, 7);
        for (after, import, is_current, is_reset) in [
            (2, Some(7), true, false),
            (2, None, true, false),
            (2, Some(0), false, true),
            // The replica may lag behind the cursor and its import.
            (4, Some(8), false, false),
            (4, None, true, true),
        ] {
            let from = Cursor {
                import,
                ..Cursor::bare(after)
            };
            let (page, _) = journal.resume(from, 3, is_current);
            assert_eq!(page.is_reset, is_reset, "{from:?}");
        }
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
        // Seven entries fit, because each has an overhead.
        check(&restarted(&journal, 17), (0, 17), (true, &[], 10));
        check(&restarted(&journal, 17), (10, 17), (false, &[11], 11));
    }

    /// The journal of a replica that starts from a snapshot at `index`.
    fn restarted(journal: &Journal, index: u64) -> Journal {
        let mut restarted = Journal::default();
        restarted.restored(CHARTER, index, journal.save(CHARTER, index));
        restarted
    }

    #[test]
    fn saved_events_reach_as_far_back_as_log() {
        let kept = Limits::default().keep.entries;
        let mut journal = Journal::default();
        (1..=kept + 5).for_each(|index| apply(&mut journal, index));
        let mut journal = restarted(&journal, kept + 3);
        check(&journal, (2, 9), (true, &[], 3));
        check(&journal, (3, 5), (false, &[4, 5], 5));
        check(
            &journal,
            (kept + 2, u64::MAX),
            (false, &[kept + 3], kept + 3),
        );
        apply(&mut journal, kept + 4);
        let last = [kept + 3, kept + 4];
        check(&journal, (kept + 2, u64::MAX), (false, &last, kept + 4));
    }

    #[test]
    fn saved_events_keep_gaps_and_schemas() {
        let mut journal = Journal::default();
        apply(&mut journal, 1);
        journal.lose();
        (2..=3).for_each(|index| apply(&mut journal, index));
        journal.emit(&Bytes::from_static(b"new"), b"event");
        journal.commit(CHARTER, 4);
        let after = restarted(&journal, 4);
        for from in 0..=4 {
            let from = Bookmark {
                charter: None,
                after: from,
            };
            assert_eq!(after.page(from, 4), journal.page(from, 4));
        }
        check(&restarted(&journal, 1), (0, 4), (true, &[], 1));
        assert_eq!(journal.save(CHARTER, 5), None);
        assert_eq!(journal.save(CharterId::from_bytes([2; 16]), 4), None);
    }
}
