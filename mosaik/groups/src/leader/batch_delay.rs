//! Decides how many calls to wait for after a batch is answered. Both the proposer and the call
//! batcher use this.
//!
//! Callers that are answered together call again together, a moment later. Other calls have queued
//! up in the meantime. Sending the queued calls immediately would split the callers into two halves
//! that take turns. That doubles the number of entries, and each half waits for the other. A short
//! wait for the returning callers merges the two halves.
//!
//! The wait is a guess: callers may return late or never, and the queued calls may come from a
//! steady stream of new callers. So each wait is rated by its duration and its result. After a
//! useless wait, the next waits are skipped, with exponential back-off.
//!
//! Delaying a group commit is the idea of P. Helland et al., *Group Commit Timers and High Volume
//! Transaction Systems* (1987). The rating is our own.
//!
//! Gain in `bench groups`, row "64 in flight, leader": 226 k/s with the delay, 158 k/s without.

use std::time::Duration;

use mosaik_base::rt::Instant;

/// Minimum number of calls for which a wait is considered. Fewer calls cost little and need low
/// latency.
const MIN_CALLS: usize = 16;
/// Maximum duration of a wait. The timer may add up to the same duration again.
const LIMIT: Duration = Duration::from_millis(1);
/// Initial back-off: the number of waits that are skipped after the first useless wait.
const FIRST_PENALTY: u32 = 8;
/// Maximum back-off, in waits.
const MAX_PENALTY: u32 = 1024;

/// Decides whether the next batch waits for returning callers.
#[derive(Debug, Default)]
pub(crate) struct BatchDelay {
    wait: Option<Wait>,
    /// The batch in flight, if it was delayed.
    delayed: Option<DelayedBatch>,
    /// The length of the last back-off, in waits.
    penalty: u32,
    /// The number of waits that must still be skipped.
    skips: u32,
}

/// A wait in progress, for `target` calls.
#[derive(Clone, Copy, Debug)]
struct Wait {
    target: usize,
    since: Instant,
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct DelayedBatch {
    items: usize,
    waited: Duration,
    proposed: Instant,
}

impl BatchDelay {
    /// Records that the last batch in flight was answered. `items` is its size, or 0 if it was
    /// lost. `queued` calls have arrived in the meantime.
    pub(crate) fn answered(&mut self, items: usize, queued: usize, now: Instant) {
        let delayed = self.delayed.take().filter(|_| items > 0);
        if let Some(delayed) = delayed {
            let took = now.duration_since(delayed.proposed);
            // Alternating halves lose nothing by waiting for one round. A longer wait pays off if
            // an entry costs more than its commands. So this bound only has to ensure that `missed`
            // detects a steady stream of commands. Within the bound, more than a quarter of such
            // commands arrive during the round rather than the wait.
            let long = delayed.waited > took * 2;
            if long || delayed.missed(queued) {
                self.back_off();
            } else {
                self.penalty /= 2;
            }
        }
        let all = items + queued;
        // Allow for one caller in eight not to return.
        let target = all - all / 8;
        self.wait = None;
        if all < MIN_CALLS || target <= queued {
            return;
        }
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        self.wait = Some(Wait {
            target,
            since: now,
            until: now + LIMIT,
        });
    }

    /// The number of calls to wait for before the next batch is sent.
    pub(crate) fn target(&self) -> usize {
        self.wait.map_or(1, |wait| wait.target)
    }

    /// The deadline of the current wait, if any.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.wait.map(|wait| wait.until)
    }

    /// Records that the wait timed out after it delayed `queued` calls.
    pub(crate) fn gave_up(&mut self, queued: usize) {
        if self.wait.take().is_some() && queued > 0 {
            self.back_off();
        }
    }

    /// Records that a batch of `items` calls was sent.
    pub(crate) fn proposed(&mut self, items: usize, now: Instant) {
        // This batch may overlap a delayed batch that is slow and still in flight.
        if self
            .delayed
            .take()
            .is_some_and(|delayed| delayed.missed(items))
        {
            self.back_off();
        }
        self.delayed = self.wait.take().map(|wait| DelayedBatch {
            items,
            waited: now.duration_since(wait.since),
            proposed: now,
        });
    }

