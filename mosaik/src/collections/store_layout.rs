//! The layout of a store: its collections as a type-level list.

use std::sync::Arc;

use super::{
    handle::Handle,
    published::StoreSnapshot,
    state::State,
    store::Store,
    store_state::States,
    transaction::{Draft, Proposal},
};
use crate::groups::number;

/// A replicated collection from [this module](super).
///
/// The associated types exist for any content type, but can be used only if the contents can be
/// replicated.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a replicated collection",
    label = "not one of the types in `mosaik::collections`",
    note = "use `Map`, `SortedMap`, `Vec`, `Set`, `Cell`, `Once`, `PriorityQueue`, `Counter` or `Lock` from \
            `mosaik::collections`; a plain value is a `Cell`",
    note = "std has a `Vec` and a `Cell` too: import ours, or write `mosaik::collections::Vec<T>`"
)]
pub trait Collection {
    /// The read-write handle.
    type Writer: Clone;
    /// The read-only handle.
    type Reader: Clone;
    /// The collection as it was at one moment.
    type View: Clone;
    /// The collection in a transaction.
    type Transaction;
    /// A change in the collection's change feed.
    type Change;
}

/// The handle that reads and writes the collection `C`: for `Map<K, V>` a
/// [`MapWriter<K, V>`](super::MapWriter).
pub type Writer<C> = <C as Collection>::Writer;
/// The handle that reads the collection `C`: for `Map<K, V>` a
/// [`MapReader<K, V>`](super::MapReader).
pub type Reader<C> = <C as Collection>::Reader;
/// The collection `C` as it was at one moment: for `Map<K, V>` a [`MapView<K, V>`](super::MapView).
pub type View<C> = <C as Collection>::View;
/// The collection `C` in a transaction: for `Map<K, V>` a
/// [`MapTransaction<K, V>`](super::map::transaction::MapTransaction).
pub type Transaction<C> = <C as Collection>::Transaction;

/// A collection whose contents can be replicated.
pub trait Stored: Collection<Change: Send + 'static> + 'static {
    /// The replicated state.
    type State: State;

    /// Wraps `handle` in the collection's read-only handle.
    fn reader(handle: HandleOf<Self>) -> Self::Reader;

    /// Returns the handle that a read-only handle wraps.
    fn handle(reader: &Self::Reader) -> &HandleOf<Self>;

    /// Turns a read-only handle into a read-write handle.
    fn writer(reader: Self::Reader) -> Self::Writer;

    /// Wraps a state in the collection's view.
    fn view(state: Arc<Self::State>) -> Self::View;

    /// Converts a change of the state to the public change type.
    fn change(change: <Self::State as State>::Change) -> Self::Change;

    /// Creates the `Reset` change, which holds the whole collection.
    fn reset(view: Self::View) -> Self::Change;

    /// Wraps a draft at the start of a transaction.
    fn begin(draft: DraftOf<Self>) -> Self::Transaction;

    /// Returns the draft with the reads and writes of a finished transaction.
    fn end(transaction: Self::Transaction) -> DraftOf<Self>;
}

pub(super) type HandleOf<C> = Handle<<C as Stored>::State, <<C as Stored>::State as State>::Change>;
pub(super) type DraftOf<C> = Draft<<C as Stored>::State, <<C as Stored>::State as State>::Read>;

/// A type-level list of collections: `(first, rest)`, terminated by `()`. Each associated type is a
/// list of the same shape.
pub trait CollectionList {
    /// The read-write handles.
    type Writers;
    /// The read-only handles.
    type Readers: Clone;
    /// The collections as they were at one moment.
    type Views;
    /// The collections in a transaction.
    type Transactions;
}

impl CollectionList for () {
    type Writers = ();
    type Readers = ();
    type Views = ();
    type Transactions = ();
}

impl<C: Collection, R: CollectionList> CollectionList for (C, R) {
    type Writers = (C::Writer, R::Writers);
    type Readers = (C::Reader, R::Readers);
    type Views = (C::View, R::Views);
    type Transactions = (C::Transaction, R::Transactions);
}

/// A list of collections whose contents can be replicated.
pub trait StoredList: CollectionList + 'static {
    /// The replicated states.
    type States: States;

    /// Creates read-only handles for the collections from `index` on. `names` lists the store's
    /// write commands.
    fn readers(store: &Store, index: usize, names: &[&str]) -> Self::Readers;

    /// Turns read-only handles into read-write handles.
    fn writers(readers: Self::Readers) -> Self::Writers;

    /// Returns views of the snapshot's collections from `index` on.
    fn views(snapshot: &StoreSnapshot, index: usize) -> Self::Views;

    /// Starts a transaction on the snapshot's collections from `index` on.
    fn begin(
        store: &Store,
        snapshot: &StoreSnapshot,
        index: usize,
        names: &[&str],
    ) -> Self::Transactions;

    /// Ends a transaction and adds its reads and writes to `proposal`.
    fn end(transactions: Self::Transactions, proposal: &mut Proposal);
}

impl StoredList for () {
    type States = ();

    fn readers(_: &Store, _: usize, _: &[&str]) {}

    fn writers((): ()) {}

    fn views(_: &StoreSnapshot, _: usize) {}

    fn begin(_: &Store, _: &StoreSnapshot, _: usize, _: &[&str]) {}

    fn end((): (), _: &mut Proposal) {}
}

impl<C: Stored, R: StoredList> StoredList for (C, R) {
    type States = (C::State, R::States);

    fn readers(store: &Store, index: usize, names: &[&str]) -> Self::Readers {
        let handle = Handle::new(store.clone(), index, number(names[index]));
        let rest = R::readers(store, index + 1, names);
        (C::reader(handle), rest)
    }

    fn writers((reader, readers): Self::Readers) -> Self::Writers {
        (C::writer(reader), R::writers(readers))
    }

    fn views(snapshot: &StoreSnapshot, index: usize) -> Self::Views {
        (C::view(snapshot.keep(index)), R::views(snapshot, index + 1))
    }

    fn begin(
        store: &Store,
        snapshot: &StoreSnapshot,
        index: usize,
        names: &[&str],
    ) -> Self::Transactions {
        let rules = store.rules().clone();
        let draft = Draft::new(index, number(names[index]), snapshot.keep(index), rules);
        (C::begin(draft), R::begin(store, snapshot, index + 1, names))
    }

    fn end((first, rest): Self::Transactions, proposal: &mut Proposal) {
        C::end(first).put(proposal);
        R::end(rest, proposal);
    }
}
