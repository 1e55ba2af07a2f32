//! The replicated map.

mod client;
mod range;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{
    fmt,
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    Builder, CollectionClient, Key, Lease, Value,
    handle::{Handle, collection},
    state::{
        exchange::{self, Exchanged},
        shared::Stamped,
        stamp::Mark,
        table::Span,
        ttl::millis,
    },
};
use crate::groups::GroupError;
pub use range::SortedMapRange;
use state::{MapState, MapWrite, MapWrote, SortedMapState};
use transaction::{MapTransaction, SortedMapTransaction};

/// A replicated unordered map, similar to [`HashMap`](std::collections::HashMap).
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Writes are
/// commands of the store's group. A write is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns.
///
/// | method | local cost | on the wire |
/// |---|---|---|
/// | `get`, `contains_key` | O(1) | nothing |
/// | `len`, `is_empty`, `view` | O(1) | nothing |
/// | `insert`, `remove`, `compare_exchange` | O(1) | key and value |
/// | `insert_for` | O(log of how many keys have a time to live) | key and value |
/// | `extend`, `remove_many` | O(items) | the items, one entry |
/// | `remove_range`, `retain_range` | O(length of the map) | two keys |
/// | `clear` | O(1) | nothing |
/// | `iter`, `keys`, `values` | O(n) | nothing |
///
/// # Example
/// ```no_run
/// use mosaik::collections::Map;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let prices = Map::<String, u64>::writer(&network, "prices");
/// prices.when().online().await;
/// assert_eq!(prices.insert("ETH".into(), 4_200).await?, None);
/// assert_eq!(prices.get(&"ETH".into()), Some(4_200));
/// # Ok(())
/// # }
/// ```
#[doc(alias("key-value", "kv"))]
#[derive(Debug)]
pub struct Map<K, V>(PhantomData<fn() -> (K, V)>);

/// A handle that reads and writes a [`Map`]. Dereferences to [`MapReader`]. Clones refer to the
/// same map.
pub struct MapWriter<K, V>(MapReader<K, V>);

/// A handle that reads a [`Map`]. Clones refer to the same map.
pub struct MapReader<K, V>(Handle<MapState<K, V>, state::MapChange<K, V>>);

/// A snapshot of a [`Map`], unaffected by later writes. Cloning is cheap.
pub struct MapView<K, V>(Arc<MapState<K, V>>);

/// A replicated map that is sorted by key, similar to [`BTreeMap`](std::collections::BTreeMap).
///
/// A sorted map has the same operations as [`Map`]. Operations that are O(1)
/// on a `Map` take O(log n). Reading a range of keys takes O(log n + length of the range).
///
/// # Example
/// ```no_run
/// use mosaik::collections::SortedMap;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let trades = SortedMap::<u64, String>::writer(&network, "trades");
/// trades.when().online().await;
/// trades.extend([(3, "c".into()), (1, "a".into()), (2, "b".into())]).await?;
/// let view = trades.view();
/// let keys: Vec<u64> = view.range(2..).map(|(key, _)| *key).collect();
/// assert_eq!(keys, [2, 3]);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct SortedMap<K, V>(PhantomData<fn() -> (K, V)>);

/// A handle that reads and writes a [`SortedMap`]. Dereferences to [`SortedMapReader`]. Clones
/// refer to the same map.
pub struct SortedMapWriter<K, V>(SortedMapReader<K, V>);

/// A handle that reads a [`SortedMap`]. Clones refer to the same map.
pub struct SortedMapReader<K, V>(Handle<SortedMapState<K, V>, state::MapChange<K, V>>);

/// A snapshot of a [`SortedMap`], unaffected by later writes. Cloning is cheap.
pub struct SortedMapView<K, V>(Arc<SortedMapState<K, V>>);

