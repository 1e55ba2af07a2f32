//! The collections of a replica and their version stamps, without their types.
//!
//! Readers take no lock and never wait. After log entries are applied, the states are published to
//! the handles. The next writes go to a second copy of each state.

use std::{any::Any, fmt, mem, sync::Arc};

use mosaik_base::compact::Opaque;

use super::{
    any_state::{AnyState, SharedState},
    double_buffer::DoubleBuffer,
    lease::table::Leases,
    published::Published,
    state::{
        changes::AnyChanges,
        stamp::{Moment, Origin, Stamps},
        ttl::Expiry,
    },
};
use crate::groups::{Ctx, Cursor};

/// The time that the first lease to end has left, in milliseconds, in an export of mosaik 0.1.1 or
/// older. Such an export does not say at which uptime it was made.
const ASSUMED_LEASE: u64 = 60_000;

/// The collections of a replica, in the order of the store's layout.
pub struct Slots {
    slots: Vec<Slot>,
    pub(super) stamps: Stamps,
    pub(super) leases: Leases,
    /// Whether the standing of a lease may have changed since the last publication.
    pub(super) has_lease_news: bool,
    pub(super) published: Arc<Published>,
    /// Whether the state may have changed since it was last published.
    pub(super) is_dirty: bool,
    /// Whether the running command is from before format level 6, when a counter stopped silently at its bounds.
    pub(super) saturates: bool,
    /// The log index of the running command.
    version: u64,
}

/// One collection of a replica.
struct Slot {
    state: DoubleBuffer,
    /// The changes since the last publication.
    changes: Box<dyn AnyChanges>,
    /// Whether readers have the current state.
    is_published: bool,
    /// The state that was published but not yet passed to the feed.
    for_feed: Option<SharedState>,
}

/// Writes to several collections, applied only if the reads are still valid.
pub(crate) struct Transaction {
    /// The origin of the version stamps that were read.
    pub(super) origin: Origin,
    /// Each part, with the index of its collection.
    pub(super) parts: Vec<(usize, Box<dyn AnyPart>)>,
}

/// A transaction's read set and writes for one collection.
pub trait AnyPart: Send {
    /// Whether the read set holds a read.
    fn has_reads(&self) -> bool;
    /// Whether every read would return the same result from `state`.
    fn reads_still_valid(&self, state: &dyn Any) -> bool;
    /// See [`State::probe`](super::state::State::probe).
    fn probe(&self);
    /// Applies the writes to the collection at `index`.
    fn write(&mut self, index: usize, slots: &mut Slots);
}

impl Slots {
    pub(super) fn holding(contents: Contents) -> Opaque<Self> {
        let empty = contents.states.iter().map(|state| state.empty()).collect();
        Opaque::new(Self {
            slots: contents.states.into_iter().map(Slot::new).collect(),
            saturates: false,
            version: 0,
            stamps: contents.stamps,
            leases: contents.leases,
            has_lease_news: true,
            published: Arc::new(Published::new(empty)),
            is_dirty: true,
        })
    }

    /// Shares the current states.
    pub(super) fn contents(&self) -> Contents {
        Contents {
            stamps: self.stamps.clone(),
            leases: self.leases.clone(),
            states: self.slots.iter().map(|slot| slot.state.share()).collect(),
        }
    }

