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

use std::time::Duration;

use crate::rt::Instant;

/// Minimum number of calls for which a wait is considered. Fewer calls cost little and need low
/// latency.
const CROWD: usize = 16;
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
    tried: Option<DelayedBatch>,
    /// The length of the last back-off, in waits.
    penalty: u32,
    /// The number of waits that must still be skipped.
    left_out: u32,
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
    pub(crate) fn answered(&mut self, items: usize, there: usize, now: Instant) {
        let tried = self.tried.take().filter(|_| items > 0);
        if let Some(tried) = tried {
            let took = now.duration_since(tried.proposed);
            // Alternating halves lose nothing by waiting for one round. A longer wait pays off if
            // an entry costs more than its commands. So this bound only has to ensure that `missed`
            // detects a steady stream of commands. Within the bound, more than a quarter of such
            // commands arrive during the round rather than the wait.
            let long = tried.waited > took * 2;
            if long || tried.missed(there) {
                self.punish();
            } else {
                self.penalty /= 2;
            }
        }
        let all = items + there;
        // Allow for one caller in eight not to return.
        let target = all - all / 8;
        self.wait = None;
        if all < CROWD || target <= there {
            return;
        }
        if self.left_out > 0 {
            self.left_out -= 1;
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
    pub(crate) fn gave_up(&mut self, there: usize) {
        if self.wait.take().is_some() && there > 0 {
            self.punish();
        }
    }

    /// Records that a batch of `items` calls was sent.
    pub(crate) fn proposed(&mut self, items: usize, now: Instant) {
        // This batch may overlap a delayed batch that is slow and still in flight.
        if self.tried.take().is_some_and(|tried| tried.missed(items)) {
            self.punish();
        }
        self.tried = self.wait.take().map(|wait| DelayedBatch {
            items,
            waited: now.duration_since(wait.since),
            proposed: now,
        });
    }

    fn punish(&mut self) {
        self.penalty = (self.penalty * 2).clamp(FIRST_PENALTY, MAX_PENALTY);
        self.left_out = self.penalty;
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
    use super::*;
    use crate::rt;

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
    struct Seen {
        entries: Vec<usize>,
        waited: usize,
        took: u64,
    }

    impl Seen {
        /// Items per millisecond.
        fn rate(&self) -> f64 {
            self.entries.iter().sum::<usize>() as f64 * 1000.0 / self.took as f64
        }
    }

    /// Simulates the arrival of calls.
    struct Coming {
        load: Load,
        random: u64,
        now: u64,
        callers: Vec<u64>,
        next_other: u64,
        others: usize,
    }

    impl Coming {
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

        fn there(&mut self) -> usize {
            while self.load.others > 0 && self.next_other <= self.now {
                self.others += 1;
                self.next_other += self.load.round / self.load.others;
            }
            let here = self.callers.iter().filter(|at| **at <= self.now);
            here.count() + self.others
        }

        /// Puts all queued calls into one entry, which is answered after a round.
        fn propose(&mut self) -> usize {
            let items = self.there();
            self.others = 0;
            let (now, answered) = (self.now, self.now + self.load.round);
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
    fn run(batching: &mut BatchDelay, load: Load, entries: usize) -> Seen {
        let (mut coming, mut seen, start) = (Coming::new(load), Seen::default(), rt::now());
        let instant = |micros| start + Duration::from_micros(micros);
        while seen.entries.len() < entries {
            let until = batching.until();
            while coming.there() < batching.target() {
                if until.is_some_and(|until| instant(coming.now) >= until) {
                    batching.gave_up(coming.there());
                    if coming.there() > 0 {
                        break;
                    }
                }
                coming.now += 5;
            }
            let items = coming.propose();
            batching.proposed(items, instant(coming.now));
            seen.waited += usize::from(until.is_some());
            seen.entries.push(items);
            coming.now += load.round;
            batching.answered(items, coming.there(), instant(coming.now));
        }
        seen.took = coming.now;
        seen
    }

    /// Never waits.
    fn hasty() -> BatchDelay {
        BatchDelay {
            left_out: u32::MAX,
            ..BatchDelay::default()
        }
    }

    #[test]
    fn two_halves_that_take_turns_become_one() {
        let mut batching = BatchDelay::default();
        for late in [5, 100, 300, 500, 700] {
            let load = Load {
                round: 400,
                many: 64,
                late,
                ..Load::default()
            };
            let halves = run(&mut hasty(), load, 100);
            assert!(halves.entries[90..].iter().all(|items| *items <= 32));
            let seen = run(&mut batching, load, 100);
            let last = &seen.entries[90..];
            assert!(last.iter().all(|items| *items >= 56), "{late}: {seen:?}");
            assert!(seen.rate() > 0.85 * halves.rate(), "{late}: {seen:?}");
        }
    }

    #[test]
    fn whoever_thinks_between_calls_loses_little() {
        for round in [50, 100, 200, 400, 900] {
            for spread in [100, 300, 1000, 3000] {
                let load = Load {
                    round,
                    many: 64,
                    spread,
                    ..Load::default()
                };
                let unwaited = run(&mut hasty(), load, 3_000).rate();
                let seen = run(&mut BatchDelay::default(), load, 3_000).rate();
                assert!(seen > 0.8 * unwaited, "{load:?}: {seen} of {unwaited}");
            }
        }
    }

    #[test]
    fn few_are_never_waited_for() {
        let mut batching = BatchDelay::default();
        for many in 1..CROWD {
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
    fn those_who_come_all_the_time_are_seldom_waited_for() {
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
    fn those_who_do_not_come_back_are_seldom_waited_for() {
        let (mut batching, now, mut waited) = (BatchDelay::default(), rt::now(), 0);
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
    fn an_entry_that_others_go_beside_was_not_all_and_one_that_was_lost_says_nothing() {
        let now = rt::now();
        let tried = || {
            let mut batching = BatchDelay::default();
            batching.answered(64, 0, now);
            batching.proposed(60, now);
            batching
        };
        let mut beside = tried();
        beside.proposed(16, now);
        assert_eq!((beside.penalty, beside.left_out), (8, 8));
        for mut other in [tried(), tried()] {
            other.proposed(15, now);
            assert_eq!((other.penalty, other.left_out), (0, 0));
            other.answered(15, 60, now);
            assert_eq!((other.penalty, other.left_out), (0, 0));
        }
        let mut lost = tried();
        lost.answered(0, 60, now);
        assert_eq!((lost.penalty, lost.target()), (0, 1));
    }

    #[test]
    fn a_wait_in_which_nobody_was_there_cost_nobody_anything() {
        let mut batching = BatchDelay::default();
        for _ in 0..10 {
            batching.answered(64, 0, rt::now());
            assert_eq!(batching.target(), 56);
            batching.gave_up(0);
            assert_eq!((batching.target(), batching.until()), (1, None));
        }
    }
}
