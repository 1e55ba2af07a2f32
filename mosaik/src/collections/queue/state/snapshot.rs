//! Snapshot encoding and validation for queues.

use std::sync::Arc;

use mosaik_base::{error_text::ErrorText, wire::Window};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Limit, QueuePosition, QueueState, Queued};
use crate::collections::state::{
    Key, Value,
    codec::{self, Ascending, Each, Gather, Gathered, InvalidSnapshot, Newest},
    shared::Stamped,
    stamp::Stamp,
    table::HashTrie,
};

/// Encodes the stamp of the last change, the limit, then the items in `pop_min` order. Each item is
/// `(priority, (position stamp, value stamp), key, value)`.
impl<P: Key, K: Key, V: Value> Serialize for QueueState<P, K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let items = || {
            self.ascending().map(|item| {
                let stamps = (item.order, item.value.stamp());
                (&item.priority, stamps, &item.key, &item.value)
            })
        };
        (self.changed, self.limit, Each(items)).serialize(serializer)
    }
}

impl<'de, P: Key, K: Key, V: Value> Deserialize<'de> for QueueState<P, K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        type EncodedQueue<P, K, V> = (Stamp, Option<Limit>, Gathered<Items<P, K, V>>);
        let (changed, limit, Gathered(items)) = EncodedQueue::<P, K, V>::deserialize(deserializer)?;
        items.finish(changed, limit).map_err(de::Error::custom)
    }
}

/// Decodes an encoded queue, and keeps only its keys, which are in no order.
pub(super) fn read_back<P: Key, K: Key, V: Value>(
    window: &mut Window<'_>,
) -> Result<(), ErrorText> {
    window.value::<(Stamp, Option<Limit>)>()?;
    let mut places = Ascending::default();
    let mut keys = HashTrie::default();
    window.sequence(&mut |window| {
        let (priority, (order, _), key, _): (P, (Stamp, Stamp), K, V) = window.value()?;
        if keys.insert(key, ()).is_some() {
            return Err(codec::changed_key(InvalidSnapshot::Repeated));
        }
        let place = QueuePosition { priority, order };
        places.check(&place).map_err(codec::changed_key)
    })
}

/// The items decoded so far.
struct Items<P, K, V> {
    queue: QueueState<P, K, V>,
    places: Ascending<QueuePosition<P>>,
    stamps: Vec<Stamp>,
    newest: Newest,
}

impl<P: Key, K: Key, V: Value> Items<P, K, V> {
    fn finish(
        self,
        changed: Stamp,
        limit: Option<Limit>,
    ) -> Result<QueueState<P, K, V>, InvalidSnapshot> {
        self.newest.check_changed(changed)?;
        codec::check_differ(self.stamps)?;
        if limit.is_some_and(|limit| self.queue.len() as u64 > limit.len) {
            return Err(InvalidSnapshot::OverLimit);
        }
        Ok(QueueState {
            limit,
            changed,
            ..self.queue
        })
    }
}

impl<P: Key, K: Key, V: Value> Gather for Items<P, K, V> {
    type Item = (P, (Stamp, Stamp), K, V);

    fn gather(
        &mut self,
        (priority, (order, stamp), key, value): Self::Item,
    ) -> Result<(), InvalidSnapshot> {
        self.newest.check(order)?;
        self.newest.check(stamp)?;
        let place = QueuePosition { priority, order };
        self.places.check(&place)?;
        if self.queue.by_key.contains_key(&key) {
            return Err(InvalidSnapshot::Repeated);
        }
        let item = Queued {
            key,
            priority: place.priority,
            order,
            value: Stamped::new(stamp, value),
        };
        self.stamps.push(item.stamp());
        self.queue.put_in(Arc::new(item));
        Ok(())
    }
}

impl<P, K, V> Default for Items<P, K, V> {
    fn default() -> Self {
        Self {
            queue: QueueState::default(),
            places: Ascending::default(),
            stamps: Vec::new(),
            newest: Newest::default(),
        }
    }
}
