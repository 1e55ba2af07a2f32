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
    /// The position of the oldest change in `held`. Changes are numbered in order.
    first: u64,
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
            first: 0,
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
                // Skip one position so that every feed detects the gap.
                self.first = self.end() + 1;
                self.tags.clear();
                self.bytes = 0;
                self.held.restart(0);
                self.since = version;
            }
        }
        // A large entry must not leave a large buffer behind.
        changes.restart(0);
        while self.exceeds(capacity)
            && let Some((oldest, size)) = self.tags.pop_front()
        {
            self.first += 1;
            self.bytes -= size;
            self.since = oldest;
            self.held.drop_oldest();
        }
    }

    fn exceeds(&self, capacity: usize) -> bool {
        let len = self.tags.len();
        len > capacity || (len > self.least && self.bytes > MAX_BYTES)
    }

    /// Returns the position after the last change.
    fn end(&self) -> u64 {
        self.first + self.tags.len() as u64
    }

    /// Returns the number of held changes up to `version`.
    fn count_until(&self, version: u64) -> usize {
        self.tags.partition_point(|(at, _)| *at <= version)
    }

    /// Returns the position after the changes made so far up to `version`, or `None` if a later
    /// change is missing.
    fn position_after(&self, version: u64) -> Option<u64> {
        let is_held = self.since <= version;
        is_held.then(|| self.first + self.count_until(version) as u64)
    }

    /// Returns the version of the change before a position, or the version at which the ring begins.
    fn version_before(&self, position: u64) -> u64 {
        match position.checked_sub(1).map(|before| self.at(before)) {
            Some(Ok(Some(version))) => version,
            _ => self.since,
        }
    }

    /// Returns the version of the change at a position, or `None` if the change has not happened yet.
    fn at(&self, position: u64) -> Result<Option<u64>, Missing> {
        let index = position.checked_sub(self.first).ok_or(Missing)?;
        Ok(usize::try_from(index)
            .ok()
            .and_then(|index| self.tags.get(index))
            .map(|(version, _)| *version))
    }

    /// Returns the change at a position that the ring holds.
    fn change(&self, position: u64) -> &dyn Any {
        self.held.at((position - self.first) as usize)
    }
}

/// The ring no longer holds the requested change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Missing;

/// The source of a collection's change feeds and watches.
pub(super) struct Feed {
    last: Mutex<FeedState>,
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
                let next = Position::within(self.at, before);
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
            state: empty,
            at: Cursor::START,
            terms: TermStarts::default(),
            waiters: Waiters::default(),
        };
        Self {
            last: Mutex::new(last),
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

    /// Returns the matching changes after a position. If there are none, waits for them until the deadline.
    /// Returns `None` if the watcher needs a reset.
    pub(super) async fn wait(
        &self,
        filter: &Filter,
        mut from: Position,
        deadline: Instant,
    ) -> Option<Batch> {
        loop {
            let (id, mut woken) = {
                let mut last = lock(&self.last);
                let batch = last.batch(filter, from)?;
                // A watcher within an entry must learn at once that the entry has ended.
                if !batch.changes.is_empty() || from.cursor.is_partial || rt::now() >= deadline {
                    return Some(batch);
                }
                last.waiters.add(filter)
            };
            let _waiting = Waiting {
                feed: self,
                filter,
                id,
            };
            // Nothing has matched before the wake-up, so the watcher skips the changes of all other keys.
            let quiet_until = match rt::timeout_at(deadline, &mut woken).await {
                Ok(Ok(cursor)) => cursor,
                Ok(Err(_)) | Err(_) => {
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

/// The place of one consumer in a feed. The default begins with a reset.
#[derive(Default)]
pub(super) struct FeedCursor {
    /// The position in the ring, or `None` before the initial reset.
    position: Option<u64>,
    /// The consumer has all changes up to this version, which may be ahead of this node.
    known: u64,
    /// The consumer's cursor, until this node has reached and checked it.
    unchecked: Option<Cursor>,
}

/// Receives the latest state and the next change, under the feed's lock. A reset has no change.
pub(super) type Visit<'a> = &'a mut (dyn FnMut(&SharedState, Option<&dyn Any>) + Send);

impl FeedCursor {
    /// Opens a feed for this node, which continues after `from` if it can.
    pub(super) fn open(feed: &Feed, from: Cursor) -> Self {
        let mut last = lock(&feed.last);
        last.ring.least = MAX_HELD;
        Self {
            position: last.ring.position_after(from.after),
            known: from.after,
            unchecked: Some(from),
        }
    }

    pub(super) fn known(&self) -> u64 {
        self.known
    }

    /// Makes the next step a reset.
    pub(super) fn reset(&mut self) {
        self.position = None;
    }

    /// Visits the next step, if there is one, and returns its cursor.
    ///
    /// `is_ahead` means that this node had not applied the version `known` when the wait began.
    pub(super) fn next(&mut self, feed: &Feed, is_ahead: bool, visit: Visit<'_>) -> Option<Cursor> {
        let last = lock(&feed.last);
        let ring = &last.ring;
        // The first publication resets every feed.
        let is_reached = last.at != Cursor::START && (!is_ahead || last.at.after >= self.known);
        let from = self.unchecked.take_if(|_| is_reached);
        if from.is_some_and(|from| from.is_partial || !last.continues(&from)) {
            self.position = None;
        }
        while let Some(at) = self.position {
            let version = match ring.at(at) {
                Ok(held) => held?,
                Err(Missing) => break,
            };
            self.position = Some(at + 1);
            if version <= self.known {
                continue;
            }
            let is_partial = ring.at(at + 1) == Ok(Some(version));
            let cursor = Cursor {
                after: version,
                is_partial,
                ..last.at
            };
            visit(&last.state, Some(ring.change(at)));
            return Some(cursor);
        }
        let end = ring.end();
        self.position = Some(end);
        self.known = last.at.after;
        self.unchecked = None;
        let cursor = Cursor {
            after: ring.version_before(end),
            ..last.at
        };
        visit(&last.state, None);
        Some(cursor)
    }
}

#[cfg(test)]
mod tests;
