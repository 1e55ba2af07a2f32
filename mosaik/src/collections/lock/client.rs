//! The reads of a lock's client. It acquires the lock as a writer does.

use super::{Lock, LockHolder};
use crate::{
    collections::{CollectionClient, Watch},
    groups::{Cursor, GroupError, decode_all},
};

impl CollectionClient<Lock> {
    /// Reads who holds the lock.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn holder(&self) -> Result<Option<LockHolder>, GroupError> {
        let row = self.remote.first().await?;
        row.map(|row| decode_all(&row.value)).transpose()
    }

    /// Watches the holder after `cursor`. The reset of a free lock has no item. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), LockHolder> {
        Watch::all(self.remote.source(), cursor)
    }
}
