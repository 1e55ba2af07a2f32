//! Where a store shows its collections to those who read them, without a lock.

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

use super::{
    state::{
        State,
        stamp::{Moment, Origin, Stamps},
        ttl::Expiry,
    },
    store_state::States,
};
use crate::rt::{self, Instant, watch};

/// A state of any collection.
pub(super) type AnyState = Arc<dyn Any + Send + Sync>;

/// All collections of a store as they were at one moment.
#[derive(Debug)]
pub struct StoreSnapshot {
    /// The index of the last entry that is applied to them.
    pub(super) version: u64,
    /// Whose stamps are in them.
    pub(super) origin: Origin,
    states: Box<[AnyState]>,
}

impl StoreSnapshot {
    /// The collection at a place of the list that the store consists of.
    fn any(&self, index: usize) -> &AnyState {
        &self.states[index]
    }

    /// The same, as what it is.
    pub(super) fn state<S: State>(&self, index: usize) -> &S {
        let state = self.any(index).downcast_ref();
        state.expect(KNOWN)
    }

    /// The same, to be kept.
    pub(super) fn keep<S: State>(&self, index: usize) -> Arc<S> {
        let state = self.any(index).clone().downcast();
        state.expect(KNOWN)
    }
}

/// Why a collection is of the type, and at the place, that a handle asks for.
const KNOWN: &str = "handles are made together with the list that says what is at which place";

/// When something that is shown comes to its end.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Due {
    pub(super) expiry: Expiry,
    /// The time of the last command, and when this node had applied it; nothing if it does not matter.
    last: Option<(Moment, Instant)>,
}

impl Due {
    fn new(expiry: Expiry, now: Moment) -> Self {
        let matters = expiry != Expiry::default();
        Self {
            expiry,
            last: matters.then(|| (now, rt::now())),
        }
    }

    /// How long it is until then, if the last command was proposed when this node applied it. One that was replayed is
    /// older, so that less is left.
    pub(super) fn left(&self) -> Option<Duration> {
        let (last, since) = self.last?;
        let by_clock = self.expiry.clock.map(|at| at.saturating_sub(last.clock));
        let by_uptime = self.expiry.uptime.map(|at| at.saturating_sub(last.uptime));
        let left = by_clock.into_iter().chain(by_uptime).min()?;
        let passed = rt::now().duration_since(since);
        Some(Duration::from_millis(left).saturating_sub(passed))
    }
}

/// Where the collections of a store are shown.
pub(crate) struct Published {
    shot: ArcSwap<StoreSnapshot>,
    /// Tells those who wait that there is another one.
    news: watch::Sender<()>,
    /// When something that is shown comes to its end.
    expiry: watch::Sender<Due>,
    /// Whether somebody sees to it that it does.
    is_kept: AtomicBool,
}

impl Published {
    /// What is shown now.
    pub(super) fn load(&self) -> arc_swap::Guard<Arc<StoreSnapshot>> {
        self.shot.load()
    }

    /// The same, to be kept.
    pub(super) fn load_full(&self) -> Arc<StoreSnapshot> {
        self.shot.load_full()
    }

    /// When something that is shown comes to its end. Tells when that is another time.
    pub(super) fn expiry(&self) -> watch::Receiver<Due> {
        self.expiry.subscribe()
    }

    /// Somebody will see to it that what comes to its end does so, unless somebody does already: returns whether that
    /// is the caller.
    pub(super) fn keep(&self) -> bool {
        !self.is_kept.swap(true, Ordering::Relaxed)
    }

    /// Tells whenever something else is shown.
    pub(super) fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }
}

impl fmt::Debug for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Published").finish_non_exhaustive()
    }
}

/// Where the collections of one store are shown, and their changes told. Clones are the same.
pub(crate) struct Publisher<T: States> {
    place: Arc<Published>,
    pub(super) feeds: T::Feeds,
}

impl<T: States> Publisher<T> {
    /// Where they are shown.
    pub(super) fn place(&self) -> &Arc<Published> {
        &self.place
    }

    /// Shows the states as they are at `version`, then tells what has led there.
    pub(super) fn show(
        &self,
        states: &mut T,
        version: u64,
        stamps: &Stamps,
        pending: &mut T::Pending,
    ) {
        let before = self.place.load_full();
        let mut shown = Vec::with_capacity(before.states.len());
        states.gather(pending, &before.states, &mut shown);
        self.place.shot.store(Arc::new(StoreSnapshot {
            version,
            origin: stamps.origin(),
            states: shown.into(),
        }));
        // Whoever hears of a change finds it in the state.
        T::tell(version, pending, &self.feeds);
        self.place.news.send_replace(());
        let due = Due::new(states.expiry(), stamps.now());
        let is_other = |before: &mut Due| std::mem::replace(before, due).expiry != due.expiry;
        self.place.expiry.send_if_modified(is_other);
        drop(before);
        states.settle();
    }
}

impl<T: States> Clone for Publisher<T> {
    fn clone(&self) -> Self {
        Self {
            place: self.place.clone(),
            feeds: self.feeds.clone(),
        }
    }
}

impl<T: States> Default for Publisher<T> {
    fn default() -> Self {
        let mut states = Vec::new();
        T::default().gather(&mut T::Pending::default(), &[], &mut states);
        let shot = StoreSnapshot {
            version: 0,
            origin: Origin::default(),
            states: states.into(),
        };
        let place = Published {
            shot: ArcSwap::from_pointee(shot),
            news: watch::Sender::new(()),
            expiry: watch::Sender::default(),
            is_kept: AtomicBool::new(false),
        };
        Self {
            place: Arc::new(place),
            feeds: T::Feeds::default(),
        }
    }
}

impl<T: States> fmt::Debug for Publisher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.fmt(f)
    }
}
