//! The state machine of a priority queue.

use std::{
    fmt,
    hash::{Hash as _, Hasher},
    ops::Bound,
    sync::Arc,
};

use mosaik_base::{
    error_text::ErrorText,
    wire::{Rules, Window},
};
use serde::{Deserialize, Serialize};

use crate::collections::state::{
    Key, State, Value,
    changes::Edit,
    codec,
    journal::{JournaledHashTrie, JournaledSorted},
    pager::{PageError, Pager},
    probe_key, probe_span,
    read_set::Seen,
    rows::{self, Found, Row, Rows, Verb, Written},
    shared::Stamped,
    stamp::Stamp,
    table::{self, Span},
};

mod apply;
mod snapshot;

/// The replicated state of a double-ended priority queue, indexed by key.
///
/// Items of equal priority are popped in arrival order at both ends (price-time priority). An item
/// keeps its position while its priority is unchanged. If the priority changes, the item goes last
/// among the items with the new priority.
#[derive(Clone)]
pub struct QueueState<P, K, V> {
    by_key: JournaledHashTrie<K, Arc<Queued<P, K, V>>>,
    by_position: JournaledSorted<QueuePosition<P>, Arc<Queued<P, K, V>>>,
    limit: Option<Limit>,
    /// The version stamp of the last change.
    changed: Stamp,
}

/// An item of a queue.
#[derive(Debug)]
pub struct Queued<P, K, V> {
    pub(crate) key: K,
    pub(crate) priority: P,
    /// The stamp of the write that positioned the item. Among equal priorities, the lowest stamp is
    /// popped first.
    pub(crate) order: Stamp,
    pub(crate) value: Stamped<V>,
}

/// The sort key of an item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition<P> {
    priority: P,
    order: Stamp,
}

/// One of the ends of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum End {
    /// The end with the lowest priority.
    Min,
    /// The end with the highest priority.
    Max,
}

/// The maximum length of a queue and its eviction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// The maximum number of items.
    pub len: u64,
    /// The end at which items are evicted. Among equal priorities, the newest item is evicted
    /// first.
    pub evict: End,
}

/// A write command for a queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum QueueWrite<P, K, V> {
    /// Inserts an item, replacing any item with the same key. Returns [`QueueWrote::Inserted`].
    Insert(P, K, V),
    /// Inserts items in order. Returns [`QueueWrote::Extended`].
    Extend(Vec<(P, K, V)>),
    /// Sets the priority of the item with this key. Returns [`QueueWrote::Priority`].
    UpdatePriority(K, P),
    /// Sets the value of the item with this key. Returns [`QueueWrote::Value`].
    UpdateValue(K, V),
    /// Removes the item with this key. Returns [`QueueWrote::Removed`].
    Remove(K),
    /// Removes the first item at an end. Returns [`QueueWrote::Popped`].
    Pop(End),
    /// Removes the items whose priority is in a range. Returns the number removed.
    RemoveRange(Span<P>),
    /// Removes all items. Returns the number removed. The limit is unchanged.
    Clear,
    /// Sets or removes the limit. Returns the number of evicted items.
    SetLimit(Option<Limit>),
}

/// The result of a write to a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueWrote<P, K, T> {
    /// An item was inserted, or was rejected because of the limit.
    Inserted {
        /// The previous item with the same key.
        replaced: Option<(P, T)>,
        /// The evicted item, or the new item itself if it was rejected.
        evicted: Option<(P, K, T)>,
    },
    /// Several items were inserted.
    Extended {
        /// The number of admitted items with a new key.
        inserted: u64,
        /// The number of evicted items, including rejected items.
        evicted: u64,
    },
    /// The previous priority, if the item exists.
    Priority(Option<P>),
    /// The previous value, if the item exists.
    Value(Option<T>),
    /// The priority and value of the removed item, if any.
    Removed(Option<(P, T)>),
    /// The popped item, or `None` if the queue was empty.
    Popped(Option<(P, K, T)>),
    /// The number of items removed or evicted.
    Count(u64),
}

/// An applied change to a queue.
#[derive(Clone, Debug)]
pub enum QueueChange<P, K, V> {
    /// An item with a new key was inserted.
    Inserted(Arc<Queued<P, K, V>>),
    /// An item's priority, value or both were updated.
    Updated {
        /// The item before the update.
        old: Arc<Queued<P, K, V>>,
        /// The item after the update.
        new: Arc<Queued<P, K, V>>,
    },
    /// An item was removed.
    Removed(Arc<Queued<P, K, V>>),
    /// An item was evicted to stay within the limit.
    Evicted(Arc<Queued<P, K, V>>),
    /// All items were removed.
    Cleared,
    /// The limit was set or removed.
    Limited(Option<Limit>),
}

