//! The implementation that all collection handles share.

use std::{
    fmt,
    hash::{DefaultHasher, Hash, Hasher as _},
    marker::PhantomData,
    sync::{Arc, Mutex},
};

use futures::future::BoxFuture;
use mosaik_base::rt;

use super::{
    client::skipped::{self, Skipped},
    contention::Attempts,
    lease::{Lease, calls},
    state::{
        State,
        exchange::{self, ExchangeStep, Exchanged, reconcile},
        shared::Stamped,
        stamp::{Mark, Origin},
    },
    store::Store,
};
use crate::groups::{GroupError, decode_all, layer::Caller};

/// Reads and writes one collection of a store. Clones refer to the same collection.
pub struct Handle<S, C> {
    store: Store,
    /// The index of the collection in the store's layout.
    index: usize,
    /// The number of the collection's write command.
    write: u64,
    types: PhantomData<Shared<S, C>>,
}

/// A handle shares states and changes with other threads, so it has the auto traits of this type.
type Shared<S, C> = Arc<Mutex<(Arc<S>, C)>>;

impl<S: State> Handle<S, S::Change> {
    pub(super) fn new(store: Store, index: usize, write: u64) -> Self {
        Self {
            store,
            index,
            write,
            types: PhantomData,
        }
    }

    pub(super) fn index(&self) -> usize {
        self.index
    }

    /// The number of the collection's write command.
    pub(super) fn number(&self) -> u64 {
        self.write
    }

    /// Calls `look` on the published state of the collection, without waiting.
    #[track_caller]
    pub(super) fn look<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(self.store.snapshot().state(self.index))
    }

    /// Like `look`, but also passes the origin of the state's version stamps.
    pub(super) fn read_with_origin<T>(&self, look: impl FnOnce(&S, Origin) -> T) -> T {
        let snapshot = self.store.snapshot();
        look(snapshot.state(self.index), snapshot.origin)
    }

    /// Returns an owned reference to the published state.
    #[track_caller]
    pub(super) fn view(&self) -> Arc<S> {
        self.store.snapshot().keep(self.index)
    }

    pub(super) fn writes(&self) -> Writes<S> {
        Writes::new(self.store.group().caller(), self.write)
    }
}

impl<S: State> Handle<S, S::Change> {
    /// Runs a compare-and-exchange by value. `exchange` submits one attempt with the expected mark.
    /// Retries if the stored value equals `current` but has a different mark.
    pub(super) async fn exchange_value<V, E>(
        &self,
        mut guess: Option<Mark>,
        current: Option<V>,
        exchange: impl Fn(Option<Mark>) -> E,
    ) -> Result<Result<Option<V>, Option<V>>, GroupError>
    where
        V: PartialEq + Send + 'static,
        E: Future<Output = Result<Exchanged<V>, GroupError>>,
    {
        loop {
            let exchanged = match exchange(guess).await {
                Ok(exchanged) => exchanged,
                Err(error) => {
                    let reconcile = move |exchanged| match reconcile(exchanged, current.as_ref()) {
                        ExchangeStep::Done(outcome) => Ok(outcome),
                        ExchangeStep::Again(_) => Err(GroupError::Contended),
                    };
                    return Err(error.then(self.store.group().tasks(), reconcile));
                }
            };
            match reconcile(exchanged, current.as_ref()) {
                ExchangeStep::Done(outcome) => return Ok(outcome),
                ExchangeStep::Again(mark) => guess = Some(mark),
            }
        }
    }

