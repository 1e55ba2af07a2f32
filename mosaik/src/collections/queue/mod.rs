//! The replicated priority queue.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{fmt, marker::PhantomData, ops::RangeBounds, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    Builder, Key, Value,
    handle::{Handle, collection},
    map::span,
};
use crate::groups::GroupError;
use state::{End, Limit, QueueChange, QueueState, QueueWrite, QueueWrote, Queued};
use transaction::PriorityQueueTransaction;

/// A replicated double-ended priority queue, similar to
/// [`BinaryHeap`](std::collections::BinaryHeap). Each item has a priority, a key and a value, and
/// can be looked up or updated by key.
///
/// Items of equal priority are popped in arrival order at both ends, as in an order book. If an
/// item's priority changes, the item goes last among the items with the new priority. If only its
/// value changes, the item keeps its position.
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Writes are
/// commands of the store's group. A write is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns. Each item is therefore popped by only one
/// caller.
///
/// | method | local cost | on the wire |
/// |---|---|---|
/// | `get`, `contains_key` | O(1) | nothing |
/// | `peek_min`, `peek_max` | O(log n) | nothing |
/// | `len`, `is_empty`, `view` | O(1) | nothing |
/// | `insert`, `update_priority`, `update_value`, `remove` | O(log n) | the key and the new data |
/// | `pop_min`, `pop_max` | O(log n) | the popped item |
/// | `extend`, `remove_range` | O(items × log n) | the items, or two priorities |
///
/// # Example
/// ```no_run
/// use mosaik::collections::PriorityQueue;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let bids = PriorityQueue::<u64, String, u32>::writer(&network, "bids");
/// bids.when().online().await;
/// bids.extend([(99, "a".into(), 10), (101, "b".into(), 5), (101, "c".into(), 7)]).await?;
/// assert_eq!(bids.pop_max().await?, Some((101, "b".into(), 5)));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct PriorityQueue<P, K, V>(PhantomData<(P, K, V)>);

/// A handle that reads and writes a [`PriorityQueue`]. Dereferences to [`PriorityQueueReader`].
/// Clones refer to the same queue.
pub struct PriorityQueueWriter<P, K, V>(PriorityQueueReader<P, K, V>);

/// A handle that reads a [`PriorityQueue`]. Clones refer to the same queue.
pub struct PriorityQueueReader<P, K, V>(Handle<QueueState<P, K, V>, QueueChange<P, K, V>>);

/// A snapshot of a [`PriorityQueue`], unaffected by later writes. Cloning is cheap.
pub struct PriorityQueueView<P, K, V>(Arc<QueueState<P, K, V>>);

/// The result of inserting an item into a [`PriorityQueue`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inserted<P, K, V> {
    /// The priority and value of the previous item with the same key.
    pub replaced: Option<(P, V)>,
    /// The item that was evicted to stay within the queue's limit. This can be the new item itself.
    pub evicted: Option<(P, K, V)>,
}

/// A change to a [`PriorityQueue`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum PriorityQueueChange<P, K, V, W = PriorityQueueView<P, K, V>> {
    /// The whole queue, which replaces any earlier state. A feed starts with this change unless it
    /// resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(W),
    /// An item with a new key was inserted, last among the items of its priority.
    Inserted {
        /// The item's priority.
        priority: P,
        /// The item's key.
        key: K,
        /// The item's value.
        value: V,
    },
    /// An item's value, priority or both were updated. If the priority changed, the item is now
    /// last among the items of that priority.
    Updated {
        /// The item's key.
        key: K,
        /// The previous priority and value.
        old: (P, V),
        /// The new priority and value.
        new: (P, V),
    },
    /// An item was removed.
    Removed {
        /// The item's priority.
        priority: P,
        /// The item's key.
        key: K,
        /// The item's value.
        value: V,
    },
    /// An item was evicted to stay within the limit.
    Evicted {
        /// The item's priority.
        priority: P,
        /// The item's key.
        key: K,
        /// The item's value.
        value: V,
    },
    /// All items were removed.
    Cleared,
    /// The limit was set or removed.
    Limited(Option<Limit>),
}

