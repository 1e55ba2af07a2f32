//! Commands that are not deterministic, so that only the leader's draft has their outcome.

use std::time::Duration;

use mosaik::insight::Code;
use mosaik_tests::{Observed as _, Simulation};

use super::{
    builds::{Call, FIXED},
    office::{ALL, Answer, Office, Stop},
};

#[test]
#[ignore = "long"]
fn random_result_has_one_value_and_health_names_its_method() {
    check_one_value(Call::Draw, "`draw` is not deterministic");
}

#[test]
#[ignore = "long"]
fn stored_clock_has_one_value_and_health_names_its_method() {
    check_one_value(Call::Stamp, "`stamp` is not deterministic");
}

fn check_one_value(call: Call, blame: &str) {
    Simulation::DEFAULT.hosts(3).run(async |world| {
        let office = Office::open(world, FIXED).await;
        let succeed = async |at| {
            let answer = office.call(at, call).await;
            let is_done = matches!(answer, Answer::Done(_));
            assert!(is_done, "{answer:?}\n{}", office.explain());
        };
        for at in ALL.repeat(2) {
            succeed(at).await;
            office.work(at, FIXED.fee).await;
        }
        for at in ALL {
            let cause = office.problem(*at, Code::ReplicasDiffered);
            let cause = cause.unwrap_or_default();
            assert!(cause.contains(blame), "host {at}: {cause}");
        }

        // The leader answers only once a majority has the outcome, so the survivors go on.
        let leader = office.leader();
        succeed(leader).await;
        office.stop(leader, Stop::PowerCut).await;
        office.work((leader + 1) % 3, FIXED.fee).await;
        office.deploy(ALL, Stop::PowerCut, FIXED).await;
        office.work(leader, FIXED.fee).await;
    });
}

/// With slow disks and no pause between the calls, the leader is behind for most of the time.
#[test]
#[ignore = "long"]
fn voters_change_while_the_leader_is_behind() {
    for drains_leader in [false, true] {
        Simulation::DEFAULT.hosts(4).run(async |world| {
            let office = Office::open(world, FIXED).await;
            office.add(3, FIXED).await;
            for host in world.hosts() {
                host.disk().set_sync_latency(Duration::from_millis(10));
            }
            let leaving = (office.leader() + usize::from(!drains_leader)) % 3;
            let change = async {
                office.until_served(5).await;
                office.drain(leaving).await.unwrap();
                let has_changed =
                    || office.votes(3, 3) == Some(true) && office.votes(3, leaving).is_none();
                office.watch_until("new voters", has_changed).await;
                office.until_served(5).await;
            };
            let pause = Duration::from_millis(5);
            office.under_load(pause, &|| Call::Draw, change).await;
            office.stop(leaving, Stop::Orderly).await;
            office.work(3, FIXED.fee).await;
        });
    }
}
