//! The types of the states of a store, combined in a type-level list.
//!
//! The list holds only the operations that need the types: encoding, decoding and writing. An
//! operation addresses one collection by its position. Each list node either applies the operation
//! to its first state or passes it to the rest.

use std::{any::Any, sync::Arc};

use mosaik_base::{error_text::ErrorText, wire::Window};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    any_state::{SharedState, typed, typed_mut},
    slots::{AnyPart, Slots},
    state::{
        State,
        changes::Changes,
        leased::{Insertion, Leased},
    },
};
use crate::groups::{Interface, Reply, Unencodable, Unknown};

/// A type-level list of states: `(first, rest)`, terminated by `()`.
pub trait States: Default + DeserializeOwned + Send + Sync + 'static {
    /// The type that represents the contents in the schema.
    type Layout: Serialize + DeserializeOwned;
    /// The [`State::Snapshot`] of each state.
    type Snapshot: Serialize + DeserializeOwned;
    /// The [`State::Keys`] of each state.
    type Keys: DeserializeOwned;
    /// A write to one of the states.
    type Write: Send + 'static;
    /// A reference to each state.
    type Borrowed<'a>: Serialize;
    /// The type that represents the read sets in the schema.
    type Reads: Serialize + DeserializeOwned;

    /// Adds each state's write command to `interface`, under the given names.
    fn describe(names: &[&'static str], interface: &mut Interface);

    /// Decodes a write to the state at `index`. Also returns the remaining bytes.
    ///
    /// # Errors
    /// Fails if `index` is out of range or `bytes` does not start with a write.
    fn decode_write(index: usize, bytes: &[u8]) -> Result<(Self::Write, &[u8]), Unknown>;

    /// See [`State::probe`].
    fn probe(write: &Self::Write);

    /// Decodes a transaction's part for the state at `index`. Also returns the remaining bytes.
    ///
    /// # Errors
    /// Fails if `index` is out of range or `bytes` does not start with a part.
    fn decode_part(index: usize, bytes: &[u8]) -> DecodedPart<'_>;

    /// Applies a write, records its changes and appends its result to `reply`. `index` is the
    /// position of the list's first state in the store.
    ///
    /// # Errors
    /// Fails if the result cannot be encoded.
    fn write(
        write: Self::Write,
        index: usize,
        slots: &mut Slots,
        reply: &mut Reply,
    ) -> Result<(), Unencodable>;

    /// Like `write`, for an [insert under a lease](State::insert_leased).
    fn insert_leased(
        write: Self::Write,
        index: usize,
        slots: &mut Slots,
        insertion: Insertion,
    ) -> Leased;

    /// Calls [`State::read_back`] for the state at `index`.
    ///
    /// # Errors
    /// Says which item cannot be read.
    fn read_back(index: usize, window: &mut Window<'_>) -> Result<(), ErrorText>;

    /// Appends the states to `erased`.
    fn erase(self, erased: &mut Vec<SharedState>);

    /// Restores the types of erased states.
    fn borrowed(erased: &[SharedState]) -> Self::Borrowed<'_>;
}

pub(super) type DecodedPart<'a> = Result<(Box<dyn AnyPart>, &'a [u8]), Unknown>;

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
struct Part<S: State> {
    read: S::Read,
    /// A write is `None` once it is applied.
    writes: Vec<Option<S::Write>>,
}

impl<S: State> Part<S> {
    fn decode(bytes: &[u8]) -> DecodedPart<'_> {
        let (read, rest) = Unknown::arguments(bytes)?;
        let mut part = Self {
            read,
            writes: Vec::new(),
        };
        let rest = decode_each(rest, &mut |bytes| {
            let (write, rest) = Unknown::arguments(bytes)?;
            part.writes.push(Some(write));
            Ok(rest)
        })?;
        Ok((Box::new(part), rest))
    }
}

/// Decodes one item, and returns the remaining bytes.
type DecodeItem<'a> = &'a mut dyn FnMut(&[u8]) -> Result<&[u8], Unknown>;

/// Decodes a sequence, and returns the remaining bytes.
fn decode_each<'a>(bytes: &'a [u8], item: DecodeItem<'_>) -> Result<&'a [u8], Unknown> {
    let (count, rest) = Unknown::arguments::<usize>(bytes)?;
    (0..count).try_fold(rest, |rest, _| item(rest))
}

