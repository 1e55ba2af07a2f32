//! Mixes builds with changed, panicking and random commands, under load and faults, while the voters change.
//!
//! No two callers or replicas see different results, and no effect key is used for two payments. The group may wait
//! for an operator in two cases only: a crash has taken the only build that can reproduce an entry, or the only state
//! with the outcome of a random command. `SEED_FACTOR=25` runs 200 seeds.

use std::{cell::Cell, time::Duration};

use mosaik::{
    insight::Code,
    sim::{Campaign, Nemesis, Schedule, World},
};
use mosaik_tests::{Observed as _, campaign_faults, campaign_seeds, campaign_size};

use super::{
    builds::{BUGGY, Build, Call, DEARER, FIXED},
    office::{Office, Stop},
};

/// Three voters and a learner.
const HOSTS: usize = 4;
const BUILDS: [Build; 3] = [BUGGY, FIXED, DEARER];
/// How long the group may be offline without any fault, before the operator looks at it.
const PATIENCE: Duration = Duration::from_secs(30);

#[test]
#[ignore = "long"]
fn orderly_deployments_change_no_result_and_never_wait() {
    campaign(false);
}

#[test]
#[ignore = "long"]
fn crashes_and_random_commands_change_no_result() {
    campaign(true);
}

fn campaign(is_rough: bool) {
    let nemesis = Nemesis {
        crash: if is_rough { 4 } else { 0 },
        every: Duration::from_secs(3),
        longest: Duration::from_secs(5),
        duration: Duration::from_secs(15),
        ..Nemesis::default()
    };
    Campaign::new(HOSTS)
        .seeds(campaign_seeds(0..4))
        .nemesis(campaign_faults(nemesis))
        .run(|world, schedule| world.run(Box::pin(scenario(world, schedule, is_rough))));
}

/// A rough scenario has crashes, and half of those have random commands.
async fn scenario(world: &World, schedule: &Schedule, is_rough: bool) {
    println!("seed {}", world.seed());
    let office = Office::open(world, BUGGY).await;
    office.add(3, BUGGY).await;
    let is_large = world.seed() % 2 == 1;
    let has_random = is_rough && world.seed() % 4 >= 2;
    if is_large {
        office.enlarge().await;
    }
    // A large state may show a silent difference until its next mark, so it gets no silent calls.
    let next_call = || match world.random(0..20) {
        0 if has_random => Call::Draw,
        1 if has_random && !is_large => Call::Stamp,
        2..6 if !is_large => Call::Sell,
        6..10 => Call::BillLater {
            parts: world.random(0..4),
        },
        _ => Call::Bill {
            parts: world.random(0..6),
        },
    };
    let operator = Operator {
        office: &office,
        may_intervene: is_rough,
        have_faults_ended: Cell::new(false),
    };
    let faults = async {
        schedule.carry_out(world).await;
        operator.have_faults_ended.set(true);
    };
    let deployments = async {
        for _ in 0..campaign_size(8, 3) {
            let pause = world.random_duration(Duration::from_secs(3));
            world.sleep(pause).await;
            operator.deploy_something().await;
            operator.restore_service().await;
        }
    };
    let operate = async {
        futures::join!(faults, deployments);
        operator.restore_service().await;
    };
    let pause = Duration::from_millis(800);
    office.under_load(pause, &next_call, operate).await;
    operator.restore_service().await;
    assert!(office.served() > 0);
    office.check().await;

    let hosts = Vec::from_iter(0..HOSTS);
    office.deploy(&hosts, Stop::Orderly, DEARER).await;
    office.work(0, DEARER.fee).await;
}

struct Operator<'a> {
    office: &'a Office,
    /// Whether crashes may make the group wait.
    may_intervene: bool,
    have_faults_ended: Cell<bool>,
}

impl Operator<'_> {
    async fn deploy_something(&self) {
        let office = self.office;
        let pick = |count: usize| office.world.random(0..count as u64) as usize;
        let at = pick(HOSTS);
        let build = BUILDS[pick(BUILDS.len())];
        match pick(10) {
            0..3 => {
                // A drain is refused while it would endanger the quorum.
                let drained = office.drain(at).await;
                println!("the drain ends with {drained:?}");
                office.replace(&[at], Stop::Orderly, build).await;
            }
            3 | 4 if self.may_intervene => office.replace(&[at], Stop::Kill, build).await,
            5 if self.may_intervene => {
                let hosts = Vec::from_iter(0..HOSTS);
                office.replace(&hosts, Stop::PowerCut, build).await;
            }
            _ => office.replace(&[at], Stop::Orderly, build).await,
        }
    }

    /// Waits until all members are online, and does what their health says if they wait.
    async fn restore_service(&self) {
        let office = self.office;
        // A log can have entries of several builds, and the operator finds each by trial.
        for build in BUILDS.repeat(4) {
            if self.comes_online().await {
                return;
            }
            let state = office.explain();
            assert!(self.may_intervene, "the group waits\n{state}");
            let reports = (0..HOSTS).map(|at| self.stuck_entry(at));
            let Some(reports) = reports.collect::<Option<Vec<_>>>() else {
                panic!("a member waits, although another one is not stuck\n{state}");
            };
            let (_, at, cause) = reports.into_iter().max().unwrap();
            println!("host {at} is the furthest: {cause}");
            if cause.contains("`draw`") || cause.contains("`stamp`") {
                // No caller has received the lost outcome, so the repair must keep all results that callers have received.
                office.repair_from(at).await.expect(&state);
            } else {
                assert!(cause.contains("Start build"), "{state}");
                office
                    .replace(&[(at + 1) % HOSTS], Stop::Orderly, build)
                    .await;
            }
        }
        panic!("no remedy helps\n{}", office.explain());
    }

    async fn comes_online(&self) -> bool {
        let world = &self.office.world;
        let is_online = || (0..HOSTS).all(|at| self.office.is_online(at));
        let calm_since = Cell::new(world.elapsed());
        let is_decided = || {
            if !self.have_faults_ended.get() {
                calm_since.set(world.elapsed());
            }
            is_online() || world.elapsed() > calm_since.get() + PATIENCE
        };
        self.office.watch_until("a decision", is_decided).await;
        is_online()
    }

    /// The entry that a host cannot pass, with that host and its report.
    fn stuck_entry(&self, at: usize) -> Option<(u64, usize, String)> {
        let cause = self.office.problem(at, Code::ReplicasDiffer)?;
        let (_, rest) = cause.split_once("entry ")?;
        let mut numbers = rest.split(|letter: char| !letter.is_ascii_digit());
        let entry = numbers.next()?.parse().ok()?;
        Some((entry, at, cause))
    }
}
