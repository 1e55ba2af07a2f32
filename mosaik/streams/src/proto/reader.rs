//! Selects one consumer's records: first from the history, then from the ring.
//!
//! Every sequence number reaches the consumer as a message, in a gap or in a skip. So the consumer
//! knows its position without a number on each message.
//!
//! The history is read page by page, so that writers never wait long. The reader keeps the messages that the
//! history evicts meanwhile. So the consumer gets the history as it was when the consumer joined.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    fence::Fence,
    history::{History, PAGE, Past, View},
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
    replay: Option<Replay>,
    /// The sequence number at which the consumer wants `Control::HistoryEnd`.
    history_end: Option<u64>,
    /// Whether the topic has keys, so that a gap may need `Control::HistoryIncomplete`.
    reports_lost_keys: bool,
}

/// The part of the history that is not selected yet.
#[derive(Debug)]
struct Replay {
    view: View,
    /// Whether the consumer has had earlier messages. It has then missed the holes, and needs the tombstones.
    is_continued: bool,
    /// The messages that the history has evicted since the replay began.
    rescued: BTreeMap<u64, Past>,
}

impl Reader {
    pub(crate) fn new(
        keys: Option<BTreeSet<Key>>,
        fence: Option<Fence>,
        history_end: Option<u64>,
        reports_lost_keys: bool,
    ) -> Self {
        let fence = fence.map(|fence| Piece::Control(Control::Fence(fence)));
        Self {
            keys,
            selected: fence.into_iter().collect(),
            history_end,
            reports_lost_keys,
            ..Self::default()
        }
    }

    /// Starts a new consumer with the history before `live`, where its cursor starts. Returns the first sequence
    /// number. If the history has `dropped_keys` that the consumer may want, a gap of that size comes first.
    pub(crate) fn start(
        &mut self,
        history: &History,
        depth: usize,
        live: u64,
        dropped_keys: u64,
    ) -> u64 {
        if depth == 0 {
            self.next = live;
            return live;
        }
        let oldest = history.first_in(0..live);
        let has_all = |keys: &BTreeSet<Key>| keys.iter().all(|key| history.has(key));
        let first = match self.keys.as_ref().is_some_and(has_all) {
            true => oldest,
            false => oldest.saturating_sub(dropped_keys),
        };
        self.next = first;
        self.pass(oldest, true);
        self.replay(live, depth, false);
        first
    }

    /// Like `start`, for a consumer that has the messages before `from`.
    pub(crate) fn resume(&mut self, history: &History, from: u64, live: u64) -> u64 {
        self.next = from.min(live);
        // The report must come before the gap, or a position could pass the gap without the report.
        if !self.report_lost_keys(history, live) {
            self.next = history.first_in(self.next..live);
        }
        self.replay(live, usize::MAX, true);
        self.next
    }

    /// Like `resume` at 0, but the records report the whole gap, because the consumer may have no position.
    pub(crate) fn start_at_zero(&mut self, history: &History, live: u64) {
        let first = self.resume(history, 0, live);
        self.report_gap(first);
    }

    pub(crate) fn report_gap(&mut self, missed: u64) {
        self.selected
            .extend((missed > 0).then_some(Piece::Control(Control::Gap { missed })));
    }

    /// Replaces the messages that the ring has dropped before `live` with the last message of each key.
    pub(crate) fn fill_gap(&mut self, history: &History, live: u64) {
        if self.replay.is_none() {
            self.report_lost_keys(history, live);
            self.replay(live, 1, true);
        }
    }

    /// Notifies the consumer if the history may lack a key's last change in the gap before `live`. Returns
    /// whether it does.
    fn report_lost_keys(&mut self, history: &History, live: u64) -> bool {
        let is_due =
            self.next < live && self.reports_lost_keys && !history.is_complete_from(self.next);
        if is_due {
            self.selected
                .push_back(Piece::Control(Control::HistoryIncomplete));
        }
        is_due
    }

    fn replay(&mut self, end: u64, depth: usize, is_continued: bool) {
        let view = View {
            end,
            depth,
            shows_tombstones: is_continued,
        };
        self.replay = (self.next < end).then(|| Replay {
            view,
            is_continued,
            rescued: BTreeMap::new(),
        });
    }

    pub(crate) fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Keeps a message that the history evicts, if the replay needs that message.
    pub(crate) fn rescue(&mut self, message: &Past, later: &VecDeque<u64>) {
        let is_wanted = message.seq >= self.next && self.wants(message.key);
        if let Some(replay) = &mut self.replay
            && is_wanted
            && replay.view.shows(message, later)
        {
            replay.rescued.insert(message.seq, message.clone());
        }
    }

    /// Selects the next page of the replay.
    pub(crate) fn read_page(&mut self, history: &History) {
        let Some(mut replay) = self.replay.take() else {
            return;
        };
        // A gap counts the messages of all keys, so a continued replay must see the other keys too.
        let (mut page, end) = match &self.keys {
            Some(keys) if !replay.is_continued => history.page_of(keys, self.next, replay.view),
            _ => history.page(self.next, replay.view),
        };
        let end = (replay.rescued.keys().nth(PAGE)).map_or(end, |seq| end.min(*seq));
        page.retain(|message| message.seq < end);
        page.extend((replay.rescued.extract_if(..end, |_, _| true)).map(|(_, message)| message));
        page.sort_unstable_by_key(|message| message.seq);
        for message in page {
            self.pass(message.seq, replay.is_continued);
            match self.wants(message.key) {
                true => self.select(1, message.record),
                false => self.pass(message.seq + 1, false),
            }
        }
        self.pass(end, replay.is_continued);
        self.replay = (end < replay.view.end).then_some(replay);
    }

    /// Selects from a batch of the ring. The ring may have dropped messages before the batch.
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
        self.selected.pop_front().or_else(|| {
            let reached = self.history_end.take_if(|end| *end <= self.next);
            reached.map(|_| Piece::Control(Control::HistoryEnd))
        })
    }

    fn wants(&self, key: Key) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(&key))
    }

    fn select(&mut self, count: u64, records: Bytes) {
        self.next += count;
        self.selected.push_back(Piece::Datums { count, records });
    }

    /// Passes over the messages before `to`.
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
