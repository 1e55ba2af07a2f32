//! A counter in a transaction.

use super::state::{CounterRead, CounterState, CounterWrite};
use crate::collections::transaction::Draft;

/// A [`Counter`](crate::collections::Counter) in a transaction. See the [module
/// documentation](crate::collections::transaction) for what counts as read.
pub struct CounterTransaction {
    pub(in crate::collections) draft: Draft<CounterState, CounterRead>,
}

impl CounterTransaction {
    pub(in crate::collections) fn new(draft: Draft<CounterState, CounterRead>) -> Self {
        Self { draft }
    }

    /// Returns the value. Reads the counter.
    pub fn get(&self) -> i128 {
        self.draft.track_read(|now, base, read| {
            base.read(read);
            now.get()
        })
    }

    /// Adds a number, which may be negative. Reads nothing.
    pub fn add(&mut self, number: i128) {
        self.draft.write(CounterWrite::Add(number));
    }

    /// Sets the counter. Reads nothing.
    pub fn set(&mut self, number: i128) {
        self.draft.write(CounterWrite::Swap(number));
    }

    /// Sets the counter and returns its previous value. Reads the counter.
    pub fn swap(&mut self, number: i128) -> i128 {
        let old = self.get();
        self.set(number);
        old
    }
}
