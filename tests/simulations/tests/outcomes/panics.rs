//! A call that panics on the leader has failed for good, and one that succeeds there has succeeded for good.

use std::time::Duration;

use futures::future::join_all;
use mosaik::insight::Code;
use mosaik_tests::Simulation;

use super::{
    builds::{BUGGY, Call, FIXED},
    office::{ALL, Answer, Office, Stop},
};

const THREE: Simulation = Simulation::DEFAULT.hosts(3);
const BILLED: Answer = Answer::Done(Some(FIXED.fee));

#[test]
#[ignore = "long"]
fn fixed_build_repeats_no_failed_call_or_timer() {
    for stop in [Stop::Orderly, Stop::PowerCut] {
        THREE.run(async |world| {
            let office = Office::open(world, BUGGY).await;
            let bad_timer = Call::BillLater { parts: 0 };
            office.expect(1, bad_timer, Answer::Done(None)).await;
            let has_panicked = || office.problem(1, Code::TimerPanicked).is_some();
            office.watch_until("a timer's panic", has_panicked).await;
            office.work(0, BUGGY.fee).await;
            office.expect(2, Call::BAD_BILL, Answer::Panicked).await;

            office.deploy(ALL, stop, FIXED).await;
            office.expect(0, Call::BAD_BILL, BILLED).await;
            office.check_healthy().await;
            let (charges, _) = office.node(0).unwrap().1.local_books().unwrap();
            assert_eq!(Vec::from_iter(charges.into_keys()), [1, 2, 3, 5]);
        });
    }
}

#[test]
#[ignore = "long"]
fn absent_and_new_members_skip_the_failed_call() {
    Simulation::DEFAULT.hosts(4).run(async |world| {
        let office = Office::open(world, BUGGY).await;
        office.stop(2, Stop::Orderly).await;
        office.expect(0, Call::BAD_BILL, Answer::Panicked).await;
        office.launch(2, FIXED).await;
        office.until_online(2).await;
        office.add(3, FIXED).await;
        office.work(2, FIXED.fee).await;
        office.work(3, FIXED.fee).await;
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn panics_fail_no_concurrent_call() {
    THREE.run(async |world| {
        let office = Office::open(world, BUGGY).await;
        let calls = (0..30).map(|number| match number % 4 {
            0 => office.expect(number % 3, Call::BAD_BILL, Answer::Panicked),
            _ => office.expect(number % 3, Call::BILL, BILLED),
        });
        join_all(calls).await;
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn build_of_the_leader_decides_whether_a_call_panics() {
    for (of_leader, of_others, answer) in [(BUGGY, FIXED, Answer::Panicked), (FIXED, BUGGY, BILLED)]
    {
        THREE.run(async |world| {
            let office = Office::open(world, of_leader).await;
            office.deploy(&[1], Stop::Orderly, of_others).await;
            office.give_lead(0).await;
            for at in ALL {
                office.expect(*at, Call::BAD_BILL, answer.clone()).await;
            }
            for at in [0, 2] {
                office.deploy(&[at], Stop::Orderly, of_others).await;
            }
            office.work(0, FIXED.fee).await;
            office.check_healthy().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn answered_panic_outlasts_the_loss_of_the_leader() {
    THREE.run(async |world| {
        let office = Office::open(world, BUGGY).await;
        let leader = office.leader();
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        for at in others {
            let disk = office.host(at).disk();
            disk.set_sync_latency(Duration::from_millis(80));
        }
        office
            .expect(leader, Call::BAD_BILL, Answer::Panicked)
            .await;
        office.stop(leader, Stop::PowerCut).await;
        office.deploy(&others, Stop::PowerCut, FIXED).await;
        office.work(others[0], FIXED.fee).await;
    });
}
