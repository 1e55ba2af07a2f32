//! The reads of a set's client. Its writes are those of a writer.

use super::Set;
use crate::{
    collections::{CollectionClient, Items, Key, Watch, client::collection::lengths},
    groups::{Cursor, GroupError, decode_all},
};

impl<T: Key> CollectionClient<Set<T>> {
    /// Whether the set contains the element.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn contains(&self, element: &T) -> Result<bool, GroupError> {
        let row = self.remote.row(element);
        Ok(row.await?.is_some())
    }

    lengths!();

    /// Lists all elements, in arbitrary order. [`Items`] says what a listing promises.
    pub fn iter(&self) -> Items<T> {
        self.list_all(|row| decode_all(&row.key))
    }

    /// Watches the whole set after `cursor`. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<T, ()> {
        Watch::all(self.remote.source(), cursor)
    }

    /// Watches one element after `cursor`.
    pub fn watch_key(&self, element: &T, cursor: Cursor) -> Watch<T, ()> {
        Watch::key(self.remote.source(), element, cursor)
    }
}
