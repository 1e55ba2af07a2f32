//! The states of all collections of a store, combined in a type-level list.
//!
//! An operation addresses one collection by its position. Each list node either applies the
//! operation to its first state or passes it to the rest.

use std::{any::Any, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    double_buffer::DoubleBuffer,
    feed::Feed,
    published::AnyState,
    state::{State, changes::Changes, stamp::Stamps, ttl::Expiry},
};
use crate::groups::{Cursor, Interface, Reply, Unencodable, Unknown};

/// A type-level list of states: `(first, rest)`, terminated by `()`.
pub trait States: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The type that represents the contents in the schema.
    type Layout: Serialize + DeserializeOwned;
    /// The [`State::Snapshot`] of each state.
    type Snapshot: Serialize + DeserializeOwned;
    /// The [`State::Keys`] of each state.
    type Keys: DeserializeOwned;
    /// The change feed of each state.
    type Feeds: Clone + Default + Send + Sync + 'static;
    /// The unpublished changes of each state.
    type Pending: Default + Send + Sync + 'static;
    /// A write to one of the states.
    type Write: Send + 'static;
    /// A transaction's read set and writes for one of the states.
    type Part: Send + 'static;
    /// The type that represents the read sets in the schema.
    type Reads: Serialize + DeserializeOwned;

    /// Adds each state's write command to `interface`, under the given names.
    fn describe(names: &[&'static str], interface: &mut Interface);

    /// Decodes a write to the state at `index`. Also returns the remaining bytes.
    ///
    /// # Errors
    /// Fails if `index` is out of range or `bytes` does not start with a write.
    fn decode_write(index: usize, bytes: &[u8]) -> Result<(Self::Write, &[u8]), Unknown>;

    /// Decodes a transaction's part for the state at `index`. Also returns the remaining bytes.
    ///
    /// # Errors
    /// Fails if `index` is out of range or `bytes` does not start with a part.
    fn decode_part(index: usize, bytes: &[u8]) -> Result<(Self::Part, &[u8]), Unknown>;

    /// Applies a write, records its changes and appends its result to `reply`.
    ///
    /// # Errors
    /// Fails if the result cannot be encoded.
    fn write(
        &mut self,
        write: Self::Write,
        stamps: &mut Stamps,
        pending: &mut Self::Pending,
        feeds: &Self::Feeds,
        reply: &mut Reply,
    ) -> Result<(), Unencodable>;

    /// Returns the time of the next expiry in any state.
    fn expiry(&self) -> Expiry;

    /// Removes the values that have expired by the time of the current command. Returns the number
    /// removed.
    fn expire(
        &mut self,
        stamps: &mut Stamps,
        pending: &mut Self::Pending,
        feeds: &Self::Feeds,
    ) -> usize;

    /// Calls [`State::move_leases`] on each state that has a lease.
    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64);

    /// Calls [`State::replace`] on each state.
    fn replace(&mut self, current: &Self, clock: u64);

    /// Whether the part's read set is empty.
    fn has_no_reads(part: &Self::Part) -> bool;

    /// Whether every read in the part would return the same result now.
    fn reads_still_valid(&self, part: &Self::Part) -> bool;

    /// Applies the part's writes.
    fn write_part(
        &mut self,
        part: Self::Part,
        stamps: &mut Stamps,
        pending: &mut Self::Pending,
        feeds: &Self::Feeds,
    );

    /// Collects the states to publish. Unchanged states are reused from `before`, the current
    /// snapshot.
    fn gather(
        &self,
        pending: &mut Self::Pending,
        before: &[AnyState],
        to_publish: &mut Vec<AnyState>,
    );

    /// Passes the changes that were just published at the cursor to the feeds.
    fn notify_feeds(at: Cursor, pending: &mut Self::Pending, feeds: &Self::Feeds);

    /// Lets the old copy of each state catch up after a publication.
    fn reconcile(&mut self);

    /// Whether `stamps` can have issued all stamps in the states.
    fn fit(&self, stamps: &Stamps) -> bool;
}

