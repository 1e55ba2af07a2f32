//! Lets the workers of a higher layer take part in the shutdown of their node.

use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// The time in which one worker may have jobs or unstored results. A shutdown waits until this value is dropped.
#[derive(Debug)]
pub struct Shift {
    shifts: Shifts,
    _open: TaskTrackerToken,
}

impl Shift {
    /// Completes once the node stops. The worker then takes no more jobs.
    pub async fn ending(&self) {
        self.shifts.ending.cancelled().await;
    }

    /// Completes once the time for stopping is over. The worker then hands its jobs back without blame.
    pub async fn overdue(&self) {
        self.shifts.overdue.cancelled().await;
    }
}

/// The shifts of one node. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Shifts {
    ending: CancellationToken,
    overdue: CancellationToken,
    open: TaskTracker,
}

impl Shifts {
    pub(super) fn begin(&self) -> Shift {
        Shift {
            shifts: self.clone(),
            _open: self.open.token(),
        }
    }

    /// Notifies the workers, and waits until all shifts are dropped.
    pub(super) async fn end(&self) {
        self.ending.cancel();
        self.open.close();
        self.open.wait().await;
    }

    pub(super) fn set_overdue(&self) {
        self.overdue.cancel();
    }
}
