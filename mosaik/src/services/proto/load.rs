//! A client's estimate of the load of one server: the peak EWMA of its latency, times its calls in flight.
//!
//! The method is that of Finagle's load balancer. All times count from the start of the session.

use std::time::Duration;

/// The time in which the weight of a sample falls to 1/e, in seconds.
const DECAY: f64 = 1.0;
/// The least latency in a cost, in seconds. Without it, the calls in flight to an idle server would not count.
const LEAST: f64 = 0.000_05;
/// The least and the greatest latency that a failure counts as, in seconds.
const PENALTY: (f64, f64) = (0.1, 3600.0);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// In seconds.
    latency: f64,
    /// The time of the last sample, or of the first call after an idle period.
    updated: Duration,
    in_flight: u32,
}

impl Load {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self {
            latency: round_trip.as_secs_f64(),
            updated: Duration::ZERO,
            in_flight: 0,
        }
    }

    /// The lower the cost, the sooner an answer is expected.
    pub(crate) fn cost(&self, now: Duration) -> f64 {
        self.latency_at(now).max(LEAST) * f64::from(self.in_flight + 1)
    }

    pub(crate) fn sent(&mut self, now: Duration) {
        if self.in_flight == 0 {
            (self.latency, self.updated) = (self.latency_at(now), now);
        }
        self.in_flight += 1;
    }

    pub(crate) fn answered(&mut self, now: Duration, took: Duration) {
        let (sample, weight) = (took.as_secs_f64(), self.weight(now));
        self.end(
            now,
            sample.max(self.latency * weight + sample * (1.0 - weight)),
        );
    }

    /// Each failure multiplies the latency, so a server that fails fast soon costs more than any other.
    pub(crate) fn failed(&mut self, now: Duration) {
        self.end(now, (self.latency * 4.0).clamp(PENALTY.0, PENALTY.1));
    }

    /// The caller gave up, so the latency is at least `waited`.
    pub(crate) fn abandoned(&mut self, now: Duration, waited: Duration) {
        self.end(now, self.latency.max(waited.as_secs_f64()));
    }

    fn end(&mut self, now: Duration, latency: f64) {
        (self.latency, self.updated) = (latency, now);
        self.in_flight -= 1;
    }

    /// The latency of an idle server decays, so that it is tried again. The latency of a silent server grows.
    fn latency_at(&self, now: Duration) -> f64 {
        match self.in_flight {
            0 => self.latency * self.weight(now),
            _ => (self.latency).max(now.saturating_sub(self.updated).as_secs_f64()),
        }
    }

    fn weight(&self, now: Duration) -> f64 {
        (-now.saturating_sub(self.updated).as_secs_f64() / DECAY).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn failed_server_costs_more_until_it_has_been_idle() {
        let (healthy, mut failing) = (Load::new(MS).cost(Duration::ZERO), Load::new(MS));
        failing.sent(MS);
        failing.failed(MS);
        assert!(failing.cost(MS * 2) > 50.0 * healthy);
        assert!(failing.cost(MS * 6000) < healthy);
    }

    #[test]
    fn cost_of_silent_server_grows() {
        let mut load = Load::new(MS);
        load.sent(Duration::ZERO);
        assert_eq!(load.cost(MS * 3000), 6.0);
    }

    #[test]
    fn slow_answer_counts_at_once_and_fast_answers_by_degrees() {
        let mut load = Load::new(MS);
        let costs = [(500, 500), (501, 1)].map(|(now, took)| {
            load.sent(MS * (now - took));
            load.answered(MS * now, MS * took);
            load.cost(MS * now)
        });
        assert!(
            costs[0] == 0.5 && (0.49..0.5).contains(&costs[1]),
            "{costs:?}"
        );
    }
}