/// A change to a [`Map`] or a [`SortedMap`]. `W` is the map's view type.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MapChange<K, V, W = MapView<K, V>> {
    /// The whole map, which replaces any earlier state. A feed starts with this change unless it
    /// resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(W),
    /// A new key was inserted.
    Inserted {
        /// The affected key.
        key: K,
        /// The new value.
        value: V,
    },
    /// A key was overwritten. The new value may equal the old value.
    Updated {
        /// The affected key.
        key: K,
        /// The previous value.
        old: V,
        /// The new value.
        new: V,
    },
    /// A key was removed.
    Removed {
        /// The affected key.
        key: K,
        /// The previous value.
        old: V,
    },
    /// All keys were removed.
    Cleared,
    /// A key was removed because its [time to live](MapWriter::insert_for) or its [lease](Lease) ran out.
    Expired {
        /// The affected key.
        key: K,
        /// The previous value.
        old: V,
    },
}

impl<K, V: Clone, W> MapChange<K, V, W> {
    fn reset(view: W) -> Self {
        Self::Reset(view)
    }

    fn of(change: state::MapChange<K, V>) -> Self {
        let owned = |value: Stamped<V>| value.value().clone();
        match change {
            state::MapChange::Inserted { key, value } => Self::Inserted {
                key,
                value: owned(value),
            },
            state::MapChange::Updated { key, old, new } => Self::Updated {
                key,
                old: owned(old),
                new: owned(new),
            },
            state::MapChange::Removed { key, old } => Self::Removed {
                key,
                old: owned(old),
            },
            state::MapChange::Cleared => Self::Cleared,
            state::MapChange::Expired { key, old } => Self::Expired {
                key,
                old: owned(old),
            },
        }
    }
}

collection!(
    Map<K: Key, V: Value>, MapState<K, V>,
    MapWriter, MapReader, MapView, MapTransaction, MapChange<K, V>, "the map"
);
collection!(
    SortedMap<K: Key, V: Value>, SortedMapState<K, V>,
    SortedMapWriter, SortedMapReader, SortedMapView, SortedMapTransaction,
    MapChange<K, V, SortedMapView<K, V>>, "the sorted map"
);