/// A transaction's read set for a queue. A read of the whole queue replaces all other reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>"))]
pub struct QueueRead<K> {
    keys: Seen<K>,
    /// The stamps of the items read from `End::Min`, in order. `None` records that no item was
    /// left.
    min: Vec<Option<Stamp>>,
    /// Like `min`, for `End::Max`.
    max: Vec<Option<Stamp>>,
    /// The limit, if it was read.
    limit: Option<Option<Limit>>,
}

/// The last item that a transaction has recorded as read at each end of a queue.
pub(crate) struct ReadCursors<P, K, V> {
    min: Option<Arc<Queued<P, K, V>>>,
    max: Option<Arc<Queued<P, K, V>>>,
}

impl<P, K, V> Queued<P, K, V> {
    /// The stamp of the last change to the item's position or value.
    pub(crate) fn stamp(&self) -> Stamp {
        self.order.max(self.value.stamp())
    }
}

impl<P: Key, K: Key, V: Value> Queued<P, K, V> {
    fn row(&self, rules: &Rules) -> Written {
        Row::new(Verb::Set, &self.key, &self.value, rules)?.with_priority(&self.priority, rules)
    }
}

impl<P: Key, K: Key, V: Value> QueueState<P, K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&Queued<P, K, V>> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// The item that is popped next at an end.
    pub(crate) fn peek(&self, end: End) -> Option<&Queued<P, K, V>> {
        self.first_at(end).map(Arc::as_ref)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn limit(&self) -> Option<Limit> {
        self.limit
    }

    /// All items, in `pop_min` order.
    pub(crate) fn ascending(&self) -> impl ExactSizeIterator<Item = &Queued<P, K, V>> {
        self.by_position.iter().map(|(_, item)| item.as_ref())
    }

    /// All items, in `pop_max` order.
    pub(crate) fn descending(&self) -> impl Iterator<Item = &Queued<P, K, V>> {
        let highest = self.by_position.get_max().map(|(place, _)| &place.priority);
        let next = |priority: &&P| self.next_lower(priority);
        let equals = |priority| self.range((Bound::Included(priority), Bound::Included(priority)));
        std::iter::successors(highest, next).flat_map(equals)
    }

    /// The items whose priority is in a range, in `pop_min` order.
    pub(crate) fn range(&self, span: Span<&P>) -> impl Iterator<Item = &Queued<P, K, V>> {
        self.places(span).map(|(_, item)| item.as_ref())
    }

    /// Returns the item with this key and records the read in the read set.
    pub(crate) fn read_key(&self, key: &K, read: &mut QueueRead<K>) -> Option<&Queued<P, K, V>> {
        let item = self.get(key);
        read.keys.key(key.clone(), item.map(Queued::stamp));
        item
    }

    /// Records reads of the items at one end, up to the first item that the transaction still sees.
    ///
    /// The scan resumes at the item that earlier reads have `reached`. The transaction never sees
    /// the items before that one again. Each item is therefore visited once, however many are
    /// popped.
    pub(crate) fn read_end(
        &self,
        end: End,
        reached: &mut ReadCursors<P, K, V>,
        is_there: impl Fn(&Queued<P, K, V>) -> bool,
        read: &mut QueueRead<K>,
    ) {
        let (seen, last) = match end {
            End::Min => (&mut read.min, &mut reached.min),
            End::Max => (&mut read.max, &mut reached.max),
        };
        let is_nothing_left = seen.last() == Some(&None);
        if is_nothing_left || read.keys.is_whole() {
            return;
        }
        while last.as_deref().is_none_or(|last| !is_there(last)) {
            *last = self.next_at(end, last.as_deref()).cloned();
            seen.push(last.as_deref().map(Queued::stamp));
            if last.is_none() {
                return;
            }
        }
    }

    /// Records a read of the limit.
    pub(crate) fn read_limit(&self, read: &mut QueueRead<K>) {
        if !read.keys.is_whole() {
            read.limit.get_or_insert(self.limit);
        }
    }

    /// Records a read of the whole queue or of its length.
    pub(crate) fn read_whole(&self, read: &mut QueueRead<K>) {
        if !read.keys.is_whole() {
            *read = QueueRead::default();
            read.keys.whole(self.changed);
        }
    }

    /// All items, in the order in which they are popped at `end`.
    fn items_from(&self, end: End) -> impl Iterator<Item = &Queued<P, K, V>> {
        let ascending = (end == End::Min).then(|| self.ascending());
        let descending = (end == End::Max).then(|| self.descending());
        let ascending = ascending.into_iter().flatten();
        ascending.chain(descending.into_iter().flatten())
    }

    fn places(
        &self,
        (start, end): Span<&P>,
    ) -> impl DoubleEndedIterator<Item = (&QueuePosition<P>, &Arc<Queued<P, K, V>>)> {
        let place = |priority: &P, order| QueuePosition {
            priority: priority.clone(),
            order,
        };
        // No item has the stamp `NEVER` or `MAX`.
        let start = match start {
            Bound::Included(priority) => Bound::Included(place(priority, Stamp::NEVER)),
            Bound::Excluded(priority) => Bound::Excluded(place(priority, Stamp::MAX)),
            Bound::Unbounded => Bound::Unbounded,
        };
        let end = match end {
            Bound::Included(priority) => Bound::Included(place(priority, Stamp::MAX)),
            Bound::Excluded(priority) => Bound::Excluded(place(priority, Stamp::NEVER)),
            Bound::Unbounded => Bound::Unbounded,
        };
        table::range(&self.by_position, table::as_ref(&(start, end)))
    }

    /// The items that share the outermost priority at `end`, in arrival order.
    fn equals_at(&self, end: End) -> impl DoubleEndedIterator<Item = &Arc<Queued<P, K, V>>> {
        let place = match end {
            End::Min => self.by_position.get_min(),
            End::Max => self.by_position.get_max(),
        };
        let priority = place.map(|(place, _)| &place.priority);
        let equals = |priority| self.places((Bound::Included(priority), Bound::Included(priority)));
        priority.into_iter().flat_map(equals).map(|(_, item)| item)
    }

    /// The highest priority in the queue that is below `priority`.
    fn next_lower(&self, priority: &P) -> Option<&P> {
        let below = (Bound::Unbounded, Bound::Excluded(priority));
        let place = self.places(below).next_back();
        place.map(|(place, _)| &place.priority)
    }

    /// The item that is popped right after `last` at an end; the first item if `last` is `None`.
    fn next_at(&self, end: End, last: Option<&Queued<P, K, V>>) -> Option<&Arc<Queued<P, K, V>>> {
        let Some(last) = last else {
            return self.first_at(end);
        };
        let place = |order| QueuePosition {
            priority: last.priority.clone(),
            order,
        };
        let upto = match end {
            End::Min => Bound::Unbounded,
            // Only priorities descend at this end. Items of equal priority stay in arrival order.
            End::Max => Bound::Included(place(Stamp::MAX)),
        };
        let behind = (Bound::Excluded(place(last.order)), upto);
        let next = table::range(&self.by_position, table::as_ref(&behind)).next();
        if next.is_some() || end == End::Min {
            return next.map(|(_, item)| item);
        }
        let lower = self.next_lower(&last.priority)?;
        let mut equals = self.places((Bound::Included(lower), Bound::Included(lower)));
        equals.next().map(|(_, item)| item)
    }

    /// The next item to pop at `end`.
    fn first_at(&self, end: End) -> Option<&Arc<Queued<P, K, V>>> {
        match end {
            End::Min => self.by_position.get_min().map(|(_, item)| item),
            End::Max => self.equals_at(end).next(),
        }
    }

    /// The next item to evict at `end`.
    fn last_at(&self, end: End) -> Option<&Arc<Queued<P, K, V>>> {
        match end {
            End::Min => self.equals_at(end).next_back(),
            End::Max => self.by_position.get_max().map(|(_, item)| item),
        }
    }
}

