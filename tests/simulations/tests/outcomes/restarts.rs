//! All members stop, and start with an edited build. That build must not change what an earlier one has acknowledged.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::{
    insight::Code,
    sim::{Conditions, World},
};
use mosaik_tests::Simulation;

use super::{
    builds::{Build, Call, DEARER, FIXED, GROUP, WAIVING},
    office::{ALL, Answer, Office, Stop},
};

const THREE: Simulation = Simulation::DEFAULT.hosts(3);

/// Bills three sales, kills all members, and starts a build that cannot reproduce those sales.
async fn stuck_office(world: &World, edited: Build) -> Arc<Office> {
    let office = Office::open(world, FIXED).await;
    office.work(0, FIXED.fee).await;
    office.replace(ALL, Stop::Kill, edited).await;
    office.until_stuck(ALL).await;
    office
}

/// The word that follows `phrase` in `text`.
fn word_after<'a>(text: &'a str, phrase: &str) -> &'a str {
    let (_, rest) = text.split_once(phrase).expect(text);
    rest.split([' ', ',', ':']).next().unwrap()
}

#[test]
#[ignore = "long"]
fn kill_of_all_waits_for_the_old_build_on_one_member() {
    THREE.run(async |world| {
        let office = stuck_office(world, DEARER).await;
        for at in ALL {
            assert!(!office.is_online(*at));
            let cause = office.problem(*at, Code::ReplicasDiffer).unwrap();
            let entry = word_after(&cause, "cannot reproduce entry ");
            assert!(entry.parse::<u64>().is_ok(), "{cause}");
            assert!(cause.contains("(`bill`)"), "{cause}");
            let sealing = word_after(&cause, "has sealed with build ");
            assert_eq!(word_after(&cause, "Start build "), sealing);
            assert_ne!(word_after(&cause, "this member, with build "), sealing);
        }
        let (_, replica) = office.node(1).unwrap();
        replica.query_charge(0).await.unwrap_err();

        office.deploy(&[2], Stop::Orderly, FIXED).await;
        office.check().await;
        office.deploy(&[2], Stop::Orderly, DEARER).await;
        office.work(0, DEARER.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn kill_of_all_hides_a_silent_edit() {
    for is_large in [false, true] {
        THREE.run(async |world| {
            let office = Office::open(world, FIXED).await;
            if is_large {
                office.enlarge().await;
            }
            office.expect(0, Call::Sell, Answer::Done(None)).await;
            if is_large {
                // The mark of a state of this size is due within a quarter of a second.
                world.sleep(Duration::from_secs(1)).await;
            }
            office.replace(ALL, Stop::Kill, DEARER).await;
            office.until_stuck(ALL).await;
            office.deploy(&[1], Stop::Orderly, FIXED).await;
            office.check().await;
        });
    }
}

/// The leader is behind while it admits the node, which is the only one that can reproduce the log.
#[test]
#[ignore = "long"]
fn new_member_with_the_old_build_ends_the_wait() {
    Simulation::DEFAULT.hosts(4).run(async |world| {
        let office = stuck_office(world, DEARER).await;
        office.add(3, FIXED).await;
        office.check().await;
        office.work(3, DEARER.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn repair_ends_the_wait_with_the_results_of_the_new_build() {
    THREE.run(async |world| {
        let office = stuck_office(world, DEARER).await;
        office.give_up_the_past();
        office.repair_from(1).await.unwrap();
        office.work(0, DEARER.fee).await;

        // The repair lasts, and no finished effect runs again.
        office.deploy(ALL, Stop::Kill, DEARER).await;
        office.work(2, DEARER.fee).await;
        let (charges, _) = office.node(0).unwrap().1.local_books().unwrap();
        assert_eq!(Vec::from_iter(charges.into_values()), [DEARER.fee; 9]);
        let payments = office.bank.0.lock().unwrap();
        assert_eq!(payments.values().flatten().count(), 9, "{payments:?}");
    });
}

#[test]
#[ignore = "long"]
fn repair_that_could_repeat_an_effect_needs_run_effects() {
    THREE.run(async |world| {
        let office = stuck_office(world, WAIVING).await;
        let payments = office.bank.0.lock().unwrap().clone();
        let refusal = office.repair_from(0).await.unwrap_err();
        assert!(refusal.contains("--run-effects"), "{refusal}");
        assert!(!office.is_online(0));
        assert_eq!(*office.bank.0.lock().unwrap(), payments);

        office.give_up_the_past();
        let (network, _) = office.node(0).unwrap();
        let groups = network.groups();
        let repaired = groups.repair_and_run_effects(GROUP, office.host(0).peer(), None);
        assert_eq!(Box::pin(repaired).await.unwrap().len(), 2);
        // No new payment may get the key of an old one, because the bank would take it for a retry.
        office.work(1, WAIVING.fee).await;
        office.deploy(ALL, Stop::Kill, WAIVING).await;
        office.work(2, WAIVING.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn orderly_stop_of_all_under_load_changes_no_result() {
    THREE.run(async |world| {
        let office = Office::open(world, FIXED).await;
        for build in [DEARER, FIXED].repeat(3) {
            let stop = async {
                office.until_served(10).await;
                join_all(ALL.iter().map(|at| office.stop(*at, Stop::Orderly))).await;
            };
            let pause = Duration::from_millis(5);
            office.under_load(pause, &|| Call::BILL, stop).await;
            office.deploy(ALL, Stop::Orderly, build).await;
            office.work(0, build.fee).await;
        }
    });
}

/// The successor applies the last entries of the old term only with its own first entry.
#[test]
#[ignore = "long"]
fn orderly_stops_in_turn_over_slow_links_change_no_result() {
    THREE.run(async |world| {
        world.set_conditions(Conditions {
            latency: Duration::from_millis(20),
            ..Conditions::default()
        });
        let office = Office::open(world, FIXED).await;
        let leader = office.leader();
        let stops = async {
            office.until_served(10).await;
            for at in [(leader + 2) % 3, leader, (leader + 1) % 3] {
                office.stop(at, Stop::Orderly).await;
            }
        };
        let pause = Duration::from_millis(5);
        office.under_load(pause, &|| Call::BILL, stops).await;
        office.deploy(ALL, Stop::Orderly, DEARER).await;
        office.work(0, DEARER.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn sole_voter_keeps_its_past_through_a_kill_and_an_edit() {
    Simulation::DEFAULT.hosts(1).run(async |world| {
        let office = Office::open(world, FIXED).await;
        for build in [DEARER, FIXED, DEARER] {
            office.work(0, office.build(0).fee).await;
            // The promise is one of time: the state is saved within two seconds of the last command.
            world.sleep(Duration::from_millis(2100)).await;
            office.deploy(&[0], Stop::Kill, build).await;
        }

        // Without that rest, the member waits for the build that has sealed its log.
        office.work(0, DEARER.fee).await;
        office.replace(&[0], Stop::Kill, FIXED).await;
        office.until_stuck(&[0]).await;
        office.deploy(&[0], Stop::Orderly, DEARER).await;
        office.work(0, DEARER.fee).await;
    });
}
