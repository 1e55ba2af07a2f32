//! Runs a scenario under many seeds and shrinks failing schedules.

use std::{
    any::Any,
    env,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    thread,
};

use mosaik_base::{error_text::ErrorText, rt};

use super::{DiskNemesis, Nemesis, Schedule, World};

/// The variable that names the one seed to run.
const SEED: &str = "MOSAIK_SIM_SEED";
/// The variable that says how many seeds to run.
const SEEDS: &str = "MOSAIK_SIM_SEEDS";
/// The variable that names the faults of the schedule to keep, by number.
const FAULTS: &str = "MOSAIK_SIM_FAULTS";
/// The variable that makes every seed run twice.
const TWICE: &str = "MOSAIK_SIM_TWICE";
/// Seeds divisible by this number always run twice, to check determinism.
const TWICE_EVERY: u64 = 10;
/// The maximum number of runs spent on shrinking a schedule.
const MAX_SHORTENING: usize = 60;

/// Runs a scenario under many seeds, each with its own fault schedule.
///
/// When a seed fails, faults are removed from the schedule as long as the run still fails. The
/// panic message lists the remaining faults and the command that reproduces the run. Every tenth
/// seed runs twice and must send the same data at the same times.
///
/// Environment variables:
///
/// - `MOSAIK_SIM_SEED`: the only seed to run.
/// - `MOSAIK_SIM_SEEDS`: the number of seeds to run, starting at the first.
/// - `MOSAIK_SIM_FAULTS`: the indices of the faults to keep, such as `0,3`.
/// - `MOSAIK_SIM_TWICE`: if set, every seed runs twice.
#[derive(Clone, Debug)]
pub struct Campaign {
    hosts: usize,
    seeds: Range<u64>,
    nemesis: Nemesis,
    disks: DiskNemesis,
}

impl Campaign {
    /// Creates a campaign whose worlds have `hosts` hosts, named `n1`, `n2` and so on.
    pub fn new(hosts: usize) -> Self {
        Self {
            hosts,
            seeds: 0..100,
            nemesis: Nemesis::default(),
            disks: DiskNemesis::default(),
        }
    }

    /// Sets the seeds to run. Default: 0 to 99.
    #[must_use]
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        self.seeds = seeds;
        self
    }

    /// Sets the generator of faults. Default: [`Nemesis::default`].
    #[must_use]
    pub fn nemesis(mut self, nemesis: Nemesis) -> Self {
        self.nemesis = nemesis;
        self
    }

    /// Adds failed syncs and damaged files to each schedule. Default: none.
    ///
    /// Disk faults can make a node's `build` fail, which [`Host::try_start`](super::Host::try_start)
    /// would count as a failed test. So use [`Host::start`](super::Host::start) with them, and let your
    /// program retry.
    #[must_use]
    pub fn disk_nemesis(mut self, disks: DiskNemesis) -> Self {
        self.disks = disks;
        self
    }

    /// Runs `scenario` with each seed and returns the number of seeds.
    ///
    /// The scenario must inject the faults with [`Schedule::carry_out`], and panic if a check
    /// fails.
    ///
    /// # Panics
    /// Panics if a seed fails.
    pub fn run(&self, scenario: impl Fn(&World, &Schedule)) -> u64 {
        let seeds = self.chosen();
        let keep = numbers(FAULTS);
        let every = if env::var_os(TWICE).is_some() {
            1
        } else {
            TWICE_EVERY
        };
        for seed in seeds.clone() {
            let mut schedule = self.schedule(seed);
            if let Some(keep) = &keep {
                schedule = schedule.only(keep);
            }
            let digest = match attempt(self.hosts, seed, &schedule, &scenario) {
                Ok(digest) => digest,
                Err(why) => self.fail(seed, &schedule, why.into(), &scenario),
            };
            if seed % every == 0 {
                match attempt(self.hosts, seed, &schedule, &scenario) {
                    Ok(again) if again == digest => {}
                    Ok(again) => panic!(
                        "seed {seed} gave a different run the second time ({digest}, then {again}): something in it \
                         does not come from the seed"
                    ),
                    Err(why) => panic!("seed {seed} failed the second time only: {why}"),
                }
            }
        }
        seeds.end - seeds.start
    }

    fn schedule(&self, seed: u64) -> Schedule {
        let names: Vec<_> = (1..=self.hosts).map(|n| format!("n{n}")).collect();
        let schedule = self.nemesis.schedule(seed, &names);
        self.disks
            .add_to(schedule, seed, &names, self.nemesis.duration)
    }

    fn chosen(&self) -> Range<u64> {
        if let Some(seed) = number(SEED) {
            return seed..seed + 1;
        }
        match number(SEEDS) {
            Some(count) => self.seeds.start..self.seeds.start.saturating_add(count),
            None => self.seeds.clone(),
        }
    }

    /// Shrinks the schedule, then panics with the command that reproduces the failure.
    fn fail(
        &self,
        seed: u64,
        schedule: &Schedule,
        why: String,
        scenario: &impl Fn(&World, &Schedule),
    ) -> ! {
        let mut kept: Vec<usize> = (0..schedule.steps().len()).collect();
        let mut why = why;
        let mut attempts = 0;
        // Try removing each fault, starting with the last, which is the most likely to matter.
        let mut at = kept.len();
        while at > 0 && attempts < MAX_SHORTENING {
            at -= 1;
            attempts += 1;
            let mut fewer = kept.clone();
            fewer.remove(at);
            if let Err(same) = attempt(self.hosts, seed, &schedule.only(&fewer), scenario) {
                kept = fewer;
                why = same.into();
            }
        }
        let numbers: Vec<_> = kept.iter().map(ToString::to_string).collect();
        let faults = numbers.join(",");
        let steps = kept
            .iter()
            .map(|n| format!("  [{n}] {}\n", schedule.steps()[*n]));
        let steps: String = steps.collect();
        panic!(
            "seed {seed} fails: {why}\n\
             repeat it with\n    {SEED}={seed} {FAULTS}={faults} {}\n\
             what goes wrong, {} of {} faults:\n{steps}",
            command(),
            kept.len(),
            schedule.steps().len(),
        )
    }
}

