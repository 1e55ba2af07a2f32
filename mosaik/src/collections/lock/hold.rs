//! Tasks that run while their node holds a lock.

use std::{panic::Location, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::rt;
use tracing::debug;

use super::{Lock, LockWriter, acquire::acquire};
use crate::collections::{CollectionClient, lease::Leasing};
use crate::groups::{
    GroupError, Supervised, When,
    turns::{Body, Hold, Turn, TurnTask},
};

/// The lease of [`LockWriter::hold`].
const LEASE: Duration = Duration::from_secs(10);
/// The least delay before an unavailable store is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// Generates the methods that a writer and a client share.
macro_rules! holds {
    ($Handle:ty) => {
        impl $Handle {
            /// Waits for the lock again and again, and runs `task` while this node holds it. The lease is 10 seconds.
            ///
            /// The task's future is dropped as soon as the lock is [lost](super::LockGuard::lost). If the task returns `Ok`,
            /// the node keeps the lock. Each later holder runs its own task.
            ///
            /// If the task fails or panics, the node releases the lock, and queues again after a back-off from 100 ms
            /// to 10 s. The node also releases the lock when it shuts down, or when the result is dropped. It first waits for a
            /// task that blocks its thread or has an open [step](crate::groups::TaskControl::step).
            #[track_caller]
            pub fn hold<F>(&self, task: impl Fn(Hold) -> F + Send + Sync + 'static) -> Supervised
            where
                F: Future<Output = anyhow::Result<()>> + Send + 'static,
            {
                self.hold_with_lease(LEASE, task)
            }

            /// Like [`hold`](Self::hold). If this node dies, another node takes over after `lease`.
            #[track_caller]
            pub fn hold_with_lease<F>(
                &self,
                lease: Duration,
                task: impl Fn(Hold) -> F + Send + Sync + 'static,
            ) -> Supervised
            where
                F: Future<Output = anyhow::Result<()>> + Send + 'static,
            {
                self.supervise(lease, Arc::new(move |hold| task(hold).boxed()))
            }
        }
    };
}

holds!(LockWriter);
holds!(CollectionClient<Lock>);

impl LockWriter {
    #[track_caller]
    fn supervise(&self, lease: Duration, body: Arc<Body>) -> Supervised {
        let task = turn_task(self.leasing(), self.0.0.number(), lease, body);
        task.start(self.0.0.store().group().joined())
    }
}

impl CollectionClient<Lock> {
    #[track_caller]
    fn supervise(&self, lease: Duration, body: Arc<Body>) -> Supervised {
        let task = turn_task(self.leasing(), self.remote.number(), lease, body);
        task.start_in(self.remote.node(), &self.remote.caller().shared)
    }
}

/// Describes a task that runs under the lock whose write command has this `number`.
#[track_caller]
fn turn_task(leasing: Leasing, number: u64, lease: Duration, body: Arc<Body>) -> TurnTask {
    TurnTask {
        name: format!("the lock task at {}", Location::caller()),
        declared: None,
        counter: number,
        pass_lead: None,
        next_turn: Box::new(move || next_turn(leasing.clone(), number, lease).boxed()),
        body,
    }
}

/// An outage is a problem of the store, and no failure of the task.
async fn next_turn(leasing: Leasing, number: u64, lease: Duration) -> Result<Turn, GroupError> {
    loop {
        When::new(leasing.caller().shared.clone(), None)
            .online()
            .await;
        match acquire(leasing.clone(), number, lease).await {
            Err(GroupError::Unavailable(why)) => debug!(%why, "the lock is not available"),
            acquired => return Ok(acquired?.into_turn()),
        }
        rt::sleep(RETRY).await;
    }
}
