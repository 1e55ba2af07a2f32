//! Limits the time and the memory that the copies of a state take. Commands wait during each copy.

use std::{sync::Arc, time::Duration};

use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::{REST, Recorder};
use crate::{
    groups::machine::erased_machine::{FrozenState, Machine},
    rt::{self, Instant, lock},
};

/// A state whose copy takes this long is costly. Such a state is not copied just because a peer has made a digest.
const COSTLY: Duration = Duration::from_millis(10);

/// The time that the copies of one replica have taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CopyBudget {
    /// The time of the last copy.
    pub(crate) last: Duration,
    /// The time of the copy before the last copy.
    earlier: Duration,
    /// From this time on, a further copy stays within the budget.
    pub(crate) due: Option<Instant>,
}

impl CopyBudget {
    pub(crate) fn is_costly(&self) -> bool {
        self.last >= COSTLY
    }

    /// Whether a comparison that no operator and no panic needs may copy the state now.
    pub(crate) fn allows_copy(&self) -> bool {
        !self.is_costly() || self.due <= Some(rt::now())
    }

    /// The shorter time of the last two copies. One slow copy may be due to a busy machine.
    pub(crate) fn usual(&self) -> Duration {
        self.last.min(self.earlier)
    }

    fn spend(&mut self, took: Duration) {
        self.earlier = std::mem::replace(&mut self.last, took);
        self.due = Some(rt::now() + took * REST);
    }
}

/// A copy of the state that waits for its digest.
pub(crate) struct DigestCopy {
    pub(crate) state: FrozenState,
    pub(crate) took: Duration,
    /// Delays snapshots while a costly copy is in memory.
    pub(crate) room: Option<OwnedRwLockReadGuard<()>>,
}

/// Each costly [`DigestCopy`] holds a read guard.
pub(super) type Room = Arc<RwLock<()>>;

impl Recorder {
    pub(crate) fn copy_budget(&self) -> CopyBudget {
        lock(&self.inner).copies
    }

    /// Makes a copy of the state, and charges its time to the budget.
    pub(crate) fn charge<T>(&self, copy: impl FnOnce() -> T) -> T {
        let began = rt::now();
        let copy = copy();
        lock(&self.inner).copies.spend(began.elapsed());
        copy
    }

    /// Waits until no comparison holds a costly copy, so that a snapshot's copy is the only one.
    pub(crate) async fn until_room_for_copy(&self) {
        drop(self.room.write().await);
    }

    pub(super) fn freeze(&self, machine: &dyn Machine) -> DigestCopy {
        let room = self.room.clone().try_read_owned().ok();
        let state = self.charge(|| machine.freeze());
        let budget = self.copy_budget();
        DigestCopy {
            state,
            took: budget.last,
            room: room.filter(|_| budget.is_costly()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_costly_copy_must_wait_for_the_budget() {
        let mut budget = CopyBudget::default();
        budget.spend(COSTLY / 2);
        assert!(budget.allows_copy());
        budget.spend(Duration::from_secs(2));
        assert_eq!(budget.usual(), COSTLY / 2);
        rt::sleep(Duration::from_secs(99)).await;
        assert!(!budget.allows_copy());
        rt::sleep(Duration::from_secs(1)).await;
        assert!(budget.allows_copy());
    }
}