    /// Replaces the value that `find` returns with the result of `update`. `exchange` submits one attempt with the
    /// expected mark and the new value. Retries if another writer changed the value first, in turn with this node's other
    /// updates that have the same `footprint`.
    pub(super) async fn update_value<V, E>(
        &self,
        footprint: u64,
        find: impl Fn(&S) -> Option<Stamped<V>>,
        mut update: impl FnMut(Option<&V>) -> Option<V>,
        exchange: impl Fn(Option<Mark>, &Option<V>) -> E,
    ) -> Result<Option<V>, GroupError>
    where
        V: Send + 'static,
        E: Future<Output = Result<Exchanged<V>, GroupError>>,
    {
        let mut attempts = Attempts::new(&self.store.published().contention, footprint);
        // The value that has made the last attempt fail.
        let mut lost_to: Option<Option<(Mark, V)>> = None;
        loop {
            let deadline = self.store.group().deadline(rt::now());
            let has_waited = attempts.begin(deadline).await;
            let (seen, new) = match lost_to.take() {
                Some(actual) if !has_waited => {
                    let seen = actual.as_ref().map(|(mark, _)| *mark);
                    (seen, update(actual.as_ref().map(|(_, value)| value)))
                }
                _ => self.read_with_origin(|state, origin| {
                    let value = find(state);
                    (
                        exchange::mark(value.as_ref(), origin),
                        update(value.as_deref()),
                    )
                }),
            };
            let exchanged = exchange(seen, &new).await;
            attempts.end(matches!(exchanged, Ok(Err(_))));
            match exchanged {
                Ok(Ok(_)) => return Ok(new),
                Ok(Err(actual)) => lost_to = Some(actual),
                Err(error) => {
                    let reconcile = move |exchanged: Exchanged<V>| match exchanged {
                        Ok(_) => Ok(new),
                        Err(_) => Err(GroupError::Contended),
                    };
                    return Err(error.then(self.store.group().tasks(), reconcile));
                }
            }
        }
    }
}

impl<S, C> Handle<S, C> {
    pub(super) fn store(&self) -> &Store {
        &self.store
    }
}

impl<S, C> Clone for Handle<S, C> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            index: self.index,
            write: self.write,
            types: PhantomData,
        }
    }
}

impl<S, C> fmt::Debug for Handle<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

/// Sends one write to a collection, from a node with or without a replica.
pub(super) struct Writes<S> {
    caller: Caller,
    /// The number of the collection's write command.
    pub(super) number: u64,
    /// Only a client can have older types than its store.
    pub(super) skipped: Option<Arc<Skipped>>,
    state: PhantomData<fn() -> S>,
}

impl<S: State> Writes<S> {
    pub(super) fn new(caller: Caller, number: u64) -> Self {
        Self {
            caller,
            number,
            skipped: None,
            state: PhantomData,
        }
    }

    fn erases_fields(&self, write: &S::Write) -> bool {
        let concerns =
            |skipped: &Skipped| skipped.concerns(&S::replaced_keys(write), self.caller.rules());
        self.skipped.as_deref().is_some_and(concerns)
    }

    /// Submits a write. The write is encoded before this function returns.
    pub(super) fn send<T: Send + 'static>(
        self,
        write: &S::Write,
        answer: fn(S::Answer) -> Option<T>,
    ) -> impl Future<Output = Result<T, GroupError>> + Send + use<S, T> {
        let erases_fields = self.erases_fields(write);
        let may = |len| match erases_fields {
            true => Err(skipped::refusal()),
            false => check_item_size::<S>(write, len),
        };
        let finish = move |bytes: &[u8]| answer(decode_all(bytes)?).ok_or_else(mismatched_result);
        self.caller.run_if(self.number, write, &may, finish)
    }

    /// Submits the insert of one key under a lease, and returns whether the key was absent. A write that `claims` leaves
    /// a present key alone.
    pub(super) fn insert_leased(
        self,
        lease: &Lease,
        write: &S::Write,
        claims: bool,
    ) -> BoxFuture<'static, Result<bool, GroupError>> {
        let command = self.caller.encode_call(self.number, write);
        let command = command.and_then(|command| {
            check_item_size::<S>(write, command.len() - size_of::<u64>())?;
            Ok(command)
        });
        calls::insert(self.caller, command, lease.id(), claims)
    }

    /// Identifies a key of this collection among the updates that wait for their turn.
    pub(super) fn footprint(&self, key: &impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.number, key).hash(&mut hasher);
        hasher.finish()
    }
}

fn mismatched_result() -> GroupError {
    GroupError::ResultEncoding("the result does not match the write".into())
}

/// Maximum size of an item and its key, in bytes. A result can hold two items and must fit the size
/// limit of command results.
const MAX_ITEM: usize = 4 * 1024 * 1024 - 1024;

