//! Change feeds: the changes of a collection, in the order in which this node applies them.
//!
//! Once the first feed is opened, the node keeps the latest changes of the collection in a ring. A
//! feed is a position in that ring. If a feed needs changes that the ring does not hold, it
//! receives a reset with the whole collection. One lock guards both the ring and the state, so the
//! changes after a reset have no gap or overlap. A watcher on another node keeps the ring only
//! while its reading is open.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};

use super::{
    handle::Handle,
    reading::{Source, Step},
    state::{State, changes::Changes},
    store::Store,
    store_layout::Stored,
};
use crate::{
    groups::{Cursor, TermStarts, Version},
    rt::{self, lock},
};

/// Maximum number of changes per collection that a node keeps for its feeds.
pub(super) const MAX_HELD: usize = 4096;
/// Delay before a feed asks again where the log ends.
const RETRY: Duration = Duration::from_millis(500);

/// The latest changes of a collection, each with its version.
#[derive(Debug)]
pub(super) struct Ring<C> {
    held: VecDeque<(u64, C)>,
    /// The position of the oldest change in `held`. Changes are numbered in order.
    first: u64,
    /// All changes up to this version were added or were not wanted.
    version: u64,
    /// The ring holds every change after this version.
    since: u64,
}

impl<C> Default for Ring<C> {
    fn default() -> Self {
        Self {
            held: VecDeque::new(),
            first: 0,
            version: 0,
            since: 0,
        }
    }
}

impl<C> Ring<C> {
    /// Appends the changes up to `version`. `None` means that the changes were not recorded.
    pub(super) fn add(&mut self, version: u64, changes: Option<Vec<C>>) {
        match changes {
            Some(changes) => {
                let changes = changes.into_iter().map(|change| (version, change));
                self.held.extend(changes);
            }
            None => {
                // Skip one position so that every feed detects the gap.
                self.first += self.held.len() as u64 + 1;
                self.held.clear();
                self.since = version;
            }
        }
        self.version = version;
        let excess = self.held.len().saturating_sub(MAX_HELD);
        for (version, _) in self.held.drain(..excess) {
            self.first += 1;
            self.since = version;
        }
    }

    /// Empties the ring, and returns the changes that it held.
    fn forget(&mut self) -> VecDeque<(u64, C)> {
        self.first += self.held.len() as u64;
        self.since = self.version;
        std::mem::take(&mut self.held)
    }

    /// Returns the position after the last change, and the latest version.
    fn end(&self) -> (u64, u64) {
        (self.first + self.held.len() as u64, self.version)
    }

    /// Returns the position after the changes made so far up to `version`, or `None` if a later
    /// change is missing.
    fn position_after(&self, version: u64) -> Option<u64> {
        let is_held = self.since <= version;
        is_held.then(|| self.first + self.held.partition_point(|(at, _)| *at <= version) as u64)
    }

    /// Returns the version of the change before a position, or the version at which the ring begins.
    fn version_before(&self, position: u64) -> u64 {
        match position.checked_sub(1).map(|before| self.at(before)) {
            Some(Ok(Some((version, _)))) => *version,
            _ => self.since,
        }
    }

    /// Returns the change at a position, or `None` if the change has not happened yet.
    fn at(&self, position: u64) -> Result<Option<&(u64, C)>, Missing> {
        let index = position.checked_sub(self.first).ok_or(Missing)?;
        Ok(usize::try_from(index)
            .ok()
            .and_then(|index| self.held.get(index)))
    }
}

/// The ring no longer holds the requested change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Missing;

/// The source of a collection's change feeds. Clones share the same ring.
pub(super) struct Feed<S, C>(Arc<FeedInner<S, C>>);

struct FeedInner<S, C> {
    last: Mutex<FeedState<S, C>>,
    /// Whether changes are recorded. Written only under the lock.
    wanted: AtomicBool,
}

/// The latest changes of a collection and the resulting state.
struct FeedState<S, C> {
    ring: Ring<C>,
    state: Arc<S>,
    /// The place of `state`.
    at: Cursor,
    /// The terms of the versions in the ring.
    terms: TermStarts,
    /// Whether this node has ever opened a feed. Such a feed may resume, so recording never stops.
    is_wanted_here: bool,
    /// The number of [`Watcher`]s.
    watchers: usize,
}

