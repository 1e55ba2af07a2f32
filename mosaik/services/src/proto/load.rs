//! A client's estimate of the load of one method at one server: the peak EWMA of its latency, times its calls in flight.
//!
//! The method is that of Finagle's load balancer. All times count from the start of the session.

use std::time::Duration;

/// The time in which the weight of a sample falls to 1/e, in seconds.
const DECAY: f64 = 1.0;
/// The least latency in a cost, in seconds. Without it, the calls in flight to an idle server would not count.
const LEAST: f64 = 0.000_05;
/// The least and the greatest latency that a failure counts as, in seconds.
const PENALTY: (f64, f64) = (0.1, 3600.0);
/// The weight of an answer in the share of answers that are no `Err`.
const ANSWER_WEIGHT: f64 = 0.125;
/// Below this share of answers that are no `Err`, the latency of a server means nothing.
const LEAST_SHARE: f64 = 0.25;
/// Such a server still wins one of this many comparisons, so that its recovery is noticed.
const TRIALS: u64 = 4;
/// A server is overdue once it has been silent for this many times its latency.
const OVERDUE: f64 = 4.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// In seconds.
    latency: f64,
    /// The time of the last sample, or of the first call after an idle period.
    updated: Duration,
    in_flight: u32,
    /// The latency of the last answer that was no `Err`, in seconds.
    usual: f64,
    /// The share of recent answers that were no `Err`.
    share: f64,
    /// Whether the last call has ended without an answer.
    has_failed: bool,
}

/// A load at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rating {
    cost: f64,
    /// Whether most answers are an `Err`.
    errs: bool,
    /// Whether the server answers at its usual pace.
    is_responsive: bool,
}

impl Rating {
    /// Whether this server gets a call in place of `other`.
    pub(crate) fn beats(self, other: Self, random: u64) -> bool {
        let is_trial = random.is_multiple_of(TRIALS);
        // An `Err` may be the right answer, so it drives no calls to a server that hangs or fails.
        match (self.errs, other.errs) {
            (true, false) if other.is_responsive && !is_trial => false,
            (false, true) if self.is_responsive && !is_trial => true,
            _ => self.cost < other.cost,
        }
    }
}

impl Load {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self {
            latency: round_trip.as_secs_f64(),
            updated: Duration::ZERO,
            in_flight: 0,
            usual: 0.0,
            share: 1.0,
            has_failed: false,
        }
    }

    pub(crate) fn rating(&self, now: Duration) -> Rating {
        let silence = now.saturating_sub(self.updated).as_secs_f64();
        let is_overdue = self.in_flight > 0 && silence > OVERDUE * self.latency.max(self.usual);
        Rating {
            cost: self.cost(now),
            errs: self.share < LEAST_SHARE,
            is_responsive: !self.has_failed && !is_overdue,
        }
    }

    /// The lower the cost, the sooner an answer is expected. The share makes up for quick `Err`s, which are hardly
    /// ever in flight.
    fn cost(&self, now: Duration) -> f64 {
        let in_flight = f64::from(self.in_flight) / self.share.max(LEAST_SHARE);
        self.latency_at(now).max(LEAST) * (in_flight + 1.0)
    }

    pub(crate) fn sent(&mut self, now: Duration) {
        if self.in_flight == 0 {
            self.latency = self.latency_at(now);
            self.updated = now;
        }
        self.in_flight += 1;
    }

    pub(crate) fn answered(&mut self, now: Duration, took: Duration) {
        let sample = took.as_secs_f64();
        let weight = self.weight(now);
        self.usual = sample;
        self.has_failed = false;
        self.share += (1.0 - self.share) * ANSWER_WEIGHT;
        self.end(
            now,
            sample.max(self.latency * weight + sample * (1.0 - weight)),
        );
    }

    /// The application has answered with an `Err`, or has refused the call. That never lowers the latency.
    pub(crate) fn erred(&mut self, now: Duration, took: Duration) {
        self.has_failed = false;
        self.share *= 1.0 - ANSWER_WEIGHT;
        self.end(now, self.latency.max(self.usual).max(took.as_secs_f64()));
    }

    /// The server cannot read this request, which says nothing about other requests.
    pub(crate) fn skipped(&mut self, now: Duration) {
        self.end(now, self.latency);
    }

    /// Each failure multiplies the latency, so a server that fails fast soon costs more than any other.
    pub(crate) fn failed(&mut self, now: Duration) {
        self.has_failed = true;
        self.end(now, (self.latency * 4.0).clamp(PENALTY.0, PENALTY.1));
    }

    /// The caller gave up, so the latency is at least `waited`.
    pub(crate) fn abandoned(&mut self, now: Duration, waited: Duration) {
        self.has_failed |= waited.as_secs_f64() > OVERDUE * self.usual;
        self.end(now, self.latency.max(waited.as_secs_f64()));
    }

    fn end(&mut self, now: Duration, latency: f64) {
        self.latency = latency;
        self.updated = now;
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
        let healthy = Load::new(MS).cost(Duration::ZERO);
        let mut failing = Load::new(MS);
        failing.sent(MS);
        failing.failed(MS);
        assert!(failing.cost(MS * 2) > 50.0 * healthy);
        assert!(failing.cost(MS * 6000) < healthy);
    }

    #[test]
    fn erring_server_yields_only_to_responsive_server() {
        let mut erring = Load::new(MS);
        let mut other = Load::new(MS);
        other.sent(Duration::ZERO);
        other.answered(MS * 20, MS * 20);
        other.sent(MS * 20);
        for _ in 0..20 {
            erring.sent(MS * 20);
            erring.erred(MS * 20, Duration::ZERO);
        }
        let wins = [30, 500].map(|now| {
            let [erring, other] = [erring, other].map(|load| load.rating(MS * now));
            (0..100).filter(|draw| erring.beats(other, *draw)).count()
        });
        assert_eq!(wins, [25, 100]);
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
