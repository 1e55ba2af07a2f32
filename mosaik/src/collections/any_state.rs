//! The state of a collection without its type.
//!
//! Generic code is compiled again for each collection of a user. Buffering, publishing and feeds
//! therefore reach a state only through [`AnyState`].

use std::{any::Any, sync::Arc};

use mosaik_base::{error_text::ErrorText, wire::Rules};

use super::state::{
    State,
    changes::{AnyChanges, Changes},
    leased::{Ending, LeaseId, LeasedKeys},
    pager::{PageError, Pager},
    rows::{Found, Row, Rows, Written},
    stamp::{Stamp, Stamps},
    ttl::Expiry,
};

/// The invariant that makes the downcasts succeed.
const LAYOUT_INVARIANT: &str = "a handle's type and index come from the store's layout";

pub(super) type SharedState = Arc<dyn AnyState>;

/// The methods of [`State`]. Other states and changes in the arguments must be of the same collection.
pub trait AnyState: Any + Send + Sync {
    /// Returns a clone.
    fn copy(&self) -> SharedState;
    /// Returns an empty state of the same type.
    fn empty(&self) -> SharedState;
    /// Returns a queue for the changes of this state, with recording off.
    fn new_changes(&self) -> Box<dyn AnyChanges>;
    /// See [`State::expire`].
    fn expire(&mut self, stamps: &mut Stamps, changes: &mut dyn Any) -> usize;
    /// See [`State::expiry`].
    fn expiry(&self) -> Expiry;
    /// See [`State::leased_count`].
    fn leased_count(&self, lease: LeaseId) -> usize;
    /// See [`State::remove_leased`].
    fn remove_leased(
        &mut self,
        lease: LeaseId,
        ending: Ending,
        stamps: &mut Stamps,
        changes: &mut dyn Any,
    );
    /// See [`State::leased_keys`].
    fn leased_keys(&self, rules: &Rules) -> LeasedKeys;
    /// See [`State::attach`].
    fn attach(&mut self, lease: LeaseId, key: &[u8]) -> Result<(), ErrorText>;
    /// See [`State::item_count`].
    fn item_count(&self) -> usize;
    /// See [`State::is_filled`].
    fn is_filled(&self) -> bool;
    /// See [`State::move_leases`].
    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64);
    /// See [`State::replace`].
    fn replace(&mut self, current: &dyn Any, clock: u64);
    /// See [`State::journal_len`].
    fn journal_len(&self) -> Option<usize>;
    /// See [`State::catch_up`].
    fn catch_up(&mut self, newer: &dyn Any);
    /// See [`State::rows`].
    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a>;
    /// See [`State::row`].
    fn row(&self, key: &[u8], rules: &Rules) -> Found;
    /// See [`State::page`].
    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError>;
    /// See [`State::stamped_row`].
    fn stamped_row(&self, key: &[u8], rules: &Rules) -> Result<Option<(Row, Stamp)>, PageError>;
    /// Returns a clone of a change.
    fn copy_change(&self, change: &dyn Any) -> Box<dyn Any + Send>;
    /// See [`State::change_row`].
    fn change_row(&self, change: &dyn Any, rules: &Rules) -> Option<Written>;
    /// See [`State::fits`].
    fn fits(&self, stamps: &Stamps) -> bool;
}

impl<S: State> AnyState for S {
    fn copy(&self) -> SharedState {
        Arc::new(self.clone())
    }

    fn empty(&self) -> SharedState {
        Arc::new(S::default())
    }

    fn new_changes(&self) -> Box<dyn AnyChanges> {
        Box::new(Changes::<S::Change>::ignored())
    }

    fn expire(&mut self, stamps: &mut Stamps, changes: &mut dyn Any) -> usize {
        State::expire(self, &mut Changes::of(changes).edit(stamps))
    }

    fn expiry(&self) -> Expiry {
        State::expiry(self)
    }

    fn leased_count(&self, lease: LeaseId) -> usize {
        State::leased_count(self, lease)
    }

    fn remove_leased(
        &mut self,
        lease: LeaseId,
        ending: Ending,
        stamps: &mut Stamps,
        changes: &mut dyn Any,
    ) {
        State::remove_leased(self, lease, ending, &mut Changes::of(changes).edit(stamps));
    }

    fn leased_keys(&self, rules: &Rules) -> LeasedKeys {
        State::leased_keys(self, rules)
    }

    fn attach(&mut self, lease: LeaseId, key: &[u8]) -> Result<(), ErrorText> {
        State::attach(self, lease, key)
    }

    fn item_count(&self) -> usize {
        State::item_count(self)
    }

    fn is_filled(&self) -> bool {
        State::is_filled(self)
    }

    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64) {
        State::move_leases(self, end);
    }

    fn replace(&mut self, current: &dyn Any, clock: u64) {
        State::replace(self, typed(current), clock);
    }

    fn journal_len(&self) -> Option<usize> {
        State::journal_len(self)
    }

    fn catch_up(&mut self, newer: &dyn Any) {
        State::catch_up(self, typed(newer));
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        State::rows(self, rules)
    }

    fn row(&self, key: &[u8], rules: &Rules) -> Found {
        State::row(self, key, rules)
    }

    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError> {
        State::page(self, pager)
    }

    fn stamped_row(&self, key: &[u8], rules: &Rules) -> Result<Option<(Row, Stamp)>, PageError> {
        State::stamped_row(self, key, rules)
    }

    fn copy_change(&self, change: &dyn Any) -> Box<dyn Any + Send> {
        Box::new(typed::<S::Change>(change).clone())
    }

    fn change_row(&self, change: &dyn Any, rules: &Rules) -> Option<Written> {
        <S as State>::change_row(typed(change), rules)
    }

    fn fits(&self, stamps: &Stamps) -> bool {
        State::fits(self, stamps)
    }
}

/// Restores the type of a state or of a change.
#[inline]
pub(super) fn typed<T: 'static>(value: &dyn Any) -> &T {
    value.downcast_ref().expect(LAYOUT_INVARIANT)
}

pub(super) fn typed_mut<S: State>(state: &mut dyn Any) -> &mut S {
    state.downcast_mut().expect(LAYOUT_INVARIANT)
}

pub(super) fn typed_arc<S: State>(state: Arc<dyn Any + Send + Sync>) -> Arc<S> {
    state.downcast().expect(LAYOUT_INVARIANT)
}
