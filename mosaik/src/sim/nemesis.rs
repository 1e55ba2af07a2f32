//! Generates random fault schedules.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{Conditions, Fault, Schedule};

/// The lower bound for configured durations: the clock's resolution.
const TICK: Duration = Duration::from_millis(1);
/// The maximum clock skew in milliseconds: one day.
const MAX_CLOCK: i64 = 24 * 3600 * 1000;

/// The kinds, frequency and duration of random faults.
///
/// Each weight is the relative frequency of one kind of fault. A weight of 0 disables the kind.
#[derive(Clone, Debug, PartialEq)]
pub struct Nemesis {
    /// Some hosts are cut off from the others. Default: 4.
    pub partition: u32,
    /// Traffic from one host to another is dropped. Default: 2.
    pub one_way: u32,
    /// One link or all links lose, delay and reorder packets. Default: 2.
    pub degrade: u32,
    /// A host crashes, and is started again. Default: 4.
    pub crash: u32,
    /// A host crashes and loses its disk. Default: 0.
    pub wipe: u32,
    /// A host is paused. Default: 2.
    pub pause: u32,
    /// A wall clock is wrong, by up to a day. Default: 1.
    pub clock: u32,
    /// A disk stalls, fails or is full. Default: 0.
    pub disk: u32,
    /// The mean time between the starts of two faults. Default: 4 s.
    pub every: Duration,
    /// The minimum duration of a fault. Default: 100 ms.
    pub shortest: Duration,
    /// The maximum duration of a fault. Default: 10 s.
    pub longest: Duration,
    /// The period during which new faults start. Default: 30 s.
    pub duration: Duration,
}

impl Default for Nemesis {
    fn default() -> Self {
        Self {
            partition: 4,
            one_way: 2,
            degrade: 2,
            crash: 4,
            wipe: 0,
            pause: 2,
            clock: 1,
            disk: 0,
            every: Duration::from_secs(4),
            shortest: Duration::from_millis(100),
            longest: Duration::from_secs(10),
            duration: Duration::from_secs(30),
        }
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Partition,
    OneWay,
    Degrade,
    Crash,
    Wipe,
    Pause,
    Clock,
    Disk,
}

impl Nemesis {
    /// Generates a schedule for the named hosts. The same seed gives the same schedule.
    pub fn schedule(&self, seed: u64, hosts: &[String]) -> Schedule {
        let mut random = StdRng::seed_from_u64(seed);
        let mut schedule = Schedule::new();
        let mut at = Duration::ZERO;
        loop {
            at += self.every.max(TICK).mul_f64(random.random_range(0.1..1.9));
            if at >= self.duration {
                return schedule;
            }
            // Short faults are as interesting as long faults, so durations are log-uniform.
            let shortest = self.shortest.max(TICK).as_secs_f64();
            let longest = self.longest.as_secs_f64().max(shortest);
            let exponent = random.random_range(0.0..=1.0);
            let lasts = shortest * (longest / shortest).powf(exponent);
            if let Some(fault) = self.fault(&mut random, hosts) {
                schedule = schedule.with(at, Duration::from_secs_f64(lasts), fault);
            }
        }
    }

    fn fault(&self, random: &mut StdRng, hosts: &[String]) -> Option<Fault> {
        let weights = [
            (Kind::Partition, self.partition),
            (Kind::OneWay, self.one_way),
            (Kind::Degrade, self.degrade),
            (Kind::Crash, self.crash),
            (Kind::Wipe, self.wipe),
            (Kind::Pause, self.pause),
            (Kind::Clock, self.clock),
            (Kind::Disk, self.disk),
        ];
        let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
        if total == 0 || hosts.is_empty() {
            return None;
        }
        let mut drawn = random.random_range(0..total);
        let (kind, _) = weights.iter().find(|(_, weight)| {
            let here = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            here
        })?;
        let any = |random: &mut StdRng| hosts[random.random_range(0..hosts.len())].clone();
        let host = any(random);
        let other = any(random);
        Some(match kind {
            Kind::Partition => {
                let mut side = hosts.to_vec();
                side.retain(|_| random.random_bool(0.5));
                Fault::Partition(if side.is_empty() { vec![host] } else { side })
            }
            Kind::OneWay => Fault::OneWay(host, other),
            Kind::Degrade => {
                let between = random.random_bool(0.5).then_some((host, other));
                Fault::Degrade(between, degraded(random))
            }
            Kind::Crash => Fault::Crash(host),
            Kind::Wipe => Fault::CrashAndWipe(host),
            Kind::Pause => Fault::Pause(host),
            Kind::Clock => Fault::Clock(host, random.random_range(-MAX_CLOCK..=MAX_CLOCK)),
            Kind::Disk => match random.random_range(0..3) {
                0 => Fault::DiskStall(host),
                1 => Fault::DiskError(host),
                _ => Fault::DiskFull(host),
            },
        })
    }
}

fn degraded(random: &mut StdRng) -> Conditions {
    match random.random_range(0..4) {
        0 => Conditions::wan(),
        1 => Conditions::bad(),
        2 => Conditions {
            loss: random.random_range(0.05..0.5),
            ..Conditions::lan()
        },
        _ => Conditions {
            bandwidth: Some(random.random_range(20_000..1_000_000)),
            ..Conditions::lan()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_same_schedule() {
        let hosts = ["a", "b", "c"].map(String::from);
        let nemesis = Nemesis {
            wipe: 1,
            disk: 2,
            ..Nemesis::default()
        };
        let one = nemesis.schedule(5, &hosts);
        let other = nemesis.schedule(5, &hosts);
        assert_eq!(one, other);
        assert_ne!(one, nemesis.schedule(6, &hosts));
        assert!(one.steps().iter().all(|step| step.at < nemesis.duration));
        assert!(!one.to_string().is_empty());
    }

    #[test]
    fn zero_durations_are_accepted() {
        let nemesis = Nemesis {
            every: Duration::ZERO,
            shortest: Duration::ZERO,
            longest: Duration::ZERO,
            duration: Duration::from_secs(1),
            ..Nemesis::default()
        };
        let schedule = nemesis.schedule(1, &["a".into()]);
        assert!(schedule.steps().len() > 100);
        assert!(Nemesis::default().schedule(1, &[]).steps().is_empty());
    }

    #[test]
    fn zero_weight_disables_fault() {
        let hosts = ["a", "b"].map(String::from);
        let nemesis = Nemesis {
            partition: 0,
            one_way: 0,
            degrade: 0,
            pause: 0,
            clock: 0,
            ..Nemesis::default()
        };
        for seed in 0..20 {
            let schedule = nemesis.schedule(seed, &hosts);
            let crash = |fault: &Fault| matches!(fault, Fault::Crash(_));
            assert!(schedule.steps().iter().all(|step| crash(&step.fault)));
        }
    }
}
