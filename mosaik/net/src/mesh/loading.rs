//! Holds the application's handlers and tasks back until the node's replicas have a state.
//!
//! A local read is synchronous, and loading needs the runtime, so a read cannot wait: on a runtime with one thread it would
//! wait for ever. It panics instead, so the code that mosaik itself starts waits here, for the node's files or for a
//! first copy from a peer.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
};

use mosaik_base::rt::{lock, watch};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// Counts the replicas that a node is loading. Clones share the count.
#[derive(Clone, Debug)]
pub struct Loading {
    tracker: TaskTracker,
    /// The names of the replicas. Each lives as long as its token.
    names: Arc<Mutex<Vec<Weak<str>>>>,
    /// The groups without which the program can serve, as it has told its `Readiness`.
    pub ignored: watch::Sender<BTreeSet<String>>,
}

impl Default for Loading {
    fn default() -> Self {
        let tracker = TaskTracker::new();
        // A closed tracker still hands out tokens, and its wait ends whenever none is left.
        tracker.close();
        Self {
            tracker,
            names: Arc::default(),
            ignored: watch::Sender::default(),
        }
    }
}

impl Loading {
    /// Counts a replica until the token is dropped.
    pub fn begin(&self, name: &str) -> (TaskTrackerToken, Arc<str>) {
        let name = Arc::<str>::from(name);
        let mut names = lock(&self.names);
        names.retain(|known| known.strong_count() > 0);
        names.push(Arc::downgrade(&name));
        (self.tracker.token(), name)
    }

    /// The name of the replica that has been loading for the longest time.
    pub fn awaited(&self) -> Option<Arc<str>> {
        lock(&self.names).iter().find_map(Weak::upgrade)
    }

    pub fn is_done(&self) -> bool {
        self.tracker.is_empty()
    }

    pub async fn done(&self) {
        while !self.is_done() {
            self.tracker.wait().await;
        }
    }
}
