//! A `Once` in a transaction.

use super::state::{OnceState, OnceWrite, OnceWrote};
use crate::collections::{
    Value, cell::state::CellRead, state::shared::Stamped, transaction::Draft,
};

/// A [`Once`](crate::collections::Once) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
pub struct OnceTransaction<T> {
    pub(in crate::collections) draft: Draft<OnceState<T>, CellRead>,
}

impl<T: Value> OnceTransaction<T> {
    pub(in crate::collections) fn new(draft: Draft<OnceState<T>, CellRead>) -> Self {
        Self { draft }
    }

    /// Returns a clone of the value. Reads the cell.
    pub fn get(&self) -> Option<T> {
        self.read().map(|value| value.value().clone())
    }

    /// Sets the value if the cell is empty. Reads the cell.
    ///
    /// # Errors
    /// Returns `value` if the cell is already set.
    pub fn set(&mut self, value: T) -> Result<(), T> {
        if self.read().is_some() {
            return Err(value);
        }
        let OnceWrote(set) = self.draft.write(OnceWrite::Set(value));
        set
    }

    fn read(&self) -> Option<&Stamped<T>> {
        self.draft.track_read(|now, base, read| {
            base.0.read(read);
            now.get()
        })
    }
}
