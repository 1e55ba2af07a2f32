//! The client of a `Once`, which only reads.

use super::Once;
use crate::{
    collections::{CollectionClient, Value, client::collection::value},
    groups::GroupError,
};

impl<T: Value> CollectionClient<Once<T>> {
    /// Reads the value, if it has been set.
    ///
    /// # Errors
    /// Fails as [each read](CollectionClient#errors) does.
    pub async fn get(&self) -> Result<Option<T>, GroupError> {
        self.remote.first().await?.map(value).transpose()
    }
}
