//! The supervisors of leader tasks and lock tasks that a shutdown ends together.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use crate::rt::{self, Tasks};

/// Clones share the set.
#[derive(Clone, Debug)]
pub(crate) struct TaskSet {
    pub(super) supervisors: Tasks,
    pub(super) stopping: CancellationToken,
    /// The time for open steps. It is set before `stopping` is cancelled.
    grace: Arc<OnceLock<Duration>>,
}

impl TaskSet {
    pub(super) fn new(tasks: &Tasks) -> Self {
        Self {
            supervisors: tasks.nested(),
            stopping: CancellationToken::new(),
            grace: Arc::default(),
        }
    }

    /// Ends the tasks, within `grace` and a second.
    pub(crate) async fn stop(&self, grace: Duration) {
        self.grace.get_or_init(|| grace);
        self.stopping.cancel();
        self.supervisors.wait().await;
    }

    /// Completes once the time for open steps is over.
    pub(super) async fn overdue(&self) {
        self.stopping.cancelled().await;
        rt::sleep(self.grace.get().copied().unwrap_or_default()).await;
    }
}
