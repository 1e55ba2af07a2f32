//! Change feeds: the latest changes of a collection, for `changes_from` and for watches.
//!
//! Every replica keeps the latest changes in a ring, each with the index of its log entry. So a cursor from one
//! replica is valid on all others. A consumer that needs changes which the ring does not hold gets a reset
//! instead. One lock guards both the ring and the state, so the changes after a reset have no gap or overlap.

use std::{
    any::Any,
    collections::VecDeque,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use mosaik_base::rt::{self, Instant, lock};

use super::{
    any_state::SharedState,
    reading::PAGE_ROWS,
    state::changes::AnyChanges,
    watch::{
        message::{Mark, Position},
        waiters::{Filter, Waiters},
    },
};
use crate::groups::{Cursor, TermStarts};

/// The most changes in the ring of a collection that was never watched on this node. The ring then only bridges a
/// watcher's move from another member, and a larger one would push the state out of the processor's caches.
const MAX_HELD: usize = 4096;
/// The most changes in the ring of a collection that has been watched on this node.
const MAX_WATCHED: usize = 65_536;
/// The most encoded keys and values in a ring, including the overwritten and removed values: 16 MiB.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// A batch ends with the change that reaches this size: 256 KiB.
const BATCH_BYTES: usize = 256 * 1024;

/// The latest changes of a collection.
struct Ring {
    held: Box<dyn AnyChanges>,
    /// The version and the size of each change in `held`.
    tags: VecDeque<(u64, usize)>,
    /// The sum of the sizes.
    bytes: usize,
    /// This number of changes is kept whatever their size is.
    least: usize,
    /// The ring holds every change after this version.
    since: u64,
}

impl Ring {
    fn new(empty: Box<dyn AnyChanges>) -> Self {
        Self {
            held: empty,
            tags: VecDeque::new(),
            bytes: 0,
            least: 0,
            since: 0,
        }
    }

    /// Takes the changes up to `version`. If they were not recorded, the ring has a gap.
    fn add(&mut self, version: u64, changes: &mut dyn AnyChanges, capacity: usize) {
        match changes.recorded() {
            Some(count) => {
                for index in 0..count {
                    let (entry, size) = changes.version_and_size(index);
                    self.tags.push_back((entry, size));
                    self.bytes += size;
                }
                self.held.append(changes);
            }
            None => {
                self.tags.clear();
                self.bytes = 0;
                self.held.restart(0);
                self.since = version;
            }
        }
        changes.restart(0);
        while self.exceeds(capacity)
            && let Some((oldest, size)) = self.tags.pop_front()
        {
            self.bytes -= size;
            self.since = oldest;
            self.held.drop_oldest();
        }
    }

    fn exceeds(&self, capacity: usize) -> bool {
        let len = self.tags.len();
        len > capacity || (len > self.least && self.bytes > MAX_BYTES)
    }

    /// Returns the number of held changes up to `version`.
    fn count_until(&self, version: u64) -> usize {
        self.tags.partition_point(|(at, _)| *at <= version)
    }
}

/// The source of a collection's change feeds and watches.
pub(super) struct Feed {
    last: Mutex<FeedState>,
    /// Decodes keys and encodes changes, without the lock and without keeping data alive.
    pub(super) empty: SharedState,
    /// Whether the collection has ever been watched on this node. A watcher may return, so this is never cleared.
    is_watched: AtomicBool,
}

/// The latest changes of a collection and the resulting state.
struct FeedState {
    ring: Ring,
    state: SharedState,
    /// The last published entry, which need not have changed `state`.
    at: Cursor,
    /// The terms of the versions in the ring.
    terms: TermStarts,
    waiters: Waiters,
}

/// The next changes of a watcher.
pub(super) struct Batch {
    /// Clones of the changes, so that writers do not wait for the lock while the changes are encoded.
    pub(super) changes: Vec<(Mark, Box<dyn Any + Send>)>,
    pub(super) next: Position,
}

impl FeedState {
    fn move_to(&mut self, at: Cursor) {
        if let Some(term) = at.term {
            self.terms.add(at.after, term);
        }
        self.at = at;
    }

    /// Whether this node has reached a cursor, and its ring holds all changes that the cursor does not cover.
    fn continues(&self, from: &Cursor) -> bool {
        let is_same_history = from.charter == self.at.charter
            && from.import == self.at.import
            && !self.terms.has_lost(from);
        // The rest of an entry is counted from the entry's first change, so the ring must hold that one too.
        let oldest = self.ring.since + u64::from(from.is_partial);
        is_same_history && (oldest..=self.at.after).contains(&from.after)
    }

    /// Collects the matching changes after a position, or returns `None` if the ring cannot continue there.
    fn batch(&self, filter: &Filter, from: Position) -> Option<Batch> {
        if !self.continues(&from.cursor) {
            return None;
        }
        let ring = &self.ring;
        let mut mark = (from.cursor.after, from.seen);
        let mut start = ring.count_until(from.cursor.after);
        if from.cursor.is_partial {
            let entry_start = ring.count_until(from.cursor.after - 1);
            start = start.min(entry_start + from.seen as usize);
        }

        let mut changes = Vec::new();
        let mut bytes = 0;
        for (index, &(version, size)) in (start..).zip(ring.tags.range(start..)) {
            let before = mark;
            mark = match version == mark.0 {
                true => (version, mark.1 + 1),
                false => (version, 1),
            };
            if !filter.matches(ring.held.key(index)) {
                continue;
            }
            if changes.len() == PAGE_ROWS as usize || bytes >= BATCH_BYTES {
                let mut next = Position::within(self.at, before);
                if before.0 < version {
                    next = Position::after(next.cursor);
                }
                return Some(Batch { changes, next });
            }
            bytes += size;
            changes.push((mark, self.state.copy_change(ring.held.at(index))));
        }
        let next = Position::after(self.at);
        Some(Batch { changes, next })
    }
}

impl Feed {
    pub(super) fn new(empty: SharedState) -> Self {
        let last = FeedState {
            ring: Ring::new(empty.new_changes()),
            state: empty.clone(),
            at: Cursor::START,
            terms: TermStarts::default(),
            waiters: Waiters::default(),
        };
        Self {
            last: Mutex::new(last),
            empty,
            is_watched: AtomicBool::new(false),
        }
    }

    /// The most changes that the ring holds.
    pub(super) fn capacity(&self) -> usize {
        match self.is_watched.load(Ordering::Relaxed) {
            true => MAX_WATCHED,
            false => MAX_HELD,
        }
    }

    /// Enlarges the ring for good.
    pub(super) fn note_watched(&self) {
        self.is_watched.store(true, Ordering::Relaxed);
    }

    /// Makes the ring keep its last [`MAX_HELD`] changes whatever their size, as `changes_from` promises.
    pub(super) fn note_streamed(&self) {
        lock(&self.last).ring.least = MAX_HELD;
    }

    /// Stores `state` at the cursor, along with the changes that produced it if they were recorded.
    pub(super) fn add(&self, at: Cursor, state: SharedState, changes: &mut dyn AnyChanges) {
        let mut last = lock(&self.last);
        match changes.recorded() {
            Some(count) => {
                let before = last.at;
                let keys = (0..count).map(|index| changes.key(index));
                last.waiters.wake(keys, before);
            }
            None => {
                last.terms.clear();
                // No ring continues this cursor, so the watchers reset.
                last.waiters.wake_all(Cursor::START);
            }
        }
        last.ring.add(at.after, changes, self.capacity());
        last.state = state;
        last.move_to(at);
    }

    /// Notes that the entries up to the cursor have left the collection as it was.
    pub(super) fn pass(&self, at: Cursor) {
        lock(&self.last).move_to(at);
    }

    /// Returns the published state.
    pub(super) fn state(&self) -> SharedState {
        self.latest().0
    }

    /// Returns the published state, and the cursor after which its changes follow.
    pub(super) fn latest(&self) -> (SharedState, Cursor) {
        let last = lock(&self.last);
        (last.state.clone(), last.at)
    }

    /// Returns the index of the last published entry.
    pub(super) fn version(&self) -> u64 {
        lock(&self.last).at.after
    }

    /// Returns the matching changes after a position. If there are none, waits for them until the deadline, if any.
    /// Returns `None` if the watcher needs a reset.
    pub(super) async fn wait(
        &self,
        filter: &Filter,
        mut from: Position,
        deadline: Option<Instant>,
    ) -> Option<Batch> {
        loop {
            let (id, mut woken) = {
                let mut last = lock(&self.last);
                let batch = last.batch(filter, from)?;
                let is_late = deadline.is_some_and(|deadline| rt::now() >= deadline);
                // A watcher within an entry must learn at once that the entry has ended.
                if !batch.changes.is_empty() || from.cursor.is_partial || is_late {
                    return Some(batch);
                }
                last.waiters.add(filter)
            };
            let _waiting = Waiting {
                feed: self,
                filter,
                id,
            };
            let woken_at = match deadline {
                Some(deadline) => rt::timeout_at(deadline, &mut woken).await.ok(),
                None => Some((&mut woken).await),
            };
            // Nothing has matched before the wake-up, so the watcher skips the changes of all other keys.
            let quiet_until = match woken_at {
                Some(Ok(cursor)) => cursor,
                Some(Err(_)) | None => {
                    let last = lock(&self.last);
                    woken.try_recv().unwrap_or(last.at)
                }
            };
            from = Position::after(quiet_until);
        }
    }
}

/// Removes a waiter when its request ends or is cancelled.
struct Waiting<'a> {
    feed: &'a Feed,
    filter: &'a Filter,
    id: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.feed.last).waiters.remove(self.filter, self.id);
    }
}

#[cfg(test)]
mod tests;