/// Generates the methods that both kinds of map share.
macro_rules! map {
    ($Writer:ident, $Reader:ident, $View:ident, $State:ident) => {
        impl<K: Key, V: Value> $Reader<K, V> {
            /// Returns a clone of the value at a key, from this node's replica.
            ///
            /// The read never waits, and sees this node's own completed writes. It can miss a
            /// recent write from another node unless you [`refresh`](super::Store::refresh) first.
            ///
            /// # Panics
            ///
            /// Like every direct read, this panics until the store is [loaded](crate::groups::When::loaded).
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(limits: mosaik::collections::MapReader<u32, u64>) -> anyhow::Result<()> {
            /// limits.when().online().await;
            /// let limit = limits.get(&7).unwrap_or(0);
            /// # Ok(()) }
            /// ```
            #[track_caller]
            pub fn get(&self, key: &K) -> Option<V> {
                self.0
                    .look(|map| map.get(key).map(|value| value.value().clone()))
            }

            /// Whether the map contains the key.
            #[track_caller]
            pub fn contains_key(&self, key: &K) -> bool {
                self.0.look(|map| map.contains_key(key))
            }

            /// Returns when a key [expires](MapWriter::insert_for), by the group's clock. Returns
            /// `None` if the key is absent or never expires.
            #[track_caller]
            pub fn expires_at(&self, key: &K) -> Option<SystemTime> {
                self.0.look(|map| map.end_of(key)).and_then(moment)
            }

            /// Number of keys.
            #[track_caller]
            pub fn len(&self) -> usize {
                self.0.look(|map| map.len())
            }

            /// Whether there are no keys.
            #[track_caller]
            pub fn is_empty(&self) -> bool {
                self.len() == 0
            }

            /// Returns clones of all entries, in the map's own order. Use [`view`](Self::view) to
            /// borrow the entries or to get another order.
            #[track_caller]
            pub fn iter(&self) -> std::vec::IntoIter<(K, V)> {
                self.collect(|(key, value)| (key.clone(), value.clone()))
            }

            /// Returns clones of all keys, in the map's own order.
            #[track_caller]
            pub fn keys(&self) -> std::vec::IntoIter<K> {
                self.collect(|(key, _)| key.clone())
            }

            /// Returns clones of all values, in the order of [`keys`](Self::keys).
            #[track_caller]
            pub fn values(&self) -> std::vec::IntoIter<V> {
                self.collect(|(_, value)| value.clone())
            }

            #[track_caller]
            fn collect<T>(&self, item: impl Fn((&K, &V)) -> T) -> std::vec::IntoIter<T> {
                let items: Vec<T> = self.view().iter().map(item).collect();
                items.into_iter()
            }
        }

        impl<K: Key, V: Value> $Writer<K, V> {
            /// Sets a key to `new` if its value equals `current`, where `None` means an absent key.
            ///
            /// `Ok(Ok(previous))` means that the exchange is committed, and `Ok(Err(actual))` that
            /// the value differed and nothing was written. To compute the new value from the old
            /// one, prefer [`update`](Self::update), which retries for you.
            ///
            /// Values are compared with `PartialEq`, so an expected `NaN` never matches.
            ///
            /// # Errors
            ///
            /// Same as [`insert`](Self::insert). After a timeout, the
            /// [outcome](crate::groups::Pending::outcome) has the type of the inner `Result`. If
            /// the exchange needs a retry, the outcome is [`GroupError::Contended`] and nothing was
            /// written.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(owners: mosaik::collections::MapWriter<u64, String>) -> anyhow::Result<()> {
            /// match owners.compare_exchange(17, None, Some("alice".into())).await? {
            ///     Ok(_) => println!("claimed"),
            ///     Err(owner) => println!("already claimed by {owner:?}"),
            /// }
            /// # Ok(()) }
            /// ```
            #[doc(alias("cas", "compare_and_swap"))]
            pub fn compare_exchange(
                &self,
                key: K,
                current: Option<V>,
                new: Option<V>,
            ) -> impl Future<Output = Result<Result<Option<V>, Option<V>>, GroupError>> + Send + use<K, V>
            where
                V: PartialEq,
            {
                let this = self.clone();
                async move {
                    this.load().await?;
                    let guess = |map: &_, origin| {
                        exchange::guess(MapState::get(map, &key), origin, current.as_ref())
                    };
                    let guess = this.0.0.read_with_origin(guess);
                    let exchange = |guess| this.exchange(&key, guess, &new);
                    this.0.0.exchange_value(guess, current, exchange).await
                }
            }

            /// Replaces a key's value with the result of `update` and returns the new value. `None`
            /// means an absent key.
            ///
            /// If another writer changes the value first, `update` is called again. The number of
            /// retries is unlimited. After a conflict, this node's updates of the key take turns.
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on
            /// this node see it.
            ///
            /// # Errors
            ///
            /// Fails as [`insert`](Self::insert) does. After a timeout, the
            /// [outcome](crate::groups::Pending::outcome) is the new value, or
            /// [`GroupError::Contended`] if another writer came first and nothing was written.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(volumes: mosaik::collections::MapWriter<String, u64>) -> anyhow::Result<()> {
            /// volumes.update("ETH".into(), |volume| Some(volume.unwrap_or(&0) + 5)).await?;
            /// # Ok(()) }
            /// ```
            pub fn update<F>(
                &self,
                key: K,
                update: F,
            ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<K, V, F>
            where
                F: FnMut(Option<&V>) -> Option<V> + Send,
            {
                let this = self.clone();
                async move {
                    this.load().await?;
                    let footprint = this.writes().footprint(&key);
                    let find = |map: &$State<K, V>| map.get(&key).cloned();
                    let exchange = |seen, new: &_| this.exchange(&key, seen, new);
                    this.0.0.update_value(footprint, find, update, exchange).await
                }
            }
        }

        impl<K: Key, V: Value> $View<K, V> {
            /// The value at a key.
            pub fn get(&self, key: &K) -> Option<&V> {
                self.0.get(key).map(Stamped::value)
            }

            /// Whether the map contains the key.
            pub fn contains_key(&self, key: &K) -> bool {
                self.0.contains_key(key)
            }

            /// Returns when a key [expires](MapWriter::insert_for), by the group's clock. Returns
            /// `None` if the key is absent or never expires.
            pub fn expires_at(&self, key: &K) -> Option<SystemTime> {
                self.0.end_of(key).and_then(moment)
            }

            /// Number of keys.
            pub fn len(&self) -> usize {
                self.0.len()
            }

            /// Whether there are no keys.
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }

            /// All entries, in the map's own order.
            pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
                self.0.iter().map(|(key, value)| (key, value.value()))
            }

            /// All keys, in the map's own order.
            pub fn keys(&self) -> impl Iterator<Item = &K> {
                self.iter().map(|(key, _)| key)
            }

            /// All values, in the order of [`keys`](Self::keys).
            pub fn values(&self) -> impl Iterator<Item = &V> {
                self.iter().map(|(_, value)| value)
            }

            /// All entries, by ascending key.
            pub fn ascending(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
                self.0.ascending().map(|(key, value)| (key, value.value()))
            }
        }

        impl<K: Key + fmt::Debug, V: Value + fmt::Debug> fmt::Debug for $View<K, V> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_map().entries(self.ascending()).finish()
            }
        }
    };
}