impl<P: Clone, K: Clone, V: Clone, W> PriorityQueueChange<P, K, V, W> {
    fn reset(view: W) -> Self {
        Self::Reset(view)
    }

    fn of(change: QueueChange<P, K, V>) -> Self {
        match change {
            QueueChange::Inserted(item) => {
                let (priority, key, value) = cloned(&item);
                Self::Inserted {
                    priority,
                    key,
                    value,
                }
            }
            QueueChange::Updated { old, new } => {
                let (before, key, old) = cloned(&old);
                let (priority, _, new) = cloned(&new);
                Self::Updated {
                    key,
                    old: (before, old),
                    new: (priority, new),
                }
            }
            QueueChange::Removed(item) => {
                let (priority, key, value) = cloned(&item);
                Self::Removed {
                    priority,
                    key,
                    value,
                }
            }
            QueueChange::Evicted(item) => {
                let (priority, key, value) = cloned(&item);
                Self::Evicted {
                    priority,
                    key,
                    value,
                }
            }
            QueueChange::Cleared => Self::Cleared,
            QueueChange::Limited(limit) => Self::Limited(limit),
        }
    }
}

collection!(
    PriorityQueue<P: Key, K: Key, V: Value>, QueueState<P, K, V>,
    PriorityQueueWriter, PriorityQueueReader, PriorityQueueView, PriorityQueueTransaction,
    PriorityQueueChange<P, K, V>, "the queue"
);

impl<P: Key, K: Key, V: Value> PriorityQueueReader<P, K, V> {
    /// Returns clones of the priority and the value of the item with this key.
    #[track_caller]
    pub fn get(&self, key: &K) -> Option<(P, V)> {
        self.0.look(|queue| {
            let item = queue.get(key)?;
            Some((item.priority.clone(), item.value.value().clone()))
        })
    }

    /// Whether there is an item with this key.
    #[track_caller]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.look(|queue| queue.get(key).is_some())
    }

    /// Returns a clone of the first item with the lowest priority.
    #[track_caller]
    pub fn peek_min(&self) -> Option<(P, K, V)> {
        self.0.look(|queue| queue.peek(End::Min).map(cloned))
    }

    /// Returns a clone of the first item with the highest priority.
    #[track_caller]
    pub fn peek_max(&self) -> Option<(P, K, V)> {
        self.0.look(|queue| queue.peek(End::Max).map(cloned))
    }

    /// Returns clones of all items in the order in which [`pop_min`](PriorityQueueWriter::pop_min)
    /// takes them. Use [`view`](Self::view) to borrow them instead.
    #[track_caller]
    pub fn ascending(&self) -> std::vec::IntoIter<(P, K, V)> {
        let items: Vec<_> = self.0.view().ascending().map(cloned).collect();
        items.into_iter()
    }

    /// Returns clones of all items in the order in which [`pop_max`](PriorityQueueWriter::pop_max)
    /// takes them.
    #[track_caller]
    pub fn descending(&self) -> std::vec::IntoIter<(P, K, V)> {
        let items: Vec<_> = self.0.view().descending().map(cloned).collect();
        items.into_iter()
    }

    /// Number of items.
    #[track_caller]
    pub fn len(&self) -> usize {
        self.0.look(QueueState::len)
    }

    /// Whether there are no items.
    #[track_caller]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the queue's length limit and eviction policy, if any.
    #[track_caller]
    pub fn limit(&self) -> Option<Limit> {
        self.0.look(QueueState::limit)
    }
}

