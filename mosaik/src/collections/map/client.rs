//! The reads and the exchanges of a map's client. Its other writes are those of a writer.

use std::ops::RangeBounds;

use super::{Map, SortedMap};
use crate::{
    collections::{
        CollectionClient, Items, Key, Value, Watch,
        client::collection::{entry, lengths, value},
    },
    groups::{Cursor, GroupError},
};

/// Generates the methods that the clients of both kinds of map share.
macro_rules! map_client {
    ($Map:ident) => {
        impl<K: Key, V: Value> CollectionClient<$Map<K, V>> {
            /// Reads the value at a key.
            ///
            /// # Errors
            /// Fails as [each read](CollectionClient#errors) does.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # use mosaik::collections::{CollectionClient, Map};
            /// # async fn run(limits: CollectionClient<Map<u32, u64>>) -> anyhow::Result<()> {
            /// let limit = limits.get(&7).await?.unwrap_or(0);
            /// # Ok(()) }
            /// ```
            pub async fn get(&self, key: &K) -> Result<Option<V>, GroupError> {
                let row = self.remote.row(key);
                row.await?.map(value).transpose()
            }

            /// Whether the map contains the key.
            ///
            /// # Errors
            /// Fails as [each read](CollectionClient#errors) does.
            pub async fn contains_key(&self, key: &K) -> Result<bool, GroupError> {
                let row = self.remote.row(key);
                Ok(row.await?.is_some())
            }

            lengths!();

            /// Lists all entries, in the map's own order. [`Items`] says what a listing promises.
            pub fn iter(&self) -> Items<(K, V)> {
                self.list_all(entry)
            }

            /// Watches one key after `cursor`. [`Watch`] explains cursors and resets.
            pub fn watch_key(&self, key: &K, cursor: Cursor) -> Watch<K, V> {
                Watch::key(self.remote.source(), key, cursor)
            }

            /// Sets a key to `new` if its value equals `current`, as
            /// [`MapWriter::compare_exchange`](super::MapWriter::compare_exchange) does. This costs a read and a write.
            ///
            /// # Errors
            /// Fails as a writer does, or if the write [would lose a field](CollectionClient#other-releases).
            pub async fn compare_exchange(
                &self,
                key: K,
                current: Option<V>,
                new: Option<V>,
            ) -> Result<Result<Option<V>, Option<V>>, GroupError>
            where
                V: PartialEq,
            {
                let exchange = |mark, new: &Option<V>| self.exchange(&key, mark, new);
                self.exchange_value(&key, current, new, exchange).await
            }

            /// Replaces a key's value with the result of `update`, as [`MapWriter::update`](super::MapWriter::update)
            /// does. Each try costs a read and a write.
            ///
            /// # Errors
            /// Fails as a writer does, or if the write [would lose a field](CollectionClient#other-releases).
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # use mosaik::collections::{CollectionClient, Map};
            /// # async fn run(volumes: CollectionClient<Map<String, u64>>) -> anyhow::Result<()> {
            /// volumes.update("ETH".into(), |volume| Some(volume.unwrap_or(&0) + 5)).await?;
            /// # Ok(()) }
            /// ```
            pub async fn update(
                &self,
                key: K,
                update: impl FnMut(Option<&V>) -> Option<V> + Send,
            ) -> Result<Option<V>, GroupError> {
                let exchange = |mark, new: &Option<V>| self.exchange(&key, mark, new);
                self.update_value(&key, update, exchange).await
            }
        }
    };
}

map_client!(Map);
map_client!(SortedMap);

impl<K: Key, V: Value> CollectionClient<Map<K, V>> {
    /// Watches the whole map after `cursor`. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<K, V> {
        Watch::all(self.remote.source(), cursor)
    }
}

impl<K: Key, V: Value> CollectionClient<SortedMap<K, V>> {
    /// Lists the entries in a range of keys, in ascending order. [`Items`] has an example.
    pub fn range(&self, range: impl RangeBounds<K>) -> Items<(K, V)> {
        self.list(&range, entry)
    }

    /// Watches a range of keys after `cursor`. Pass `..` for the whole map, or a
    /// [`prefix`](crate::collections::prefix). [`Watch`] explains cursors and resets.
    pub fn watch(&self, range: impl RangeBounds<K>, cursor: Cursor) -> Watch<K, V> {
        Watch::range(self.remote.source(), &range, cursor)
    }
}