map!(MapWriter, MapReader, MapView, MapState);
map!(
    SortedMapWriter,
    SortedMapReader,
    SortedMapView,
    SortedMapState
);

/// Generates the writes that a writer and a client share.
macro_rules! writes {
    ($Handle:ty) => {
        impl<K: Key, V: Value> $Handle {
            /// Inserts a value and returns the key's previous value.
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on
            /// this node see it.
            ///
            /// # Errors
            ///
            /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry.
            /// After [`GroupError::Timeout`], the write may still commit, so await its
            /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
            /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(prices: mosaik::collections::MapWriter<String, u64>) -> anyhow::Result<()> {
            /// use mosaik::GroupError;
            ///
            /// let previous = match prices.insert("ETH".into(), 4_200).await {
            ///     Err(GroupError::Timeout(pending)) => pending.outcome().await?,
            ///     result => result?,
            /// };
            /// # Ok(()) }
            /// ```
            #[doc(alias = "put")]
            pub fn insert(
                &self,
                key: K,
                value: V,
            ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<K, V> {
                self.old(&MapWrite::Insert(key, value))
            }

            /// Inserts a value with a time to live and returns the key's previous value.
            ///
            /// The entry lives for `time` by the group's clock. From then on, reads no longer show
            /// it, even on a node that is cut off. To keep a key for as long as a process lives, use
            /// [`insert_with`](Self::insert_with) instead, because a deadline also passes during an outage.
            ///
            /// The store's next command removes the entry, and feeds report it then. If no command
            /// arrives, the leader sends one. One command removes at most 4,096 expired keys.
            /// Overwriting the key discards its time to live: the new value has its own, or never expires.
            ///
            /// The group's clock starts at wall-clock time and advances with the monotonic clocks
            /// of the leaders. The clock ignores wall-clock jumps of more than 10 s, and keeps
            /// running while there is no quorum.
            ///
            /// Time also passes while all nodes are down, because they catch up with their wall clocks when
            /// they start. So keys can expire early if most of the voters' clocks are set forward, and a node
            /// that has started with such a clock becomes the leader.
            ///
            /// An expiring key needs extra memory, for its deadline and another copy of the key.
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on
            /// this node see it.
            ///
            /// # Errors
            ///
            /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry.
            /// After [`GroupError::Timeout`], the write may still commit, so await its
            /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
            /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(quotes: mosaik::collections::MapWriter<String, u64>) -> anyhow::Result<()> {
            /// use std::time::Duration;
            ///
            /// quotes.insert_for("ETH".into(), 4_200, Duration::from_secs(30)).await?;
            /// # Ok(()) }
            /// ```
            #[doc(alias = "ttl")]
            pub fn insert_for(
                &self,
                key: K,
                value: V,
                time: Duration,
            ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<K, V> {
                self.old(&MapWrite::InsertFor(key, value, millis(time)))
            }

            /// Inserts a value that is removed when `lease` ends. Returns whether the key is new.
            ///
            /// A later write of the key detaches it from the lease, whoever makes that write. To leave another
            /// node's entry alone, use [`claim`](Self::claim).
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on this node see it.
            ///
            /// # Errors
            ///
            /// Returns [`GroupError::LeaseEnded`] if the lease is over, and [`GroupError::LeaseFull`] if it covers 4,096 other
            /// keys. Nothing was written then. Otherwise fails as [`insert`](Self::insert) does.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(nodes: mosaik::collections::MapWriter<String, String>) -> anyhow::Result<()> {
            /// let lease = nodes.lease(std::time::Duration::from_secs(5)).await?;
            /// nodes.insert_with(&lease, "pricer-1".into(), "10.0.0.7:9000".into()).await?;
            /// # Ok(()) }
            /// ```
            pub fn insert_with(
                &self,
                lease: &Lease,
                key: K,
                value: V,
            ) -> BoxFuture<'static, Result<bool, GroupError>> {
                self.writes()
                    .insert_leased(lease, &MapWrite::Insert(key, value), false)
            }

            /// Like [`insert_with`](Self::insert_with), but only if the key is absent.
            ///
            /// `Ok(true)` means that the store has committed the key under your lease. `Ok(false)` means that the
            /// key is present, even if under the same lease, and that nothing was written.
            ///
            /// # Errors
            ///
            /// Returns [`GroupError::LeaseEnded`] if the lease is over, and [`GroupError::LeaseFull`] if it covers 4,096 other
            /// keys. Nothing was written then. Otherwise fails as [`insert`](Self::insert) does.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(owners: mosaik::collections::MapWriter<u32, String>) -> anyhow::Result<()> {
            /// let lease = owners.lease(std::time::Duration::from_secs(5)).await?;
            /// if owners.claim(&lease, 7, "pricer-1".into()).await? {
            ///     println!("shard 7 is ours until the lease is at risk");
            /// }
            /// # Ok(()) }
            /// ```
            pub fn claim(
                &self,
                lease: &Lease,
                key: K,
                value: V,
            ) -> BoxFuture<'static, Result<bool, GroupError>> {
                self.writes()
                    .insert_leased(lease, &MapWrite::Insert(key, value), true)
            }

            /// Removes a key and returns its value. If several nodes remove the same entry, only
            /// one of them gets the value.
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on
            /// this node see it.
            ///
            /// # Errors
            ///
            /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry.
            /// After [`GroupError::Timeout`], the write may still commit, so await its
            /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
            /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(orders: mosaik::collections::MapWriter<u64, String>) -> anyhow::Result<()> {
            /// if let Some(order) = orders.remove(17).await? {
            ///     println!("cancelled {order}");
            /// }
            /// # Ok(()) }
            /// ```
            pub fn remove(
                &self,
                key: K,
            ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<K, V> {
                self.old(&MapWrite::Remove(key))
            }

            /// Inserts entries atomically. Returns the number of new keys.
            ///
            /// The entries travel as one write, so prefer this to awaiting `insert` in a loop. `Ok`
            /// means that a majority of the voters has stored the write, and that reads on this
            /// node see it.
            ///
            /// # Errors
            ///
            /// Same as [`insert`](Self::insert). Returns [`GroupError::TooLarge`] if an item
            /// exceeds 4 MiB or the whole write exceeds 16 MiB.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most
            /// once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(prices: mosaik::collections::MapWriter<String, u64>) -> anyhow::Result<()> {
            /// prices.extend([("ETH".into(), 4_200), ("SOL".into(), 150)]).await?;
            /// # Ok(()) }
            /// ```
            pub fn extend<I: IntoIterator<Item = (K, V)>>(
                &self,
                entries: I,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&MapWrite::Extend(entries.into_iter().collect()))
                    .boxed()
            }

            /// Removes keys atomically. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`extend`](Self::extend).
            pub fn remove_many<I: IntoIterator<Item = K>>(
                &self,
                keys: I,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&MapWrite::RemoveMany(keys.into_iter().collect()))
                    .boxed()
            }

            /// Removes the keys in a range. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn remove_range<B: RangeBounds<K>>(
                &self,
                range: B,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&MapWrite::RemoveRange(span(&range))).boxed()
            }

            /// Removes the keys outside a range. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn retain_range<B: RangeBounds<K>>(
                &self,
                range: B,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&MapWrite::RetainRange(span(&range))).boxed()
            }

            /// Removes all keys. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn clear(
                &self,
            ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<K, V> {
                self.count(&MapWrite::Clear)
            }

            fn exchange(
                &self,
                key: &K,
                current: Option<Mark>,
                new: &Option<V>,
            ) -> impl Future<Output = Result<Exchanged<V>, GroupError>> + Send + use<K, V> {
                let key = key.clone();
                let new = new.clone();
                let write = MapWrite::CompareExchange { key, current, new };
                self.writes().send(&write, |answer| match answer {
                    MapWrote::Exchanged(exchanged) => Some(exchanged),
                    _ => None,
                })
            }

            fn old(
                &self,
                write: &MapWrite<K, V>,
            ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<K, V> {
                self.writes().send(write, |answer| match answer {
                    MapWrote::Old(old) => Some(old),
                    _ => None,
                })
            }

            fn count(
                &self,
                write: &MapWrite<K, V>,
            ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<K, V> {
                self.writes().send(write, |answer| match answer {
                    MapWrote::Count(count) => Some(count),
                    _ => None,
                })
            }
        }
    };
}