impl<S: State> AnyPart for Part<S> {
    fn has_reads(&self) -> bool {
        self.read != S::Read::default()
    }

    fn reads_still_valid(&self, state: &dyn Any) -> bool {
        typed::<S>(state).reads_still_valid(&self.read)
    }

    fn probe(&self) {
        self.writes.iter().flatten().for_each(S::probe);
    }

    fn write(&mut self, index: usize, slots: &mut Slots) {
        for at in 0..self.writes.len() {
            if let Some(write) = self.writes[at].take() {
                apply::<S>(write, index, slots);
            }
        }
    }
}

fn apply<S: State>(write: S::Write, index: usize, slots: &mut Slots) -> S::Wrote {
    let saturates = slots.saturates;
    let (state, changes, stamps) = slots.edit(index);
    let mut edit = Changes::of(changes).edit(stamps);
    edit.saturates = saturates;
    typed_mut::<S>(state).write(write, &mut edit)
}

impl States for () {
    type Layout = ();
    type Snapshot = ();
    type Keys = ();
    type Write = Never;
    type Borrowed<'a> = ();
    type Reads = ();

    fn describe(_: &[&'static str], _: &mut Interface) {}

    fn decode_write(index: usize, _: &[u8]) -> Result<(Never, &[u8]), Unknown> {
        Err(Unknown::method(index as u64))
    }

    fn decode_part(index: usize, _: &[u8]) -> DecodedPart<'_> {
        Err(Unknown::method(index as u64))
    }

    fn probe(_: &Never) {}

    fn write(write: Never, _: usize, _: &mut Slots, _: &mut Reply) -> Result<(), Unencodable> {
        match write {}
    }

    fn insert_leased(write: Never, _: usize, _: &mut Slots, _: Insertion) -> Leased {
        match write {}
    }

    fn read_back(_: usize, _: &mut Window<'_>) -> Result<(), ErrorText> {
        Ok(())
    }

    fn erase(self, _: &mut Vec<SharedState>) {}

    fn borrowed(_: &[SharedState]) {}
}

impl<S: State, R: States> States for (S, R) {
    type Layout = (S::Layout, R::Layout);
    type Snapshot = (S::Snapshot, R::Snapshot);
    type Keys = (S::Keys, R::Keys);
    type Write = Either<S::Write, R::Write>;
    type Borrowed<'a> = (&'a S, R::Borrowed<'a>);
    type Reads = (S::Read, R::Reads);

    fn describe(names: &[&'static str], interface: &mut Interface) {
        if let [name, rest @ ..] = names {
            interface.command::<S::Write, S::Answer>(name);
            interface.slot::<S::Read>(name, S::UNUSED_LEN);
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

    fn decode_part(index: usize, bytes: &[u8]) -> DecodedPart<'_> {
        match index.checked_sub(1) {
            None => Part::<S>::decode(bytes),
            Some(index) => R::decode_part(index, bytes),
        }
    }

    fn probe(write: &Self::Write) {
        match write {
            Either::First(write) => S::probe(write),
            Either::Rest(write) => R::probe(write),
        }
    }

    fn write(
        write: Self::Write,
        index: usize,
        slots: &mut Slots,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        match write {
            Either::First(write) => reply.put(&apply::<S>(write, index, slots)),
            Either::Rest(write) => R::write(write, index + 1, slots, reply),
        }
    }

    fn insert_leased(
        write: Self::Write,
        index: usize,
        slots: &mut Slots,
        insertion: Insertion,
    ) -> Leased {
        match write {
            Either::First(write) => {
                let (state, changes, stamps) = slots.edit(index);
                let mut edit = Changes::of(changes).edit(stamps);
                typed_mut::<S>(state).insert_leased(write, insertion, &mut edit)
            }
            Either::Rest(write) => R::insert_leased(write, index + 1, slots, insertion),
        }
    }

    fn read_back(index: usize, window: &mut Window<'_>) -> Result<(), ErrorText> {
        match index.checked_sub(1) {
            None => S::read_back(window),
            Some(index) => R::read_back(index, window),
        }
    }

    fn erase(self, erased: &mut Vec<SharedState>) {
        erased.push(Arc::new(self.0));
        self.1.erase(erased);
    }

    fn borrowed(erased: &[SharedState]) -> Self::Borrowed<'_> {
        (typed(&*erased[0]), R::borrowed(&erased[1..]))
    }
}
