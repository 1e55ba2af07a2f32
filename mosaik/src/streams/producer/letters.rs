//! A bounded queue of the abandoned jobs that the producer's application has not read yet.

use std::collections::VecDeque;

use tracing::warn;

use crate::{declare::TopicOptions, streams::proto::share::Abandoned};

/// The unread dead letters of a producer, each with the name of its share.
#[derive(Debug)]
pub(crate) struct Letters {
    queue: VecDeque<(String, Abandoned)>,
    bytes: usize,
    /// The maximum number of letters, and of their bytes.
    limits: (usize, usize),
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
            missed: 0,
            logged: None,
        }
    }

    /// Raises the limits, so that all jobs of an ending share fit, with those of its reserve.
    pub(super) fn make_room(&mut self, (jobs, bytes): (usize, usize)) {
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
        if let Some(logged) = self.logged.as_mut().filter(|it| **it < self.missed) {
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
