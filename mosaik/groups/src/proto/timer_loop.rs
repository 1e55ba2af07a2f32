//! Detects timers that keep setting timers which are due at once, and decides how the leader fires them.
//!
//! Such a loop is harmless while it catches up on missed periods, so it first gets some time at full speed.

use std::time::Duration;

use mosaik_base::compact::VecSet;

/// A loop is stuck once it has come no closer to the present for this long.
const STUCK: Duration = Duration::from_millis(500);
/// How long a loop that catches up may delay the other timers.
const CATCH_UP: Duration = Duration::from_secs(10);
/// The pause after each firing of a stuck loop.
const PAUSE: Duration = Duration::from_millis(50);

/// The pairs of timer methods, by their positions, of which the first has made the second due at once.
#[derive(Debug, Default)]
pub(crate) struct Chains(VecSet<(usize, usize)>);

impl Chains {
    /// Adds a pair, and returns whether it lies on a cycle. A chain without a cycle ends by itself.
    pub(crate) fn add(&mut self, from: usize, to: usize) -> bool {
        self.0.insert((from, to));
        let mut reached = vec![to];
        while let Some((_, next)) =
            (self.0.iter()).find(|(a, b)| reached.contains(a) && !reached.contains(b))
        {
            reached.push(*next);
        }
        reached.contains(&from)
    }
}

/// A timer that a cycle of timer methods has made due at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Repeat {
    /// The milliseconds by which the requested time lay in the past.
    pub(crate) behind: u64,
    pub(crate) method: &'static str,
}

/// The facts about the latest firing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastFiring {
    /// The group time of the firing.
    pub(crate) at: u64,
    /// The repeat that lay furthest in the past.
    pub(crate) repeat: Option<Repeat>,
}

/// The loop in a series of firings that each left a timer due.
#[derive(Debug, Default)]
pub(crate) struct TimerLoop {
    latest: Option<Repeat>,
    least_behind: Option<u64>,
    age: Duration,
    /// The time since `least_behind` has last fallen.
    stalled: Duration,
    /// Stays set until the loop ends.
    is_confirmed: bool,
}

impl TimerLoop {
    /// Records a firing, after which the first timer is due at `next`. Returns the pause before the next firing.
    pub(crate) fn on_fired(
        &mut self,
        firing: LastFiring,
        next: Option<u64>,
        took: Duration,
    ) -> Duration {
        let Some(next) = next.filter(|next| *next <= firing.at) else {
            *self = Self::default();
            return Duration::ZERO;
        };
        let Some(repeat) = firing.repeat else {
            return Duration::ZERO;
        };
        // In a simulation, a commit can take no time.
        let took = took.max(Duration::from_millis(1));
        self.latest = Some(repeat);
        self.age += took;
        self.stalled += took;
        if self.least_behind.is_none_or(|least| repeat.behind < least) {
            self.least_behind = Some(repeat.behind);
            self.stalled = Duration::ZERO;
        }
        self.is_confirmed |= self.stalled >= STUCK || self.age >= CATCH_UP;
        let is_loop_next = next == firing.at || firing.at - next == repeat.behind;
        match (self.stalled >= STUCK, is_loop_next) {
            (false, _) => Duration::ZERO,
            (true, true) => PAUSE,
            // Other timers wait, so the firings keep half of the time.
            (true, false) => took.min(PAUSE),
        }
    }

    /// The latest repeat, if the loop has lasted too long.
    pub(crate) fn confirmed(&self) -> Option<Repeat> {
        self.latest.filter(|_| self.is_confirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_000_000;
    const TOOK: Duration = Duration::from_millis(10);

    /// Fires every 10 ms for `millis`. `times` maps the present to the requested time and the first due time.
    #[track_caller]
    fn check(millis: u64, times: fn(u64) -> (u64, u64), expected: (bool, Duration)) {
        let mut detector = TimerLoop::default();
        let mut pause = Duration::ZERO;
        for at in (START..START + millis).step_by(10) {
            let (requested, next) = times(at);
            let repeat = Some(Repeat {
                behind: at - requested,
                method: "a",
            });
            pause = detector.on_fired(LastFiring { at, repeat }, Some(next), TOOK);
        }
        assert_eq!((detector.confirmed().is_some(), pause), expected);
        detector.on_fired(LastFiring::default(), Some(1), TOOK);
        assert_eq!(detector.confirmed(), None);
    }

    #[test]
    fn only_a_cycle_of_methods_repeats() {
        let mut chains = Chains::default();
        let repeats =
            [(0, 1), (1, 2), (3, 3), (2, 0), (0, 1), (0, 3)].map(|(from, to)| chains.add(from, to));
        assert_eq!(repeats, [false, false, true, true, true, false]);
    }

    #[test]
    fn stuck_loop_is_confirmed_and_paced() {
        check(400, |_| (5, 5), (false, Duration::ZERO));
        check(600, |_| (5, 5), (true, PAUSE));
        check(600, |now| (5, now), (true, PAUSE));
        check(600, |now| (now, now), (true, PAUSE));
        check(600, |now| (5, now - 20), (true, TOOK));
    }

    #[test]
    fn loop_that_catches_up_is_never_paced() {
        let twice_as_fast = |now| ((now - START) * 2, (now - START) * 2);
        check(9_000, twice_as_fast, (false, Duration::ZERO));
        check(11_000, twice_as_fast, (true, Duration::ZERO));
    }
}