writes!(MapWriter<K, V>);
writes!(SortedMapWriter<K, V>);
writes!(CollectionClient<Map<K, V>>);
writes!(CollectionClient<SortedMap<K, V>>);

impl<K: Key, V: Value> SortedMapReader<K, V> {
    /// Returns a clone of the entry with the smallest key.
    #[track_caller]
    pub fn first(&self) -> Option<(K, V)> {
        self.0.look(|map| map.first().map(cloned))
    }

    /// Returns a clone of the entry with the greatest key.
    #[track_caller]
    pub fn last(&self) -> Option<(K, V)> {
        self.0.look(|map| map.last().map(cloned))
    }

    /// Iterates over clones of the entries in a key range, in ascending order.
    ///
    /// The iterator shows the map as it is now, and clones a value only when it gets there. So
    /// `range(key..).next()` takes O(log n). Use [`view`](Self::view) to borrow the entries.
    #[track_caller]
    pub fn range(&self, range: impl RangeBounds<K>) -> SortedMapRange<K, V> {
        SortedMapRange::new(self.view().0, span(&range))
    }
}

impl<K: Key, V: Value> SortedMapView<K, V> {
    /// Iterates over the entries in a key range, in ascending order.
    pub fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let (start, end) = span(&range);
        self.0
            .range((start.as_ref(), end.as_ref()))
            .map(|(key, value)| (key, value.value()))
    }

    /// The entry with the smallest key.
    pub fn first(&self) -> Option<(&K, &V)> {
        self.0.first().map(|(key, value)| (key, value.value()))
    }

    /// The entry with the greatest key.
    pub fn last(&self) -> Option<(&K, &V)> {
        self.0.last().map(|(key, value)| (key, value.value()))
    }
}

fn cloned<K: Clone, V: Clone>((key, value): (&K, &Stamped<V>)) -> (K, V) {
    (key.clone(), value.value().clone())
}

/// Converts a time on the group's clock. Returns `None` on overflow.
pub(super) fn moment(millis: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(millis))
}

/// Converts a range to its wire form.
pub(super) fn span<K: Clone>(range: &impl RangeBounds<K>) -> Span<K> {
    let owned = |bound: Bound<&K>| bound.cloned();
    (owned(range.start_bound()), owned(range.end_bound()))
}
