//! The part of placement that all groups of a node share.

use std::sync::{Arc, OnceLock};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// Whether a node asks for placement, and which of its groups is moving its lead.
#[derive(Debug, Default)]
pub struct Spreading {
    zone: OnceLock<Option<Arc<str>>>,
    turn: Arc<Mutex<()>>,
}

impl Spreading {
    /// Asks for placement. Must precede the node's first group.
    pub fn enable(&self, zone: Option<&str>) {
        self.zone.get_or_init(|| zone.map(Into::into));
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.zone.get().is_some()
    }

    pub fn zone(&self) -> Option<Arc<str>> {
        self.zone.get()?.clone()
    }

    /// Returns the right to move a lead, unless another group has that right.
    pub(crate) fn try_turn(&self) -> Option<OwnedMutexGuard<()>> {
        self.turn.clone().try_lock_owned().ok()
    }
}
