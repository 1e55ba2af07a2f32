//! Publishes the collections of a store to lock-free readers.

use std::{
    any::Any,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use mosaik_base::rt::{self, Instant, watch};

use super::{
    any_state::{SharedState, typed, typed_arc},
    contention::Contention,
    feed::Feed,
    reading::Readings,
    state::{
        State,
        stamp::{Moment, Origin},
        ttl::Expiry,
    },
};

/// The state of a collection, which a reader downcasts.
pub(super) type PublishedState = Arc<dyn Any + Send + Sync>;

/// All collections of a store as they were at one moment.
#[derive(Debug)]
pub struct StoreSnapshot {
    /// The index of the last applied log entry.
    pub(super) version: u64,
    /// The origin of the version stamps in `states`.
    pub(super) origin: Origin,
    pub(super) states: Box<[PublishedState]>,
}

impl StoreSnapshot {
    /// Borrows the state of the collection at `index` in the store's layout.
    pub(super) fn state<S: State>(&self, index: usize) -> &S {
        typed(&*self.states[index])
    }

    /// Like `state`, but returns an owned reference.
    pub(super) fn keep<S: State>(&self, index: usize) -> Arc<S> {
        typed_arc(self.states[index].clone())
    }
}

/// The next expiry in the published state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NextExpiry {
    pub(super) expiry: Expiry,
    /// The group time of the last command, and when this node applied it. `None` if nothing
    /// expires.
    last: Option<(Moment, Instant)>,
}

impl NextExpiry {
    fn new(expiry: Expiry, now: Moment) -> Self {
        let matters = expiry != Expiry::default();
        Self {
            expiry,
            last: matters.then(|| (now, rt::now())),
        }
    }

    /// Whether the state was restored, and has applied no command since. The group's time is then
    /// unknown.
    pub(super) fn lacks_time(&self) -> bool {
        self.last.is_some_and(|(last, _)| last == Moment::default())
    }

    /// Estimates the time until the next expiry, assuming that the last command was proposed when
    /// this node applied it. A replayed command is older, so the estimate is then too long.
    pub(super) fn left(&self) -> Option<Duration> {
        let (last, since) = self.last?;
        let by_clock = self.expiry.clock.map(|at| at.saturating_sub(last.clock));
        let by_uptime = self.expiry.uptime.map(|at| at.saturating_sub(last.uptime));
        let left = by_clock.into_iter().chain(by_uptime).min()?;
        let passed = rt::now().duration_since(since);
        Some(Duration::from_millis(left).saturating_sub(passed))
    }
}

/// The latest published snapshot of a store.
pub(crate) struct Published {
    snapshot: ArcSwap<StoreSnapshot>,
    /// Notifies waiters of each new snapshot.
    updates: watch::Sender<()>,
    expiry: watch::Sender<NextExpiry>,
    /// Whether the TTL task was started.
    has_ttl_task: AtomicBool,
    /// The change feed of each collection.
    pub(super) feeds: Box<[Feed]>,
    pub(super) readings: Readings,
    pub(super) contention: Contention,
}

impl Published {
    /// Publishes empty collections.
    pub(super) fn new(empty: Vec<SharedState>) -> Self {
        let snapshot = StoreSnapshot {
            version: 0,
            origin: Origin::default(),
            states: empty
                .iter()
                .map(|state| state.clone() as PublishedState)
                .collect(),
        };
        Self {
            snapshot: ArcSwap::from_pointee(snapshot),
            updates: watch::Sender::new(()),
            expiry: watch::Sender::default(),
            has_ttl_task: AtomicBool::new(false),
            feeds: empty.into_iter().map(Feed::new).collect(),
            readings: Readings::default(),
            contention: Contention::default(),
        }
    }

    /// Shows a snapshot to readers.
    pub(super) fn store(&self, snapshot: StoreSnapshot) {
        self.snapshot.store(Arc::new(snapshot));
    }

    /// Wakes the tasks that wait for a snapshot or for another expiry.
    pub(super) fn notify(&self, expiry: Expiry, now: Moment) {
        self.updates.send_replace(());
        let due = NextExpiry::new(expiry, now);
        let is_other = |next: &mut NextExpiry| {
            let before = std::mem::replace(next, due);
            before.expiry != due.expiry || before.lacks_time() != due.lacks_time()
        };
        self.expiry.send_if_modified(is_other);
    }

    #[inline]
    pub(super) fn load(&self) -> arc_swap::Guard<Arc<StoreSnapshot>> {
        self.snapshot.load()
    }

    pub(super) fn load_full(&self) -> Arc<StoreSnapshot> {
        self.snapshot.load_full()
    }

    /// Subscribes to changes of the next expiry time.
    pub(super) fn expiry(&self) -> watch::Receiver<NextExpiry> {
        self.expiry.subscribe()
    }

    /// Returns `true` to the first caller only, which must start the TTL task.
    pub(super) fn keep(&self) -> bool {
        !self.has_ttl_task.swap(true, Ordering::Relaxed)
    }

    /// Subscribes to new snapshots.
    pub(super) fn updates(&self) -> watch::Receiver<()> {
        self.updates.subscribe()
    }
}

impl fmt::Debug for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Published").finish_non_exhaustive()
    }
}