/// Checks a write of `len` bytes. Rejects items that could be inserted but are too large to be
/// returned later.
pub(super) fn check_item_size<S: State>(write: &S::Write, len: usize) -> Result<(), GroupError> {
    if len <= MAX_ITEM {
        return Ok(());
    }
    let len = S::largest(write).unwrap_or(len);
    if len <= MAX_ITEM {
        return Ok(());
    }
    Err(GroupError::TooLarge {
        len,
        limit: MAX_ITEM,
        unit: "bytes",
    })
}

/// Generates the constructors, methods and trait implementations that all collections share.
///
/// The anonymous constant keeps the imports out of the caller's module. The caller imports `Builder`,
/// which would make an import cycle here.
macro_rules! collection {
    (
        $Type:ident $(<$($T:ident: $Bound:ident),+>)?, $State:ty,
        $Writer:ident, $Reader:ident, $View:ident, $Transaction:ident, $Change:ty, $what:literal
    ) => { const _: () = {
        use std::{fmt, ops::Deref, sync::Arc};

        use crate::collections::{
            Changes, Collection, Store, Stored,
            changes::feed,
            handle::Writes,
            state::State,
            store_layout::{DraftOf, HandleOf},
            transaction::{Outcome, transact_alone},
        };
        use crate::groups::{Cursor, Groups};

        impl<$($($T: $Bound),+)?> $Type<$($($T),+)?> {
            #[doc = concat!("Opens a read-write handle to ", $what, " with this name, in a store of its own with")]
            /// default options. This node joins the store's group as a member that may become a
            /// voter. If the node already follows the store as a reader, the writer is
            /// [refused](crate::groups::Refusal::Declared), so open the writer first.
            ///
            /// `network` is a [`Network`](crate::Network).
            pub fn writer(network: &impl AsRef<Groups>, name: impl Into<String>) -> $Writer<$($($T),+)?> {
                Self::builder(network, name).writer()
            }

            #[doc = concat!("Opens a read-only handle to ", $what, " with this name, in a store of its own with default")]
            /// options. This node follows the store's group and never votes. If the node is already
            /// a member, the reader shares that membership.
            pub fn reader(network: &impl AsRef<Groups>, name: impl Into<String>) -> $Reader<$($($T),+)?> {
                Self::builder(network, name).reader()
            }

            /// Returns a builder for the store with this name. All members must declare the same
            /// options.
            pub fn builder(
                network: &impl AsRef<Groups>,
                name: impl Into<String>,
            ) -> Builder<$Writer<$($($T),+)?>, $Reader<$($($T),+)?>> {
                Builder::alone::<Self>(network.as_ref(), name.into())
            }
        }

        #[diagnostic::do_not_recommend]
        impl<$($($T),+)?> Collection for $Type<$($($T),+)?> {
            type Writer = $Writer<$($($T),+)?>;
            type Reader = $Reader<$($($T),+)?>;
            type View = $View<$($($T),+)?>;
            type Transaction = $Transaction<$($($T),+)?>;
            type Change = $Change;
        }

        impl<$($($T: $Bound),+)?> Stored for $Type<$($($T),+)?> {
            type State = $State;

            fn reader(handle: HandleOf<Self>) -> Self::Reader {
                $Reader(handle)
            }

            fn handle(reader: &Self::Reader) -> &HandleOf<Self> {
                &reader.0
            }

            fn writer(reader: Self::Reader) -> Self::Writer {
                $Writer(reader)
            }

            fn view(state: Arc<$State>) -> Self::View {
                $View(state)
            }

            fn change(change: <$State as State>::Change) -> $Change {
                <$Change>::of(change)
            }

            fn reset(view: Self::View) -> $Change {
                <$Change>::reset(view)
            }

            fn begin(draft: DraftOf<Self>) -> Self::Transaction {
                $Transaction::new(draft)
            }

            fn end(transaction: Self::Transaction) -> DraftOf<Self> {
                transaction.draft
            }
        }

        impl<$($($T: $Bound),+)?> $Reader<$($($T),+)?> {
            #[doc = concat!("Returns a snapshot of ", $what, " in the local replica.")]
            /// The view copies no data and can be kept indefinitely.
            #[track_caller]
            pub fn view(&self) -> $View<$($($T),+)?> {
                $View(self.0.view())
            }

            /// Streams the changes after `cursor`, each with the cursor to resume from.
            ///
            /// The stream waits until the store is loaded. It starts with a `Reset` unless this node holds exactly the later changes of
            /// the same history. So [`START`](crate::groups::Cursor::START)
            /// always starts with a `Reset`, which holds the whole collection. The stream ends when this node no
            /// longer takes part in the store.
            ///
            /// Once a stream has been opened, the node keeps at least the last 4,096 changes. A
            /// consumer that falls behind the kept changes receives another `Reset`.
            ///
            /// To resume, pass the last cursor that you have seen, and be prepared for a `Reset`.
            /// You get one if you had stopped amid the changes of one write, such as an `extend`.
            /// The cursor may come from another node.
            pub fn changes_from(
                &self,
                cursor: Cursor,
            ) -> Changes<$Change> {
                feed::<$Type<$($($T),+)?>>(&self.0, cursor)
            }
        }

        impl<$($($T: $Bound),+)?> $Writer<$($($T),+)?> {
            #[doc = concat!("Runs `body` as a transaction on ", $what, ".")]
            /// If everything that `body` read is unchanged, its writes are applied atomically.
            /// Otherwise `body` is called again.
            ///
            /// Returns the value in the `Some` or `Ok` of `body`. A majority of the voters has then
            /// stored the writes, if there were any, on disk if the store is durable.
            ///
            /// See [`transaction`](super::transaction) for what counts as read.
            ///
            /// # Errors
            ///
            /// If `body` returns `None` or an `Err`, returns [`GroupError::Aborted`] and writes nothing.
            ///
            /// If conflicts persist until the store's `command_timeout`, returns
            /// [`GroupError::Contended`] and writes nothing. See [`GroupError`] for other errors.
            /// After [`GroupError::Timeout`] the writes are still in flight. Their
            /// [outcome](crate::groups::Pending::outcome) is `Ok(())` if they were applied, and
            /// `Contended` after a conflict. A shutdown or an expired session also leaves the outcome unknown.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future stops the retries. An attempt that was already sent may still be
            /// applied, as a whole and at most once. See [Timeouts](super::transaction#timeouts)
            /// for an example of how to learn the outcome instead.
            ///
            /// # Examples
            ///
            /// Transactions work alike on all collections. This one takes an item from a map's stock,
            /// and fails if none is left:
            ///
            /// ```no_run
            /// # async fn run(stock: mosaik::collections::MapWriter<u32, u64>) -> anyhow::Result<()> {
            /// let reserve = stock.transaction(|stock| {
            ///     let left = stock.get(&7)?.checked_sub(1)?;
            ///     stock.insert(7, left);
            ///     Some(())
            /// });
            /// reserve.await?;
            /// # Ok(()) }
            /// ```
            #[doc(alias = "txn")]
            pub fn transaction<F, O>(
                &self,
                body: F,
            ) -> impl Future<Output = Result<O::Value, GroupError>> + Send + use<$($($T,)+)? F, O>
            where
                F: FnMut(&mut $Transaction<$($($T),+)?>) -> O + Send,
                O: Outcome,
            {
                transact_alone::<$Type<$($($T),+)?>, _>(self.0.0.clone(), body)
            }

            fn writes(&self) -> Writes<$State> {
                self.0.0.writes()
            }
        }

        impl<$($($T),+)?> Deref for $Writer<$($($T),+)?> {
            type Target = $Reader<$($($T),+)?>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl<$($($T),+)?> Deref for $Reader<$($($T),+)?> {
            type Target = Store;

            fn deref(&self) -> &Store {
                self.0.store()
            }
        }

        impl<$($($T),+)?> Clone for $Writer<$($($T),+)?> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<$($($T),+)?> Clone for $Reader<$($($T),+)?> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<$($($T),+)?> fmt::Debug for $Writer<$($($T),+)?> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($Writer)).field(&self.0.0).finish()
            }
        }

        impl<$($($T),+)?> fmt::Debug for $Reader<$($($T),+)?> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($Reader)).field(&self.0).finish()
            }
        }

        impl<$($($T),+)?> Clone for $View<$($($T),+)?> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<$($($T),+)?> fmt::Debug for $Transaction<$($($T),+)?> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.draft.fmt(f)
            }
        }
    };};
}
pub(super) use collection;
