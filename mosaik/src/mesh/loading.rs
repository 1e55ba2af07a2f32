//! Holds the application's handlers and tasks back while the node loads its replicas from disk.
//!
//! A local read is synchronous, and loading needs the runtime, so a read cannot wait: on a runtime with one thread it would
//! wait for ever. Until the files are loaded, it would see an empty state, in which a kill switch is off. So the code that
//! mosaik itself starts waits here instead.

use std::collections::BTreeSet;

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use crate::rt::watch;

/// Counts the replicas that a node is loading. Clones share the count.
#[derive(Clone, Debug)]
pub(crate) struct Loading {
    tracker: TaskTracker,
    /// The groups without which the program can serve, as it has told its `Readiness`.
    pub(crate) ignored: watch::Sender<BTreeSet<String>>,
}

impl Default for Loading {
    fn default() -> Self {
        let tracker = TaskTracker::new();
        // A closed tracker still hands out tokens, and its wait ends whenever none is left.
        tracker.close();
        Self {
            tracker,
            ignored: watch::Sender::default(),
        }
    }
}

impl Loading {
    /// Counts a replica until the token is dropped.
    pub(crate) fn begin(&self) -> TaskTrackerToken {
        self.tracker.token()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.tracker.is_empty()
    }

    pub(crate) async fn done(&self) {
        while !self.is_done() {
            self.tracker.wait().await;
        }
    }
}
