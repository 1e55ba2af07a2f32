//! The typed client of one collection, and the parts of its methods that all kinds of collection share.

use std::{
    fmt,
    marker::PhantomData,
    ops::{ControlFlow, Deref, RangeBounds},
};

use futures::{
    StreamExt as _,
    stream::{BoxStream, Fuse},
};
use mosaik_base::rt::{self, wrapped_stream};

use super::{remote::Remote, store::StoreClient};
use crate::{
    collections::{
        contention::Attempts,
        handle::Writes,
        lease::Leasing,
        state::{Key, Value, exchange::Exchanged, rows::Row, stamp::Mark},
        store_layout::Stored,
        watch::stream::{encode, encode_span},
    },
    groups::{GroupError, decode_all},
};

/// A client of the collection `C`, such as a `Map<String, u64>`, on a node without a replica.
///
/// You get one as a field of a [`Client`](super::Client), or from a collection's `connect`. It dereferences to
/// [`StoreClient`], and clones share the connection.
///
/// | collection | reads | writes | watches |
/// |---|---|---|---|
/// | `Map`, `SortedMap`, `Set` | lookups, `len`, `iter`, and a `SortedMap`'s `range` | all | yes |
/// | `Cell`, `Counter` | `get` | all | yes |
/// | `Lock` | `holder` | all, with `hold` | yes |
/// | `Vec`, `PriorityQueue`, `Once` | lookups, `len` and listings | none | no |
///
/// Each read asks a member, and is linearizable: it sees every write that was acknowledged on any node before the
/// read began. Writes are those of a writer, with the same promises and errors. A client has no views or transactions,
/// because those read a local replica.
///
/// # Errors
///
/// A read fails with [`GroupError::Unavailable`] if no member with a leader answers within `command_timeout` (10 seconds
/// by default), and with [`GroupError::ResultEncoding`] if this program cannot read the member's types. A read changes
/// nothing, so you can always cancel or repeat it.
///
/// # Other releases
///
/// A client may have older or newer types than the store, and values are converted by the names of their fields. A read
/// skips the fields that this program lacks, and gives the others their defaults if the store lacks them.
///
/// `update` and `compare_exchange` would erase such a skipped field when they write the value back. So unless that field has
/// its default, they fail with [`GroupError::ArgumentEncoding`], and write nothing. A plain `insert` or `set` replaces the
/// whole value. It fails in the same way if this client has skipped such a field in that key.
///
/// # Examples
///
/// ```no_run
/// use mosaik::collections::Map;
///
/// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
/// let limits = Map::<String, u64>::connect(&network, "limits");
/// limits.insert("alice".into(), 1_000).await?;
/// assert_eq!(limits.get(&"alice".into()).await?, Some(1_000));
/// # Ok(()) }
/// ```
pub struct CollectionClient<C> {
    pub(in crate::collections) remote: Remote,
    collection: PhantomData<fn() -> C>,
}

/// A [`Stream`](futures::Stream) of the items of a collection, which a [client](CollectionClient) fetches page by page.
///
/// A page has up to 1,024 items, and is a linearizable read of its own. So a long listing doesn't show one moment. Of a
/// map or a set, you get each key exactly once that is there from the first page to the last. In a `Vec` or a
/// `PriorityQueue`, an item that moves between two pages can be missed or repeated. If you need one moment of a map or a
/// set, take the first step of a [`Watch`](crate::collections::Watch).
///
/// If a page cannot be fetched, the stream yields that error, and ends.
///
/// # Examples
///
/// ```no_run
/// use mosaik::collections::{CollectionClient, SortedMap, prefix};
///
/// # async fn run(flags: CollectionClient<SortedMap<String, bool>>) -> anyhow::Result<()> {
/// let mut europe = flags.range(prefix("eu/"));
/// while let Some((name, is_on)) = europe.next().await.transpose()? {
///     println!("{name}: {is_on}");
/// }
/// # Ok(()) }
/// ```
#[must_use = "a stream does nothing unless polled"]
pub struct Items<T> {
    inner: Fuse<BoxStream<'static, Result<T, GroupError>>>,
}

/// Returns the client of the collection at `index` in a store's layout.
pub fn collection_client<C>(store: &StoreClient, index: usize) -> CollectionClient<C> {
    let store = store.clone();
    CollectionClient {
        remote: Remote { store, index },
        collection: PhantomData,
    }
}

type Decode<T> = fn(Row) -> Result<T, GroupError>;

impl<C: Stored> CollectionClient<C> {
    pub(in crate::collections) fn writes(&self) -> Writes<C::State> {
        let mut writes = Writes::new(self.remote.caller().clone(), self.remote.number());
        writes.skipped = Some(self.remote.skipped().clone());
        writes
    }

    pub(in crate::collections) fn leasing(&self) -> Leasing {
        self.remote.leasing().clone()
    }

