//! Buffers the reads and writes of a transaction until it is proposed to the log.

use std::{
    cell::RefCell,
    fmt,
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

use mosaik_base::wire::Rules;
use serde::Serialize;

use crate::{
    collections::{
        handle::check_item_size,
        published::StoreSnapshot,
        state::{
            State,
            changes::Changes,
            stamp::{Origin, Stamp, Stamps},
        },
    },
    groups::{GroupError, append, append_arguments},
};

/// A transaction's working copy of one collection.
///
/// Writes are applied to a cheap clone of the state, so the transaction reads its own writes. Reads
/// are recorded against the state at the start of the transaction.
pub struct Draft<S, R> {
    /// The index of the collection in the store's layout.
    index: usize,
    /// The number of the collection's write command.
    number: u64,
    base: Arc<S>,
    now: S,
    stamps: Stamps,
    read: RefCell<R>,
    writes: Writes,
    rules: Arc<Rules>,
}

/// Writes, encoded one after the other.
#[derive(Default)]
struct Writes {
    count: u64,
    bytes: Vec<u8>,
    /// The error of the first write that cannot be sent.
    fault: Option<GroupError>,
}

impl Writes {
    fn push<S: State>(
        &mut self,
        rules: &Rules,
        number: u64,
        write: &S::Write,
    ) -> Result<(), GroupError> {
        let before = self.bytes.len();
        self.count += 1;
        let bytes = std::mem::take(&mut self.bytes);
        self.bytes = append_arguments(rules, bytes, number, write)?;
        check_item_size::<S>(write, self.bytes.len() - before)
    }
}

impl<S: State> Draft<S, S::Read> {
    pub(crate) fn new(index: usize, number: u64, base: Arc<S>, rules: Arc<Rules>) -> Self {
        Self {
            index,
            number,
            now: S::clone(&base),
            stamps: Stamps::behind(base.last_stamp()),
            read: RefCell::default(),
            writes: Writes::default(),
            base,
            rules,
        }
    }

    /// Calls the closure with the working copy, the base state and the read set. The closure must
    /// record its reads against the base state.
    pub(crate) fn track_read<'a, T>(
        &'a self,
        track_read: impl FnOnce(&'a S, &'a S, &mut S::Read) -> T,
    ) -> T {
        track_read(&self.now, &self.base, &mut self.read.borrow_mut())
    }

    /// Returns the working copy without recording a read.
    pub(crate) fn now(&self) -> &S {
        &self.now
    }

    /// Whether this transaction wrote the value with this stamp.
    pub(crate) fn is_own(&self, stamp: Stamp) -> bool {
        stamp > self.base.last_stamp()
    }

    pub(crate) fn has_written(&self) -> bool {
        self.writes.count > 0
    }

    /// Buffers a write and applies it to the working copy.
    pub(crate) fn write(&mut self, write: S::Write) -> S::Wrote {
        let pushed = self.writes.push::<S>(&self.rules, self.number, &write);
        self.writes.fault = self.writes.fault.take().or(pushed.err());
        let ignored = &mut Changes::ignored();
        self.now.write(write, &mut ignored.edit(&mut self.stamps))
    }

    /// Returns the read set and the writes as a replica would decode them from the log.
    #[cfg(test)]
    pub(crate) fn recorded(self) -> (S::Read, Vec<S::Write>) {
        let head = (self.read.into_inner(), self.writes.count);
        let mut bytes = append(&self.rules, Vec::new(), &head).unwrap();
        bytes.extend(self.writes.bytes);
        mosaik_base::wire::decode(&bytes).unwrap()
    }

    /// Adds the read set and the writes to `proposal`.
    pub(crate) fn put(self, proposal: &mut Proposal) {
        let Self {
            index,
            number,
            now,
            read,
            mut writes,
            rules,
            ..
        } = self;
        let read = read.into_inner();
        let fault = writes.fault.take();
        proposal.fault = proposal.fault.take().or(fault);
        if read == S::Read::default() && writes.count == 0 {
            return;
        }
        if writes.count > 0 && !now.reads_still_valid(&read) {
            let footprint = proposal.footprint.get_or_insert_default();
            footprint.write_usize(index);
            S::hash_keys(&read, footprint);
        }
        let put = proposal.add(&rules, number, &read, &writes);
        proposal.fault = proposal.fault.take().or(put.err());
        let is_valid =
            move |snapshot: &StoreSnapshot| snapshot.state::<S>(index).reads_still_valid(&read);
        proposal.reads.push(Box::new(is_valid));
    }
}

impl<S, R> fmt::Debug for Draft<S, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Draft")
            .field("writes", &self.writes.count)
            .finish_non_exhaustive()
    }
}

/// Checks whether the reads of one collection are still valid in a snapshot.
type ReadValidator = Box<dyn Fn(&StoreSnapshot) -> bool + Send>;

/// The read sets and writes of a transaction, for all collections.
pub struct Proposal {
    origin: Origin,
    count: u32,
    bytes: Vec<u8>,
    has_writes: bool,
    reads: Vec<ReadValidator>,
    footprint: Option<DefaultHasher>,
    /// The first error that prevents sending the proposal.
    fault: Option<GroupError>,
}

impl Proposal {
    /// Creates an empty proposal for a transaction that started from this snapshot.
    pub(crate) fn new(snapshot: &StoreSnapshot) -> Self {
        Self {
            origin: snapshot.origin,
            count: 0,
            bytes: Vec::new(),
            has_writes: false,
            reads: Vec::new(),
            footprint: None,
            fault: None,
        }
    }

    fn add<R: Serialize>(
        &mut self,
        rules: &Rules,
        number: u64,
        read: &R,
        writes: &Writes,
    ) -> Result<(), GroupError> {
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes.extend_from_slice(&number.to_le_bytes());
        bytes = append(rules, bytes, &(read, writes.count))?;
        bytes.extend_from_slice(&writes.bytes);
        self.bytes = bytes;
        self.count += 1;
        self.has_writes |= writes.count > 0;
        Ok(())
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.has_writes
    }

    /// A hash of the keys that were read, in the collections whose reads the transaction's own writes make invalid.
    /// Transactions with the same footprint conflict with each other.
    pub(crate) fn footprint(&self) -> Option<u64> {
        self.footprint.as_ref().map(DefaultHasher::finish)
    }

    pub(crate) fn reads_still_valid(&self, snapshot: &StoreSnapshot) -> bool {
        self.origin == snapshot.origin && self.reads.iter().all(|is_valid| is_valid(snapshot))
    }

    /// Encodes the arguments of the transaction command.
    ///
    /// # Errors
    /// Fails if a read set or a write cannot be sent.
    pub(crate) fn encode(mut self) -> Result<Vec<u8>, GroupError> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        let mut bytes = append(&Rules::default(), Vec::new(), &(self.origin, self.count))?;
        bytes.append(&mut self.bytes);
        Ok(bytes)
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposal")
            .field("collections", &self.count)
            .finish_non_exhaustive()
    }
}
