//! Measures how late this node's own timers are, and turns that into patience with peers.
//!
//! A node that is short of processor time reads responses late, so it sees silence where there is
//! none. Accusing and redialing its peers would take yet more processor time. So such a node
//! stretches its timeouts and dials less. This is the local health multiplier of Lifeguard (Dadgar,
//! Phillips and Currey, 2018).

use std::{pin::pin, sync::Mutex, time::Duration};

use mosaik_base::rt::{self, lock};

/// The lag that adds one to the patience. Schedulers favour a thread that wakes up, so timers are
/// only some tens of milliseconds late on a machine whose round trips already take seconds.
const STEP: Duration = Duration::from_millis(20);
/// A longer delay counts as this much, so a single pause of the process is soon forgotten.
const MAX_SAMPLE: Duration = Duration::from_millis(150);

/// A moving average of the delay of the driver's timers, which rises faster than it falls.
#[derive(Debug, Default)]
pub(super) struct Lag(Mutex<Duration>);

impl Lag {
    pub(super) fn observe(&self, delay: Duration) {
        let sample = delay.min(MAX_SAMPLE);
        let mut lag = lock(&self.0);
        let weight = if sample > *lag { 4 } else { 16 };
        *lag = (*lag * (weight - 1) + sample) / weight;
    }

    /// The factor for timeouts and pauses: 1 on a healthy node, and at most 8.
    pub(super) fn patience(&self) -> u32 {
        1 + lock(&self.0).div_duration_f32(STEP) as u32
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.patience() > 1
    }

    /// Awaits `future` for `limit` times the patience, which may change meanwhile, and counts up to `most`.
    pub(super) async fn timeout<F: Future>(
        &self,
        limit: Duration,
        most: u32,
        future: F,
    ) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut rounds = 0;
        while rounds < self.patience().min(most) {
            if let Some(output) = rt::timeout_awake(limit, &mut future).await {
                return Some(output);
            }
            rounds += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_follows_lasting_delays_and_is_bounded() {
        let lag = Lag::default();
        // Each row continues the previous one: the delay in milliseconds, the number of timers, and the result.
        for (delay, timers, patience) in [
            (5, 100, 1),
            (30_000, 1, 3),
            (0, 12, 1),
            (30_000, 100, 8),
            (0, 40, 1),
        ] {
            for _ in 0..timers {
                lag.observe(Duration::from_millis(delay));
            }
            assert_eq!(lag.patience(), patience, "{timers} timers, {delay} ms late");
        }
    }
}
