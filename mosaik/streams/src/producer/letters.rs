//! A bounded queue of the abandoned jobs that the producer's application has not read yet.

use std::collections::VecDeque;

use mosaik_net::declare::TopicOptions;
use tracing::warn;

use crate::proto::share::{Abandoned, JOB_COST};

/// The unread dead letters of a producer, each with the name of its share.
#[derive(Debug)]
pub(crate) struct Letters {
    queue: VecDeque<(String, Abandoned)>,
    bytes: usize,
    /// The maximum number of letters, and of their bytes.
    limits: (usize, usize),
    /// The size of a full share with its reserve.
    full_share: (usize, usize),
    pub(crate) missed: u64,
    /// The value of `missed` at the last warning. `None` until the application reads letters.
    logged: Option<u64>,
}

impl Letters {
    pub(crate) fn new(options: &TopicOptions) -> Self {
        Self {
            queue: VecDeque::new(),
            bytes: 0,
            limits: (options.capacity, options.capacity_bytes),
            full_share: (
                options
                    .capacity
                    .saturating_add(options.reserve_bytes / JOB_COST),
                options.capacity_bytes.saturating_add(options.reserve_bytes),
            ),
            missed: 0,
            logged: None,
        }
    }

    /// Raises the limits, so that the jobs of ending shares fit beside the unread letters. These letters count as
    /// one full share at most, so the limits stay bounded if the application never reads.
    pub(super) fn make_room(&mut self, shares: impl IntoIterator<Item = (usize, usize)>) {
        let unread = (
            self.queue.len().min(self.full_share.0),
            self.bytes.min(self.full_share.1),
        );
        let (mut jobs, mut bytes) = unread;
        for (share_jobs, share_bytes) in shares {
            jobs += share_jobs;
            bytes += share_bytes;
        }
        self.limits = (self.limits.0.max(jobs), self.limits.1.max(bytes));
    }

    pub(crate) fn push(&mut self, share: &str, job: Abandoned) {
        while (self.queue.len() >= self.limits.0 || self.bytes >= self.limits.1)
            && self.pop_front().is_some()
        {
            self.missed += 1;
        }
        self.bytes += job.record.len();
        self.queue.push_back((share.into(), job));
    }

    pub(crate) fn read(&mut self) -> Option<(String, Abandoned)> {
        self.logged.get_or_insert(0);
        self.pop_front()
    }

    pub(super) fn log_missed(&mut self, topic: &str) {
        if let Some(logged) = self.logged.as_mut().filter(|logged| **logged < self.missed) {
            let jobs = self.missed - std::mem::replace(logged, self.missed);
            warn!(
                topic,
                jobs, "abandoned jobs were dropped before the application read them"
            );
        }
    }

    fn pop_front(&mut self) -> Option<(String, Abandoned)> {
        let letter = self.queue.pop_front()?;
        self.bytes -= letter.1.record.len();
        Some(letter)
    }
}
