//! The client of a priority queue, which only reads.

use super::PriorityQueue;
use crate::{
    collections::{
        CollectionClient, Items, Key, Row, Value,
        client::collection::{entry, lengths},
    },
    groups::{GroupError, decode_all},
};

impl<P: Key, K: Key, V: Value> CollectionClient<PriorityQueue<P, K, V>> {
    /// Reads the priority and the value of the item with a key.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn get(&self, key: &K) -> Result<Option<(P, V)>, GroupError> {
        let row = self.remote.row(key);
        let found = row.await?.map(item::<P, K, V>).transpose()?;
        Ok(found.map(|(priority, _, value)| (priority, value)))
    }

    /// Reads the item with the lowest priority.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn peek_min(&self) -> Result<Option<(P, K, V)>, GroupError> {
        self.remote.first().await?.map(item).transpose()
    }

    lengths!();

    /// Lists all items, from the lowest priority to the highest. [`Items`] says what a listing promises.
    pub fn ascending(&self) -> Items<(P, K, V)> {
        self.list_all(item)
    }
}

fn item<P: Key, K: Key, V: Value>(row: Row) -> Result<(P, K, V), GroupError> {
    let priority = decode_all(&row.priority)?;
    let (key, value) = entry(row)?;
    Ok((priority, key, value))
}
