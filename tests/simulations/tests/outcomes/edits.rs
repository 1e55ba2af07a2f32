//! A fee is edited without a revision, and deployed while the group serves.

use std::time::Duration;

use mosaik_tests::Simulation;

use super::{
    builds::{Call, DEARER, FIXED},
    office::{ALL, Answer, Office, Stop, Trust},
};

/// The longest pause of each caller.
const PAUSE: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    /// Each seal has a digest of the state.
    Small,
    /// Only marks compare the state.
    Large,
}

#[test]
#[ignore = "long"]
fn returned_fee_in_small_state_has_one_value() {
    check_deployments(Call::BILL, Size::Small);
}

#[test]
#[ignore = "long"]
fn returned_fee_in_large_state_has_one_value() {
    check_deployments(Call::BILL, Size::Large);
}

#[test]
#[ignore = "long"]
fn silent_fee_in_small_state_has_one_value() {
    check_deployments(Call::Sell, Size::Small);
}

#[test]
#[ignore = "long"]
fn silent_fee_in_large_state_converges() {
    check_deployments(Call::Sell, Size::Large);
}

/// Deploys the edit node by node under load, rolls it back, and deploys it again with a killed leader.
fn check_deployments(call: Call, size: Size) {
    Simulation::DEFAULT.hosts(3).run(async |world| {
        let office = Office::open(world, FIXED).await;
        if size == Size::Large {
            office.enlarge().await;
        }
        let needs_marks = size == Size::Large && call == Call::Sell;
        let deploy = async |at, stop, build| {
            office.deploy(&[at], stop, build).await;
            office.until_served(10).await;
        };
        let check = async |pause: Duration, fee| {
            assert!(pause < Duration::from_secs(10), "no answer for {pause:?}");
            office.work(0, fee).await;
            office.check_healthy().await;
        };

        if needs_marks {
            office.trust(Trust::Leader);
        }
        for build in [DEARER, FIXED] {
            let node_by_node = async {
                for at in ALL {
                    deploy(*at, Stop::Orderly, build).await;
                }
            };
            let pause = office.under_load(PAUSE, &|| call, node_by_node).await;
            check(pause, build.fee).await;
        }

        if needs_marks {
            office.trust(Trust::Nobody);
        }
        let leader = office.leader();
        let with_kill = async {
            deploy((leader + 1) % 3, Stop::Orderly, DEARER).await;
            // The last member has the leader's build, so the group needs no operator.
            office.stop(leader, Stop::Kill).await;
            office.until_served(10).await;
            deploy(leader, Stop::Kill, DEARER).await;
            deploy((leader + 2) % 3, Stop::Orderly, DEARER).await;
        };
        let pause = office.under_load(PAUSE, &|| call, with_kill).await;
        check(pause, DEARER.fee).await;
    });
}

#[test]
#[ignore = "long"]
fn nonvoters_of_another_build_copy_state() {
    for size in [Size::Small, Size::Large] {
        Simulation::DEFAULT.hosts(5).run(async |world| {
            let office = Office::open(world, FIXED).await;
            if size == Size::Large {
                office.enlarge().await;
            }
            office.work(0, FIXED.fee).await;
            let arrivals = async {
                office.add(3, DEARER).await;
                office.add_observer(4, DEARER).await;
                office.until_served(20).await;
            };
            office.under_load(PAUSE, &|| Call::BILL, arrivals).await;
            for at in [3, 4] {
                office.work(at, FIXED.fee).await;
            }
            assert_eq!([3, 4].map(|at| office.votes(0, at)), [Some(false), None]);
            office.check_healthy().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn leader_hands_over_to_a_majority_of_another_build() {
    Simulation::DEFAULT.hosts(3).run(async |world| {
        let office = Office::open(world, FIXED).await;
        let leader = office.leader();
        for at in [(leader + 1) % 3, (leader + 2) % 3] {
            office.deploy(&[at], Stop::Orderly, DEARER).await;
        }
        office.give_lead(leader).await;
        let old_fee = Answer::Done(Some(FIXED.fee));
        office.expect(leader, Call::BILL, old_fee).await;

        let (_, replica) = office.node(leader).unwrap();
        let hand_over = office.watch_until("another leader", || !replica.leads());
        office.under_load(PAUSE, &|| Call::BILL, hand_over).await;
        office.work(leader, DEARER.fee).await;
    });
}