/// Runs the scenario once. Returns the world's digest or the panic message.
fn attempt(
    hosts: usize,
    seed: u64,
    schedule: &Schedule,
    scenario: &impl Fn(&World, &Schedule),
) -> Result<String, ErrorText> {
    let run = AssertUnwindSafe(|| {
        let world = World::new(seed);
        world.make_hosts(hosts);
        scenario(&world, schedule);
        world.digest()
    });
    catch_unwind(run).map_err(|panic| text(&*panic).into())
}

fn text(panic: &(dyn Any + Send)) -> String {
    rt::panic_text(panic)
        .unwrap_or("a panic without a message")
        .into()
}

/// Infers from the environment the command that runs the current test.
fn command() -> String {
    let package = env::var("CARGO_PKG_NAME").unwrap_or_default();
    let binary = env::current_exe().unwrap_or_default();
    let binary = binary.file_stem().unwrap_or(Path::new("").as_os_str());
    let binary = binary.to_string_lossy();
    // Cargo appends a hash to the name.
    let target = binary.rsplit_once('-').map_or(&*binary, |(name, _)| name);
    let target = if target == package.replace('-', "_") {
        "--lib".into()
    } else {
        format!("--test {target}")
    };
    let current = thread::current();
    let test = current.name().unwrap_or_default();
    format!("cargo test -p {package} {target} -- --exact {test}")
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.trim().parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}

fn numbers(variable: &str) -> Option<Vec<usize>> {
    let text = env::var(variable).ok()?;
    let parts = text.split(',').filter(|part| !part.trim().is_empty());
    let numbers: Result<_, _> = parts.map(|part| part.trim().parse()).collect();
    Some(numbers.unwrap_or_else(|_| panic!("{variable}={text} is not a list of numbers")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::Fault;

    fn one_way(fault: &Fault) -> bool {
        matches!(fault, Fault::OneWay(..))
    }

    #[test]
    fn a_failure_is_shortened_and_says_how_to_repeat_it() {
        let campaign = Campaign::new(3).seeds(0..50);
        let run = AssertUnwindSafe(|| {
            campaign.run(|_, schedule| {
                let bad = schedule.steps().iter().filter(|step| one_way(&step.fault));
                assert!(bad.count() < 2, "two ways");
            });
        });
        let why = text(&*catch_unwind(run).unwrap_err());
        assert!(why.contains("two ways"), "{why}");
        assert!(why.contains("MOSAIK_SIM_SEED="), "{why}");
        assert!(why.contains("what goes wrong, 2 of "), "{why}");
        assert!(
            why.contains("campaign::tests::a_failure_is_shortened"),
            "{why}"
        );
    }

    #[test]
    fn nondeterminism_is_detected() {
        let count = std::cell::Cell::new(0);
        let run = AssertUnwindSafe(|| {
            Campaign::new(2).seeds(0..1).run(|world, _| {
                count.set(count.get() + 1);
                let hosts = world.hosts();
                world.run(async {
                    let peers = if count.get() == 1 { &hosts[..] } else { &[] };
                    let network = hosts[0].run(hosts[0].builder("n", peers).build());
                    let network = network.await.unwrap().unwrap();
                    world.sleep(std::time::Duration::from_secs(3)).await;
                    drop(network);
                });
            });
        });
        let why = text(&*catch_unwind(run).unwrap_err());
        assert!(why.contains("a different run the second time"), "{why}");
    }
}
