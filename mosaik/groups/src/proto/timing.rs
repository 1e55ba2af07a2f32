//! Heartbeat and election timing, which determines how fast a group detects a lost leader.
//!
//! Unless the timing is declared, it is measured at founding and stored in the charter. Round trips
//! may later be shorter, for example if the machines were busy at founding. So every member keeps
//! measuring. A leader shortens its heartbeat interval immediately, and a follower shortens its
//! election timeout after a delay ([`Remeasure`]). This needs no agreement, because a follower does
//! so only if its leader already sends heartbeats that often.
//!
//! No fixed timing suits all groups. Across an ocean, single-site timeouts would expire before any
//! vote arrives. Within one site, intercontinental timeouts would leave the group without a leader
//! for seconds.

use std::{fmt, time::Duration};

use mosaik_base::error_text::{ErrorText, error_text};
use serde::{Deserialize, Serialize};

/// Shortest heartbeat interval. With shorter intervals, busy machines would cause spurious
/// elections.
const MIN_HEARTBEAT: Duration = Duration::from_millis(10);
/// Longest election timeout.
pub(super) const MAX_ELECTION: Duration = Duration::from_secs(600);
/// Round trips up to this length are typical of one site or a busy machine, and get the default
/// timing.
const NEAR: Duration = Duration::from_millis(40);
/// Cap on measured round trips. Above it, a group would need over a minute to detect a failure.
const FARTHEST: Duration = Duration::from_secs(2);

/// How long round trips must stay shorter before a member adopts a faster timing.
const STABLE_FOR: Duration = Duration::from_secs(2);
/// Extra delay for each further follower, so that not all followers change their timeouts at once.
const STAGGER: Duration = Duration::from_millis(500);

/// The heartbeat and election timing of a group. Each member may [stretch](super::stretch) it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timing {
    /// Interval between the leader's heartbeats. Default 60 ms.
    pub heartbeat: Duration,
    /// Shortest election timeout. Default 150 ms.
    pub(crate) election_min: Duration,
    /// Longest election timeout, and the length of the leader's lease. Default 250 ms.
    pub(crate) election_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(60),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(250),
        }
    }
}

impl Timing {
    /// Derives the timing from one founder's round trips to the other founders.
    ///
    /// The round trip between two other founders may be the sum of their measurements, so the two
    /// longest are added. Up to 40 ms, the defaults apply. Above that, the heartbeat is 3 round
    /// trips and the election timeout is 9 to 15.
    pub(crate) fn measured(round_trips: impl IntoIterator<Item = Duration>) -> Self {
        let mut farthest = Duration::ZERO;
        let mut second = Duration::ZERO;
        for round_trip in round_trips {
            if round_trip > farthest {
                second = std::mem::replace(&mut farthest, round_trip);
            } else {
                second = second.max(round_trip);
            }
        }
        let distance = (farthest + second).min(FARTHEST);
        if distance <= NEAR {
            return Self::default();
        }
        // openraft supports only whole milliseconds.
        let distance =
            Duration::from_millis(u64::try_from(distance.as_millis()).unwrap_or(u64::MAX));
        Self {
            heartbeat: distance * 3,
            election_min: distance * 9,
            election_max: distance * 15,
        }
    }

    /// The interval between the node heartbeats of a quiesced leader: 200 ms on one site.
    ///
    /// A stretched lease does not lengthen it, because the followers may have kept their timeouts.
    pub(crate) fn node_heartbeat(&self) -> Duration {
        (self.heartbeat * 10 / 3).min(self.election_max * 4 / 5)
    }

    /// How long a quiesced voter rejects pre-votes after a message from its leader's node: 300 ms on one site.
    ///
    /// That covers a node heartbeat that was lost and sent again. With a much longer time, the first campaign after a
    /// crash could fail because one voter has heard from the leader later than the candidate.
    pub(crate) fn quiesced_lease(&self) -> Duration {
        self.election_max.max(self.node_heartbeat() * 3 / 2)
    }

    /// Whether this timing is at least twice as fast as `other`.
    pub(crate) fn is_faster_than(&self, other: &Self) -> bool {
        self.election_max.saturating_mul(2) <= other.election_max
    }

    /// The timing that works beside members with this timing, and beside members with `other`.
    pub(crate) fn bridge(self, other: Self) -> Self {
        Self {
            heartbeat: self.heartbeat.min(other.heartbeat),
            ..std::cmp::max_by_key(self, other, |timing| timing.election_max)
        }
    }

    /// Validates the timing. The error names the option to change.
    pub fn check(&self) -> Result<(), ErrorText> {
        if self.heartbeat < MIN_HEARTBEAT {
            return Err(error_text!(
                "`heartbeat` must be at least {MIN_HEARTBEAT:?}"
            ));
        }
        if self.election_min < self.heartbeat.saturating_mul(2)
            || self.election_max <= self.election_min
        {
            return Err(
                "`election_timeout` must begin at twice `heartbeat` or later, and end after that"
                    .into(),
            );
        }
        if self.election_max > MAX_ELECTION {
            return Err(error_text!(
                "`election_timeout` must end by {MAX_ELECTION:?}"
            ));
        }
        Ok(())
    }
}