impl<P: Key, K: Key, V: Value> PriorityQueueWriter<P, K, V> {
    /// Inserts an item, replacing any item with the same key.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it. If the queue has a [limit](Self::set_limit), check [`Inserted::evicted`], which can be
    /// the new item itself.
    /// No change feed shows an item that is evicted by its own insertion. Replacing the item of an
    /// existing key doesn't grow the queue, so it succeeds with any priority.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
    /// [`GroupError::Timeout`], the write may still commit, so await its
    /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
    /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bids: mosaik::collections::PriorityQueueWriter<u64, String, u32>) -> anyhow::Result<()> {
    /// // The price is the priority, the order's id is the key, and its size is the value.
    /// bids.insert(4_200, "order-17".into(), 5).await?;
    /// # Ok(()) }
    /// ```
    pub fn insert(
        &self,
        priority: P,
        key: K,
        value: V,
    ) -> impl Future<Output = Result<Inserted<P, K, V>, GroupError>> + Send + use<P, K, V> {
        let write = QueueWrite::Insert(priority, key, value);
        self.writes().send(&write, |answer| match answer {
            QueueWrote::Inserted { replaced, evicted } => Some(Inserted { replaced, evicted }),
            _ => None,
        })
    }

    /// Inserts items atomically. Returns the number of new keys that the queue admitted.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert). Returns [`GroupError::TooLarge`] if an item exceeds 4 MiB
    /// or the whole write exceeds 16 MiB.
    pub fn extend<I: IntoIterator<Item = (P, K, V)>>(
        &self,
        items: I,
    ) -> BoxFuture<'static, Result<u64, GroupError>> {
        let write = QueueWrite::Extend(items.into_iter().collect());
        self.writes()
            .send(&write, |answer| match answer {
                QueueWrote::Extended { inserted, .. } => Some(inserted),
                _ => None,
            })
            .boxed()
    }

    /// Sets the priority of the item with this key. If the item exists, returns the old priority.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn update_priority(
        &self,
        key: K,
        priority: P,
    ) -> impl Future<Output = Result<Option<P>, GroupError>> + Send + use<P, K, V> {
        let write = QueueWrite::UpdatePriority(key, priority);
        self.writes().send(&write, |answer| match answer {
            QueueWrote::Priority(before) => Some(before),
            _ => None,
        })
    }

    /// Sets the value of the item with this key. If the item exists, returns the old value.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn update_value(
        &self,
        key: K,
        value: V,
    ) -> impl Future<Output = Result<Option<V>, GroupError>> + Send + use<P, K, V> {
        let write = QueueWrite::UpdateValue(key, value);
        self.writes().send(&write, |answer| match answer {
            QueueWrote::Value(before) => Some(before),
            _ => None,
        })
    }

    /// Removes the item with this key. Returns its priority and its value.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn remove(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Option<(P, V)>, GroupError>> + Send + use<P, K, V> {
        let write = QueueWrite::Remove(key);
        self.writes().send(&write, |answer| match answer {
            QueueWrote::Removed(removed) => Some(removed),
            _ => None,
        })
    }

    /// Removes and returns the first item with the lowest priority, or `None` if the queue is
    /// empty.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
    /// [`GroupError::Timeout`], the write may still commit, so await its
    /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
    /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. If you drop the future, the item may still be removed, and
    /// then nobody receives it. For jobs that must not be lost, use a
    /// [durable queue](crate::topics).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(asks: mosaik::collections::PriorityQueueWriter<u64, String, u32>) -> anyhow::Result<()> {
    /// if let Some((price, id, size)) = asks.pop_min().await? {
    ///     println!("{id} sells {size} at {price}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn pop_min(
        &self,
    ) -> impl Future<Output = Result<Option<(P, K, V)>, GroupError>> + Send + use<P, K, V> {
        self.pop(End::Min)
    }

    /// Removes and returns the first item with the highest priority, or `None` if the queue is
    /// empty.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
    /// [`GroupError::Timeout`], the write may still commit, so await its
    /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
    /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. If you drop the future, the item may still be removed, and
    /// then nobody receives it. For jobs that must not be lost, use a
    /// [durable queue](crate::topics).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bids: mosaik::collections::PriorityQueueWriter<u64, String, u32>) -> anyhow::Result<()> {
    /// if let Some((price, id, size)) = bids.pop_max().await? {
    ///     println!("{id} buys {size} at {price}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn pop_max(
        &self,
    ) -> impl Future<Output = Result<Option<(P, K, V)>, GroupError>> + Send + use<P, K, V> {
        self.pop(End::Max)
    }

    /// Removes the items whose priorities are in a range. Returns the number removed.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn remove_range<B: RangeBounds<P>>(
        &self,
        range: B,
    ) -> BoxFuture<'static, Result<u64, GroupError>> {
        self.count(&QueueWrite::RemoveRange(span(&range))).boxed()
    }

    /// Removes all items. Returns the number removed. The limit is unchanged.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn clear(&self) -> impl Future<Output = Result<u64, GroupError>> + Send + use<P, K, V> {
        self.count(&QueueWrite::Clear)
    }

    /// Sets or removes the length limit. Returns the number of evicted items.
    ///
    /// # Errors
    /// Same as [`insert`](Self::insert).
    pub fn set_limit(
        &self,
        limit: Option<Limit>,
    ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<P, K, V> {
        self.count(&QueueWrite::SetLimit(limit))
    }

    fn pop(
        &self,
        end: End,
    ) -> impl Future<Output = Result<Option<(P, K, V)>, GroupError>> + Send + use<P, K, V> {
        self.writes()
            .send(&QueueWrite::Pop(end), |answer| match answer {
                QueueWrote::Popped(popped) => Some(popped),
                _ => None,
            })
    }

    fn count(
        &self,
        write: &QueueWrite<P, K, V>,
    ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<P, K, V> {
        self.writes().send(write, |answer| match answer {
            QueueWrote::Count(count) => Some(count),
            _ => None,
        })
    }
}

impl<P: Key, K: Key, V: Value> PriorityQueueView<P, K, V> {
    /// The priority and the value of the item with this key.
    pub fn get(&self, key: &K) -> Option<(&P, &V)> {
        let item = self.0.get(key)?;
        Some((&item.priority, item.value.value()))
    }

    /// The first item with the lowest priority.
    pub fn peek_min(&self) -> Option<(&P, &K, &V)> {
        self.0.peek(End::Min).map(parts)
    }

    /// The first item with the highest priority.
    pub fn peek_max(&self) -> Option<(&P, &K, &V)> {
        self.0.peek(End::Max).map(parts)
    }

    /// Number of items.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All items in the order in which [`pop_min`](PriorityQueueWriter::pop_min) takes them.
    pub fn ascending(&self) -> impl ExactSizeIterator<Item = (&P, &K, &V)> {
        self.0.ascending().map(parts)
    }

    /// All items in the order in which [`pop_max`](PriorityQueueWriter::pop_max) takes them.
    pub fn descending(&self) -> impl Iterator<Item = (&P, &K, &V)> {
        self.0.descending().map(parts)
    }

    /// The items whose priorities are in a range, ascending.
    pub fn range(&self, range: impl RangeBounds<P>) -> impl Iterator<Item = (&P, &K, &V)> {
        let (start, end) = span(&range);
        let items: Vec<_> = self.0.range((start.as_ref(), end.as_ref())).collect();
        items.into_iter().map(parts)
    }
}

impl<P, K, V> fmt::Debug for PriorityQueueView<P, K, V>
where
    P: Key + fmt::Debug,
    K: Key + fmt::Debug,
    V: Value + fmt::Debug,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ascending()).finish()
    }
}

fn parts<P, K, V>(item: &Queued<P, K, V>) -> (&P, &K, &V) {
    (&item.priority, &item.key, item.value.value())
}

fn cloned<P: Clone, K: Clone, V: Clone>(item: &Queued<P, K, V>) -> (P, K, V) {
    let (priority, key, value) = parts(item);
    (priority.clone(), key.clone(), value.clone())
}
