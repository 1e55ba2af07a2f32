//! Building blocks for the deterministic state machines behind the collections.
//!
//! A [`State`] changes only through its [writes](State::Write). A state does not depend on
//! randomness or hash order, and its only clock is the time in each command. Replicas that apply
//! the same writes in the same order return the same results and encode to the same bytes. States
//! use persistent data structures, so a clone is a constant-time snapshot.
//!
//! Every written value gets a unique version `Stamp`. A transaction records the
//! stamps that it reads in its [read set](State::Read). Its writes are applied only if these stamps
//! are unchanged. Nothing else is checked, so transactions on different keys never conflict.
//!
//! [Changes](State::Change) describe the effect of each write. A consumer can reconstruct a
//! collection from the changes alone.

use std::hash::{Hash, Hasher};
use std::ops::Bound;

use mosaik_base::{
    error_text::ErrorText,
    wire::{Encodable, Rules, Window},
};
use serde::{Serialize, de::DeserializeOwned};

use changes::{Edit, Recorded};
use leased::{Ending, Insertion, LeaseId, Leased, LeasedKeys, MISSING_KEY};
use pager::{PageError, Pager};
use rows::{Found, Row, Rows, Written};
use stamp::{Stamp, Stamps};
use ttl::Expiry;

pub(crate) mod changes;
pub(crate) mod codec;
pub(crate) mod exchange;
mod hash_trie;
pub(crate) mod journal;
pub(crate) mod leased;
pub(crate) mod pager;
pub(crate) mod read_set;
pub(crate) mod rows;
pub(crate) mod shared;
pub(crate) mod stamp;
pub(crate) mod table;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod ttl;

/// This number of items, or more, is freed on another thread if one write removes them all.
///
/// Freeing takes time for each item, during which the store would apply no other write.
pub(crate) const FREED_ASIDE: usize = 256;

/// The state of one collection.
///
/// Snapshots hold the encoded state, in an order that does not depend on the state's history.
/// Decoding rejects a state that breaks an invariant that other code relies on. The store then
/// checks [`State::fits`].
pub trait State: Clone + Default + Send + Sync + Serialize + DeserializeOwned + 'static {
    /// The type that represents the contents in the schema. This type is only traced, never
    /// constructed.
    type Layout: Serialize + DeserializeOwned;
    /// A type with the same encoding as the state, but without validation, so that it can be traced.
    type Snapshot: Serialize + DeserializeOwned;
    /// The kind of the collection, and the types that order its contents. They cannot change.
    type Keys: DeserializeOwned;
    /// A write command.
    type Write: Serialize + DeserializeOwned + Clone + Send + 'static;
    /// The result of a write, which shares its values with the state. Encodes as [`State::Answer`].
    type Wrote: Serialize + Send + 'static;
    /// The result of a write, as the caller decodes it.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    /// A transaction's read set, empty by default.
    type Read: Serialize + DeserializeOwned + Clone + Default + Eq + Send + 'static;
    /// An applied change, for the change feeds.
    type Change: Recorded;

    /// The default state encodes as this number of zero bytes, whatever its types are.
    const UNUSED_LEN: usize;

    /// Applies a write. A write without effect takes no stamp and records no change.
    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote;

    /// Returns the size in bytes of the largest item in a bulk write, or `None` for other writes.
    fn largest(_write: &Self::Write) -> Option<usize> {
        None
    }

    /// Returns the keys whose values a client's write replaces without comparing them.
    fn replaced_keys(_write: &Self::Write) -> Vec<&dyn Encodable> {
        Vec::new()
    }

    /// Passes each key of a write to [`probe_key`], on the leader and before the write enters the log.
    fn probe(_write: &Self::Write) {}

    /// Removes the values that have expired by the time of the current command, up to a limit per
    /// command. Returns the number removed.
    fn expire(&mut self, _edit: &mut Edit<'_, Self::Change>) -> usize {
        0
    }

    /// Returns the time of the next expiry.
    fn expiry(&self) -> Expiry {
        Expiry::default()
    }

    /// Applies the insert of one key, and ties that key to a lease. Any later write of the key detaches it again.
    fn insert_leased(
        &mut self,
        _write: Self::Write,
        _insertion: Insertion,
        _edit: &mut Edit<'_, Self::Change>,
    ) -> Leased {
        Leased::Unfit
    }

    /// The number of keys that a lease covers.
    fn leased_count(&self, _lease: LeaseId) -> usize {
        0
    }

    /// Removes the keys of a lease that has ended.
    fn remove_leased(
        &mut self,
        _lease: LeaseId,
        _ending: Ending,
        _edit: &mut Edit<'_, Self::Change>,
    ) {
    }

    /// Encodes the keys that have a lease, in the same order on all replicas.
    fn leased_keys(&self, _rules: &Rules) -> LeasedKeys {
        Ok(Vec::new())
    }

    /// Ties a key of a decoded state to its lease again. Pass the keys in the order of [`State::leased_keys`].
    ///
    /// # Errors
    /// Fails if the state lacks the key.
    fn attach(&mut self, _lease: LeaseId, _key: &[u8]) -> Result<(), ErrorText> {
        Err(MISSING_KEY.into())
    }

    /// The number of items, if the collection can hold many.
    fn item_count(&self) -> usize {
        0
    }

    /// Whether the collection holds a value, and so cannot be retired.
    fn is_filled(&self) -> bool {
        self.item_count() > 0
    }

    /// Moves a lock's holder from before format level 6 to another clock. `end` maps its end, in group uptime.
    fn move_leases(&mut self, _end: &dyn Fn(u64) -> u64) {}

    /// Adjusts an imported state that is about to replace `current`, at the group time `clock`.
    fn replace(&mut self, _current: &Self, _clock: u64) {}

    /// Returns the number of writes that [`State::catch_up`] replays from this state. If the writes
    /// are unknown, returns `None` and the state must be cloned.
    fn journal_len(&self) -> Option<usize> {
        None
    }

    /// Makes `self` equal to `newer`. `self` must hold the contents that `newer` had when it was
    /// cloned or last caught up.
    fn catch_up(&mut self, newer: &Self) {
        self.clone_from(newer);
    }

    /// Lists the items, without sorting a hashed table.
    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a>;

    /// Finds the item with an encoded key.
    fn row(&self, _key: &[u8], _rules: &Rules) -> Found {
        Err("the collection has no keys".into())
    }

    /// Offers the pager the items of its range, in the order of their places.
    fn page(&self, _pager: &mut Pager<'_>) -> Result<(), PageError> {
        let why = "the collection holds a single value, so it has no pages";
        Err(PageError::Invalid(why.into()))
    }

    /// Finds the item with an encoded key, and the stamp that a `CompareExchange` of that item expects.
    fn stamped_row(&self, _key: &[u8], _rules: &Rules) -> Result<Option<(Row, Stamp)>, PageError> {
        Err(PageError::Invalid("the collection has no versions".into()))
    }

    /// Describes a change, unless it leaves all rows as they are.
    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written>;

    /// Whether every read in the read set would return the same result now.
    fn reads_still_valid(&self, read: &Self::Read) -> bool;

    /// Hashes the keys in a read set, without their stamps. The default makes all read sets equal.
    fn hash_keys(_read: &Self::Read, _hasher: &mut impl Hasher) {}

    /// Checks that the state which this program has just encoded can be decoded. A state with many
    /// items keeps none of them, and checks only the invariants that a user's type can break.
    ///
    /// # Errors
    /// Says which item cannot be read.
    fn read_back(window: &mut Window<'_>) -> Result<(), ErrorText> {
        window.value::<Self>().map(drop)
    }

    /// The greatest stamp in the state, or [`Stamp::NEVER`] if there is none.
    fn last_stamp(&self) -> Stamp;

    /// Whether `stamps` can have issued all stamps in the state. Checked after the two were decoded
    /// separately.
    fn fits(&self, stamps: &Stamps) -> bool {
        stamps.has_issued(self.last_stamp())
    }
}

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a key, an element of a set, or a priority in a replicated collection",
    note = "it needs `Ord`, `Hash`, `Eq`, `Clone`, `Serialize` and `DeserializeOwned`: \
            `#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]`",
    note = "a float has no total order: use an integer, such as a price in cents"
)]
/// The requirements for keys, set elements and priorities.
pub trait Key: Ord + Hash + Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

