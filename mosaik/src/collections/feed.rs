//! Change feeds: the changes of a collection, in the order in which this node applies them.
//!
//! Once the first feed is opened, the node keeps the latest changes of the collection in a ring. A
//! feed is a position in that ring. If a feed needs changes that the ring does not hold, it
//! receives a reset with the whole collection. One lock guards both the ring and the state, so the
//! changes after a reset have no gap or overlap. A watcher on another node keeps the ring only
//! while its reading is open.

use std::{
    any::Any,
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use mosaik_base::rt::lock;

use super::{
    any_state::SharedState,
    reading::{Source, Step},
    state::changes::AnyChanges,
};
use crate::groups::{Cursor, TermStarts};

/// Maximum number of changes per collection that a node keeps for its feeds.
pub(super) const MAX_HELD: usize = 4096;

/// The latest changes of a collection, each with its version.
struct Ring {
    held: Box<dyn AnyChanges>,
    /// The version of each change in `held`.
    versions: VecDeque<u64>,
    /// The position of the oldest change in `held`. Changes are numbered in order.
    first: u64,
    /// All changes up to this version were added or were not wanted.
    version: u64,
    /// The ring holds every change after this version.
    since: u64,
}

impl Ring {
    fn new(empty: Box<dyn AnyChanges>) -> Self {
        Self {
            held: empty,
            versions: VecDeque::new(),
            first: 0,
            version: 0,
            since: 0,
        }
    }

    /// Takes the changes up to `version`. If they were not recorded, the ring has a gap.
    fn add(&mut self, version: u64, changes: &mut dyn AnyChanges) {
        match changes.recorded() {
            Some(count) => {
                self.versions.resize(self.versions.len() + count, version);
                self.held.append(changes);
                // A large entry must not leave a large buffer behind.
                changes.restart(true);
            }
            None => {
                // Skip one position so that every feed detects the gap.
                self.first += self.versions.len() as u64 + 1;
                self.versions.clear();
                self.held.restart(false);
                self.since = version;
            }
        }
        self.version = version;
        while self.versions.len() > MAX_HELD
            && let Some(oldest) = self.versions.pop_front()
        {
            self.first += 1;
            self.since = oldest;
            self.held.drop_oldest();
        }
    }

    /// Empties the ring, and returns the changes that it held.
    fn forget(&mut self, empty: Box<dyn AnyChanges>) -> Box<dyn AnyChanges> {
        self.first += self.versions.len() as u64;
        self.since = self.version;
        self.versions = VecDeque::new();
        std::mem::replace(&mut self.held, empty)
    }

    /// Returns the position after the last change, and the latest version.
    fn end(&self) -> (u64, u64) {
        (self.first + self.versions.len() as u64, self.version)
    }

    /// Returns the position after the changes made so far up to `version`, or `None` if a later
    /// change is missing.
    fn position_after(&self, version: u64) -> Option<u64> {
        let is_held = self.since <= version;
        is_held.then(|| self.first + self.versions.partition_point(|at| *at <= version) as u64)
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
            .and_then(|index| self.versions.get(index).copied()))
    }

    /// Returns the change at a position that the ring holds.
    fn change(&self, position: u64) -> &dyn Any {
        self.held.at((position - self.first) as usize)
    }
}

/// The ring no longer holds the requested change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Missing;

/// The source of a collection's change feeds. Clones share the same ring.
#[derive(Clone)]
pub(super) struct Feed(Arc<FeedInner>);

struct FeedInner {
    last: Mutex<FeedState>,
    /// Whether changes are recorded. Written only under the lock.
    wanted: AtomicBool,
}

/// The latest changes of a collection and the resulting state.
struct FeedState {
    ring: Ring,
    state: SharedState,
    /// The place of `state`.
    at: Cursor,
    /// The terms of the versions in the ring.
    terms: TermStarts,
    /// Whether this node has ever opened a feed. Such a feed may resume, so recording never stops.
    is_wanted_here: bool,
    /// The number of [`Watcher`]s.
    watchers: usize,
}

