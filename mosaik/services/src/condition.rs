//! Waiting for a state of a client or a server.

use std::sync::Weak;

use mosaik_base::rt::{Tasks, watch};
use mosaik_net::mesh::condition::{Wait, Watched, condition_methods};
use tracing::warn;

use super::explanation::Explained;

/// The state that conditions read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) is_online: bool,
    /// Whether a server is paused. Unlike a closed server, it keeps `is_online`.
    pub(super) is_paused: bool,
    /// The servers of a client, or the clients of a server.
    pub(super) peers: usize,
}

impl Status {
    pub(super) fn takes_calls(self) -> bool {
        self.is_online && !self.is_paused
    }
}

/// Creates futures that wait for a state of a client or a server. Returned by `when()`.
#[derive(Clone, Debug)]
pub struct When {
    status: watch::Receiver<Status>,
    of: Weak<dyn Explained>,
    tasks: Tasks,
    is_negated: bool,
}

impl When {
    pub(super) fn new(
        status: watch::Receiver<Status>,
        of: Weak<dyn Explained>,
        tasks: Tasks,
    ) -> Self {
        Self {
            status,
            of,
            tasks,
            is_negated: false,
        }
    }

    /// Waits until a client has a server for each of its methods, or until a server takes calls.
    pub fn online(&self) -> Condition {
        self.at_least(0)
    }

    /// The opposite of [`online`](Self::online).
    pub fn offline(&self) -> Condition {
        self.online().not()
    }

    /// Waits until a client has `count` servers for each of its methods, or until a server has `count` clients.
    pub fn at_least(&self, count: usize) -> Condition {
        Condition(Wait::new(self.clone(), count, self.is_negated))
    }
}

/// A future that completes while a state holds.
///
/// A condition completes immediately if the state already holds. It is cancel-safe, and a clone can be awaited
/// again. If the wait takes over 5 seconds, one warning with the cause is logged.
#[derive(Clone, Debug)]
#[must_use = "a condition does nothing unless awaited"]
pub struct Condition(Wait<When>);

impl Condition {
    /// See [`When::at_least`].
    pub fn at_least(mut self, count: usize) -> Self {
        *self.0.wanted_mut() = count;
        self
    }
}

condition_methods!();

impl Watched for When {
    type Wanted = usize;

    fn holds(&self, count: &usize) -> bool {
        let status = *self.status.borrow();
        status.takes_calls() && status.peers >= *count
    }

    fn changed(&self, _: &usize) -> impl Future<Output = Result<(), watch::Closed>> + Send {
        let mut status = self.status.clone();
        status.mark_unchanged();
        async move { status.changed().await }
    }

    fn timer_tasks(&self, _: &usize) -> Option<&Tasks> {
        Some(&self.tasks)
    }

    fn report(&self) {
        if let Some(of) = self.of.upgrade() {
            let text = of.explain(&Default::default()).to_string();
            warn!("still waiting: {}", text.trim_end());
        }
    }
}
