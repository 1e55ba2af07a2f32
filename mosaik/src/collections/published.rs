//! Publishes the collections of a store to lock-free readers.

use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use mosaik_base::rt::{self, Instant, lock, watch};

use super::{
    any_state::{SharedState, typed, typed_arc},
    contention::Contention,
    feed::Feed,
    lease::{KeeperSlot, table::Leases},
    local_time::{LocalTime, without_expired},
    reading::Readings,
    state::{
        State,
        stamp::{Moment, Origin, Stamps},
        ttl::Expiry,
    },
};

/// All collections of a store as they were at one moment.
pub struct StoreSnapshot {
    /// The index of the last applied log entry.
    pub(super) version: u64,
    /// The origin of the version stamps in `states`.
    pub(super) origin: Origin,
    pub(super) states: Box<[SharedState]>,
    /// The earliest deadline of a key, in milliseconds since 1970.
    deadline: Option<u64>,
    /// Set if there is a deadline.
    time: Option<LocalTime>,
    /// This snapshot without the keys that had expired at the last read.
    unexpired: Mutex<Option<Arc<Self>>>,
}

impl StoreSnapshot {
    fn new(version: u64, origin: Origin, states: Box<[SharedState]>) -> Self {
        Self {
            version,
            origin,
            deadline: states.iter().filter_map(|state| state.expiry().clock).min(),
            states,
            time: None,
            unexpired: Mutex::default(),
        }
    }

    /// Whether a key has expired by `now`.
    pub(super) fn has_expired(&self, now: u64) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Returns a copy without the keys that have expired by `now`, if there are any. Readers share that work.
    fn without_expired(&self, now: u64) -> Option<Arc<Self>> {
        if !self.has_expired(now) {
            return None;
        }
        let mut unexpired = lock(&self.unexpired);
        let last = unexpired.as_deref().unwrap_or(self);
        if last.has_expired(now) {
            let states = last
                .states
                .iter()
                .map(|state| without_expired(state, now))
                .collect();
            *unexpired = Some(Arc::new(Self::new(self.version, self.origin, states)));
        }
        unexpired.clone()
    }

    /// Borrows the state of the collection at `index` in the store's layout.
    pub(super) fn state<S: State>(&self, index: usize) -> &S {
        typed(&*self.states[index])
    }

    /// Like `state`, but returns an owned reference.
    pub(super) fn keep<S: State>(&self, index: usize) -> Arc<S> {
        typed_arc(self.states[index].clone())
    }
}

impl fmt::Debug for StoreSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSnapshot")
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// When the published state next needs a command: to expire something, or to record the leader's uptime.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NextExpiry {
    pub(super) expiry: Expiry,
    /// The group time of the last command, and when this node applied it. `None` if nothing
    /// expires.
    pub(super) last: Option<(Moment, Instant)>,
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
    /// Whether this node is online, as the TTL task has last seen it.
    is_online: AtomicBool,
    /// The leases, as of the last change of a standing.
    pub(super) leases: watch::Sender<Leases>,
    pub(super) keeper: KeeperSlot,
    /// The change feed of each collection.
    pub(super) feeds: Box<[Feed]>,
    pub(super) readings: Readings,
    pub(super) contention: Contention,
}

impl Published {
    /// Publishes empty collections.
    pub(super) fn new(empty: Vec<SharedState>) -> Self {
        let snapshot = StoreSnapshot::new(0, Origin::default(), empty.clone().into());
        Self {
            snapshot: ArcSwap::from_pointee(snapshot),
            updates: watch::Sender::new(()),
            expiry: watch::Sender::default(),
            has_ttl_task: AtomicBool::new(false),
            is_online: AtomicBool::new(false),
            leases: watch::Sender::default(),
            keeper: KeeperSlot::default(),
            feeds: empty.into_iter().map(Feed::new).collect(),
            readings: Readings::default(),
            contention: Contention::default(),
        }
    }

    /// Shows a snapshot to readers.
    pub(super) fn store(&self, version: u64, stamps: &Stamps, states: Box<[SharedState]>) {
        let mut snapshot = StoreSnapshot::new(version, stamps.origin(), states);
        if snapshot.deadline.is_some() {
            let before = self.load();
            // A group that was founded again has another clock.
            let time = before.time.filter(|_| before.origin == snapshot.origin);
            let is_online = self.is_online.load(Ordering::Relaxed);
            snapshot.time = Some(LocalTime::after(time, stamps.now().clock, is_online));
        }
        self.snapshot.store(Arc::new(snapshot));
    }

    /// Wakes the tasks that wait for a snapshot or for an earlier expiry.
    pub(super) fn notify(&self, expiry: Expiry, now: Moment) {
        self.updates.send_replace(());
        let due = NextExpiry::new(expiry, now);
        let is_other = |next: &mut NextExpiry| {
            let before = std::mem::replace(next, due);
            // A task that wakes too early only goes back to sleep, which costs less than a wake-up for each command.
            let is_earlier = before.expiry.or(due.expiry) != before.expiry;
            is_earlier || before.lacks_time() != due.lacks_time()
        };
        self.expiry.send_if_modified(is_other);
    }

    /// Borrows the state as the log has it, which includes expired keys that no command has removed yet.
    #[inline]
    pub(super) fn load(&self) -> Guard<Arc<StoreSnapshot>> {
        self.snapshot.load()
    }

    /// Like `load`, without the keys whose deadline has passed.
    #[inline]
    pub(super) fn load_unexpired(&self) -> Guard<Arc<StoreSnapshot>> {
        let snapshot = self.load();
        match self
            .time_of(&snapshot)
            .and_then(|now| snapshot.without_expired(now))
        {
            Some(unexpired) => Guard::from_inner(unexpired),
            None => snapshot,
        }
    }

    /// Removes the keys whose deadline has passed from one published state.
    pub(super) fn unexpired(&self, state: SharedState) -> SharedState {
        match self.time_of(&self.load()) {
            Some(now) => without_expired(&state, now),
            None => state,
        }
    }

    /// Estimates the group's time, if a key has a deadline.
    #[inline]
    pub(super) fn time_of(&self, snapshot: &StoreSnapshot) -> Option<u64> {
        let time = snapshot.time.as_ref()?;
        // A store without the task is in a lab, whose clock moves only with commands.
        self.has_ttl_task
            .load(Ordering::Relaxed)
            .then(|| time.now())
    }

    /// Whether reads hide expired keys by an estimate that no leader has confirmed.
    pub(super) fn has_unconfirmed_time(&self) -> bool {
        self.load().time.is_some_and(|time| !time.is_confirmed)
    }

    pub(super) fn set_online(&self, is_online: bool) {
        self.is_online.store(is_online, Ordering::Relaxed);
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
