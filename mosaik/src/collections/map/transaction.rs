//! The methods of a map inside a transaction.
//!
//! They work on a draft, which is the transaction's own copy of the map. Each method says what it
//! *reads*, because a concurrent change to that part of the map conflicts with the transaction.

use std::{ops::RangeBounds, time::Duration};

use super::state::{MapRead, MapState, MapWrite, MapWrote, SortedMapState};
use crate::collections::{
    Key, Value,
    map::{millis, span},
    state::shared::Stamped,
    transaction::Draft,
};

/// A [`Map`](crate::collections::Map) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
pub struct MapTransaction<K, V> {
    pub(in crate::collections) draft: Draft<MapState<K, V>, MapRead<K>>,
}

/// A [`SortedMap`](crate::collections::SortedMap) in a transaction. See the [module
/// documentation](crate::collections::transaction) for what counts as read.
pub struct SortedMapTransaction<K, V> {
    pub(in crate::collections) draft: Draft<SortedMapState<K, V>, MapRead<K>>,
}

/// Generates the methods that both kinds of map share.
macro_rules! map {
    ($Transaction:ident, $State:ident) => {
        impl<K: Key, V: Value> $Transaction<K, V> {
            pub(in crate::collections) fn new(draft: Draft<$State<K, V>, MapRead<K>>) -> Self {
                Self { draft }
            }

            /// Returns a clone of the value at a key. Reads the key.
            pub fn get(&self, key: &K) -> Option<V> {
                self.read(key).map(|value| value.value().clone())
            }

            /// Whether the map contains the key. Reads the key.
            pub fn contains_key(&self, key: &K) -> bool {
                self.read(key).is_some()
            }

            fn read(&self, key: &K) -> Option<&Stamped<V>> {
                self.draft.track_read(|now, base, read| {
                    let value = now.get(key);
                    // A value that this transaction has written does not depend on other writers,
                    // so looking at it does not count as a read.
                    if !value.is_some_and(|value| self.draft.is_own(value.stamp())) {
                        base.read_key(key, read);
                    }
                    value
                })
            }

            fn whole(&self) -> &$State<K, V> {
                self.draft.track_read(|now, base, read| {
                    base.read_whole(read);
                    now
                })
            }

            /// Number of keys. Reads the whole map.
            pub fn len(&self) -> usize {
                self.whole().len()
            }

            /// Whether there are no keys. Reads the whole map.
            pub fn is_empty(&self) -> bool {
                self.len() == 0
            }

            /// Returns clones of all entries, in the map's own order. Reads the whole map.
            pub fn iter(&self) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
                let entries = self.whole().iter();
                entries.map(|(key, value)| (key.clone(), value.value().clone()))
            }

            /// Returns clones of all keys, in the map's own order. Reads the whole map.
            pub fn keys(&self) -> impl Iterator<Item = K> + use<'_, K, V> {
                self.whole().iter().map(|(key, _)| key.clone())
            }

            /// Returns clones of all values, in the order of [`keys`](Self::keys). Reads the whole
            /// map.
            pub fn values(&self) -> impl Iterator<Item = V> + use<'_, K, V> {
                self.whole().iter().map(|(_, value)| value.value().clone())
            }

            /// Inserts a value. Reads nothing.
            pub fn insert(&mut self, key: K, value: V) {
                self.draft.write(MapWrite::Insert(key, value));
            }

            /// Inserts a value with a time to live, like
            /// [`MapWriter::insert_for`](crate::collections::MapWriter::insert_for). Reads nothing.
            pub fn insert_for(&mut self, key: K, value: V, time: Duration) {
                self.draft
                    .write(MapWrite::InsertFor(key, value, millis(time)));
            }

            /// Inserts a value and returns the key's previous value. Reads the key.
            pub fn replace(&mut self, key: K, value: V) -> Option<V> {
                let old = self.get(&key);
                self.insert(key, value);
                old
            }

            /// Removes a key and returns its value. Reads the key.
            pub fn remove(&mut self, key: &K) -> Option<V> {
                self.read(key)?;
                match self.draft.write(MapWrite::Remove(key.clone())) {
                    MapWrote::Old(old) => old.map(|old| old.value().clone()),
                    _ => None,
                }
            }

            /// Inserts entries. Reads nothing.
            pub fn extend(&mut self, entries: impl IntoIterator<Item = (K, V)>) {
                let entries = entries.into_iter().collect();
                self.draft.write(MapWrite::Extend(entries));
            }

            /// Removes the keys that are present. Reads nothing.
            pub fn remove_many(&mut self, keys: impl IntoIterator<Item = K>) {
                let keys = keys.into_iter().collect();
                self.draft.write(MapWrite::RemoveMany(keys));
            }

            /// Removes the keys in a range. Reads nothing.
            pub fn remove_range(&mut self, range: impl RangeBounds<K>) {
                self.draft.write(MapWrite::RemoveRange(span(&range)));
            }

            /// Removes the keys outside a range. Reads nothing.
            pub fn retain_range(&mut self, range: impl RangeBounds<K>) {
                self.draft.write(MapWrite::RetainRange(span(&range)));
            }

            /// Removes all keys. Reads nothing.
            pub fn clear(&mut self) {
                self.draft.write(MapWrite::Clear);
            }
        }
    };
}

map!(MapTransaction, MapState);
map!(SortedMapTransaction, SortedMapState);

impl<K: Key, V: Value> SortedMapTransaction<K, V> {
    /// Returns clones of the entries in a key range, in ascending order. Reads the whole map.
    pub fn range(
        &self,
        range: impl RangeBounds<K>,
    ) -> impl DoubleEndedIterator<Item = (K, V)> + '_ {
        let (start, end) = span(&range);
        let entries = self.whole().range((start.as_ref(), end.as_ref()));
        entries.map(|(key, value)| (key.clone(), value.value().clone()))
    }

    /// Returns a clone of the entry with the smallest key. Reads the whole map.
    pub fn first(&self) -> Option<(K, V)> {
        let (key, value) = self.whole().first()?;
        Some((key.clone(), value.value().clone()))
    }

    /// Returns a clone of the entry with the greatest key. Reads the whole map.
    pub fn last(&self) -> Option<(K, V)> {
        let (key, value) = self.whole().last()?;
        Some((key.clone(), value.value().clone()))
    }
}
