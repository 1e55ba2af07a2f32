//! Deploys a fixed panic and a new revision under load and faults.
//!
//! No acknowledged result changes, and no effect runs under a second key.

use std::{cell::Cell, time::Duration};

use futures::future::join_all;
use mosaik::sim::{Campaign, Nemesis, Schedule, World};
use mosaik_tests::{Observed as _, campaign_faults, campaign_seeds};

use super::{
    builds::{Build, buggy, fixed, revised},
    office::{Office, Stop},
};

#[test]
#[ignore = "long"]
fn deployment_node_by_node_changes_no_result() {
    campaign(&[&[0], &[1], &[2]], Stop::Orderly);
}

#[test]
#[ignore = "long"]
fn deployment_at_once_changes_no_result() {
    campaign(&[&[0, 1, 2]], Stop::Orderly);
}

#[test]
#[ignore = "long"]
fn deployment_after_kill_of_all_changes_no_result() {
    campaign(&[&[0, 1, 2]], Stop::Kill);
}

/// Each wave is a set of hosts that are replaced together.
fn campaign(waves: &[&[usize]], stop: Stop) {
    let nemesis = Nemesis {
        every: Duration::from_secs(2),
        duration: Duration::from_secs(20),
        ..Nemesis::default()
    };
    Campaign::new(3)
        .seeds(campaign_seeds(0..4))
        .nemesis(campaign_faults(nemesis))
        .run(|world, schedule| world.run(Box::pin(scenario(world, schedule, waves, stop))));
}

async fn scenario(world: &World, schedule: &Schedule, waves: &[&[usize]], stop: Stop) {
    let office = Office::open(world, buggy::join).await;
    assert_eq!(office.settle(0, 0).await, Some(false));
    let pause = |millis| world.sleep(world.random_duration(Duration::from_millis(millis)));
    let is_over = Cell::new(false);
    let call = async |at| {
        while !is_over.get() {
            // One call in ten panics in the first build.
            office.settle(at, world.random(0..10)).await;
            pause(400).await;
        }
    };
    let deploy = async {
        for build in [fixed::join as Build, revised::join] {
            pause(10_000).await;
            for wave in waves {
                office.deploy(wave, stop, build).await;
                pause(2000).await;
            }
        }
        let has_switched = || {
            let node = office.node(0);
            node.is_some_and(|(_, member)| member.is_loaded() && member.revision() == 2)
        };
        office.until("revision 2", has_switched).await;
    };
    let operate = async {
        futures::join!(deploy, schedule.carry_out(world));
        is_over.set(true);
    };
    futures::join!(operate, join_all((0..3).map(&call)));
    office.check().await;
    office
        .deploy(&[0, 1, 2], Stop::PowerCut, revised::join)
        .await;
    office.work(0).await;
    office.check_healthy().await;
    office.check_newcomers(1).await;
}