    pub(in crate::collections) fn list_all<T: 'static>(&self, decode: Decode<T>) -> Items<T> {
        Items::new(self.remote.list_all(), decode)
    }

    pub(in crate::collections) fn list<K: Key, T: 'static>(
        &self,
        range: &impl RangeBounds<K>,
        decode: Decode<T>,
    ) -> Items<T> {
        let span = encode_span(range, self.remote.caller().rules());
        Items::new(self.remote.list(span), decode)
    }

    /// Runs a compare-and-exchange by value. `exchange` submits one attempt with the expected mark and the new value.
    pub(in crate::collections) async fn exchange_value<V: Value + PartialEq, E>(
        &self,
        key: &impl Key,
        current: Option<V>,
        new: Option<V>,
        exchange: impl Fn(Option<Mark>, &Option<V>) -> E,
    ) -> Result<Result<Option<V>, Option<V>>, GroupError>
    where
        E: Future<Output = Result<Exchanged<V>, GroupError>>,
    {
        let decide = |actual: Option<V>| match actual == current {
            true => ControlFlow::Continue((new.clone(), Ok(actual))),
            false => ControlFlow::Break(Err(actual)),
        };
        self.replace(key, decide, exchange).await
    }

    /// Replaces a value with the result of `update`.
    pub(in crate::collections) async fn update_value<V: Value, E>(
        &self,
        key: &impl Key,
        mut update: impl FnMut(Option<&V>) -> Option<V>,
        exchange: impl Fn(Option<Mark>, &Option<V>) -> E,
    ) -> Result<Option<V>, GroupError>
    where
        E: Future<Output = Result<Exchanged<V>, GroupError>>,
    {
        let decide = |actual: Option<V>| {
            let new = update(actual.as_ref());
            ControlFlow::Continue((new.clone(), new))
        };
        self.replace(key, decide, exchange).await
    }

    /// Reads a value, and replaces it unless it has changed since. Otherwise starts again.
    ///
    /// `decide` either breaks with the result, or continues with the new value and the result after its write.
    async fn replace<V: Value, T: Send + 'static, E>(
        &self,
        key: &impl Key,
        mut decide: impl FnMut(Option<V>) -> ControlFlow<T, (Option<V>, T)>,
        exchange: impl Fn(Option<Mark>, &Option<V>) -> E,
    ) -> Result<T, GroupError>
    where
        E: Future<Output = Result<Exchanged<V>, GroupError>>,
    {
        let caller = self.remote.caller();
        let encoded = encode(key, caller.rules())?;
        let footprint = self.writes().footprint(key);
        let mut attempts = Attempts::new(self.remote.contention(), footprint);
        loop {
            attempts.begin(rt::now() + caller.timeout).await;
            // A failed exchange returns the actual value too, but doesn't say what its conversion has dropped.
            let (actual, mark, loss) = match self.remote.versioned(encoded.clone()).await? {
                Some(item) => (Some(value(item.row)?), Some(item.mark), item.loss),
                None => (None, None, None),
            };
            let (new, result) = match decide(actual) {
                ControlFlow::Continue(write) => write,
                ControlFlow::Break(result) => return Ok(result),
            };
            if new.is_some()
                && let Some(loss) = loss
            {
                return Err(GroupError::ArgumentEncoding(format!(
                    "the stored value has newer fields, which this write would erase ({loss}); update this program"
                )));
            }

            let exchanged = exchange(mark, &new).await;
            attempts.end(matches!(exchanged, Ok(Err(_))));
            match exchanged {
                Ok(Ok(_)) => return Ok(result),
                Ok(Err(_)) => {}
                Err(error) => {
                    let reconcile = move |exchanged: Exchanged<V>| match exchanged {
                        Ok(_) => Ok(result),
                        Err(_) => Err(GroupError::Contended),
                    };
                    return Err(error.then(caller.shared.tasks(), reconcile));
                }
            }
        }
    }
}

impl<C> Deref for CollectionClient<C> {
    type Target = StoreClient;

    fn deref(&self) -> &StoreClient {
        &self.remote.store
    }
}

impl<C> Clone for CollectionClient<C> {
    fn clone(&self) -> Self {
        collection_client(&self.remote.store, self.remote.index)
    }
}

impl<C> fmt::Debug for CollectionClient<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.remote.store.fmt(f)
    }
}

impl<T: 'static> Items<T> {
    fn new(rows: BoxStream<'static, Result<Row, GroupError>>, decode: Decode<T>) -> Self {
        let inner = rows.map(move |row| row.and_then(decode)).boxed().fuse();
        Self { inner }
    }
}

wrapped_stream!(Items<T>, Result<T, GroupError>);

impl<T> fmt::Debug for Items<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Items").finish_non_exhaustive()
    }
}

pub(in crate::collections) fn value<V: Value>(row: Row) -> Result<V, GroupError> {
    decode_all(&row.value)
}

pub(in crate::collections) fn entry<K: Key, V: Value>(row: Row) -> Result<(K, V), GroupError> {
    Ok((decode_all(&row.key)?, decode_all(&row.value)?))
}

/// Generates `len` and `is_empty`, in the `impl` block of a collection that holds many items.
macro_rules! lengths {
    () => {
        /// Counts the items.
        ///
        /// # Errors
        /// Fails as [each read](CollectionClient#errors) does.
        pub async fn len(&self) -> Result<usize, GroupError> {
            self.remote.count().await
        }

        /// Whether there are no items.
        ///
        /// # Errors
        /// Fails as [each read](CollectionClient#errors) does.
        pub async fn is_empty(&self) -> Result<bool, GroupError> {
            Ok(self.len().await? == 0)
        }
    };
}
pub(in crate::collections) use lengths;
