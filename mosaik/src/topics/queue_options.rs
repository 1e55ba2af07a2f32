//! The options that a program declares for a topic's queues and delayed messages. The state does not hold them.

use std::time::Duration;

use mosaik_base::error_text::{ErrorText, error_text};

use super::state::{
    consumer::{MAX_SHARES, check_name},
    limits::Capacity,
};

pub(crate) struct QueueOptions {
    /// The queues that exist without a worker.
    pub(crate) names: Vec<String>,
    pub(crate) bury_unreadable_after: Option<Duration>,
    /// A queue takes no new jobs while it has this number of dead letters, or of their bytes.
    pub(crate) letters: Capacity,
    /// A producer sends no delayed message beyond this number of waiting messages, or of their bytes.
    pub(crate) delayed: Capacity,
}

impl QueueOptions {
    /// `capacities` is `DurableTopic::__CAPACITIES`.
    pub(crate) fn declared(
        names: &[&str],
        bury_after_millis: Option<u64>,
        capacities: [Option<u64>; 4],
    ) -> Self {
        let [letters, letter_bytes, delayed, delayed_bytes] = capacities;
        Self {
            names: names.iter().map(|name| (*name).into()).collect(),
            bury_unreadable_after: bury_after_millis.map(Duration::from_millis),
            letters: Capacity {
                count: letters.unwrap_or(10_000),
                bytes: letter_bytes.unwrap_or(16 << 20),
            },
            delayed: Capacity {
                count: delayed.unwrap_or(100_000),
                bytes: delayed_bytes.unwrap_or(64 << 20),
            },
        }
    }

    /// The room for a queue's copies of open jobs.
    pub(crate) fn copies(&self) -> Capacity {
        Capacity {
            count: self.letters.count / 2,
            bytes: self.letters.bytes / 2,
        }
    }

    pub(crate) fn check(&self) -> Result<(), ErrorText> {
        if self.names.len() > MAX_SHARES {
            return Err(error_text!("a topic has at most {MAX_SHARES} queues"));
        }
        // Each queue would be paused from its start.
        if self.letters.count == 0 || self.letters.bytes == 0 {
            return Err("`max_dead_letters` and `max_dead_letter_bytes` must be at least 1".into());
        }
        self.names.iter().try_for_each(|name| check_name(name))
    }
}