#[diagnostic::do_not_recommend]
impl<K> Key for K where K: Ord + Hash + Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

/// Hashes a key, and compares it with itself. If that panics, as it may for a NaN, the key must not enter the log,
/// where the panic would stop every replica.
pub(crate) fn probe_key<K: Key>(key: &K) {
    key.hash(&mut std::hash::DefaultHasher::new());
    std::hint::black_box(key.cmp(key));
}

/// Like [`probe_key`], for the ends of a range.
pub(crate) fn probe_span<K: Key>((start, end): &(Bound<K>, Bound<K>)) {
    for bound in [start, end] {
        if let Bound::Included(key) | Bound::Excluded(key) = bound {
            probe_key(key);
        }
    }
}

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a value in a replicated collection",
    note = "it needs `Clone`, `Serialize` and `DeserializeOwned`: `#[derive(Clone, Serialize, Deserialize)]`",
    note = "use `SystemTime` for `Instant`, a `Vec` for an array of more than 32 elements, and the plain value for \
            an `Rc`, or a `Cell` or `RefCell` of std"
)]
/// The requirements for values in a collection.
///
/// A value with several possible encodings, such as a `HashMap`, is equal on all replicas although
/// its bytes may differ.
pub trait Value: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

#[diagnostic::do_not_recommend]
impl<V> Value for V where V: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::collections::{cell, counter, lock, map, once, queue, set, vec};

    /// A value that implements neither `PartialEq` nor `Ord`.
    #[derive(Clone, Serialize, Deserialize)]
    struct Opaque;

    fn check_state<S: State>() {
        let state = S::default();
        let stamps = Stamps::default();
        assert!(state.reads_still_valid(&S::Read::default()));
        assert_eq!(state.last_stamp(), Stamp::NEVER);
        assert!(state.fits(&stamps));
        assert!(!state.is_filled());
        assert_eq!(
            mosaik_base::wire::encode(&state).unwrap(),
            vec![0; S::UNUSED_LEN]
        );
    }

    #[test]
    fn values_need_not_be_comparable() {
        check_state::<map::state::MapState<u8, Opaque>>();
        check_state::<map::state::SortedMapState<u8, Opaque>>();
        check_state::<vec::state::VecState<Opaque>>();
        check_state::<set::state::SetState<u8>>();
        check_state::<cell::state::CellState<Opaque>>();
        check_state::<once::state::OnceState<Opaque>>();
        check_state::<queue::state::QueueState<u8, u8, Opaque>>();
        check_state::<counter::state::CounterState>();
        check_state::<lock::state::LockState>();
    }
}
