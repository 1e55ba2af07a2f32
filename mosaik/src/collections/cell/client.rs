//! The reads and the exchanges of a cell's client. Its other writes are those of a writer.

use super::Cell;
use crate::{
    collections::{CollectionClient, Value, Watch, client::collection::value},
    groups::{Cursor, GroupError},
};

impl<T: Value> CollectionClient<Cell<T>> {
    /// Reads the value, if there is one.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn get(&self) -> Result<Option<T>, GroupError> {
        self.remote.first().await?.map(value).transpose()
    }

    /// Watches the value after `cursor`. The reset of an empty cell has no item. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), T> {
        Watch::all(self.remote.source(), cursor)
    }

    /// Sets the value to `new` if it equals `current`, as
    /// [`CellWriter::compare_exchange`](super::CellWriter::compare_exchange) does. This costs a read and a write.
    ///
    /// # Errors
    /// Fails as a writer does, or if the write [would lose a field](CollectionClient#other-releases).
    pub async fn compare_exchange(
        &self,
        current: Option<T>,
        new: Option<T>,
    ) -> Result<Result<Option<T>, Option<T>>, GroupError>
    where
        T: PartialEq,
    {
        let exchange = |mark, new: &Option<T>| self.exchange(mark, new);
        self.exchange_value(&(), current, new, exchange).await
    }

    /// Replaces the value with the result of `update`, as [`CellWriter::update`](super::CellWriter::update) does.
    /// Each try costs a read and a write.
    ///
    /// # Errors
    /// Fails as a writer does, or if the write [would lose a field](CollectionClient#other-releases).
    pub async fn update(
        &self,
        update: impl FnMut(Option<&T>) -> Option<T> + Send,
    ) -> Result<Option<T>, GroupError> {
        let exchange = |mark, new: &Option<T>| self.exchange(mark, new);
        self.update_value(&(), update, exchange).await
    }
}