    /// The number of collections.
    pub(super) fn count(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn state(&self, index: usize) -> &dyn AnyState {
        self.slots[index].state.get()
    }

    /// The indices of the collections that hold a value.
    pub(super) fn filled(&self) -> Vec<usize> {
        let is_filled = |index: &usize| self.slots[*index].state.get().is_filled();
        (0..self.slots.len()).filter(is_filled).collect()
    }

    /// Takes over the readers and the change feeds of the replica that this replica replaces.
    pub(super) fn succeed(&mut self, before: &Self) {
        self.published = before.published.clone();
    }

    /// The new origin must be published even if nothing is written. Otherwise transactions would
    /// keep retrying with the old origin.
    pub(super) fn set_origin(&mut self, origin: Origin) {
        self.stamps.set_origin(origin);
        self.is_dirty = true;
    }

    /// Starts a command and removes the values and the holders that are past their own deadlines. Returns the number removed.
    pub(super) fn begin(&mut self, ctx: &Ctx) -> usize {
        if self.stamps.origin().epoch() != ctx.charter_id() {
            self.set_origin(Origin::of(ctx.charter_id()));
        }
        let now = Moment {
            clock: ctx.now_millis(),
            uptime: ctx.uptime_millis(),
        };
        self.stamps.begin(now);
        self.saturates = !ctx.may_refuse();
        self.version = ctx.index();
        let mut expired = 0;
        for index in 0..self.slots.len() {
            if self.slots[index].state.get().expiry().is_due(now) {
                let (state, changes, stamps) = self.edit(index);
                expired += state.expire(stamps, changes);
            }
        }
        expired
    }

    /// Prepares a write. Recording starts only at the first write after a publication, so an entry
    /// is never recorded in part.
    pub(super) fn edit(
        &mut self,
        index: usize,
    ) -> (&mut dyn AnyState, &mut dyn AnyChanges, &mut Stamps) {
        self.is_dirty = true;
        let slot = &mut self.slots[index];
        if mem::take(&mut slot.is_published) {
            slot.changes.restart(self.published.feeds[index].capacity());
        }
        slot.changes.set_version(self.version);
        (slot.state.write(), &mut *slot.changes, &mut self.stamps)
    }

    /// Leaves a gap in each feed, which resets all watchers. A publication without recorded changes is such a gap.
    pub(super) fn reset_feeds(&mut self) {
        for index in 0..self.slots.len() {
            let (_, changes, _) = self.edit(index);
            changes.restart(0);
        }
    }

    /// Applies the writes of a transaction if its reads are still valid.
    pub(super) fn transact(&mut self, Transaction { origin, parts }: Transaction) -> bool {
        for (index, part) in parts.iter().filter(|(_, part)| part.has_reads()) {
            let state = self.slots[*index].state.get();
            if origin != self.stamps.origin() || !part.reads_still_valid(state) {
                return false;
            }
        }
        self.is_dirty = true;
        for (index, mut part) in parts {
            part.write(index, self);
        }
        true
    }

    /// Publishes the states at the cursor, then passes their changes to the feeds.
    pub(super) fn publish(&mut self, at: Cursor) {
        if !mem::take(&mut self.is_dirty) {
            // A feed must know that these entries have changed nothing, or a cursor behind them could not resume here.
            self.published.feeds.iter().for_each(|feed| feed.pass(at));
            return;
        }
        let before = self.published.load_full();
        let states = self.slots.iter_mut().zip(&before.states);
        let states = states.map(|(slot, before)| slot.publish(before)).collect();
        self.published.store(at.after, &self.stamps, states);
        if mem::take(&mut self.has_lease_news) {
            self.published.leases.send_replace(self.leases.clone());
        }
        // Feeds are updated second, so a consumer that receives a change also finds it in the
        // state.
        for (slot, feed) in self.slots.iter_mut().zip(&self.published.feeds) {
            match slot.for_feed.take() {
                Some(state) => feed.add(at, state, &mut *slot.changes),
                None => feed.pass(at),
            }
        }
        let expiries = self.slots.iter().map(|slot| slot.state.get().expiry());
        let expiry = expiries.fold(Expiry::default(), Expiry::or);
        let now = self.stamps.now();
        self.published
            .notify(expiry.with_recording(now, self.leases.next_command()), now);
        drop(before);
        self.published.readings.expire();
        for slot in &mut self.slots {
            slot.state.reconcile();
        }
    }
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("stamps", &self.stamps)
            .finish_non_exhaustive()
    }
}

impl Slot {
    fn new(state: SharedState) -> Self {
        Self {
            changes: state.new_changes(),
            state: DoubleBuffer::new(state),
            is_published: false,
            for_feed: None,
        }
    }

    /// Returns the state for the next snapshot. An unchanged collection reuses `before`.
    fn publish(&mut self, before: &SharedState) -> SharedState {
        if mem::replace(&mut self.is_published, true) {
            return before.clone();
        }
        self.for_feed = Some(self.state.share());
        self.state.share()
    }
}

/// The replicated part of a replica.
pub(super) struct Contents {
    pub(super) stamps: Stamps,
    /// Not encoded with the rest, but in the annex.
    pub(super) leases: Leases,
    pub(super) states: Vec<SharedState>,
}

impl Contents {
    /// Contents without leases.
    pub(super) fn new(stamps: Stamps, states: Vec<SharedState>) -> Self {
        Self {
            stamps,
            leases: Leases::default(),
            states,
        }
    }

    /// Whether the stamp counter can have issued all stamps in the states.
    pub(super) fn fit(&self) -> bool {
        self.states.iter().all(|state| state.fits(&self.stamps))
    }

    /// Makes the holders from before format level 6 independent of the group's `uptime`.
    pub(super) fn export(&mut self, uptime: u64) {
        if self.first_lease_end().is_some() {
            self.move_leases(&|end| end.saturating_sub(uptime));
            self.stamps.set_origin(Origin::EXPORTED);
        }
    }

    /// Adjusts exported contents that are about to replace `current`.
    pub(super) fn rebase(&mut self, current: &Self, (clock, uptime): (u64, u64)) {
        let exported = match self.first_lease_end() {
            Some(first) if self.stamps.origin() != Origin::EXPORTED => {
                tracing::warn!(
                    "an older version made the export, so leases of more than a minute may end early"
                );
                first.saturating_sub(ASSUMED_LEASE)
            }
            _ => 0,
        };
        self.move_leases(&|end| end.saturating_sub(exported).saturating_add(uptime));
        for (state, current) in self.states.iter_mut().zip(&current.states) {
            unshare(state).replace(&**current, clock);
        }
        if !self.fit() {
            // A lock that was never taken has received the first stamp.
            self.stamps.take();
        }
    }

    fn first_lease_end(&self) -> Option<u64> {
        self.states
            .iter()
            .filter_map(|state| state.expiry().uptime)
            .min()
    }

    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64) {
        for state in &mut self.states {
            if state.expiry().uptime.is_some() {
                unshare(state).move_leases(end);
            }
        }
    }
}

/// Replaces a state with a copy that can be written.
fn unshare(state: &mut SharedState) -> &mut dyn AnyState {
    *state = state.copy();
    Arc::get_mut(state).expect("a new copy is not shared")
}
