//! Two copies of a state: one is published to readers while the other takes writes.
//!
//! Writing to a published state would copy every table node that changes. But the previously
//! published state is already a copy, which lacks only the latest writes. Once that copy has no
//! readers, it catches up in place and takes the next writes. Each write is therefore applied
//! twice, and no table node is copied.
//!
//! If the old copy still has readers, or its missing writes are unknown, a fresh clone replaces it.
//! The clone shares all unchanged nodes. Over time the two copies come to share only values.
//!
//! Each snapshot and each digest holds a copy, and so causes such a replacement. Freeing the old copy
//! then takes time for each node that it shares with no other, so another thread does that. Gain in
//! `tests/compare`, row "routine snapshot: longest write" of a store with 300 MB: 47 ms with this,
//! and 87 ms without (medians of four and seven snapshots).
//!
//! Based on P. Ramalhete and A. Correia, *Left-Right: A Concurrency Control Technique with
//! Wait-Free Population Oblivious Reads* (2015). Unlike in the paper, the writer never waits for
//! readers.

use std::{mem, sync::Arc};

use mosaik_base::rt;

use super::{
    any_state::{AnyState, SharedState},
    state::FREED_ASIDE,
};

/// An old copy that still has readers is kept only if it lags by at most this many writes. Such a
/// copy holds removed values in memory until the next write. The limit is low in tests so that they
/// reach it.
const MAX_RETAINED_LAG: usize = if cfg!(test) { 4 } else { 64 };

/// The current state and the older copy that it was derived from.
pub(super) struct DoubleBuffer {
    now: SharedState,
    /// The contents of `now` at the start of its journal.
    before: Option<SharedState>,
    /// A replaced copy that may still be published. Without this reference, the next publication would free it.
    replaced: Option<SharedState>,
}

impl DoubleBuffer {
    pub(super) fn new(now: SharedState) -> Self {
        Self {
            now,
            before: None,
            replaced: None,
        }
    }

    pub(super) fn get(&self) -> &dyn AnyState {
        &*self.now
    }

    /// Returns the current state for publication. Later writes do not affect the returned state.
    pub(super) fn share(&self) -> SharedState {
        self.now.clone()
    }

    /// Returns the state for writing. If the state is shared, switches to another copy first.
    pub(super) fn write(&mut self) -> &mut dyn AnyState {
        if Arc::strong_count(&self.now) > 1 {
            let next = self.caught_up();
            let next = next.unwrap_or_else(|| self.now.copy());
            if let Some(unused) = self.before.take() {
                free(self.replaced.replace(unused));
            }
            self.before = Some(mem::replace(&mut self.now, next));
        }
        Arc::get_mut(&mut self.now).expect("no weak reference to a state exists")
    }

    /// Updates the old copy as soon as it is no longer published, so that it releases removed
    /// values.
    pub(super) fn reconcile(&mut self) {
        if let Some(next) = self.caught_up() {
            self.before = Some(mem::replace(&mut self.now, next));
        }
        free(self.replaced.take());
    }

    /// Takes the old copy and brings it up to date, unless it is still shared.
    fn caught_up(&mut self) -> Option<SharedState> {
        let mut before = self.before.take()?;
        if before.item_count() >= self.now.item_count() + FREED_ASIDE {
            // The old copy is the last owner of the removed values.
            free(Some(before));
            return None;
        }
        match (self.now.journal_len(), Arc::get_mut(&mut before)) {
            (Some(_), Some(behind)) => {
                behind.catch_up(&*self.now);
                return Some(before);
            }
            (Some(steps), None) if steps <= MAX_RETAINED_LAG => self.before = Some(before),
            _ => free(self.replaced.replace(before)),
        }
        None
    }
}

