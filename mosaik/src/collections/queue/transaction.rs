//! A priority queue in a transaction.

use std::{cell::RefCell, ops::RangeBounds};

use super::state::{QueueRead, QueueState, QueueWrite, QueueWrote, Queued, ReadCursors};
use crate::collections::{End, Key, Limit, Value, map::span, transaction::Draft};

/// A [`PriorityQueue`](crate::collections::PriorityQueue) in a transaction. See the [module
/// documentation](crate::collections::transaction) for what counts as read.
///
/// If the queue has a limit, a write may evict any item. Every read after a write then counts as a
/// read of the whole queue.
///
/// If the queue has no limit, reads of ends and keys after [`clear`](Self::clear) do not depend on
/// the earlier contents.
pub struct PriorityQueueTransaction<P, K, V> {
    pub(in crate::collections) draft: Draft<QueueState<P, K, V>, QueueRead<K>>,
    /// Whether the queue had a limit at any point in the transaction.
    was_limited: bool,
    /// Whether the transaction has cleared the queue.
    is_cleared: bool,
    reached: RefCell<ReadCursors<P, K, V>>,
}

impl<P: Key, K: Key, V: Value> PriorityQueueTransaction<P, K, V> {
    pub(in crate::collections) fn new(draft: Draft<QueueState<P, K, V>, QueueRead<K>>) -> Self {
        Self {
            was_limited: draft.now().limit().is_some(),
            is_cleared: false,
            reached: RefCell::default(),
            draft,
        }
    }

    /// Returns clones of the priority and the value of the item with this key. Reads the key.
    pub fn get(&self, key: &K) -> Option<(P, V)> {
        let item = self.read(key)?;
        Some((item.priority.clone(), item.value.value().clone()))
    }

    /// Whether there is an item with this key. Reads the key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.read(key).is_some()
    }

    /// Returns a clone of the first item with the lowest priority. Reads that item.
    pub fn peek_min(&self) -> Option<(P, K, V)> {
        self.read_end(End::Min).map(cloned)
    }

    /// Returns a clone of the first item with the highest priority. Reads that item.
    pub fn peek_max(&self) -> Option<(P, K, V)> {
        self.read_end(End::Max).map(cloned)
    }

    /// Number of items. Reads the whole queue.
    pub fn len(&self) -> usize {
        self.whole().len()
    }

    /// Whether there are no items. Reads the whole queue.
    pub fn is_empty(&self) -> bool {
        self.whole().is_empty()
    }

    /// Returns the length limit, if any. Reads the limit.
    pub fn limit(&self) -> Option<Limit> {
        self.draft.track_read(|now, base, read| {
            base.read_limit(read);
            now.limit()
        })
    }

    /// Returns clones of all items in the order in which [`pop_min`](Self::pop_min) takes them.
    /// Reads the whole queue.
    pub fn ascending(&self) -> impl ExactSizeIterator<Item = (P, K, V)> + use<'_, P, K, V> {
        self.whole().ascending().map(cloned)
    }

    /// Returns clones of all items in the order in which [`pop_max`](Self::pop_max) takes them.
    /// Reads the whole queue.
    pub fn descending(&self) -> impl Iterator<Item = (P, K, V)> + use<'_, P, K, V> {
        self.whole().descending().map(cloned)
    }

    fn whole(&self) -> &QueueState<P, K, V> {
        self.draft.track_read(|now, base, read| {
            base.read_whole(read);
            now
        })
    }

    /// Records that a read after a write depends on the limit and on any evictions.
    fn record_limit(&self, base: &QueueState<P, K, V>, read: &mut QueueRead<K>) {
        if self.draft.has_written() {
            base.read_limit(read);
            if self.was_limited {
                base.read_whole(read);
            }
        }
    }

    fn read(&self, key: &K) -> Option<&Queued<P, K, V>> {
        self.draft.track_read(|now, base, read| {
            self.record_limit(base, read);
            let item = now.get(key);
            let is_own = item.is_some_and(|item| self.draft.is_own(item.stamp()));
            if !is_own && !self.is_cleared {
                base.read_key(key, read);
            }
            item
        })
    }

    fn read_end(&self, end: End) -> Option<&Queued<P, K, V>> {
        self.draft.track_read(|now, base, read| {
            self.record_limit(base, read);
            let is_there = |item: &Queued<P, K, V>| {
                now.get(&item.key).map(Queued::stamp) == Some(item.stamp())
            };
            if !self.is_cleared {
                base.read_end(end, &mut self.reached.borrow_mut(), is_there, read);
            }
            now.peek(end)
        })
    }

    /// Inserts an item, replacing any item with the same key. Reads nothing.
    pub fn insert(&mut self, priority: P, key: K, value: V) {
        self.draft.write(QueueWrite::Insert(priority, key, value));
    }

    /// Inserts items. Reads nothing.
    pub fn extend(&mut self, items: impl IntoIterator<Item = (P, K, V)>) {
        let items = items.into_iter().collect();
        self.draft.write(QueueWrite::Extend(items));
    }

    /// Sets the priority of the item with this key. If the item exists, returns the old priority.
    /// Reads the key.
    pub fn update_priority(&mut self, key: &K, priority: P) -> Option<P> {
        let before = self.read(key)?.priority.clone();
        let write = QueueWrite::UpdatePriority(key.clone(), priority);
        self.draft.write(write);
        Some(before)
    }

    /// Sets the value of the item with this key. If the item exists, returns the old value. Reads
    /// the key.
    pub fn update_value(&mut self, key: &K, value: V) -> Option<V> {
        let before = self.read(key)?.value.value().clone();
        let write = QueueWrite::UpdateValue(key.clone(), value);
        self.draft.write(write);
        Some(before)
    }

    /// Removes the item with this key. Returns its priority and its value. Reads the key.
    pub fn remove(&mut self, key: &K) -> Option<(P, V)> {
        let item = self.get(key)?;
        self.draft.write(QueueWrite::Remove(key.clone()));
        Some(item)
    }

    /// Removes and returns the first item with the lowest priority. Reads that item.
    pub fn pop_min(&mut self) -> Option<(P, K, V)> {
        self.pop(End::Min)
    }

    /// Removes and returns the first item with the highest priority. Reads that item.
    pub fn pop_max(&mut self) -> Option<(P, K, V)> {
        self.pop(End::Max)
    }

    fn pop(&mut self, end: End) -> Option<(P, K, V)> {
        self.read_end(end)?;
        match self.draft.write(QueueWrite::Pop(end)) {
            QueueWrote::Popped(popped) => {
                popped.map(|(priority, key, value)| (priority, key, value.value().clone()))
            }
            _ => None,
        }
    }

    /// Removes the items whose priorities are in a range. Reads nothing.
    pub fn remove_range(&mut self, range: impl RangeBounds<P>) {
        self.draft.write(QueueWrite::RemoveRange(span(&range)));
    }

    /// Removes all items. The limit is unchanged. Reads nothing.
    pub fn clear(&mut self) {
        self.draft.write(QueueWrite::Clear);
        self.is_cleared = true;
    }

    /// Sets or removes the length limit. Reads nothing.
    pub fn set_limit(&mut self, limit: Option<Limit>) {
        self.was_limited |= limit.is_some();
        self.draft.write(QueueWrite::SetLimit(limit));
    }
}

fn cloned<P: Clone, K: Clone, V: Clone>(item: &Queued<P, K, V>) -> (P, K, V) {
    let value = item.value.value().clone();
    (item.priority.clone(), item.key.clone(), value)
}
