//! Generates failed syncs and damaged files.

use std::{path::PathBuf, time::Duration};

use mosaik_base::rt::disk::Damage;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use super::{Fault, Schedule};

/// Separates the random numbers of these faults from those of the other faults.
const STREAM: u64 = 0x6469_736b;
const DAMAGES: [Damage; 5] = [
    Damage::FlipBit,
    Damage::Cut,
    Damage::ZeroBlock,
    Damage::ZeroLastWrite,
    Damage::Remove,
];

/// Disk faults that a [`Campaign`](super::Campaign) adds to those of its [`Nemesis`](super::Nemesis).
///
/// Files are damaged only on a minority of the hosts, which the seed chooses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskNemesis {
    failed_syncs: usize,
    damages: usize,
    files: Vec<PathBuf>,
}

impl DiskNemesis {
    /// Lets syncs fail `count` times for up to a second. Some seconds later, that host loses power.
    /// Default: 0.
    #[must_use]
    pub fn failed_syncs(mut self, count: usize) -> Self {
        self.failed_syncs = count;
        self
    }

    /// Damages or rolls back one of `files`, `count` times. Default: 0.
    #[must_use]
    pub fn damage(
        mut self,
        count: usize,
        files: impl IntoIterator<Item = impl Into<PathBuf>>,
    ) -> Self {
        self.damages = count;
        self.files = files.into_iter().map(Into::into).collect();
        self
    }

    /// Adds faults that start within `duration`. The same seed gives the same faults.
    pub fn add_to(
        &self,
        mut schedule: Schedule,
        seed: u64,
        hosts: &[String],
        duration: Duration,
    ) -> Schedule {
        let random = &mut StdRng::seed_from_u64(seed ^ STREAM);
        let seconds = |random: &mut StdRng, least: f64, most: f64| {
            Duration::from_secs_f64(random.random_range(least..=most))
        };
        for _ in 0..self.failed_syncs {
            let Some(host) = hosts.choose(random) else {
                break;
            };
            let at = seconds(random, 0.0, duration.as_secs_f64());
            let cut = at + seconds(random, 2.0, 6.0);
            schedule = schedule
                .with(
                    at,
                    seconds(random, 0.05, 1.0),
                    Fault::SyncError(host.clone()),
                )
                .with(cut, seconds(random, 0.1, 2.0), Fault::Crash(host.clone()));
        }
        let mut minority = hosts.to_vec();
        minority.shuffle(random);
        minority.truncate(hosts.len().saturating_sub(1) / 2);
        for _ in 0..self.damages {
            let Some((host, file)) = minority.choose(random).zip(self.files.choose(random)) else {
                break;
            };
            let host = host.clone();
            let file = file.clone();
            let fault = match DAMAGES.get(random.random_range(0..=DAMAGES.len())) {
                Some(damage) => Fault::DamageFile(host, file, *damage),
                None => Fault::RollBackFile(host, file),
            };
            let at = seconds(random, 0.0, duration.as_secs_f64());
            schedule = schedule.with(at, seconds(random, 0.1, 2.0), fault);
        }
        schedule
    }
}
