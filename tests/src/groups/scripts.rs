//! Faults that a nemesis does not draw, because they need an order or several hosts.

use std::time::Duration;

use mosaik::sim::{Conditions, Fault, Schedule, World};

use crate::campaign_size;

/// The faults that a campaign adds to those of its nemesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// Only the nemesis injects faults.
    None,
    /// The hosts start in any order within 20 s. Later, any three are cut off, and then restart long before the others.
    Crowd,
    /// The round trip of all links steps between 1 ms and 1 s.
    Steps,
    /// All hosts restart, one with a clock that is a day ahead, and one much later.
    WrongClock,
}

impl Script {
    /// The time at which a host first starts.
    pub(super) fn start(self, world: &World) -> Option<Duration> {
        (self == Self::Crowd).then(|| world.random_duration(scaled(20)))
    }

    /// Adds the script's faults to a schedule.
    pub(super) fn extend(self, world: &World, schedule: &Schedule) -> Schedule {
        let mut hosts: Vec<_> = world
            .hosts()
            .iter()
            .map(|host| host.name().to_owned())
            .collect();
        if self != Self::None {
            hosts.sort_by_cached_key(|_| world.random(0..u64::MAX));
        }
        // The first `early` hosts return after a second, and the others after `late` seconds.
        let restart = |at, early, late| {
            (0..).zip(&hosts).map(move |(n, host)| {
                (
                    at,
                    if n < early { 1 } else { late },
                    Fault::Crash(host.clone()),
                )
            })
        };
        let step = |n: u64| {
            let latency =
                Duration::from_millis([1, 100, 200, 500, 1000][world.random(0..5) as usize]) / 2;
            (
                3 + n * 12,
                12,
                Fault::Degrade(
                    None,
                    Conditions {
                        latency,
                        ..Conditions::default()
                    },
                ),
            )
        };
        let faults: Vec<(u64, u64, Fault)> = match self {
            Self::None => Vec::new(),
            Self::Crowd => restart(27, 3, 20)
                .chain([(0, 25, Fault::Partition(hosts[..3].to_vec()))])
                .collect(),
            Self::Steps => (0..4).map(step).collect(),
            Self::WrongClock => restart(8, 2, 20)
                .chain([(8, 30, Fault::Clock(hosts[0].clone(), 86_400_000))])
                .collect(),
        };
        faults
            .into_iter()
            .fold(schedule.clone(), |all, (at, lasts, fault)| {
                all.with(scaled(at), scaled(lasts), fault)
            })
    }
}

/// Converts a time of a script. A short campaign plays the script four times as fast.
fn scaled(seconds: u64) -> Duration {
    Duration::from_secs(seconds) / campaign_size(1, 4)
}
