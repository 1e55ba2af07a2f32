//! The options that a storing node's program declares for the topic's queues. The state does not hold them.

use std::time::Duration;

use super::state::consumer::{MAX_SHARES, check_name};

pub(crate) struct QueueOptions {
    /// The queues that exist without a worker.
    pub(crate) names: Vec<String>,
    pub(crate) bury_unreadable_after: Option<Duration>,
}

impl QueueOptions {
    pub(crate) fn declared(names: &[&str], bury_after_millis: Option<u64>) -> Self {
        Self {
            names: names.iter().map(|name| (*name).into()).collect(),
            bury_unreadable_after: bury_after_millis.map(Duration::from_millis),
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.names.len() > MAX_SHARES {
            return Err(format!("a topic has at most {MAX_SHARES} queues"));
        }
        self.names.iter().try_for_each(|name| check_name(name))
    }
}