    fn back_off(&mut self) {
        self.penalty = (self.penalty * 2).clamp(FIRST_PENALTY, MAX_PENALTY);
        self.skips = self.penalty;
    }
}

impl DelayedBatch {
    /// Whether the number of calls that arrived during the round shows that the wait missed some
    /// callers.
    fn missed(&self, others: usize) -> bool {
        others > self.items / 4
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;

    /// A simulated load. Times are in microseconds.
    #[derive(Clone, Copy, Debug, Default)]
    struct Load {
        /// The time for which an entry is in flight.
        round: u64,
        /// The number of callers that call in a loop.
        many: usize,
        /// The minimum delay between a caller's answer and its next call.
        late: u64,
        /// The maximum random addition to that delay.
        spread: u64,
        /// The number of other calls per round, at even intervals.
        others: u64,
        /// The number of calls that are queued at the start.
        burst: usize,
    }

    #[derive(Debug, Default)]
    struct RunStats {
        entries: Vec<usize>,
        waited: usize,
        took: u64,
    }

    impl RunStats {
        /// Items per millisecond.
        fn rate(&self) -> f64 {
            self.entries.iter().sum::<usize>() as f64 * 1000.0 / self.took as f64
        }
    }

    /// Simulates the arrival of calls.
    struct Arrivals {
        load: Load,
        random: u64,
        now: u64,
        callers: Vec<u64>,
        next_other: u64,
        others: usize,
    }

    impl Arrivals {
        fn new(load: Load) -> Self {
            // The callers start as two alternating halves.
            let half = |at: usize| {
                if at < load.many / 2 {
                    0
                } else {
                    load.round / 2
                }
            };
            Self {
                load,
                random: 1,
                now: 0,
                callers: (0..load.many).map(half).collect(),
                next_other: 0,
                others: load.burst,
            }
        }

        fn queued(&mut self) -> usize {
            while self.load.others > 0 && self.next_other <= self.now {
                self.others += 1;
                self.next_other += self.load.round / self.load.others;
            }
            let here = self.callers.iter().filter(|at| **at <= self.now);
            here.count() + self.others
        }

        /// Puts all queued calls into one entry, which is answered after a round.
        fn propose(&mut self) -> usize {
            let items = self.queued();
            self.others = 0;
            let now = self.now;
            let answered = self.now + self.load.round;
            for at in self.callers.iter_mut().filter(|at| **at <= now) {
                self.random = self
                    .random
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                let thinks = (self.random >> 33) % (self.load.spread + 1);
                *at = answered + self.load.late + thinks;
            }
            items
        }
    }

    /// Simulates the load until `entries` entries are proposed.
    fn run(batching: &mut BatchDelay, load: Load, entries: usize) -> RunStats {
        let mut arrivals = Arrivals::new(load);
        let mut seen = RunStats::default();
        let start = rt::now();
        let instant = |micros| start + Duration::from_micros(micros);
        while seen.entries.len() < entries {
            let until = batching.until();
            while arrivals.queued() < batching.target() {
                if until.is_some_and(|until| instant(arrivals.now) >= until) {
                    batching.gave_up(arrivals.queued());
                    if arrivals.queued() > 0 {
                        break;
                    }
                }
                arrivals.now += 5;
            }
            let items = arrivals.propose();
            batching.proposed(items, instant(arrivals.now));
            seen.waited += usize::from(until.is_some());
            seen.entries.push(items);
            arrivals.now += load.round;
            batching.answered(items, arrivals.queued(), instant(arrivals.now));
        }
        seen.took = arrivals.now;
        seen
    }

    /// Never waits.
    fn never_waiting() -> BatchDelay {
        BatchDelay {
            skips: u32::MAX,
            ..BatchDelay::default()
        }
    }

    #[test]
    fn alternating_batches_merge() {
        let mut batching = BatchDelay::default();
        for late in [5, 100, 300, 500, 700] {
            let load = Load {
                round: 400,
                many: 64,
                late,
                ..Load::default()
            };
            let halves = run(&mut never_waiting(), load, 100);
            assert!(halves.entries[90..].iter().all(|items| *items <= 32));
            let seen = run(&mut batching, load, 100);
            let last = &seen.entries[90..];
            assert!(last.iter().all(|items| *items >= 56), "{late}: {seen:?}");
            assert!(seen.rate() > 0.85 * halves.rate(), "{late}: {seen:?}");
        }
    }

    #[test]
    fn think_time_costs_little_throughput() {
        for round in [50, 100, 200, 400, 900] {
            for spread in [100, 300, 1000, 3000] {
                let load = Load {
                    round,
                    many: 64,
                    spread,
                    ..Load::default()
                };
                let unwaited = run(&mut never_waiting(), load, 3_000).rate();
                let seen = run(&mut BatchDelay::default(), load, 3_000).rate();
                assert!(seen > 0.8 * unwaited, "{load:?}: {seen} of {unwaited}");
            }
        }
    }

    #[test]
    fn few_callers_are_never_delayed() {
        let mut batching = BatchDelay::default();
        for many in 1..MIN_CALLS {
            let load = Load {
                round: 400,
                many,
                late: 300,
                ..Load::default()
            };
            let seen = run(&mut batching, load, 200);
            assert_eq!(seen.waited, 0, "{many}");
        }
    }

    #[test]
    fn steady_arrivals_are_rarely_delayed() {
        for round in [50, 100, 150, 400, 900] {
            for others in [4, 10, 16, 25, 40] {
                for burst in [0, 64, 1000] {
                    let load = Load {
                        round,
                        others,
                        burst,
                        ..Load::default()
                    };
                    let seen = run(&mut BatchDelay::default(), load, 4_000);
                    assert!(seen.waited <= 40, "{load:?}: {}", seen.waited);
                }
            }
        }
    }

    #[test]
    fn one_shot_callers_rarely_cause_waits() {
        let mut batching = BatchDelay::default();
        let now = rt::now();
        let mut waited = 0;
        for _ in 0..10_000 {
            batching.answered(64, 1, now);
            if batching.until().is_some() {
                waited += 1;
                batching.gave_up(1);
            }
            assert_eq!((batching.target(), batching.until()), (1, None));
            batching.proposed(1, now);
        }
        assert!((1..=24).contains(&waited), "{waited}");
        // Returning callers are detected again after the back-off.
        for _ in 0..2 * MAX_PENALTY {
            batching.answered(64, 0, now);
            batching.proposed(64, now);
        }
        batching.answered(64, 0, now);
        assert_eq!(batching.target(), 56);
    }

    #[test]
    fn overlapping_batch_is_a_miss_lost_batch_is_ignored() {
        let now = rt::now();
        let delayed = || {
            let mut batching = BatchDelay::default();
            batching.answered(64, 0, now);
            batching.proposed(60, now);
            batching
        };
        let mut beside = delayed();
        beside.proposed(16, now);
        assert_eq!((beside.penalty, beside.skips), (8, 8));
        for mut other in [delayed(), delayed()] {
            other.proposed(15, now);
            assert_eq!((other.penalty, other.skips), (0, 0));
            other.answered(15, 60, now);
            assert_eq!((other.penalty, other.skips), (0, 0));
        }
        let mut lost = delayed();
        lost.answered(0, 60, now);
        assert_eq!((lost.penalty, lost.target()), (0, 1));
    }

    #[test]
    fn wait_with_empty_queue_has_no_penalty() {
        let mut batching = BatchDelay::default();
        for _ in 0..10 {
            batching.answered(64, 0, rt::now());
            assert_eq!(batching.target(), 56);
            batching.gave_up(0);
            assert_eq!((batching.target(), batching.until()), (1, None));
        }
    }
}