/// Marker that distinguishes a queue from other list-like collections in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct ByPriority;

impl<P: Key, K: Key, V: Value> State for QueueState<P, K, V> {
    type Layout = (ByPriority, Vec<(P, K, V)>);
    type Snapshot = (Stamp, Option<Limit>, Vec<(P, (Stamp, Stamp), K, V)>);
    type Keys = (ByPriority, P, K);
    type Write = QueueWrite<P, K, V>;
    type Wrote = QueueWrote<P, K, Stamped<V>>;
    type Answer = QueueWrote<P, K, V>;
    type Read = QueueRead<K>;
    type Change = QueueChange<P, K, V>;

    const UNUSED_LEN: usize = 3;

    fn probe(write: &Self::Write) {
        match write {
            QueueWrite::Insert(priority, key, _) | QueueWrite::UpdatePriority(key, priority) => {
                probe_key(priority);
                probe_key(key);
            }
            QueueWrite::Extend(items) => {
                for (priority, key, _) in items {
                    probe_key(priority);
                    probe_key(key);
                }
            }
            QueueWrite::UpdateValue(key, _) | QueueWrite::Remove(key) => probe_key(key),
            QueueWrite::RemoveRange(span) => probe_span(span),
            QueueWrite::Pop(_) | QueueWrite::Clear | QueueWrite::SetLimit(_) => {}
        }
    }

    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote {
        let count = match write {
            QueueWrite::Insert(priority, key, value) => {
                return self.insert((priority, key, value), edit);
            }
            QueueWrite::Extend(items) => return self.extend(items, edit),
            QueueWrite::UpdatePriority(key, priority) => {
                let before = self.update_priority(&key, priority, edit);
                return QueueWrote::Priority(before);
            }
            QueueWrite::UpdateValue(key, value) => {
                return QueueWrote::Value(self.update_value(&key, value, edit));
            }
            QueueWrite::Remove(key) => {
                let old = self.remove(&key, edit);
                return QueueWrote::Removed(
                    old.map(|old| (old.priority.clone(), old.value.clone())),
                );
            }
            QueueWrite::Pop(end) => return QueueWrote::Popped(self.pop(end, edit)),
            QueueWrite::RemoveRange(span) => self.remove_range(&span, edit),
            QueueWrite::Clear => self.clear(edit),
            QueueWrite::SetLimit(limit) => self.set_limit(limit, edit),
        };
        QueueWrote::Count(count as u64)
    }

