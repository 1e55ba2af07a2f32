//! A build acknowledges a call, and is lost before a build that panics there can ask it.

use std::{cell::Cell, sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::sim::World;
use mosaik_tests::{Observed as _, Simulation};

use super::{
    builds::{Build, IS_MOODY, buggy, changed, dearer, fickle, fixed, moody, rebuilt},
    office::{Office, Stop},
};

const FOUR: Simulation = Simulation::DEFAULT.hosts(4);

#[test]
#[ignore = "long"]
fn success_lasts_until_its_member_returns() {
    FOUR.run(async |world| {
        let office = after_lost_success(world).await;
        office.start(0, fixed::join).await;
        office.check().await;
        office.work(1).await;
    });
}

/// The member with the fix is a learner beside three voters, or one of five voters.
#[test]
#[ignore = "long"]
fn success_outlasts_the_loss_of_its_only_contact() {
    for count in [4, 5] {
        Simulation::DEFAULT.hosts(count).run(async |world| {
            let office = Office::open(world, buggy::join).await;
            for at in 3..count {
                office.add(at, buggy::join).await;
            }
            office.work(0).await;
            office.until_confirmed().await;
            if office.leader() != Some(0) {
                office.give_lead(0).await;
            }
            let last = count - 1;
            let others = Vec::from_iter(1..last);
            office.stop(last, Stop::Orderly).await;
            for at in &others {
                world.cut(&office.host(*at), &office.host(last));
            }
            office.start(last, fixed::join).await;
            assert_eq!(office.settle(last, 0).await, Some(true));
            join_all([0, last].map(|at| office.stop(at, Stop::Kill))).await;

            // These members are a majority, and none of them has heard of the fix.
            until_faults(&office, &others, "Bring the absent members back").await;
            world.heal_all();
            office.start(last, fixed::join).await;
            office.check().await;
            office.work(1).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn success_outlasts_a_diverged_member_with_its_build() {
    check_success_beside_divergence(moody::join);
}

#[test]
#[ignore = "long"]
fn success_outlasts_a_divergence_that_no_result_shows() {
    check_success_beside_divergence(fickle::join);
}

/// Two members run `build`. One acknowledges a call and is killed, and the other then panics in that call.
fn check_success_beside_divergence(build: Build) {
    FOUR.run(async |world| {
        IS_MOODY.set(false);
        let office = Office::open(world, buggy::join).await;
        for at in [0, 1] {
            office.deploy(&[at], Stop::Orderly, build).await;
        }
        office.work(0).await;
        office.give_lead(0).await;
        office.work(0).await;
        for at in [0, 2] {
            world.cut(&office.host(1), &office.host(at));
        }
        assert_eq!(office.settle(0, 1).await, Some(true));
        assert_eq!(office.settle(0, 0).await, Some(true));
        office.stop(0, Stop::Kill).await;

        // The second member applies both calls only now, and panics in the second one.
        IS_MOODY.set(true);
        world.heal_all();
        until_faults(&office, &[1], "acknowledged it with the same build").await;
        until_faults(&office, &[2], "acknowledged it with another build").await;
        IS_MOODY.set(false);
        office.start(0, build).await;
        office.check().await;
        office.work(1).await;
    });
}

#[test]
#[ignore = "long"]
fn diverged_member_returns_no_panic_that_others_lack() {
    for leader in [0, 1] {
        FOUR.run(async |world| {
            let office = with_diverging_member(world, leader).await;
            assert_eq!(office.settle(1, 1).await, Some(true));
            assert_eq!(office.settle(0, 0).await, Some(true));
            until_faults(&office, &[0], "These members are a majority").await;
            office.check().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn diverged_member_waits_for_the_voter_that_decides() {
    FOUR.run(async |world| {
        let office = with_diverging_member(world, 0).await;
        office.stop(2, Stop::Orderly).await;
        assert_eq!(office.settle(1, 1).await, Some(true));
        assert_eq!(office.settle(0, 0).await, None);
        until_faults(&office, &[0], "waits until a majority agrees").await;
        // The other member keeps serving, for more entries than it keeps digests.
        for _ in 0..1100 {
            assert_eq!(office.settle(1, 1).await, Some(true));
        }
        assert_eq!(office.leader(), Some(1));
        assert_eq!(office.settle(0, 1).await, None);
        office.start(2, fixed::join).await;
        office.check().await;
    });
}

/// The first member computes other results than its peers, and only it has the panic.
async fn with_diverging_member(world: &World, leader: usize) -> Arc<Office> {
    let office = Office::open(world, fixed::join).await;
    office.deploy(&[0], Stop::Orderly, dearer::join).await;
    office.until_confirmed().await;
    if office.leader() != Some(leader) {
        office.give_lead(leader).await;
    }
    office
}

#[test]
#[ignore = "long"]
fn two_absent_followers_do_not_delay_a_panic() {
    Simulation::DEFAULT.hosts(5).run(async |world| {
        let office = Office::open(world, buggy::join).await;
        join_all([3, 4].map(|at| office.add(at, buggy::join))).await;
        office.work(0).await;
        office.until_confirmed().await;
        join_all([3, 4].map(|at| office.stop(at, Stop::Kill))).await;
        assert_eq!(office.settle(0, 0).await, Some(false));
        office.work(0).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn success_outlasts_a_restart_of_the_other_members() {
    FOUR.run(async |world| {
        let office = after_lost_success(world).await;
        for at in [1, 2] {
            office.stop(at, Stop::PowerCut).await;
        }
        for at in [1, 2] {
            office.launch(at, buggy::join).await;
        }
        until_waiting(&office, &[1, 2]).await;
        office.start(0, fixed::join).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn success_outlasts_a_rollback_of_its_member() {
    FOUR.run(async |world| {
        let office = after_lost_success(world).await;
        office.launch(0, buggy::join).await;
        until_waiting(&office, &[0, 1, 2]).await;
        office.deploy(&[0], Stop::Orderly, fixed::join).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn success_of_the_last_old_member_outlasts_its_upgrade() {
    FOUR.run(async |world| {
        let office = Office::open(world, fixed::join).await;
        for at in [1, 2] {
            office.deploy(&[at], Stop::Orderly, buggy::join).await;
        }
        lose_success(&office).await;
        office.launch(0, buggy::join).await;
        until_waiting(&office, &[0, 1, 2]).await;
        office.deploy(&[0], Stop::Orderly, fixed::join).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn last_success_outlasts_a_bad_build_after_a_kill_of_all() {
    FOUR.run(async |world| {
        let office = Office::open(world, fixed::join).await;
        office.work(0).await;
        assert_eq!(office.settle(0, 0).await, Some(true));
        join_all((0..3).map(|at| office.stop(at, Stop::Kill))).await;
        join_all((0..3).map(|at| office.launch(at, buggy::join))).await;
        until_faults(&office, &[0, 1, 2], "may have acknowledged it").await;
        office.deploy(&[0, 1, 2], Stop::Kill, fixed::join).await;
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn bad_build_answers_nothing_that_a_rollback_would_change() {
    FOUR.run(async |world| {
        let office = after_contradicting_panic(world).await;
        assert_eq!(office.settle(0, 1).await, None);
        office.deploy(&[0, 1, 2], Stop::Orderly, fixed::join).await;
        office.work(0).await;
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn one_member_with_the_earlier_build_ends_a_contradicting_panic() {
    FOUR.run(async |world| {
        let office = after_contradicting_panic(world).await;
        office.deploy(&[0], Stop::Orderly, fixed::join).await;
        office.check().await;
        office.work(1).await;
    });
}

#[test]
#[ignore = "long"]
fn orderly_deployment_amid_panics_awaits_nobody() {
    FOUR.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        let is_over = Cell::new(false);
        let fail = async |at| {
            while !is_over.get() {
                assert_ne!(office.settle(at, 0).await, Some(true));
                world.sleep(Duration::from_millis(10)).await;
            }
        };
        let deploy = async {
            // Both builds have the panic, and no call succeeds meanwhile.
            for at in 0..3 {
                office.deploy(&[at], Stop::Orderly, changed::join).await;
            }
            office.deploy(&[0, 1, 2], Stop::Orderly, buggy::join).await;
            is_over.set(true);
        };
        futures::join!(deploy, join_all((0..3).map(&fail)));
        office.work(0).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn any_member_with_the_fix_restores_the_success() {
    for is_newcomer in [false, true] {
        FOUR.run(async |world| {
            let office = after_lost_success(world).await;
            // This outlasts `evict_after`.
            world.sleep(Duration::from_secs(35)).await;
            match is_newcomer {
                true => office.add(3, fixed::join).await,
                false => office.deploy(&[1], Stop::Orderly, fixed::join).await,
            }
            office.check().await;
            office.work(2).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn repair_gives_the_success_up() {
    FOUR.run(async |world| {
        let office = after_lost_success(world).await;
        office.repair_from(1).await;
        office.give_up_last();
        office.work(2).await;
        office.start(0, fixed::join).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn recovery_without_the_fix_is_a_fault() {
    FOUR.run(async |world| {
        let office = after_lost_success(world).await;
        office.stop(2, Stop::Kill).await;
        let (network, _) = office.node(1).unwrap();
        let recovers = async || {
            let recovery = network
                .groups()
                .recover_at("invoices", office.host(1).peer(), None);
            Box::pin(recovery).await.is_ok()
        };
        office.until_async("a recovery", recovers).await;
        until_faults(&office, &[1], "a build that behaves differently").await;
    });
}

#[test]
#[ignore = "long"]
fn panic_does_not_wait_for_a_member_that_cannot_have_succeeded() {
    FOUR.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        // The first member has the same build, and the second has left before the call.
        for stop in [Stop::Kill, Stop::Orderly] {
            office.work(0).await;
            office.stop(0, stop).await;
            assert_eq!(office.settle(1, 0).await, Some(false));
            office.start(0, fixed::join).await;
        }
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn return_or_majority_shows_that_a_build_panics() {
    for returns in [true, false] {
        FOUR.run(async |world| {
            let office = after_panic_in_two_builds(world, &[0, 1]).await;
            until_waiting(&office, &[1, 2]).await;
            match returns {
                true => office.start(0, rebuilt::join).await,
                false => office.deploy(&[2], Stop::Orderly, rebuilt::join).await,
            }
            office.check().await;
            office.work(1).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn only_member_of_a_build_shows_its_own_panic() {
    FOUR.run(async |world| {
        let office = after_panic_in_two_builds(world, &[0]).await;
        until_waiting(&office, &[1, 2]).await;
        office.start(0, rebuilt::join).await;
        office.check().await;
        office.work(1).await;
    });
}

#[test]
#[ignore = "long"]
fn deployment_by_kill_ends_the_wait_for_a_lost_member() {
    FOUR.run(async |world| {
        let office = after_panic_in_two_builds(world, &[0]).await;
        // Each kill leaves a run of the old build, which no member can show to panic afterwards.
        for at in [1, 2] {
            until_waiting(&office, &[1, 2]).await;
            office.stop(at, Stop::Kill).await;
            office.launch(at, rebuilt::join).await;
        }
        office.check().await;
        office.work(1).await;
    });
}

/// Gives some members a new build with the same bug, and kills the first member while it is cut off from a panic.
async fn after_panic_in_two_builds(world: &World, upgraded: &[usize]) -> Arc<Office> {
    let office = Office::open(world, buggy::join).await;
    office.work(0).await;
    office.deploy(upgraded, Stop::Orderly, rebuilt::join).await;
    office.work(0).await;
    if office.leader() != Some(1) {
        office.give_lead(1).await;
    }
    for at in [1, 2] {
        world.cut(&office.host(0), &office.host(at));
    }
    assert_eq!(office.settle(1, 0).await, None);
    office.stop(0, Stop::Kill).await;
    world.heal_all();
    office
}

/// Kills all members, and starts a build that panics in a call whose success has left evidence.
async fn after_contradicting_panic(world: &World) -> Arc<Office> {
    let office = Office::open(world, fixed::join).await;
    assert_eq!(office.settle(0, 0).await, Some(true));
    office.work(0).await;
    office.until_confirmed().await;
    office.work(0).await;
    join_all((0..3).map(|at| office.stop(at, Stop::Kill))).await;
    join_all((0..3).map(|at| office.launch(at, buggy::join))).await;
    until_faults(&office, &[0, 1, 2], "changed by its restart").await;
    office
}

async fn after_lost_success(world: &World) -> Arc<Office> {
    let office = Office::open(world, buggy::join).await;
    office.deploy(&[0], Stop::Orderly, fixed::join).await;
    lose_success(&office).await;
    office
}

/// Lets the first member acknowledge a call that panics on the other members, and kills it.
async fn lose_success(office: &Office) {
    office.work(0).await;
    office.give_lead(0).await;
    office.work(0).await;
    assert_eq!(office.settle(0, 0).await, Some(true));
    office.stop(0, Stop::Kill).await;
    until_waiting(office, &[1, 2]).await;
}

async fn until_waiting(office: &Office, hosts: &[usize]) {
    let cause = format!("{} may have acknowledged it", office.host(0).peer().short());
    until_faults(office, hosts, &cause).await;
}

async fn until_faults(office: &Office, hosts: &[usize], cause: &str) {
    let waits = |at| office.node(at).is_some() && office.faults(at).concat().contains(cause);
    office
        .until("faults that name the member", || {
            hosts.iter().copied().all(waits)
        })
        .await;
}
