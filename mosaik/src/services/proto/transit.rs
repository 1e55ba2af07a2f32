//! Estimates how long a request has waited behind other requests on its way to the server.
//!
//! While a client has many bytes in flight, it stamps its calls with its own clock. The fastest call of such a burst
//! relates the two clocks, as the base delay of LEDBAT (RFC 6817) does.

use std::time::Duration;

/// The bytes of unanswered requests from which a client stamps its calls.
pub(crate) const BURST_BYTES: usize = 64 * 1024;
/// The rates of two clocks differ by less than one part in this number.
const DRIFT: i128 = 256;

#[derive(Debug, Default)]
pub(crate) struct Transit {
    /// The stamp and the arrival of the burst's fastest call, in microseconds.
    fastest: Option<(i128, i128)>,
}

impl Transit {
    /// The time by which a call was slower than the fastest call. A call without a stamp ends the burst.
    pub(crate) fn delay(
        &mut self,
        stamp: Option<u64>,
        arrived: impl FnOnce() -> Duration,
    ) -> Duration {
        let call = stamp.map(|it| (i128::from(it), arrived().as_micros() as i128));
        let delay = call.zip(self.fastest).map_or(0, |(call, fastest)| {
            let between = call.1 - fastest.1;
            between - (call.0 - fastest.0) - between.abs() / DRIFT
        });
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
            (Some(7000), 0, 0),
            (Some(7000), 256, 255),
            (Some(1_006_000), 1_000_000, 0),
            (None, 2_000_000, 0),
            (Some(1_007_000), 3_000_000, 0),
        ];
        let mut transit = Transit::default();
        for (stamp, arrived, expected) in table {
            let delay = transit.delay(stamp.map(|it| it * 1000), || Duration::from_millis(arrived));
            assert_eq!(delay.as_millis(), expected, "at {arrived}");
        }
    }
}
