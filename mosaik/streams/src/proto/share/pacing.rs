//! Limits the jobs in flight to a worker, because the grants of its lease travel behind them.
//!
//! The producer sends *checkpoints* between the jobs, and the worker answers each on arrival. The window is the number
//! of bytes that have arrived in the last one to two periods. So it doubles with each round trip until the link is full.

use std::{collections::VecDeque, time::Duration};

/// The smallest window, in bytes.
const MIN_WINDOW: usize = 32 * 1024;
/// Two periods are shorter than a lease.
const PERIOD: Duration = Duration::from_secs(1);
const CHECKPOINTS_PER_WINDOW: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The bytes before each unanswered checkpoint.
    in_flight: VecDeque<usize>,
    /// The bytes since the last checkpoint.
    unchecked: usize,
    /// The bytes that have arrived in the previous and in the current period.
    arrived: (usize, usize),
    period_end: Duration,
}

impl Pacing {
    pub(super) fn has_room(&self) -> bool {
        self.in_flight.iter().sum::<usize>() < self.window()
    }

    /// Counts a sent job. Returns whether a checkpoint must follow.
    pub(super) fn on_sent(&mut self, len: usize) -> bool {
        self.unchecked += len;
        let is_due = self.unchecked >= self.window() / CHECKPOINTS_PER_WINDOW;
        if is_due {
            self.in_flight
                .push_back(std::mem::take(&mut self.unchecked));
        }
        is_due
    }

    pub(super) fn on_checkpoint(&mut self, now: Duration) {
        if now >= self.period_end {
            let is_recent = now < self.period_end + PERIOD;
            self.arrived = (if is_recent { self.arrived.1 } else { 0 }, 0);
            self.period_end = now + PERIOD;
        }
        self.arrived.1 = self
            .arrived
            .1
            .saturating_add(self.in_flight.pop_front().unwrap_or(0));
    }

    fn window(&self) -> usize {
        self.arrived
            .0
            .saturating_add(self.arrived.1)
            .max(MIN_WINDOW)
    }
}
