//! Lengthens a member's timeouts while the network or the machine is too slow for its [`Timing`].
//!
//! Each member decides alone, from two facts:
//!
//! - The round trip to the nearest majority. A single slow or paused voter therefore changes nothing.
//! - Its own elections that keep failing although a majority answers, as on a machine with a slow disk.
//!
//! The heartbeat interval never grows, because other members may keep their timeouts.

use std::time::Duration;

use mosaik_base::{compact::Order as _, id::MemberId};

use super::{
    membership::Membership,
    timing::{MAX_ELECTION, Timing},
};

/// The shortest election timeout of a stretched timing, in round trips.
const ROUND_TRIPS: u32 = 3;
/// Cap on the round trip. Connections time out beyond it.
const FARTHEST: Duration = Duration::from_secs(4);
/// How long round trips must stay much shorter before the timeouts shrink.
const SHRINK_AFTER: Duration = Duration::from_secs(3);
/// The number of campaigns in quick succession at which the timeouts double.
const CAMPAIGNS: u32 = 3;
/// The longest time between two such campaigns, in leases.
const QUICK: u32 = 12;
/// Cap on the shortest election timeout after failed elections.
const MAX_BACKOFF: Duration = Duration::from_millis(4800);
/// The time without a campaign after which the back-off halves.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// The default timing serves round trips up to this length, so differences below it do not matter.
const NEAR: Duration = Duration::from_millis(50);

/// The lengthening of one member's timeouts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stretch {
    distance: Duration,
    shorter_since: Option<Duration>,
    /// The shortest election timeout that failed elections call for.
    backoff: Duration,
    halves_at: Duration,
    /// The term and the time of the last campaign.
    campaigned: (u64, Duration),
    campaigns: u32,
}

impl Stretch {
    /// The round trip that the timeouts allow for, or zero if the base timing does.
    pub(crate) fn distance(&self) -> Duration {
        self.distance
    }

    pub(crate) fn is_active(&self) -> bool {
        !(self.distance + self.backoff).is_zero()
    }

    /// Returns `base` with the lengthened timeouts.
    pub(crate) fn apply(&self, base: Timing) -> Timing {
        let election_min = self.backoff.max(self.distance * ROUND_TRIPS);
        if election_min <= base.election_min {
            return base;
        }
        let election_max = base
            .election_max
            .mul_f64(election_min.div_duration_f64(base.election_min));
        Timing {
            election_min,
            election_max: whole_millis(election_max.min(MAX_ELECTION)),
            ..base
        }
    }

    /// Records the round trip to the nearest majority, and the last term in which the member has campaigned.
    pub(crate) fn update(&mut self, now: Duration, base: Timing, round_trip: Duration, term: u64) {
        self.follow(now, base, whole_millis(round_trip.min(FARTHEST)));
        self.back_off(now, base, term);
    }

    fn follow(&mut self, now: Duration, base: Timing, round_trip: Duration) {
        let fits = |election_min| round_trip * 2 <= election_min;
        if !fits(base.election_min.max(self.distance * ROUND_TRIPS)) {
            self.distance = round_trip;
        }
        if round_trip * 2 >= self.distance {
            self.shorter_since = None;
        } else if now >= *self.shorter_since.get_or_insert(now) + SHRINK_AFTER {
            self.distance = if fits(base.election_min) {
                Duration::ZERO
            } else {
                round_trip
            };
        }
    }

    fn back_off(&mut self, now: Duration, base: Timing, term: u64) {
        let timing = self.apply(base);
        let (last_term, last_at) = self.campaigned;
        if term != last_term && term > 0 {
            let is_quick = now <= last_at + timing.election_max * QUICK;
            self.campaigns = if is_quick { self.campaigns + 1 } else { 1 };
            self.campaigned = (term, now);
            self.halves_at = now + HALF_LIFE;
            if self.campaigns >= CAMPAIGNS {
                self.backoff = MAX_BACKOFF.min(timing.election_min * 2);
                self.campaigns = 0;
            }
        } else if now >= self.halves_at {
            let half = whole_millis(self.backoff / 2);
            self.backoff = if half > base.election_min {
                half
            } else {
                Duration::ZERO
            };
            self.halves_at = now + HALF_LIFE;
        }
    }
}

/// The time within which a majority answers. `round_trip` returns `None` for a voter that does not answer.
pub(crate) fn to_majority(
    membership: &Membership,
    round_trip: impl Fn(&MemberId) -> Option<Duration>,
) -> Option<Duration> {
    membership
        .configs()
        .try_fold(Duration::ZERO, |longest, voters| {
            let mut known: Vec<_> = voters.iter().filter_map(&round_trip).collect();
            known.order();
            Some(longest.max(*known.get(voters.len() / 2)?))
        })
}

/// Whether one round trip is so much longer than another that it matters.
pub(crate) fn is_much_longer(one: Duration, other: Duration) -> bool {
    one / 3 >= other.max(NEAR)
}

fn whole_millis(time: Duration) -> Duration {
    Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has a time in seconds, a round trip, the term of a campaign, and the expected election timeout.
    #[track_caller]
    fn check(steps: &[(u64, u64, u64, u128)]) {
        let mut stretch = Stretch::default();
        let base = Timing::default();
        for &(now, round_trip, term, expected) in steps {
            stretch.update(
                Duration::from_secs(now),
                base,
                Duration::from_millis(round_trip),
                term,
            );
            let timing = stretch.apply(base);
            assert_eq!(timing.election_min.as_millis(), expected, "at {now} s");
            assert_eq!((timing.heartbeat, timing.check()), (base.heartbeat, Ok(())));
            assert_eq!(stretch.is_active(), timing != base);
        }
    }

    #[test]
    fn timeouts_grow_at_once_and_shrink_later() {
        check(&[
            (0, 75, 0, 150),
            (1, 200, 0, 600),
            (2, 290, 0, 600),
            (3, 1000, 0, 3000),
            (4, 1, 0, 3000),
            (7, 1, 0, 150),
        ]);
        check(&[
            (0, 60_000, 0, 12_000),
            (1, 1, 0, 12_000),
            (2, 3000, 0, 12_000),
            (5, 1, 0, 12_000),
        ]);
    }

    #[test]
    fn extreme_values_give_valid_results() {
        assert!(!is_much_longer(NEAR, Duration::MAX) && is_much_longer(Duration::MAX, NEAR));
        let mut stretch = Stretch::default();
        let base = Timing {
            election_max: MAX_ELECTION,
            ..Timing::default()
        };
        stretch.update(Duration::ZERO, base, Duration::MAX, 0);
        assert_eq!(stretch.apply(base).check(), Ok(()));
    }

    #[test]
    fn only_campaigns_in_quick_succession_double_timeouts() {
        check(&[
            (0, 1, 1, 150),
            (1, 1, 2, 150),
            (2, 1, 3, 300),
            (11, 1, 3, 300),
            (12, 1, 3, 150),
        ]);
        check(&[
            (0, 1, 1, 150),
            (5, 1, 2, 150),
            (10, 1, 3, 150),
            (15, 1, 4, 150),
        ]);
    }
}