/// A value that is addressed to the first state of a list or to a later state.
#[derive(Debug)]
pub enum Either<A, B> {
    /// Addressed to the first state.
    First(A),
    /// Addressed to a later state.
    Rest(B),
}

/// The uninhabited write type of the empty list.
#[derive(Debug)]
pub enum Never {}

/// A transaction's read set and writes for one collection.
#[derive(Debug)]
pub struct Part<R, W> {
    read: R,
    writes: Vec<W>,
}

/// The changes to a collection since it was last published.
pub struct PendingChanges<S: State> {
    changes: Changes<S::Change>,
    /// Whether the collection may have changed.
    is_dirty: bool,
    /// The state that was published but not yet passed to the feed.
    to_publish: Option<Arc<S>>,
}

impl<S: State> PendingChanges<S> {
    /// Returns the change recorder for a write. Recording starts only at the first write after a
    /// publication, so an entry is never recorded in part.
    fn begin(&mut self, feed: &Feed<S, S::Change>) -> &mut Changes<S::Change> {
        let is_first = !std::mem::replace(&mut self.is_dirty, true);
        if is_first && !self.changes.is_recording() && feed.is_wanted() {
            self.changes = Changes::recording();
        }
        &mut self.changes
    }
}

impl<S: State> Default for PendingChanges<S> {
    fn default() -> Self {
        Self {
            changes: Changes::default(),
            is_dirty: true,
            to_publish: None,
        }
    }
}

impl<S: State> std::fmt::Debug for PendingChanges<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingChanges").finish_non_exhaustive()
    }
}

impl States for () {
    type Layout = ();
    type Snapshot = ();
    type Keys = ();
    type Feeds = ();
    type Pending = ();
    type Write = Never;
    type Part = Never;
    type Reads = ();

