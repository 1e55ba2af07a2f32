//! A deployment upgrades mosaik, and the last earlier member takes no questions about panics, or only in its old format.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::sim::World;
use mosaik_tests::Simulation;

use super::{
    builds::{buggy, changed, fixed},
    office::{Office, Stop},
};

const THREE: Simulation = Simulation::DEFAULT.hosts(3);

#[test]
#[ignore = "long"]
fn new_panic_yields_to_the_earlier_member() {
    for (leader, caller) in [(0, 0), (1, 0), (1, 1), (1, 2)] {
        THREE.run(async |world| {
            let office = with_one_earlier_member(world).await;
            if office.leader() != Some(leader) {
                office.give_lead(leader).await;
            }
            let others = join_all((0..3).map(|at| office.work(at)));
            let (result, _) = futures::join!(office.settle(caller, 0), others);
            assert_eq!(result, Some(true));
            office.check().await;
            office.check_newcomers(1).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn new_panic_waits_for_a_busy_earlier_member() {
    for is_cut in [false, true] {
        THREE.run(async |world| {
            let office = with_one_earlier_member(world).await;
            if office.leader() != Some(1) {
                office.give_lead(1).await;
            }
            if is_cut {
                // The third member learns only from the leader that a result is missing.
                world.cut(&office.host(0), &office.host(2));
                world.sleep(Duration::from_secs(6)).await;
            }
            office.host(0).disk().stall(Duration::from_secs(5));
            assert_eq!(office.settle(0, 0).await, Some(true));
            world.heal_all();
            office.check().await;
            office.check_newcomers(1).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn panic_without_the_earlier_member_keeps_the_log() {
    THREE.run(async |world| {
        let office = with_one_earlier_member(world).await;
        if office.leader() == Some(0) {
            office.give_lead(1).await;
        }
        let snapshots = office.snapshots(1);
        office.host(0).pause();
        assert_eq!(office.settle(1, 0).await, Some(false));
        office.stop(0, Stop::Kill).await;
        office.work(1).await;
        for _ in 0..2 {
            office.deploy(&[1], Stop::Orderly, buggy::join).await;
            assert_eq!(office.snapshots(1), snapshots);
        }
        office.check_healthy().await;
        office.check_newcomers(1).await;
    });
}

#[test]
#[ignore = "long"]
fn member_of_protocol_4_takes_part_in_the_rounds() {
    for leader in [0, 1] {
        THREE.run(async |world| {
            world.hosts()[0].__limit_protocol(4);
            let office = Office::open(world, buggy::join).await;
            // The two builds agree on all later invoices.
            office.work(0).await;
            office.deploy(&[0], Stop::Orderly, changed::join).await;
            if office.leader() != Some(leader) {
                office.give_lead(leader).await;
            }
            for caller in [0, 1] {
                assert_eq!(office.settle(caller, 0).await, Some(false));
            }
            office.deploy(&[0], Stop::Orderly, fixed::join).await;
            assert_eq!(office.settle(0, 0).await, Some(true));
            office.check().await;
        });
    }
}

/// The first member runs a sound build with the earlier version. The other members run a build with a new panic.
async fn with_one_earlier_member(world: &World) -> Arc<Office> {
    world.hosts()[0].__play_earlier_version(true);
    let office = Office::open(world, fixed::join).await;
    for at in [1, 2] {
        office.deploy(&[at], Stop::Orderly, buggy::join).await;
    }
    office.work(0).await;
    office.until_confirmed().await;
    office
}
