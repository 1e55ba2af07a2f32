//! The reads of a counter's client. Its writes are those of a writer.

use super::Counter;
use crate::{
    collections::{CollectionClient, Watch, client::collection::value},
    groups::{Cursor, GroupError},
};

impl CollectionClient<Counter> {
    /// Reads the number.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn get(&self) -> Result<i128, GroupError> {
        let missing = || GroupError::ResultEncoding("the member has sent no number".into());
        value(self.remote.first().await?.ok_or_else(missing)?)
    }

    /// Watches the number after `cursor`. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), i128> {
        Watch::all(self.remote.source(), cursor)
    }
}