    fn describe(_: &[&'static str], _: &mut Interface) {}

    fn decode_write(index: usize, _: &[u8]) -> Result<(Never, &[u8]), Unknown> {
        Err(Unknown::method(index as u64))
    }

    fn decode_part(index: usize, _: &[u8]) -> Result<(Never, &[u8]), Unknown> {
        Err(Unknown::method(index as u64))
    }

    fn write(
        &mut self,
        write: Never,
        _: &mut Stamps,
        (): &mut (),
        (): &(),
        _: &mut Reply,
    ) -> Result<(), Unencodable> {
        match write {}
    }

    fn expiry(&self) -> Expiry {
        Expiry::default()
    }

    fn expire(&mut self, _: &mut Stamps, (): &mut (), (): &()) -> usize {
        0
    }

    fn move_leases(&mut self, _: &dyn Fn(u64) -> u64) {}

    fn replace(&mut self, (): &(), _: u64) {}

    fn has_no_reads(part: &Never) -> bool {
        match *part {}
    }

    fn reads_still_valid(&self, part: &Never) -> bool {
        match *part {}
    }

    fn write_part(&mut self, part: Never, _: &mut Stamps, (): &mut (), (): &()) {
        match part {}
    }

    fn gather(&self, (): &mut (), _: &[AnyState], _: &mut Vec<AnyState>) {}

    fn notify_feeds(_: Cursor, (): &mut (), (): &()) {}

    fn reconcile(&mut self) {}

    fn fit(&self, _: &Stamps) -> bool {
        true
    }
}

impl<S: State, R: States> States for (DoubleBuffer<S>, R) {
    type Layout = (S::Layout, R::Layout);
    type Snapshot = (S::Snapshot, R::Snapshot);
    type Keys = (S::Keys, R::Keys);
    type Feeds = (Feed<S, S::Change>, R::Feeds);
    type Pending = (PendingChanges<S>, R::Pending);
    type Write = Either<S::Write, R::Write>;
    type Part = Either<Part<S::Read, S::Write>, R::Part>;
    type Reads = (S::Read, R::Reads);

    fn describe(names: &[&'static str], interface: &mut Interface) {
        if let [name, rest @ ..] = names {
            interface.command::<S::Write, S::Answer>(name);
            interface.reads::<S::Read>(name);
            R::describe(rest, interface);
        }
    }

    fn decode_write(index: usize, bytes: &[u8]) -> Result<(Self::Write, &[u8]), Unknown> {
        if let Some(index) = index.checked_sub(1) {
            let (write, rest) = R::decode_write(index, bytes)?;
            return Ok((Either::Rest(write), rest));
        }
        let (write, rest) = Unknown::arguments(bytes)?;
        Ok((Either::First(write), rest))
    }

    fn decode_part(index: usize, bytes: &[u8]) -> Result<(Self::Part, &[u8]), Unknown> {
        if let Some(index) = index.checked_sub(1) {
            let (part, rest) = R::decode_part(index, bytes)?;
            return Ok((Either::Rest(part), rest));
        }
        let ((read, writes), rest) = Unknown::arguments(bytes)?;
        Ok((Either::First(Part { read, writes }), rest))
    }

    fn write(
        &mut self,
        write: Self::Write,
        stamps: &mut Stamps,
        (unpublished, pending): &mut Self::Pending,
        (feed, feeds): &Self::Feeds,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        match write {
            Either::First(write) => {
                reply.put(&self.0.write().write(write, stamps, unpublished.begin(feed)))
            }
            Either::Rest(write) => self.1.write(write, stamps, pending, feeds, reply),
        }
    }

    fn expiry(&self) -> Expiry {
        self.0.get().expiry().or(self.1.expiry())
    }

    fn expire(
        &mut self,
        stamps: &mut Stamps,
        (unpublished, pending): &mut Self::Pending,
        (feed, feeds): &Self::Feeds,
    ) -> usize {
        let expired = match self.0.get().expiry().is_due(stamps.now()) {
            true => self.0.write().expire(stamps, unpublished.begin(feed)),
            false => 0,
        };
        expired + self.1.expire(stamps, pending, feeds)
    }

    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64) {
        if self.0.get().expiry().uptime.is_some() {
            self.0.write().move_leases(end);
        }
        self.1.move_leases(end);
    }

    fn replace(&mut self, current: &Self, clock: u64) {
        self.0.write().replace(current.0.get(), clock);
        self.1.replace(&current.1, clock);
    }

    fn has_no_reads(part: &Self::Part) -> bool {
        match part {
            Either::First(part) => part.read == S::Read::default(),
            Either::Rest(part) => R::has_no_reads(part),
        }
    }

    fn reads_still_valid(&self, part: &Self::Part) -> bool {
        match part {
            Either::First(part) => self.0.get().reads_still_valid(&part.read),
            Either::Rest(part) => self.1.reads_still_valid(part),
        }
    }

    fn write_part(
        &mut self,
        part: Self::Part,
        stamps: &mut Stamps,
        (unpublished, pending): &mut Self::Pending,
        (feed, feeds): &Self::Feeds,
    ) {
        match part {
            Either::First(part) => {
                for write in part.writes {
                    self.0.write().write(write, stamps, unpublished.begin(feed));
                }
            }
            Either::Rest(part) => self.1.write_part(part, stamps, pending, feeds),
        }
    }

    fn gather(
        &self,
        (unpublished, pending): &mut Self::Pending,
        before: &[AnyState],
        to_publish: &mut Vec<AnyState>,
    ) {
        let state = match before.get(to_publish.len()) {
            Some(before) if !unpublished.is_dirty => before.clone(),
            _ => {
                let state = self.0.share();
                unpublished.to_publish = Some(state.clone());
                unpublished.is_dirty = false;
                state as Arc<dyn Any + Send + Sync>
            }
        };
        to_publish.push(state);
        self.1.gather(pending, before, to_publish);
    }

    fn notify_feeds(
        at: Cursor,
        (unpublished, pending): &mut Self::Pending,
        (feed, feeds): &Self::Feeds,
    ) {
        if let Some(state) = unpublished.to_publish.take() {
            feed.add(at, state, &mut unpublished.changes);
        }
        R::notify_feeds(at, pending, feeds);
    }

    fn reconcile(&mut self) {
        self.0.reconcile();
        self.1.reconcile();
    }

    fn fit(&self, stamps: &Stamps) -> bool {
        self.0.get().fits(stamps) && self.1.fit(stamps)
    }
}