/// Drops a copy, on another thread if that may take long.
fn free(copy: Option<SharedState>) {
    if let Some(large) = copy.filter(|copy| copy.item_count() >= FREED_ASIDE) {
        rt::drop_aside(Box::new(large));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        mem,
        ops::Bound,
        sync::{Arc, mpsc},
        thread::{self, ThreadId},
        time::Duration,
    };

    use serde::{Deserialize, Serialize};

    use crate::collections::{
        map::state::{MapState, MapWrite, SortedMapState},
        queue::state::{QueueState, QueueWrite},
        state::{State, changes::Changes, stamp::Stamps, testing::TypedBuffer},
        vec::state::{VecState, VecWrite},
    };

    thread_local! {
        /// How often a key was cloned.
        static CLONED: Cell<usize> = const { Cell::new(0) };
    }

    /// A key that counts its clones.
    #[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    struct Counted(u16);

    impl Clone for Counted {
        fn clone(&self) -> Self {
            CLONED.set(CLONED.get() + 1);
            Self(self.0)
        }
    }

    /// A value whose reference count shows whether it is still in memory.
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Held(#[serde(skip)] Arc<()>);

    type Map = MapState<Counted, Held>;
    type Write = MapWrite<Counted, Held>;

    /// A double buffer and its published state.
    #[derive(Default)]
    struct Fixture {
        buffer: TypedBuffer<Map>,
        stamps: Stamps,
        published: Arc<Map>,
    }

    impl Fixture {
        fn write(&mut self, writes: impl IntoIterator<Item = Write>) {
            for write in writes {
                let ignored = &mut Changes::ignored();
                self.buffer
                    .write()
                    .write(write, &mut ignored.edit(&mut self.stamps));
            }
        }

        fn publish(&mut self) {
            self.published = self.buffer.share();
            self.buffer.reconcile();
        }

        /// Writes and publishes each key in turn. Returns the average number of key clones per
        /// write.
        fn clones(&mut self, keys: std::ops::Range<u16>) -> usize {
            let before = CLONED.get();
            let count = keys.len();
            for key in keys {
                self.write([MapWrite::Insert(Counted(key), Held::default())]);
                self.publish();
            }
            (CLONED.get() - before) / count
        }
    }

    /// Key clones per write: one for the journal and one for the other copy.
    const EACH: usize = 2;

    #[test]
    fn alternating_buffers_copy_no_nodes() {
        let mut state = Fixture::default();
        state.clones(0..1000);
        assert_eq!(state.clones(1000..2000), EACH);
        // A long-lived reader causes each node that is written later to be copied once.
        let read = state.published.clone();
        let copied = state.clones(0..100);
        assert!(copied > EACH, "{copied}");
        state.clones(0..2000);
        assert_eq!(state.clones(2000..3000), EACH);
        assert_eq!((read.len(), state.published.len()), (2000, 3000));
    }

    #[test]
    fn brief_reader_causes_no_copy() {
        let mut state = Fixture::default();
        state.clones(0..1000);
        let before = CLONED.get();
        for key in 0..1000 {
            // Like a `get` that overlaps with the next publication.
            let read = state.published.clone();
            state.write([MapWrite::Insert(Counted(key), Held::default())]);
            state.publish();
            drop(read);
        }
        let cloned = CLONED.get() - before;
        assert!(cloned <= 1000 * EACH, "{cloned}");
    }

    /// A value that reports the thread that frees it.
    #[derive(Clone, Serialize, Deserialize)]
    struct Traced {
        #[serde(skip)]
        freed: Option<mpsc::SyncSender<ThreadId>>,
    }

    impl Drop for Traced {
        fn drop(&mut self) {
            if let Some(freed) = &self.freed {
                freed.send(thread::current().id()).unwrap();
            }
        }
    }

    #[track_caller]
    fn check_freed_aside<S: State>(insert: impl Fn(u16, Traced) -> S::Write, remove: S::Write) {
        let (freed, threads) = mpsc::sync_channel(1000);
        let mut buffer = TypedBuffer::<S>::default();
        let mut stamps = Stamps::default();
        let mut published = buffer.share();
        let inserts = (0..1000).map(|key| {
            insert(
                key,
                Traced {
                    freed: Some(freed.clone()),
                },
            )
        });
        for write in inserts.chain([remove]) {
            buffer
                .write()
                .write(write, &mut Changes::ignored().edit(&mut stamps));
            drop(mem::replace(&mut published, buffer.share()));
            buffer.reconcile();
        }
        for _ in published.item_count()..1000 {
            let freed_on = threads.recv_timeout(Duration::from_secs(30)).unwrap();
            assert_ne!(freed_on, thread::current().id());
        }
    }

    #[tokio::test]
    async fn many_removed_values_are_freed_on_another_thread() {
        check_freed_aside::<MapState<u16, Traced>>(MapWrite::Insert, MapWrite::Clear);
        let all = MapWrite::RemoveRange((Bound::Unbounded, Bound::Unbounded));
        check_freed_aside::<SortedMapState<u16, Traced>>(MapWrite::Insert, all);
        let push = |_, value| VecWrite::PushBack(value);
        check_freed_aside::<VecState<Traced>>(push, VecWrite::Clear);
        check_freed_aside::<VecState<Traced>>(push, VecWrite::Truncate(10));
        let queue = |key, value| QueueWrite::Insert(key, key, value);
        check_freed_aside::<QueueState<u16, u16, Traced>>(queue, QueueWrite::Clear);
    }

    #[tokio::test]
    async fn copy_that_a_snapshot_replaces_is_freed_aside() {
        let (freed, threads) = mpsc::sync_channel(1);
        let mut buffer = TypedBuffer::<MapState<u16, Traced>>::default();
        let mut stamps = Stamps::default();
        let mut published = buffer.share();
        let mut write = |buffer: &mut TypedBuffer<MapState<_, _>>, key, freed| {
            let insert = MapWrite::Insert(key, Traced { freed });
            let ignored = &mut Changes::ignored();
            buffer.write().write(insert, &mut ignored.edit(&mut stamps));
        };
        write(&mut buffer, 0, Some(freed));
        for key in 1..1000 {
            write(&mut buffer, key, None);
            published = buffer.share();
            buffer.reconcile();
        }
        // The first snapshot replaces the published copy. The second makes the other copy give up the first value.
        let snapshot = buffer.share();
        write(&mut buffer, 0, None);
        drop(snapshot);
        let snapshot = buffer.share();
        write(&mut buffer, 1, None);
        drop(snapshot);
        drop(mem::replace(&mut published, buffer.share()));
        buffer.reconcile();
        let freed_on = threads.recv_timeout(Duration::from_secs(30)).unwrap();
        assert_ne!(freed_on, thread::current().id());
    }

    #[test]
    fn removed_values_are_freed() {
        let held = Held::default();
        let insert = |key| MapWrite::Insert(Counted(key), held.clone());
        let remove = |key| MapWrite::Remove(Counted(key));
        let mut state = Fixture::default();
        let counts = |state: &Fixture| (state.published.len(), Arc::strong_count(&held.0) - 1);
        // Sizes below and above the journal limit.
        for many in [1, 2, 3, 4, 5, 8, 9, 1000] {
            state.write((0..many).map(insert));
            // Overwritten values are freed even before publication.
            state.write(std::iter::repeat_n(0, 100).map(insert));
            assert_eq!(Arc::strong_count(&held.0) - 1, usize::from(many));
            state.publish();
            assert_eq!(counts(&state), (usize::from(many), usize::from(many)));
            state.write((1..many).map(remove));
            state.publish();
            assert_eq!(counts(&state), (1, 1));
            state.write([MapWrite::Clear]);
            state.publish();
            assert_eq!(counts(&state), (0, 0));
            // The values are inserted and removed between two publications.
            state.write((0..many).map(insert));
            state.write((0..many).map(remove));
            state.publish();
            assert_eq!(counts(&state), (0, 0));
        }
        // A reader holds a state while many of its values are removed.
        state.write((0..1000).map(insert));
        state.publish();
        let read = state.published.clone();
        state.write((0..1000).map(remove));
        state.publish();
        assert_eq!(counts(&state), (0, 1000));
        drop(read);
        assert_eq!(counts(&state), (0, 0));
    }
}
