//! The supervisors of leader tasks and lock tasks that a shutdown ends together.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use mosaik_base::rt::{self, Tasks};
use tokio_util::sync::CancellationToken;

/// Clones share the set.
#[derive(Clone, Debug)]
pub struct TaskSet {
    pub supervisors: Tasks,
    pub stopping: CancellationToken,
    /// The time for open steps. It is set before `stopping` is cancelled.
    grace: Arc<OnceLock<Duration>>,
}

impl TaskSet {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        Self {
            supervisors: tasks.nested(),
            stopping: CancellationToken::new(),
            grace: Arc::default(),
        }
    }

    /// Ends the tasks, within `grace` and a second.
    pub async fn stop(&self, grace: Duration) {
        self.grace.get_or_init(|| grace);
        self.stopping.cancel();
        self.supervisors.wait().await;
    }

    /// Completes once the time for open steps is over.
    pub async fn overdue(&self) {
        self.stopping.cancelled().await;
        rt::sleep(self.grace.get().copied().unwrap_or_default()).await;
    }
}
