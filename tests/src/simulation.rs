//! Simulated worlds for scenarios, and their seeds.

use std::{env, num::NonZeroU64, ops::Range, time::Duration};

use futures::future::LocalBoxFuture;
use mosaik::sim::{DEFAULT_LIMIT, Nemesis, World};

/// The options of a world in which a scenario runs.
#[derive(Clone, Copy, Debug)]
pub struct Simulation {
    seed: Option<u64>,
    limit: Duration,
    hosts: usize,
    compares_replicas: bool,
}

impl Simulation {
    /// A world without hosts that lasts an hour. Its seed is `MOSAIK_SIM_SEED`, or else 1.
    pub const DEFAULT: Self = Self {
        seed: None,
        limit: DEFAULT_LIMIT,
        hosts: 0,
        compares_replicas: false,
    };

    /// A default world whose scenario fails after `seconds` of virtual time.
    pub const fn lasting(seconds: u64) -> Self {
        Self {
            limit: Duration::from_secs(seconds),
            ..Self::DEFAULT
        }
    }

    /// Fixes the seed.
    pub const fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Creates `count` hosts before the scenario begins.
    pub const fn hosts(mut self, count: usize) -> Self {
        self.hosts = count;
        self
    }

    /// Compares the replicas of the nodes that still run at the end of the scenario.
    pub const fn equal_replicas(mut self) -> Self {
        self.compares_replicas = true;
        self
    }

    /// Runs a scenario, and returns its output.
    pub fn run<T>(self, scenario: impl AsyncFnOnce(&World) -> T) -> T {
        let world = self.world();
        drive(&world, Box::pin(scenario(&world)))
    }

    /// Runs a scenario once for each seed.
    pub fn run_each(self, seeds: Range<u64>, scenario: impl AsyncFn(&World)) {
        for seed in seeds {
            let world = self.seed(seed).world();
            drive(&world, Box::pin(scenario(&world)));
        }
    }

    /// Runs a scenario, and compares the replicas of the nodes that it returns.
    pub fn run_and_compare<T>(self, scenario: impl AsyncFnOnce(&World) -> T) {
        let world = self.equal_replicas().world();
        let nodes = drive(&world, Box::pin(scenario(&world)));
        // Outside its world, a dropped node waits a real second for its tasks.
        drive(&world, Box::pin(async { drop(nodes) }));
    }

    fn world(self) -> World {
        let seed = self
            .seed
            .unwrap_or_else(|| match env::var("MOSAIK_SIM_SEED") {
                Ok(text) => text.parse().expect("MOSAIK_SIM_SEED should be a number"),
                Err(_) => 1,
            });
        println!("seed {seed}");
        let world = World::new(seed);
        world.set_limit(self.limit);
        world.make_hosts(self.hosts);
        if self.compares_replicas {
            world.require_equal_replicas();
        }
        world
    }
}

/// With a boxed scenario, the runtime's loop is compiled once for each type of output.
fn drive<T>(world: &World, scenario: LocalBoxFuture<'_, T>) -> T {
    world.run(scenario)
}

/// Chooses the size of some part of a campaign: `short` if the variable `SHORT_CAMPAIGNS` is set, and otherwise `full`.
///
/// A short campaign runs one seed, with less load and a shorter period of faults. It makes the same checks as a full one.
pub fn campaign_size<T>(full: T, short: T) -> T {
    if are_campaigns_short() { short } else { full }
}

/// Returns the faults of a campaign. In a short campaign, they come twice as often for a third of the time.
pub fn campaign_faults(full: Nemesis) -> Nemesis {
    let short = Nemesis {
        every: full.every / 2,
        duration: full.duration / 3,
        ..full
    };
    campaign_size(full, short)
}

fn are_campaigns_short() -> bool {
    env::var_os("SHORT_CAMPAIGNS").is_some()
}

/// Extends the seeds of a campaign to `SEED_FACTOR` times their number. The default factor is 1.
///
/// With `SHORT_CAMPAIGNS`, returns only one seed.
///
/// # Panics
/// Panics if the variable is not a positive whole number.
pub fn campaign_seeds(seeds: Range<u64>) -> Range<u64> {
    if are_campaigns_short() {
        // `Campaign` runs every tenth seed twice, so take the next one.
        let seed = seeds.start + u64::from(seeds.start.is_multiple_of(10));
        return seed..seed + 1;
    }
    // A node warns about unknown variables that begin with `MOSAIK_`.
    let Some(text) = env::var_os("SEED_FACTOR") else {
        return seeds;
    };
    let Ok(factor) = text.to_string_lossy().parse::<NonZeroU64>() else {
        panic!("SEED_FACTOR must be a whole number of at least 1, but is {text:?}");
    };
    let count = (seeds.end - seeds.start).saturating_mul(factor.get());
    seeds.start..seeds.start.saturating_add(count)
}
