//! Estimates how long a request has waited behind other requests on its way to the server.
//!
//! While a client has many bytes in flight, it stamps its calls with its own clock. The fastest call of such a burst
//! relates the two clocks, as the base delay of LEDBAT (RFC 6817) does. A clock that stands still spoils the estimate
//! until the next burst, so no call expires by it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The bytes of unanswered requests from which a client stamps its calls.
pub(crate) const BURST_BYTES: usize = 64 * 1024;
/// The rates of two clocks differ by less than one part in this number.
const DRIFT: i128 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The client's clock.
    pub micros: u64,
    /// Whether the call begins a burst.
    pub is_first: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Transit {
    /// The stamp and the arrival of the burst's fastest call, in microseconds.
    fastest: Option<(i128, i128)>,
}

impl Transit {
    /// The time by which a call was slower than the fastest call. A call without a stamp ends the burst.
    pub(crate) fn delay(
        &mut self,
        stamp: Option<Stamp>,
        arrived: impl FnOnce() -> Duration,
    ) -> Duration {
        if stamp.is_some_and(|stamp| stamp.is_first) {
            self.fastest = None;
        }
        let call = stamp.map(|stamp| (i128::from(stamp.micros), arrived().as_micros() as i128));
        let delay = match (call, self.fastest) {
            (Some((sent, received)), Some((fastest_sent, fastest_received))) => {
                // Each difference is taken on one clock, so the offset between the clocks cancels out.
                let between_arrivals = received - fastest_received;
                let between_sends = sent - fastest_sent;
                between_arrivals - between_sends - between_arrivals.abs() / DRIFT
            }
            _ => 0,
        };
        if delay <= 0 {
            self.fastest = call;
        }
        Duration::from_micros(delay.try_into().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_ignores_drift_and_earlier_bursts() {
        let table = [
            (Some((7000, true)), 0, 0),
            (Some((7000, false)), 256, 255),
            (Some((1_006_000, false)), 1_000_000, 0),
            (None, 2_000_000, 0),
            (Some((1_007_000, false)), 3_000_000, 0),
            // The client's clock has stood still for two seconds.
            (Some((1_007_000, true)), 3_002_000, 0),
            (Some((1_007_000, false)), 3_002_256, 255),
        ];
        let mut transit = Transit::default();
        for (stamp, arrived, expected) in table {
            let stamp = stamp.map(|(millis, is_first)| Stamp {
                micros: millis * 1000,
                is_first,
            });
            let delay = transit.delay(stamp, || Duration::from_millis(arrived));
            assert_eq!(delay.as_millis(), expected, "at {arrived}");
        }
    }
}
