//! The client of a vector, which only reads.

use std::ops::RangeBounds;

use crate::{
    collections::{
        CollectionClient, Items, Value, Vec,
        client::collection::{lengths, value},
    },
    groups::GroupError,
};

impl<T: Value> CollectionClient<Vec<T>> {
    /// Reads the element at an index.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn get(&self, index: usize) -> Result<Option<T>, GroupError> {
        let row = self.remote.row(&index);
        row.await?.map(value).transpose()
    }

    lengths!();

    /// Lists all elements, from front to back. [`Items`] says what a listing promises.
    pub fn iter(&self) -> Items<T> {
        self.list_all(value)
    }

    /// Lists the elements in a range of indices. The range may reach beyond the end.
    pub fn range(&self, range: impl RangeBounds<usize>) -> Items<T> {
        self.list(&range, value)
    }
}
