//! The states of all collections of a store, combined in a type-level list.
//!
//! An operation addresses one collection by its position. Each list node either applies the
//! operation to its first state or passes it to the rest.

use std::{any::Any, fmt, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    double_buffer::DoubleBuffer,
    feed::Feed,
    published::AnyState,
    reading::Source,
    state::{
        State,
        changes::{Changes, Edit},
        stamp::Stamps,
        ttl::Expiry,
    },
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
        reply: &mut Reply,
    ) -> Result<(), Unencodable>;

    /// Returns the time of the next expiry in any state.
    fn expiry(&self) -> Expiry;

    /// Removes the values that have expired by the time of the current command. Returns the number
    /// removed.
    fn expire(&mut self, stamps: &mut Stamps) -> usize;

    /// Calls [`State::move_leases`] on each state that has a lease.
    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64);

    /// Calls [`State::replace`] on each state.
    fn replace(&mut self, current: &Self, clock: u64);

    /// Continues the change feeds of the states that these states succeed.
    fn take_feeds(&mut self, before: &Self);

    /// Whether every read in the part would return the same result now. If the stamps have
    /// `another_origin`, only an empty read set is valid.
    fn reads_still_valid(&self, part: &Self::Part, another_origin: bool) -> bool;

    /// Applies the part's writes.
    fn write_part(&mut self, part: Self::Part, stamps: &mut Stamps);

    /// Collects the states to publish. Unchanged states are reused from `before`, the current
    /// snapshot.
    fn gather(&mut self, before: &[AnyState], to_publish: &mut Vec<AnyState>);

    /// Passes the changes that were just published at the cursor to the feeds.
    fn notify_feeds(&mut self, at: Cursor);

    /// Opens the collection at `index` for a reader that lacks its types.
    fn source(&self, index: usize, watches: bool) -> Option<Source>;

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

/// One collection of a replica. Only the state is encoded or cloned.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Slot<S: State> {
    state: DoubleBuffer<S>,
    #[serde(skip)]
    pub(super) feed: Feed<S, S::Change>,
    /// The changes since the last publication.
    #[serde(skip)]
    changes: Changes<S::Change>,
    /// Whether readers have the current state.
    #[serde(skip)]
    is_published: bool,
    /// The state that was published but not yet passed to the feed.
    #[serde(skip)]
    for_feed: Option<Arc<S>>,
}

impl<S: State> Slot<S> {
    fn new(state: DoubleBuffer<S>) -> Self {
        Self {
            state,
            feed: Feed::default(),
            changes: Changes::default(),
            is_published: false,
            for_feed: None,
        }
    }

    /// Prepares a write. Recording starts only at the first write after a publication, so an entry
    /// is never recorded in part.
    fn edit<'a>(&'a mut self, stamps: &'a mut Stamps) -> (&'a mut S, Edit<'a, S::Change>) {
        let is_first = std::mem::take(&mut self.is_published);
        if is_first && !self.changes.is_recording() && self.feed.is_wanted() {
            self.changes = Changes::recording();
        }
        (self.state.write(), self.changes.edit(stamps))
    }

    fn write(&mut self, write: S::Write, stamps: &mut Stamps) -> S::Wrote {
        let (state, mut edit) = self.edit(stamps);
        state.write(write, &mut edit)
    }
}

impl<S: State> Default for Slot<S> {
    fn default() -> Self {
        Self::new(DoubleBuffer::default())
    }
}

impl<S: State> Clone for Slot<S> {
    fn clone(&self) -> Self {
        Self::new(self.state.clone())
    }
}

impl<S: State> fmt::Debug for Slot<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slot").finish_non_exhaustive()
    }
}

impl States for () {
    type Layout = ();
    type Snapshot = ();
    type Keys = ();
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

    fn write(&mut self, write: Never, _: &mut Stamps, _: &mut Reply) -> Result<(), Unencodable> {
        match write {}
    }

    fn expiry(&self) -> Expiry {
        Expiry::default()
    }

    fn expire(&mut self, _: &mut Stamps) -> usize {
        0
    }

