//! Applies writes to a queue.

use std::{cmp::Ordering, sync::Arc};

use super::{End, Limit, QueueChange, QueuePosition, QueueState, QueueWrote, Queued};
use crate::collections::state::{
    Key, Value,
    changes::{Changes, Edit},
    shared::Stamped,
    stamp::Stamp,
    table::{self, Span},
};

impl<P: Key, K: Key, V: Value> QueueState<P, K, V> {
    pub(super) fn put_in(&mut self, item: Arc<Queued<P, K, V>>) {
        let place = QueuePosition {
            priority: item.priority.clone(),
            order: item.order,
        };
        self.by_key.insert(item.key.clone(), Arc::clone(&item));
        self.by_position.insert(place, item);
    }

    pub(super) fn take_out(&mut self, key: &K) -> Option<Arc<Queued<P, K, V>>> {
        let item = self.by_key.remove(key)?;
        let place = QueuePosition {
            priority: item.priority.clone(),
            order: item.order,
        };
        self.by_position.remove(&place);
        Some(item)
    }

    /// Whether a new item with this priority would be evicted immediately.
    pub(super) fn is_refused(&self, priority: &P) -> bool {
        let Some(limit) = self.limit.filter(|limit| self.len() as u64 >= limit.len) else {
            return false;
        };
        // The new item would be last among equal priorities, so it loses a tie.
        self.last_at(limit.evict)
            .is_none_or(|last| match limit.evict {
                End::Min => *priority <= last.priority,
                End::Max => *priority >= last.priority,
            })
    }

    /// Evicts one item if the queue is over its limit.
    pub(super) fn evict(
        &mut self,
        changes: &mut Changes<QueueChange<P, K, V>>,
    ) -> Option<Arc<Queued<P, K, V>>> {
        let limit = self.limit.filter(|limit| self.len() as u64 > limit.len)?;
        let key = self.last_at(limit.evict)?.key.clone();
        let evicted = self.take_out(&key)?;
        changes.record(|| QueueChange::Evicted(Arc::clone(&evicted)));
        Some(evicted)
    }

    pub(super) fn insert(
        &mut self,
        (priority, key, value): (P, K, V),
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> QueueWrote<P, K, Stamped<V>> {
        let old = self.take_out(&key);
        if old.is_none() && self.is_refused(&priority) {
            let evicted = Some((priority, key, Stamped::new(Stamp::NEVER, value)));
            return QueueWrote::Inserted {
                replaced: None,
                evicted,
            };
        }
        let stamp = edit.stamps.take();
        self.changed = stamp;
        let place = old
            .as_ref()
            .filter(|old| is_equal(&old.priority, &priority));
        let new = Arc::new(Queued {
            key,
            order: place.map_or(stamp, |old| old.order),
            priority,
            value: Stamped::new(stamp, value),
        });
        self.put_in(Arc::clone(&new));
        edit.changes.record(|| match old.clone() {
            Some(old) => QueueChange::Updated { old, new },
            None => QueueChange::Inserted(new),
        });
        let evicted = self.evict(edit.changes);
        QueueWrote::Inserted {
            replaced: old.map(|old| (old.priority.clone(), old.value.clone())),
            evicted: evicted.as_deref().map(whole),
        }
    }

    pub(super) fn extend(
        &mut self,
        items: Vec<(P, K, V)>,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> QueueWrote<P, K, Stamped<V>> {
        let mut inserted = 0;
        let mut evicted = 0;
        for item in items {
            let is_new = !self.by_key.contains_key(&item.1);
            let is_refused = is_new && self.is_refused(&item.0);
            let before = self.len();
            self.insert(item, edit);
            inserted += u64::from(is_new && !is_refused);
            evicted += u64::from(is_new && self.len() == before);
        }
        QueueWrote::Extended { inserted, evicted }
    }

    pub(super) fn update_priority(
        &mut self,
        key: &K,
        priority: P,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> Option<P> {
        let before = &self.get(key)?.priority;
        if is_equal(before, &priority) {
            return Some(before.clone());
        }
        let old = self.take_out(key)?;
        self.changed = edit.stamps.take();
        let new = Arc::new(Queued {
            key: old.key.clone(),
            priority,
            order: self.changed,
            value: old.value.clone(),
        });
        self.put_in(Arc::clone(&new));
        let before = old.priority.clone();
        edit.changes.record(|| QueueChange::Updated { old, new });
        Some(before)
    }

    pub(super) fn update_value(
        &mut self,
        key: &K,
        value: V,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> Option<Stamped<V>> {
        let old = self.take_out(key)?;
        self.changed = edit.stamps.take();
        let new = Arc::new(Queued {
            key: old.key.clone(),
            priority: old.priority.clone(),
            order: old.order,
            value: Stamped::new(self.changed, value),
        });
        self.put_in(Arc::clone(&new));
        let before = old.value.clone();
        edit.changes.record(|| QueueChange::Updated { old, new });
        Some(before)
    }

    pub(super) fn remove(
        &mut self,
        key: &K,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> Option<Arc<Queued<P, K, V>>> {
        let old = self.take_out(key)?;
        self.changed = edit.stamps.take();
        edit.changes
            .record(|| QueueChange::Removed(Arc::clone(&old)));
        Some(old)
    }

    pub(super) fn pop(
        &mut self,
        end: End,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> Option<(P, K, Stamped<V>)> {
        let key = self.first_at(end)?.key.clone();
        self.remove(&key, edit).as_deref().map(whole)
    }

    pub(super) fn remove_range(
        &mut self,
        span: &Span<P>,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> usize {
        let items = self.range(table::as_ref(span));
        let keys: Vec<K> = items.map(|item| item.key.clone()).collect();
        for key in &keys {
            self.remove(key, edit);
        }
        keys.len()
    }

    pub(super) fn clear(&mut self, edit: &mut Edit<'_, QueueChange<P, K, V>>) -> usize {
        let removed = self.len();
        if removed > 0 {
            self.by_key.clear();
            self.by_position.clear();
            self.changed = edit.stamps.take();
            edit.changes.record(|| QueueChange::Cleared);
        }
        removed
    }

    pub(super) fn set_limit(
        &mut self,
        limit: Option<Limit>,
        edit: &mut Edit<'_, QueueChange<P, K, V>>,
    ) -> usize {
        if limit == self.limit {
            return 0;
        }
        self.limit = limit;
        self.changed = edit.stamps.take();
        edit.changes.record(|| QueueChange::Limited(limit));
        let before = self.len();
        while self.evict(edit.changes).is_some() {}
        before - self.len()
    }
}

fn is_equal<P: Ord>(one: &P, other: &P) -> bool {
    one.cmp(other) == Ordering::Equal
}

fn whole<P: Clone, K: Clone, V>(item: &Queued<P, K, V>) -> (P, K, Stamped<V>) {
    (item.priority.clone(), item.key.clone(), item.value.clone())
}
