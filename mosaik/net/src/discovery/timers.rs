//! The driver's timer queue.

use std::{collections::BTreeMap, time::Duration};

use mosaik_base::rt::{self, Instant};

/// Timers ordered by deadline.
#[derive(Debug)]
pub(super) struct Timers<T> {
    queue: BTreeMap<(Instant, u64), T>,
    next: u64,
}

impl<T> Timers<T> {
    pub(super) fn new() -> Self {
        Self {
            queue: BTreeMap::new(),
            next: 0,
        }
    }

    pub(super) fn set(&mut self, delay: Duration, timer: T) {
        self.next += 1;
        self.queue.insert((rt::now() + delay, self.next), timer);
    }

    /// Returns the earliest deadline.
    pub(super) fn due(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the earliest timer if it is due.
    pub(super) fn pop(&mut self, now: Instant) -> Option<T> {
        let first = self.queue.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}