    fn move_leases(&mut self, _: &dyn Fn(u64) -> u64) {}

    fn replace(&mut self, (): &(), _: u64) {}

    fn take_feeds(&mut self, (): &()) {}

    fn reads_still_valid(&self, part: &Never, _: bool) -> bool {
        match *part {}
    }

    fn write_part(&mut self, part: Never, _: &mut Stamps) {
        match part {}
    }

    fn gather(&mut self, _: &[AnyState], _: &mut Vec<AnyState>) {}

    fn notify_feeds(&mut self, _: Cursor) {}

    fn source(&self, _: usize, _: bool) -> Option<Source> {
        None
    }

    fn reconcile(&mut self) {}

    fn fit(&self, _: &Stamps) -> bool {
        true
    }
}

impl<S: State, R: States> States for (Slot<S>, R) {
    type Layout = (S::Layout, R::Layout);
    type Snapshot = (S::Snapshot, R::Snapshot);
    type Keys = (S::Keys, R::Keys);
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
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        match write {
            Either::First(write) => reply.put(&self.0.write(write, stamps)),
            Either::Rest(write) => self.1.write(write, stamps, reply),
        }
    }

    fn expiry(&self) -> Expiry {
        self.0.state.get().expiry().or(self.1.expiry())
    }

    fn expire(&mut self, stamps: &mut Stamps) -> usize {
        if !self.0.state.get().expiry().is_due(stamps.now()) {
            return self.1.expire(stamps);
        }
        let (state, mut edit) = self.0.edit(stamps);
        state.expire(&mut edit) + self.1.expire(stamps)
    }

    fn move_leases(&mut self, end: &dyn Fn(u64) -> u64) {
        if self.0.state.get().expiry().uptime.is_some() {
            self.0.state.write().move_leases(end);
        }
        self.1.move_leases(end);
    }

    fn replace(&mut self, current: &Self, clock: u64) {
        self.0.state.write().replace(current.0.state.get(), clock);
        self.1.replace(&current.1, clock);
    }

    fn take_feeds(&mut self, before: &Self) {
        self.0.feed = before.0.feed.clone();
        self.1.take_feeds(&before.1);
    }

    fn reads_still_valid(&self, part: &Self::Part, another_origin: bool) -> bool {
        match part {
            Either::First(part) if part.read == S::Read::default() => true,
            Either::First(_) if another_origin => false,
            Either::First(part) => self.0.state.get().reads_still_valid(&part.read),
            Either::Rest(part) => self.1.reads_still_valid(part, another_origin),
        }
    }

    fn write_part(&mut self, part: Self::Part, stamps: &mut Stamps) {
        match part {
            Either::First(part) => {
                for write in part.writes {
                    self.0.write(write, stamps);
                }
            }
            Either::Rest(part) => self.1.write_part(part, stamps),
        }
    }

    fn gather(&mut self, before: &[AnyState], to_publish: &mut Vec<AnyState>) {
        let state = match before.get(to_publish.len()) {
            Some(before) if self.0.is_published => before.clone(),
            _ => {
                let state = self.0.state.share();
                self.0.for_feed = Some(state.clone());
                self.0.is_published = true;
                state as Arc<dyn Any + Send + Sync>
            }
        };
        to_publish.push(state);
        self.1.gather(before, to_publish);
    }

    fn notify_feeds(&mut self, at: Cursor) {
        if let Some(state) = self.0.for_feed.take() {
            self.0.feed.add(at, state, &mut self.0.changes);
        }
        self.1.notify_feeds(at);
    }

    fn source(&self, index: usize, watches: bool) -> Option<Source> {
        match index.checked_sub(1) {
            None => Some(self.0.feed.source(watches)),
            Some(index) => self.1.source(index, watches),
        }
    }

    fn reconcile(&mut self) {
        self.0.state.reconcile();
        self.1.reconcile();
    }

    fn fit(&self, stamps: &Stamps) -> bool {
        self.0.state.get().fits(stamps) && self.1.fit(stamps)
    }
}