/// Decides when a follower adopts another timing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Remeasure {
    /// The time since which measurements have called for another timing, and the slowest timing
    /// measured in that period.
    pending: Option<(Duration, Timing)>,
}

impl Remeasure {
    /// Records a measurement, or its absence. If all measurements for a few seconds were at least
    /// twice as fast as `current`, or all twice as slow, returns the timing to adopt. `turn` is the
    /// number of members that switch before this member.
    pub(crate) fn measured(
        &mut self,
        now: Duration,
        current: Timing,
        measured: Option<Timing>,
        turn: u32,
    ) -> Option<Timing> {
        let differs =
            |timing: &Timing| timing.is_faster_than(&current) || current.is_faster_than(timing);
        let Some(measured) = measured.filter(differs) else {
            self.pending = None;
            return None;
        };
        self.pending
            .take_if(|(_, before)| (*before < current) != (measured < current));
        let (since, slowest) = self.pending.get_or_insert((now, measured));
        if slowest.election_max < measured.election_max {
            *slowest = measured;
        }
        let since = *since;
        let slowest = *slowest;
        if now.saturating_sub(since) < STABLE_FOR + STAGGER * turn {
            return None;
        }
        self.pending = None;
        Some(slowest)
    }
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a heartbeat every {:?}, elections after {:?} to {:?}",
            self.heartbeat, self.election_min, self.election_max
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn one_site_has_the_defaults() {
        for near in [
            vec![],
            vec![ms(1)],
            vec![ms(40)],
            vec![ms(20), ms(20), ms(3)],
        ] {
            assert_eq!(Timing::measured(near), Timing::default());
        }
    }

    #[test]
    fn timing_scales_with_two_slowest_round_trips() {
        let far = |distance: u64| Timing {
            heartbeat: ms(3 * distance),
            election_min: ms(9 * distance),
            election_max: ms(15 * distance),
        };
        assert_eq!(Timing::measured([ms(41)]), far(41));
        assert_eq!(Timing::measured([ms(10), ms(80), ms(5), ms(30)]), far(110));
        assert_eq!(Timing::measured([ms(100), ms(100)]), far(200));
        let odd = Duration::from_micros(90_900);
        assert_eq!(Timing::measured([odd]), far(90));
        // An implausible round trip is capped.
        assert_eq!(Timing::measured([Duration::MAX / 4]), far(2000));
        for distance in [41, 200, 2000] {
            assert_eq!(far(distance).check(), Ok(()));
        }
    }

    #[test]
    fn node_heartbeat_scales_and_fits_into_lease() {
        for (heartbeat, election_min, election_max, interval, lease) in [
            (60, 150, 250, 200, 300),
            // Stretched timeouts.
            (60, 600, 1000, 200, 1000),
            // Distant sites.
            (300, 900, 1500, 1000, 1500),
            // The shortest lease that this heartbeat allows.
            (100, 200, 205, 164, 246),
        ] {
            let timing = Timing {
                heartbeat: ms(heartbeat),
                election_min: ms(election_min),
                election_max: ms(election_max),
            };
            assert_eq!(timing.node_heartbeat(), ms(interval), "{timing}");
            assert_eq!(timing.quiesced_lease(), ms(lease), "{timing}");
        }
    }

    #[test]
    fn faster_timing_is_adopted_once_stable() {
        let near = Some(Timing::default());
        let far = |distance| Timing::measured([ms(distance)]);
        let slow = far(100);
        let middle = Some(far(45));
        // Measurements are one second apart. Checks the first and the third follower.
        let check = |samples: &[Option<Timing>], first: Option<Timing>, third: Option<Timing>| {
            for (turn, expected) in [(0, first), (2, third)] {
                let mut remeasure = Remeasure::default();
                let sample = |(at, measured): (u64, &Option<Timing>)| {
                    remeasure.measured(ms(at * 1000), slow, *measured, turn)
                };
                let found = (0..).zip(samples).find_map(sample);
                assert_eq!(found, expected, "{samples:?}");
            }
        };
        check(&[near; 2], None, None);
        check(&[near; 3], near, None);
        check(&[near; 4], near, near);
        check(&[near, middle, near], middle, None);
        // The machine is busy again, or a member cannot be measured.
        check(&[near, near, Some(slow), near, near], None, None);
        check(&[near, near, None, near, near, near], near, None);
        // Less than twice as fast.
        check(&[Some(far(60)); 9], None, None);
    }

    #[test]
    fn invalid_timing_error_names_option() {
        let timing = |heartbeat, election_min, election_max| Timing {
            heartbeat: ms(heartbeat),
            election_min: ms(election_min),
            election_max: ms(election_max),
        };
        assert_eq!(Timing::default().check(), Ok(()));
        assert_eq!(timing(500, 1500, 2500).check(), Ok(()));
        for (bad, named) in [
            (timing(0, 150, 250), "heartbeat"),
            (timing(100, 150, 250), "election_timeout"),
            (timing(60, 200, 200), "election_timeout"),
            (timing(60, 150, 600_001), "election_timeout"),
        ] {
            let refused = bad.check().unwrap_err();
            assert!(refused.contains(named), "{refused}");
        }
    }
}
