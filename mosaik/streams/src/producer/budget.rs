//! Decides how much of its task's cooperative budget a `send` uses.
//!
//! Tokio makes a task yield after 128 units, and the writer then sends what the ring has. 128 small messages are not
//! worth that system call. So a run of small, quick sends pays an eighth. Each run pays at its end, and thus a loop
//! that computes between its sends still yields after 128 of them.
//!
//! Gain in `tests/compare`, row "1 → 1, 32 B": 4.5 M/s with the runs, 2.8 M/s without (medians of 10 alternating loads).

use std::{
    mem,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use mosaik_base::rt::{self, Instant};
use mosaik_net::declare::{Lag, TopicOptions};

/// The number of sends that pay together.
const RUN: u32 = 16;
/// The units for a run within `CHEAP_TIME` and `CHEAP_BYTES`. Such runs yield after at most 1 ms and 128 KiB.
const CHEAP_UNITS: u32 = 2;
const CHEAP_TIME: Duration = Duration::from_micros(16);
const CHEAP_BYTES: u64 = 2048;

/// The sends of one topic since the last payment.
#[derive(Debug)]
pub(super) struct SendBudget {
    /// A topic that drops messages, or has a small ring, needs each yield for its consumers to keep up.
    has_runs: bool,
    sends: AtomicU32,
    /// The time and the producer's total bytes at the end of the last run.
    paid: Mutex<(Instant, u64)>,
}

impl SendBudget {
    pub(super) fn new(options: &TopicOptions) -> Self {
        let default = TopicOptions::DEFAULT;
        Self {
            has_runs: options.lag == Lag::Block
                && options.capacity >= default.capacity
                && options.capacity_bytes >= default.capacity_bytes,
            sends: AtomicU32::new(0),
            paid: Mutex::new((rt::now(), 0)),
        }
    }

    /// Counts a send, and returns the units that it must pay. `total_bytes` reads the size of all messages so far.
    #[inline]
    pub(super) fn units(&self, total_bytes: impl FnOnce() -> u64) -> u32 {
        if !self.has_runs {
            return 1;
        }
        // A race between threads only changes the length of one run.
        let sends = (self.sends.load(Ordering::Relaxed) + 1) % RUN;
        self.sends.store(sends, Ordering::Relaxed);
        match sends {
            0 => self.end_run(total_bytes()),
            _ => 0,
        }
    }

    fn end_run(&self, total_bytes: u64) -> u32 {
        let now = rt::now();
        let (began, before) = mem::replace(&mut *rt::lock(&self.paid), (now, total_bytes));
        match now <= began + CHEAP_TIME && total_bytes <= before + CHEAP_BYTES {
            true => CHEAP_UNITS,
            false => RUN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_small_quick_sends_pay_less() {
        let full = TopicOptions::DEFAULT.capacity;
        for (lag, capacity, bytes, micros, expected) in [
            (Lag::Block, full, 32, 1, 16),
            (Lag::Block, full, 32, 2, 128),
            (Lag::Block, full, 1024, 0, 128),
            (Lag::Block, 256, 32, 0, 128),
            (Lag::DropOldest, full, 32, 0, 128),
        ] {
            let mut options = TopicOptions::DEFAULT;
            options.lag = lag;
            options.capacity = capacity;
            let budget = SendBudget::new(&options);
            let mut units = 0;
            for sends in 1..=128 {
                tokio::time::advance(Duration::from_micros(micros)).await;
                units += budget.units(|| sends * bytes);
            }
            assert_eq!(units, expected, "{lag:?} {capacity} {bytes} {micros}");
        }
    }
}
