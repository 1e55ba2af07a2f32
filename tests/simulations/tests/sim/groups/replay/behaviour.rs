//! Deployments that change a command's behaviour without a revision.

use std::time::Duration;

use futures::future::join_all;
use mosaik::sim::Conditions;
use mosaik_tests::{Observed as _, Simulation};

use super::{
    builds::{Build, buggy, changed, dearer},
    office::{Office, Stop},
};

const THREE: Simulation = Simulation::lasting(4000).hosts(3);
const ALL: &[usize] = &[0, 1, 2];

async fn until_contradicted(office: &Office, hosts: &[usize]) {
    let says = |fault: &String| fault.contains("runs no outbox");
    let is_found = || hosts.iter().all(|at| office.faults(*at).iter().any(says));
    office.until("contradicted members", is_found).await;
}

#[test]
#[ignore = "long"]
fn orderly_stop_leaves_nothing_to_replay() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        office.work(0).await;
        office.deploy(ALL, Stop::Orderly, changed::join).await;
        office.work(0).await;
        office.check_healthy().await;
        office.check_newcomers(1).await;
    });
}

/// The followers stop before the leader, which answers their last acknowledged entry.
#[test]
#[ignore = "long"]
fn orderly_stop_under_load_changes_no_result() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        for build in [dearer::join as Build, buggy::join].repeat(3) {
            office.work(0).await;
            let leader = office.leader().unwrap();
            let load = async { while office.settle(leader, 1).await.is_some() {} };
            let stop = async {
                world
                    .sleep(world.random_duration(Duration::from_millis(50)))
                    .await;
                let followers = ALL.iter().filter(|at| **at != leader);
                join_all(followers.map(|at| office.stop(*at, Stop::Orderly))).await;
                office.stop(leader, Stop::Orderly).await;
            };
            futures::join!(load, stop);
            join_all(ALL.iter().map(|at| office.start(*at, build))).await;
            office.check().await;
            office.until_confirmed().await;
        }
    });
}

/// The successor applies the last entries of the old term only with its own first entry.
#[test]
#[ignore = "long"]
fn stopping_leader_stores_first_entry_of_successor() {
    THREE.run(async |world| {
        world.set_conditions(Conditions {
            latency: Duration::from_millis(20),
            ..Conditions::default()
        });
        let office = Office::open(world, buggy::join).await;
        office.until_confirmed().await;
        let leader = office.leader().unwrap();
        let successor = (leader + 1) % 3;
        office.stop((leader + 2) % 3, Stop::Orderly).await;
        let (_, member) = office.node(successor).unwrap();
        let before = member.version();
        office.stop(leader, Stop::Orderly).await;
        office
            .until("a commit in the new term", || member.version() > before)
            .await;
    });
}

#[test]
#[ignore = "heavy"]
fn old_commands_are_not_replayed() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        office.work(0).await;
        world.sleep(Duration::from_secs(3610)).await;
        office.deploy(ALL, Stop::Kill, changed::join).await;
        office.work(0).await;
        office.check_healthy().await;
        office.check_newcomers(1).await;
    });
}

/// Without the pause, only the completions in the log contradict the replay. With the pause, the digests do so too.
#[test]
#[ignore = "long"]
fn contradicted_members_pay_nothing_until_the_rollback() {
    for pause in [0, 2] {
        THREE.run(async |world| {
            let office = Office::open(world, buggy::join).await;
            office.work(0).await;
            world.sleep(Duration::from_secs(pause)).await;
            // An orderly stop must not make the contradicted state the stored state.
            for stop in [Stop::Kill, Stop::Orderly] {
                office.deploy(ALL, stop, changed::join).await;
                assert_eq!(office.settle(0, 1).await, Some(true));
                world.sleep(Duration::from_secs(5)).await;
                office.check_keys();
                until_contradicted(&office, ALL).await;
                for at in [0, 1] {
                    let export = office.export(at).await;
                    assert!(export.is_contradicted() && !export.is_current());
                }
                assert_eq!(office.bank.0.lock().unwrap().len(), 3);
            }
            office.deploy(ALL, Stop::Orderly, buggy::join).await;
            office.work(0).await;
            office.check().await;
            assert!(office.export(0).await.is_current());
        });
    }
}

#[test]
#[ignore = "long"]
fn sound_member_leads_and_repairs_a_contradicted_majority() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        office.work(0).await;
        office.stop(0, Stop::Kill).await;
        office.deploy(&[1, 2], Stop::Kill, changed::join).await;
        until_contradicted(&office, &[1, 2]).await;
        office.start(0, buggy::join).await;
        office
            .until("the sound leader", || office.leader() == Some(0))
            .await;
        office.repair_from(0).await;
        office.work(1).await;
        office.check().await;
        office.check_newcomers(1).await;
    });
}

#[test]
#[ignore = "long"]
fn accepted_state_repeats_no_finished_effect() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        office.work(0).await;
        office.deploy(ALL, Stop::Kill, changed::join).await;
        until_contradicted(&office, ALL).await;
        let (network, _) = office.node(0).unwrap();
        let operator = mosaik::outbox::operator::Operator::new(network.groups());
        let groups = network.groups();
        let chosen = office.host(0).peer();
        let refusal = Box::pin(groups.repair("invoices", chosen, None))
            .await
            .unwrap_err();
        assert!(refusal.to_string().contains("--run-effects"), "{refusal}");
        operator.skip_through("invoices", "due", 2).await.unwrap();
        let repaired = groups.repair_and_run_effects("invoices", chosen, None);
        assert_eq!(Box::pin(repaired).await.unwrap().len(), 2);
        office.work(1).await;
        let faults = office.faults(0).concat();
        assert!(!faults.contains("runs no outbox"), "{faults}");
        office.deploy(ALL, Stop::Kill, changed::join).await;
        office.work(2).await;
        office.check_healthy().await;
        office.check_newcomers(1).await;
    });
}

#[test]
#[ignore = "long"]
fn import_ends_contradiction() {
    THREE.run(async |world| {
        let office = Office::open(world, buggy::join).await;
        office.work(0).await;
        let (network, _) = office.node(0).unwrap();
        let exporting = Box::pin(network.groups().export("invoices", None, None)).await;
        let export = exporting.unwrap().collect().await.unwrap();
        office.deploy(ALL, Stop::Kill, changed::join).await;
        until_contradicted(&office, ALL).await;
        let (network, _) = office.node(0).unwrap();
        let importing = network.groups().import(export, None, None, true);
        let mut importing = Box::pin(importing).await.unwrap();
        while importing.next().await.unwrap().is_some() {}
        office.work(1).await;
        office.deploy(ALL, Stop::Kill, changed::join).await;
        office.work(2).await;
        office.check().await;
        office.check_newcomers(1).await;
    });
}