impl<S, C> FeedState<S, C> {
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

impl<S, C> Feed<S, C> {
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
    pub(super) fn add(&self, at: Cursor, state: Arc<S>, changes: &mut Changes<C>) {
        let mut last = lock(&self.0.last);
        if !self.is_wanted() {
            *changes = Changes::ignored();
        }
        let made = changes.is_recording().then(|| changes.take());
        if made.is_none() {
            last.terms.clear();
        }
        if let Some(term) = at.term {
            last.terms.add(at.after, term);
        }
        last.ring.add(at.after, made);
        (last.state, last.at) = (state, at);
    }
}

impl<S: State> Feed<S, S::Change> {
    /// Yields the published state and, if the reader `watches`, the later changes.
    pub(super) fn source(&self, watches: bool) -> Source {
        if !watches {
            let mut state = Some(lock(&self.0.last).state.clone());
            return Box::new(move |_| Some(Step::Reset(state.take()?)));
        }
        let (watcher, mut cursor) = (Watcher::new(self), FeedCursor::new(self, None, false));
        Box::new(move |rules| {
            Some(match cursor.next(watcher.feed(), false)?.2 {
                Next::Change(change) => Step::Change(S::change_row(&change, rules)),
                Next::Reset(state) => Step::Reset(state),
            })
        })
    }
}

/// Keeps the recording of changes on, for a reader on another node.
struct Watcher<S, C>(Feed<S, C>);

impl<S, C> Watcher<S, C> {
    fn new(feed: &Feed<S, C>) -> Self {
        let mut last = lock(&feed.0.last);
        last.watchers += 1;
        feed.0.wanted.store(true, Ordering::Release);
        Self(feed.clone())
    }

    fn feed(&self) -> &Feed<S, C> {
        &self.0
    }
}

impl<S, C> Drop for Watcher<S, C> {
    fn drop(&mut self) {
        let feed = &self.feed().0;
        let mut last = lock(&feed.last);
        last.watchers -= 1;
        if last.watchers == 0 && !last.is_wanted_here {
            feed.wanted.store(false, Ordering::Release);
            let held = last.ring.forget();
            // Writers must not wait while the changes are freed.
            drop(last);
            drop(held);
        }
    }
}

impl<S, C> Clone for Feed<S, C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Default, C> Default for Feed<S, C> {
    fn default() -> Self {
        let last = FeedState {
            ring: Ring::default(),
            state: Arc::default(),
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
}

impl<S, C> fmt::Debug for Feed<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").finish_non_exhaustive()
    }
}

/// Streams the changes of a collection with their versions, starting after `since` or with a reset.
/// The stream ends when the node no longer takes part in the store.
pub(super) fn feed<C: Stored>(
    handle: Handle<C::State, <C::State as State>::Change>,
    since: Option<Version>,
) -> BoxStream<'static, (Version, C::Change)> {
    let reader = FeedCursor::open(handle.feed(), since.map(Cursor::from), false);
    let changes = read::<C>(handle, reader);
    changes
        .map(|(version, _, change)| (version, change))
        .boxed()
}

/// Like [`feed`], with cursors.
pub(super) fn feed_from<C: Stored>(
    handle: Handle<C::State, <C::State as State>::Change>,
    cursor: Cursor,
) -> BoxStream<'static, (Cursor, C::Change)> {
    let reader = FeedCursor::open(handle.feed(), Some(cursor), true);
    let changes = read::<C>(handle, reader);
    changes.map(|(_, cursor, change)| (cursor, change)).boxed()
}

fn read<C: Stored>(
    handle: Handle<C::State, <C::State as State>::Change>,
    reader: FeedCursor,
) -> BoxStream<'static, (Version, Cursor, C::Change)> {
    let changes = stream::unfold((handle, reader), |(handle, mut reader)| async move {
        let feed = handle.feed().clone();
        let (version, cursor, next) = loop {
            let known = Version(reader.known);
            let is_ahead = reader.is_resuming && known > handle.store().version();
            tokio::select! {
                biased;
                // The reason for closing is not a change, so the stream just ends.
                next = handle.until(|| reader.next(&feed, is_ahead)) => break next.ok()?,
                () = catch_up(handle.store()), if is_ahead => {}
            }
            // A version beyond the end of the log is of another history.
            if known > handle.store().version() {
                reader.position = None;
            }
        };
        reader.is_resuming = false;
        let change = match next {
            Next::Change(made) => C::change(made),
            Next::Reset(state) => C::reset(C::view(state)),
        };
        Some(((Version(version), cursor, change), (handle, reader)))
    });
    changes.boxed()
}

