//! Notices a broken link to the leader, on a node that gets no Raft heartbeats.
//!
//! The connection would take seconds to time out. So a ping follows each use of the route. An idle route
//! costs nothing.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_base::rt::{self, Tasks};
use tokio::sync::Notify;

/// The delay between a use and its ping, which also covers the uses meanwhile.
const DELAY: Duration = Duration::from_millis(250);
/// How long the answer to a ping may take, besides four round trips.
const SILENCE: Duration = Duration::from_millis(750);

/// Watches the link to a leader until it is dropped.
#[derive(Debug)]
pub(crate) struct LeaderWatch {
    shared: Arc<Shared>,
    tasks: Tasks,
}

#[derive(Debug, Default)]
struct Shared {
    used: Notify,
    is_silent: AtomicBool,
}

impl LeaderWatch {
    /// `ping` returns the round trip to the leader, and a future for the answer to a ping. `changed` is
    /// called when the leader falls silent or answers again.
    pub(crate) fn start<F: Future<Output = ()> + Send>(
        ping: impl Fn() -> Option<(Duration, F)> + Send + 'static,
        changed: impl Fn() + Send + 'static,
        tasks: &Tasks,
    ) -> Self {
        let shared = Arc::new(Shared::default());
        let tasks = tasks.child();
        let state = shared.clone();
        tasks.spawn(async move {
            loop {
                state.used.notified().await;
                rt::sleep(DELAY).await;
                let Some((round_trip, answer)) = ping() else {
                    continue;
                };
                let mut answer = Box::pin(answer);
                if rt::timeout_awake(SILENCE + round_trip * 4, &mut answer)
                    .await
                    .is_none()
                {
                    state.is_silent.store(true, Ordering::Relaxed);
                    changed();
                    answer.await;
                    state.is_silent.store(false, Ordering::Relaxed);
                    changed();
                }
            }
        });
        Self { shared, tasks }
    }

    pub(super) fn used(&self) {
        self.shared.used.notify_one();
    }

    pub(super) fn is_silent(&self) -> bool {
        self.shared.is_silent.load(Ordering::Relaxed)
    }
}

impl Drop for LeaderWatch {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}
