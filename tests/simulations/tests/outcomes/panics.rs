//! Deployments that fix a panic, or bring one.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::sim::World;
use mosaik_tests::{Observed as _, Simulation};

use super::{
    builds::{buggy, changed, fixed},
    office::{Office, Stop},
};

const THREE: Simulation = Simulation::DEFAULT.hosts(3);
const ALL: &[usize] = &[0, 1, 2];

/// Opens an office whose next snapshot is not due for some seconds, so that only the records can keep a further panic.
async fn after_first_panic(world: &World) -> Arc<Office> {
    let office = Office::open(world, buggy::join).await;
    assert_eq!(office.settle(0, 0).await, Some(false));
    office.work(0).await;
    office
}

#[test]
#[ignore = "long"]
fn fixed_build_repeats_no_failed_call_or_timer() {
    for stop in [Stop::Orderly, Stop::PowerCut] {
        THREE.run(async |world| {
            let office = after_first_panic(world).await;
            office.fail_timer(1).await;
            office.work(0).await;
            assert_eq!(office.settle(2, 0).await, Some(false));
            office.deploy(ALL, stop, fixed::join).await;
            assert_eq!(office.settle(0, 0).await, Some(true));
            office.check_healthy().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn absent_and_new_members_skip_the_failed_call() {
    Simulation::DEFAULT.hosts(4).run(async |world| {
        let office = after_first_panic(world).await;
        office.stop(2, Stop::Orderly).await;
        assert_eq!(office.settle(0, 0).await, Some(false));
        office.work(0).await;
        office.start(2, fixed::join).await;
        office.add(3, fixed::join).await;
        office.work(2).await;
        office.work(3).await;
        office.check_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn success_of_the_first_fixed_member_lasts() {
    for leads in [false, true] {
        THREE.run(async |world| {
            let office = after_first_panic(world).await;
            office.deploy(&[0], Stop::Orderly, fixed::join).await;
            if leads {
                office.give_lead(0).await;
            }
            for at in [0, 1, 0] {
                assert_eq!(office.settle(at, 0).await, Some(true));
                office.work(0).await;
                office.check().await;
            }
            let fault = office.faults(1).remove(0);
            assert!(fault.contains("has panicked on this member"), "{fault}");
            assert!(!fault.contains("out of service"), "{fault}");
            assert_eq!(office.faults(0), [""; 0]);
        });
    }
}

/// The overruled member lacks an effect that the log completes, and its repair needs a peer that waits for its answer.
#[test]
#[ignore = "long"]
fn new_panic_yields_to_the_last_sound_member() {
    for (leader, caller) in [(0, 0), (1, 0), (1, 1), (1, 2)] {
        THREE.run(async |world| {
            let office = Office::open(world, fixed::join).await;
            for at in [1, 2] {
                office.deploy(&[at], Stop::Orderly, buggy::join).await;
            }
            office.work(0).await;
            office.until_confirmed().await;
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
fn panic_of_two_builds_is_settled() {
    for leader in [0, 1] {
        THREE.run(async |world| {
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

#[test]
#[ignore = "long"]
fn overruled_member_holds_up_no_later_panic() {
    THREE.run(async |world| {
        let office = after_first_panic(world).await;
        office.give_lead(1).await;
        let sync = Duration::from_millis(20);
        for at in 0..3 {
            office.host(at).disk().set_sync_latency(sync);
        }
        let fail = |count| join_all((0..count).map(|_| office.settle(1, 0)));

        // The first member dies amid the rounds, so that its log has committed calls without a record.
        let kill = async {
            world.sleep(sync * 12).await;
            office.stop(0, Stop::Kill).await;
        };
        futures::join!(fail(10), kill);
        office.work(1).await;

        // Its replay with the fix is overruled, while its peers are deciding further panics.
        let (results, ()) = futures::join!(fail(20), office.launch(0, fixed::join));
        assert!(!results.contains(&None), "{}", office.explain());
        let faults = office.faults(0).concat();
        assert!(faults.contains("has succeeded on this member"), "{faults}");
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn panic_is_not_answered_before_a_majority_stores_it() {
    THREE.run(async |world| {
        let office = after_first_panic(world).await;
        let leader = office.leader().unwrap();
        let sync = Duration::from_millis(80);
        for at in (0..3).filter(|at| *at != leader) {
            office.host(at).disk().set_sync_latency(sync);
        }
        assert_eq!(office.settle(leader, 0).await, Some(false));
        // The leader's own record is lost with its host.
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        office.stop(leader, Stop::PowerCut).await;
        office.deploy(&others, Stop::PowerCut, fixed::join).await;
        office.work(others[0]).await;
        office.check().await;
    });
}

#[test]
#[ignore = "long"]
fn snapshots_after_panics_are_paced() {
    THREE.run(async |world| {
        let office = after_first_panic(world).await;
        office
            .until("a snapshot", || !office.snapshots(0).is_empty())
            .await;
        let first = office.snapshots(0);
        for _ in 0..20 {
            assert_eq!(office.settle(0, 0).await, Some(false));
        }
        assert_eq!(office.snapshots(0), first);
        office
            .until("the next snapshot", || office.snapshots(0) != first)
            .await;
    });
}
