//! The last member forces a new cluster with an edited build. Only an operator may let that change a result.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::{
    insight::Code,
    sim::{Conditions, World},
};
use mosaik_tests::{Observed as _, Simulation};

use super::{
    builds::{Build, Call, DEARER, FIXED, GROUP, WAIVING},
    office::{ALL, Office, Setup, Stop},
};

const THREE: Simulation = Simulation::DEFAULT.hosts(3);

/// Bills three sales, kills all members, and starts an edited build on the first. Returns once its recovery waits.
async fn lone_survivor(world: &World, edited: Build) -> Arc<Office> {
    let setup = Setup {
        recovers: true,
        has_disks: true,
    };
    let office = Office::open_with(world, FIXED, setup).await;
    office.work(0, FIXED.fee).await;
    join_all(ALL.iter().map(|at| office.stop(*at, Stop::Kill))).await;
    office.launch(0, edited).await;
    until_recovery_waits(&office).await;
    office
}

async fn until_recovery_waits(office: &Office) {
    let waits = || {
        office
            .explain()
            .contains("has the latest log, but cannot reproduce entry")
    };
    office.watch_until("a recovery that waits", waits).await;
}

#[test]
#[ignore = "long"]
fn automatic_recovery_waits_for_the_sealing_build() {
    THREE.run(async |world| {
        let office = lone_survivor(world, DEARER).await;
        // The member tries again in this time, and each local read is compared with the results that callers have had.
        let end = world.elapsed() + Duration::from_secs(70);
        office
            .watch_until("further attempts", || world.elapsed() > end)
            .await;
        assert!(!office.is_online(0));

        office.deploy(&[0], Stop::Orderly, FIXED).await;
        office.work(0, FIXED.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn ordered_recovery_uses_new_build() {
    THREE.run(async |world| {
        let office = lone_survivor(world, DEARER).await;
        office.give_up_the_past();
        let (_, survivor) = office.node(0).unwrap();
        survivor.force_new_cluster().await;
        office.work(0, DEARER.fee).await;
        let (charges, _) = survivor.local_books().unwrap();
        assert_eq!(Vec::from_iter(charges.into_values()), [DEARER.fee; 6]);
    });
}

#[test]
#[ignore = "long"]
fn ordered_recovery_repeats_no_effect_without_run_effects() {
    THREE.run(async |world| {
        let office = lone_survivor(world, WAIVING).await;
        let payments = office.bank.0.lock().unwrap().clone();
        office.give_up_the_past();
        office.node(0).unwrap().1.force_new_cluster().await;
        let waits = || {
            let cause = office.problem(0, Code::ReplicasDiffer);
            cause.is_some_and(|cause| cause.contains("finished effects"))
        };
        office.watch_until("a member that waits", waits).await;

        // The member remembers the cause, although its log is gone.
        office.replace(&[0], Stop::Kill, WAIVING).await;
        office.watch_until("a member that still waits", waits).await;
        let refusal = office.repair_from(0).await.unwrap_err();
        assert!(refusal.contains("--run-effects"), "{refusal}");
        assert_eq!(*office.bank.0.lock().unwrap(), payments);

        let (network, _) = office.node(0).unwrap();
        let groups = network.groups();
        let repaired = groups.repair_and_run_effects(GROUP, office.host(0).peer(), None);
        Box::pin(repaired).await.unwrap();
        office.work(0, WAIVING.fee).await;
    });
}

/// The survivor's copy of the state has replaced its log, and exists only in its memory.
#[test]
#[ignore = "long"]
fn waiting_recovery_keeps_the_state_of_a_group_in_memory() {
    THREE.run(async |world| {
        let setup = Setup {
            recovers: true,
            has_disks: false,
        };
        let office = Office::open_with(world, FIXED, setup).await;
        let leader = office.leader();
        let survivor = (leader + 1) % 3;
        office.work(leader, FIXED.fee).await;
        office.call(leader, Call::Draw).await;
        office.check().await;
        let (before, _) = office.node(survivor).unwrap().1.local_books().unwrap();

        // The others end after the survivor has stored a random call, and before it has a copy of that call's outcome.
        world.set_conditions(Conditions {
            latency: Duration::from_millis(20),
            ..Conditions::default()
        });
        office.give_up_the_past();
        let (_, replica) = office.node(survivor).unwrap();
        let differences = || office.problem(survivor, Code::ReplicasDiffered);
        let known = differences();
        let end_others = async {
            while differences() == known {
                world.sleep(Duration::from_millis(1)).await;
            }
            let others = ALL.iter().filter(|at| **at != survivor);
            join_all(others.map(|at| office.stop(*at, Stop::Kill))).await;
        };
        futures::join!(office.call(leader, Call::Draw), end_others);
        until_recovery_waits(&office).await;

        replica.force_new_cluster().await;
        office.until_online(survivor).await;
        let (after, _) = replica.local_books().unwrap();
        assert!(
            before
                .iter()
                .all(|(sale, charge)| after.get(sale) == Some(charge)),
            "{before:?} {after:?}"
        );
    });
}
