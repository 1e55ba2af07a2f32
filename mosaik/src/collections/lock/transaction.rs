//! A lock in a transaction.

use super::state::{LockRead, LockState};
use crate::collections::{lock::LockHolder, transaction::Draft};

/// A [`Lock`](crate::collections::Lock) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
pub struct LockTransaction {
    pub(in crate::collections) draft: Draft<LockState, LockRead>,
}

impl LockTransaction {
    pub(in crate::collections) fn new(draft: Draft<LockState, LockRead>) -> Self {
        Self { draft }
    }

    /// Whether the lock is held with this token. If the transaction is applied, the result is still
    /// valid at that point. Reads the lock.
    pub fn is_held_by(&self, token: u64) -> bool {
        self.holder().is_some_and(|holder| holder.token == token)
    }

    /// Returns the holder. Reads the lock.
    pub fn holder(&self) -> Option<LockHolder> {
        let holder = self.draft.track_read(|_, base, read| base.read(read));
        holder.map(LockHolder::of)
    }
}
