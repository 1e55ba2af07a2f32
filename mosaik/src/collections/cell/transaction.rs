//! Cells in a transaction.

use super::state::{CellRead, CellState, CellWrite};
use crate::collections::{Value, state::shared::Stamped, transaction::Draft};

/// A [`Cell`](crate::collections::Cell) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
pub struct CellTransaction<T> {
    pub(in crate::collections) draft: Draft<CellState<T>, CellRead>,
}

impl<T: Value> CellTransaction<T> {
    pub(in crate::collections) fn new(draft: Draft<CellState<T>, CellRead>) -> Self {
        Self { draft }
    }

    /// Returns a clone of the value. Reads the cell.
    pub fn get(&self) -> Option<T> {
        self.read().map(|value| value.value().clone())
    }

    fn read(&self) -> Option<&Stamped<T>> {
        self.draft.track_read(|now, base, read| {
            let value = now.get();
            if !value.is_some_and(|value| self.draft.is_own(value.stamp())) {
                base.read(read);
            }
            value
        })
    }

    /// Sets the value. Reads nothing.
    pub fn set(&mut self, value: T) {
        self.draft.write(CellWrite::Set(value));
    }

    /// Sets the value and returns the previous value. Reads the cell.
    pub fn swap(&mut self, value: T) -> Option<T> {
        let old = self.get();
        self.set(value);
        old
    }

    /// Removes and returns the value. Reads the cell.
    pub fn take(&mut self) -> Option<T> {
        let old = self.get()?;
        self.clear();
        Some(old)
    }

    /// Removes the value, if any. Reads nothing.
    pub fn clear(&mut self) {
        self.draft.write(CellWrite::Clear);
    }
}