/// Waits until this node has applied all that the store has committed.
async fn catch_up(store: &Store) {
    while store.refresh().await.is_err() {
        rt::sleep(RETRY).await;
    }
}

struct FeedCursor {
    /// The position in the ring, or `None` before the initial reset.
    position: Option<u64>,
    /// The consumer has all changes up to this version, which may be ahead of this node.
    known: u64,
    /// Whether the feed has yielded nothing yet.
    is_resuming: bool,
    /// The consumer's cursor, until this node has reached and checked it.
    unchecked: Option<Cursor>,
}

enum Next<S: State> {
    Change(S::Change),
    Reset(Arc<S>),
}

impl FeedCursor {
    /// Opens a feed for this node. If `is_exact`, the consumer must not get a change twice.
    fn open<S, C>(feed: &Feed<S, C>, from: Option<Cursor>, is_exact: bool) -> Self {
        feed.want();
        Self::new(feed, from, is_exact)
    }

    fn new<S, C>(feed: &Feed<S, C>, from: Option<Cursor>, is_exact: bool) -> Self {
        let last = lock(&feed.0.last);
        Self {
            position: from.and_then(|from| last.ring.position_after(from.after)),
            known: from.map_or(0, |from| from.after),
            is_resuming: true,
            unchecked: from.filter(|_| is_exact),
        }
    }

    /// `is_ahead` means that this node had not applied the version `known` when the wait began.
    fn next<S: State>(
        &mut self,
        feed: &Feed<S, S::Change>,
        is_ahead: bool,
    ) -> Option<(u64, Cursor, Next<S>)> {
        let last = lock(&feed.0.last);
        let ring = &last.ring;
        // The first publication resets every feed.
        let is_reached = last.at != Cursor::START && (!is_ahead || ring.version >= self.known);
        let from = self.unchecked.take_if(|_| is_reached);
        if from.is_some_and(|from| !last.continues(&from)) {
            self.position = None;
        }
        while let Some(at) = self.position {
            let (version, change) = match ring.at(at) {
                Ok(held) => held?,
                Err(Missing) => break,
            };
            self.position = Some(at + 1);
            if *version <= self.known {
                continue;
            }
            let is_partial = matches!(ring.at(at + 1), Ok(Some((next, _))) if next == version);
            let cursor = Cursor {
                after: *version,
                is_partial,
                ..last.at
            };
            return Some((*version, cursor, Next::Change(change.clone())));
        }
        let (end, version) = ring.end();
        (self.position, self.known, self.unchecked) = (Some(end), version, None);
        let cursor = Cursor {
            after: ring.version_before(end),
            ..last.at
        };
        Some((version, cursor, Next::Reset(last.state.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(ring: &Ring<u64>, mut position: u64) -> Result<Vec<(u64, u64)>, Missing> {
        let mut found = Vec::new();
        while let Some(change) = ring.at(position)? {
            found.push(*change);
            position += 1;
        }
        Ok(found)
    }

    #[test]
    fn gap_in_ring_is_reported_as_missing() {
        let mut ring = Ring::default();
        ring.add(7, None);
        let (position, version) = ring.end();
        assert_eq!((numbers(&ring, position), version), (Ok(vec![]), 7));
        assert_eq!(ring.at(position - 1), Err(Missing));
        ring.add(8, Some(vec![1, 2]));
        ring.add(9, Some(vec![]));
        ring.add(10, Some(vec![3]));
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
        ring.add(11, None);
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
            let (feed, mut changes) = (Feed::<(), u64>::default(), Changes::recording());
            let mut write = |after| {
                changes.record(|| after);
                let at = Cursor {
                    after,
                    ..Cursor::START
                };
                feed.add(at, Arc::default(), &mut changes);
                changes.is_recording()
            };
            let held = || lock(&feed.0.last).ring.held.len();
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
        let mut ring = Ring::default();
        let all = 0..MAX_HELD as u64 + 10;
        for version in all.clone() {
            ring.add(version, Some(vec![version]));
        }
        assert_eq!(ring.at(9), Err(Missing));
        let found = numbers(&ring, 10).unwrap();
        assert!(found.into_iter().eq(all.skip(10).map(|n| (n, n))));
        assert_eq!(ring.position_after(8), None);
        assert_eq!(ring.position_after(9), Some(10));
        // A single log entry can overflow the ring.
        ring.add(5000, Some(vec![0; MAX_HELD + 1]));
        assert_eq!(ring.held.len(), MAX_HELD);
        assert_eq!(ring.position_after(4999), None);
    }
}