impl FeedState {
    /// Whether the ring holds exactly the changes after a cursor that this node has reached.
    fn continues(&self, from: &Cursor) -> bool {
        let place = Cursor {
            after: self.at.after,
            term: self.at.term,
            ..*from
        };
        // One version covers several entries, and each node groups the entries differently.
        let position = self.ring.position_after(from.after);
        place == self.at
            && position.is_some_and(|at| self.ring.version_before(at) == from.after)
            && !self.terms.has_lost(from)
    }
}

impl Feed {
    pub(super) fn new(empty: SharedState) -> Self {
        let last = FeedState {
            ring: Ring::new(empty.new_changes()),
            state: empty,
            at: Cursor::START,
            terms: TermStarts::default(),
            is_wanted_here: false,
            watchers: 0,
        };
        Self(Arc::new(FeedInner {
            last: Mutex::new(last),
            wanted: AtomicBool::new(false),
        }))
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.0.wanted.load(Ordering::Acquire)
    }

    /// Turns on the recording of changes for good.
    fn want(&self) {
        let mut last = lock(&self.0.last);
        last.is_wanted_here = true;
        self.0.wanted.store(true, Ordering::Release);
    }

    /// Stores `state` at the cursor, along with the changes that produced it if they were recorded.
    pub(super) fn add(&self, at: Cursor, state: SharedState, changes: &mut dyn AnyChanges) {
        let mut last = lock(&self.0.last);
        if !self.is_wanted() {
            changes.restart(false);
        }
        if changes.recorded().is_none() {
            last.terms.clear();
        }
        if let Some(term) = at.term {
            last.terms.add(at.after, term);
        }
        last.ring.add(at.after, changes);
        last.state = state;
        last.at = at;
    }

    /// Returns the published state.
    pub(super) fn state(&self) -> SharedState {
        lock(&self.0.last).state.clone()
    }

    /// Yields the published state and, if the reader `watches`, the later changes.
    pub(super) fn source(&self, watches: bool) -> Source {
        if !watches {
            let mut state = Some(self.state());
            return Box::new(move |_| Some(Step::Reset(state.take()?)));
        }
        let watcher = Watcher::new(self);
        let mut cursor = FeedCursor::default();
        // An empty state can encode changes, and keeps no data alive.
        let encoder = lock(&self.0.last).state.empty();
        Box::new(move |rules| {
            let mut reset = None;
            let mut copy = None;
            cursor.next(watcher.feed(), false, &mut |state, change| match change {
                Some(change) => copy = Some(state.copy_change(change)),
                None => reset = Some(Step::Reset(state.clone())),
            });
            // Writers must not wait for the lock while a change is encoded.
            reset.or_else(|| Some(Step::Change(encoder.change_row(&*copy?, rules))))
        })
    }
}

/// Keeps the recording of changes on, for a reader on another node.
struct Watcher(Feed);

impl Watcher {
    fn new(feed: &Feed) -> Self {
        let mut last = lock(&feed.0.last);
        last.watchers += 1;
        feed.0.wanted.store(true, Ordering::Release);
        Self(feed.clone())
    }