    fn largest(write: &Self::Write) -> Option<usize> {
        match write {
            QueueWrite::Extend(items) => Some(codec::largest(items)),
            _ => None,
        }
    }

    fn journal_len(&self) -> Option<usize> {
        Some(self.by_key.journal_len()? + self.by_position.journal_len()?)
    }

    fn catch_up(&mut self, newer: &Self) {
        self.by_key.catch_up(&newer.by_key);
        self.by_position.catch_up(&newer.by_position);
        self.limit = newer.limit;
        self.changed = newer.changed;
    }

    fn item_count(&self) -> usize {
        self.len()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        rows::boxed(self.ascending().map(|item| item.row(rules)))
    }

    fn row(&self, key: &[u8], rules: &Rules) -> Found {
        rows::look_up(key, rules, |key| Some(self.get(key)?.row(rules)))
    }

    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError> {
        pager.reject_bounds()?;
        let after = pager.after::<(P, Stamp)>()?;
        let after = after.map(|(priority, order)| QueuePosition { priority, order });
        let start = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        for (place, item) in table::range(&self.by_position, (start, Bound::Unbounded)) {
            if !pager.add(&(&place.priority, place.order), item.row(pager.rules()))? {
                break;
            }
        }
        Ok(())
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(match change {
            QueueChange::Inserted(item) | QueueChange::Updated { new: item, .. } => item.row(rules),
            QueueChange::Removed(item) => Row::new(Verb::Removed, &item.key, &(), rules),
            QueueChange::Evicted(item) => Row::new(Verb::Evicted, &item.key, &(), rules),
            QueueChange::Cleared => Ok(Row::bare(Verb::Cleared)),
            QueueChange::Limited(_) => return None,
        })
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        let is_end = |end, seen: &[Option<Stamp>]| {
            let mut items = self.items_from(end).map(Queued::stamp);
            seen.iter().all(|seen| items.next() == *seen)
        };
        let now = |key: &K| self.get(key).map(Queued::stamp);
        is_end(End::Min, &read.min)
            && is_end(End::Max, &read.max)
            && read.limit.is_none_or(|limit| limit == self.limit)
            && read.keys.is_valid(self.changed, now)
    }

    fn hash_keys(read: &Self::Read, hasher: &mut impl Hasher) {
        read.keys.hash_keys(hasher);
        (read.min.is_empty(), read.max.is_empty()).hash(hasher);
    }

    fn read_back(window: &mut Window<'_>) -> Result<(), ErrorText> {
        snapshot::read_back::<P, K, V>(window)
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

impl<K> Default for QueueRead<K> {
    fn default() -> Self {
        Self {
            keys: Seen::default(),
            min: Vec::new(),
            max: Vec::new(),
            limit: None,
        }
    }
}

impl<P, K, V> Default for ReadCursors<P, K, V> {
    fn default() -> Self {
        Self {
            min: None,
            max: None,
        }
    }
}

impl<P, K, V> Default for QueueState<P, K, V> {
    fn default() -> Self {
        Self {
            by_key: JournaledHashTrie::default(),
            by_position: JournaledSorted::default(),
            limit: None,
            changed: Stamp::NEVER,
        }
    }
}

impl<P: Key + fmt::Debug, K: Key + fmt::Debug, V: Value + fmt::Debug> fmt::Debug
    for QueueState<P, K, V>
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ascending()).finish()
    }
}

#[cfg(test)]
mod tests;
