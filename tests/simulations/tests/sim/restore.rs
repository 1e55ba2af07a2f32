//! Leases, cursors and fencing tokens across imports, recoveries and new foundings.

use std::time::Duration;

use mosaik::{collections::Lock, groups::Export, *};

use crate::fleet::{Fleet, simulate};

const LEASE: Duration = Duration::from_secs(30);

async fn export(node: &Network, name: &str) -> Export {
    let exporting = node.groups().export(name, Some(node.local().id()), None);
    exporting.await.unwrap().collect().await.unwrap()
}

async fn import(node: &Network, export: Export) {
    let importing = node
        .groups()
        .import(export, Some(node.local().id()), None, true);
    let mut importing = importing.await.unwrap();
    while importing.next().await.unwrap().is_some() {}
}

/// Loses all disks, and starts the nodes again with clocks that are off by `skew` milliseconds.
async fn lose_disks(fleet: &mut Fleet<'_>, skew: i64) {
    for host in &fleet.hosts {
        host.crash().await;
        host.disk().wipe();
        host.set_clock(skew);
    }
    for at in 0..fleet.hosts.len() {
        fleet.nodes[at] = fleet.restart(at).await;
    }
}

#[test]
fn imported_lease_keeps_remaining_time_under_faults() {
    simulate(6, 3, async |mut fleet| {
        let world = fleet.world;
        let open = |node: &Network| Lock::builder(node, "job").founders(3).writer();
        let ages = [[100, 1], [1, 100]][world.seed() as usize % 2].map(Duration::from_secs);
        let old: Vec<_> = fleet.nodes.iter().map(open).collect();
        old[0].when().online().voters(3).await;
        let guard = old[0].acquire(LEASE).await.unwrap();
        world.sleep(ages[0]).await;
        let exported = export(&fleet.nodes[0], "job").await;

        lose_disks(&mut fleet, -3_600_000).await;
        let new: Vec<_> = fleet.nodes.iter().map(open).collect();
        new[0].when().online().voters(3).await;
        drop(new[0].acquire(LEASE).await.unwrap().release().await);
        world.sleep(ages[1]).await;
        let began = world.elapsed();
        tokio::join!(import(&fleet.nodes[0], exported), async {
            world
                .sleep(world.random_duration(Duration::from_millis(10)))
                .await;
            let victim = 1 + world.random(0..2) as usize;
            match world.random(0..3) {
                0 => fleet.hosts[victim].crash().await,
                1 => fleet.hosts[victim].pause(),
                _ => world.partition(&fleet.hosts[victim..=victim], &fleet.hosts[..1]),
            }
        });
        let next = new[0].acquire(LEASE).await.unwrap();
        let waited = world.elapsed() - began;
        let seed = world.seed();
        assert!(
            waited > LEASE / 2 && waited < LEASE * 3 / 2,
            "seed {seed}: {waited:?}"
        );
        assert!(next.token() > guard.token());
    });
}

#[test]
fn lease_keeps_remaining_time_across_recovery() {
    simulate(1, 3, async |fleet| {
        let open = |node: &Network| Lock::builder(node, "job").founders(3).writer();
        let locks: Vec<_> = fleet.nodes.iter().map(open).collect();
        locks[0].when().online().voters(3).await;
        let guard = locks[1].acquire(LEASE).await.unwrap();
        fleet.world.sleep(Duration::from_secs(100)).await;
        for host in &fleet.hosts[1..] {
            host.crash().await;
        }
        fleet.world.sleep(LEASE).await;
        locks[0].recover().await.unwrap();
        let began = fleet.world.elapsed();
        let next = locks[0].acquire(LEASE).await.unwrap();
        let waited = fleet.world.elapsed() - began;
        assert!(waited > LEASE / 2 && waited < LEASE * 3 / 2, "{waited:?}");
        assert!(next.token() > guard.token());
    });
}