    fn feed(&self) -> &Feed {
        &self.0
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let feed = &self.feed().0;
        let mut last = lock(&feed.last);
        last.watchers -= 1;
        if last.watchers == 0 && !last.is_wanted_here {
            feed.wanted.store(false, Ordering::Release);
            let empty = last.state.new_changes();
            let held = last.ring.forget(empty);
            // Writers must not wait while the changes are freed.
            drop(last);
            drop(held);
        }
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
        feed.want();
        let last = lock(&feed.0.last);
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
        let last = lock(&feed.0.last);
        let ring = &last.ring;
        // The first publication resets every feed.
        let is_reached = last.at != Cursor::START && (!is_ahead || ring.version >= self.known);
        let from = self.unchecked.take_if(|_| is_reached);
        if from.is_some_and(|from| !last.continues(&from)) {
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
        let (end, version) = ring.end();
        self.position = Some(end);
        self.known = version;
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
mod tests {
    use super::*;
    use crate::collections::{
        any_state::typed,
        set::state::{SetChange, SetState},
        state::changes::Changes,
    };

    fn empty_ring() -> Ring {
        Ring::new(Box::new(Changes::<u64>::ignored()))
    }

    fn add(ring: &mut Ring, version: u64, numbers: Option<Vec<u64>>) {
        let mut changes = Changes::ignored();
        changes.restart(numbers.is_some());
        for number in numbers.into_iter().flatten() {
            changes.record(|| number);
        }
        ring.add(version, &mut changes);
    }

    fn numbers(ring: &Ring, mut position: u64) -> Result<Vec<(u64, u64)>, Missing> {
        let mut found = Vec::new();
        while let Some(version) = ring.at(position)? {
            found.push((version, *typed(ring.change(position))));
            position += 1;
        }
        Ok(found)
    }

    #[test]
    fn gap_in_ring_is_reported_as_missing() {
        let mut ring = empty_ring();
        add(&mut ring, 7, None);
        let (position, version) = ring.end();
        assert_eq!((numbers(&ring, position), version), (Ok(vec![]), 7));
        assert_eq!(ring.at(position - 1), Err(Missing));
        add(&mut ring, 8, Some(vec![1, 2]));
        add(&mut ring, 9, Some(vec![]));
        add(&mut ring, 10, Some(vec![3]));
        assert_eq!(numbers(&ring, position), Ok(vec![(8, 1), (8, 2), (10, 3)]));
        // Resume after each version, including versions without changes.
        for (version, found) in [
            (6, None),
            (7, Some(vec![(8, 1), (8, 2), (10, 3)])),
            (8, Some(vec![(10, 3)])),
            (9, Some(vec![(10, 3)])),
            (10, Some(vec![])),
            (11, Some(vec![])),
        ] {
            let position = ring.position_after(version);
            let numbers = position.map(|position| numbers(&ring, position).unwrap());
            assert_eq!(numbers, found, "{version}");
        }
        let end = ring.end().0;
        add(&mut ring, 11, None);
        assert_eq!(ring.at(position), Err(Missing));
        assert_eq!(
            ring.at(end),
            Err(Missing),
            "a feed that was up to date must see the gap too"
        );
        assert_eq!(ring.position_after(10), None);
        assert_eq!(ring.position_after(11), Some(ring.end().0));
    }

    #[test]
    fn last_watcher_ends_recording_unless_this_node_has_a_feed() {
        for is_wanted_here in [false, true] {
            let state = Arc::new(SetState::<u64>::default());
            let feed = Feed::new(state.clone());
            let mut changes = Changes::recording();
            let mut write = |after| {
                changes.record(|| SetChange::Inserted(after));
                let at = Cursor {
                    after,
                    ..Cursor::START
                };
                feed.add(at, state.clone(), &mut changes);
                changes.is_recording()
            };
            let held = || lock(&feed.0.last).ring.versions.len();
            let [first, second] = [(); 2].map(|()| Watcher::new(&feed));
            if is_wanted_here {
                feed.want();
            }
            drop(first);
            assert_eq!((write(1), held()), (true, 1));
            drop(second);
            let kept = usize::from(is_wanted_here);
            assert_eq!((feed.is_wanted(), held()), (is_wanted_here, kept));
            let resumes = lock(&feed.0.last).ring.position_after(0).is_some();
            assert_eq!(resumes, is_wanted_here);
            assert_eq!((write(2), held()), (is_wanted_here, 2 * kept));
        }
    }

    #[test]
    fn full_ring_drops_oldest_changes() {
        let mut ring = empty_ring();
        let all = 0..MAX_HELD as u64 + 10;
        for version in all.clone() {
            add(&mut ring, version, Some(vec![version]));
        }
        assert_eq!(ring.at(9), Err(Missing));
        let found = numbers(&ring, 10).unwrap();
        assert!(found.into_iter().eq(all.skip(10).map(|n| (n, n))));
        assert_eq!(ring.position_after(8), None);
        assert_eq!(ring.position_after(9), Some(10));
        // A single log entry can overflow the ring.
        add(&mut ring, 5000, Some(vec![0; MAX_HELD + 1]));
        assert_eq!(ring.versions.len(), MAX_HELD);
        assert_eq!(ring.position_after(4999), None);
    }
}
