//! Durable members whose logs are damaged, or whose syncs fail.

use std::{io, path::Path, time::Duration};

use mosaik::{
    Group, Network,
    groups::{GroupError, Unavailable},
    sim::{Damage, Host, World},
};
use mosaik_tests::{machines::Counter, within};

const WAL: &str = "data/groups/groups.wal";
const DATABASE: &str = "data/groups/groups.redb";
const MARK: &str = "data/groups/groups.mark";
const KEPT: &str = "data/groups/damaged-1/reason.txt";

async fn start(world: &World, host: &Host, heals: bool) -> (Network, Group<Counter>) {
    let builder = host.builder("healing", &world.hosts()).data_dir("data");
    let builder = builder
        .founders(world.hosts().len())
        .heal_damaged_logs(heals);
    let started = host.run(async move {
        let network = builder.build().await.unwrap();
        let group = network.groups().join("counter");
        (network, group)
    });
    started.await.unwrap()
}

async fn founded(world: &World, hosts: &[Host]) -> Vec<(Network, Group<Counter>)> {
    let mut nodes = Vec::new();
    for host in hosts {
        nodes.push(start(world, host, true).await);
    }
    for (_, group) in &nodes {
        within(group.when().online()).await;
    }
    nodes
}

async fn explained(world: &World, group: &Group<Counter>, words: &str) {
    within(async {
        while !group.explain().to_string().contains(words) {
            world.sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

fn has(host: &Host, path: &str) -> bool {
    host.disk()
        .files()
        .iter()
        .any(|file| file == Path::new(path))
}

#[test]
#[ignore = "long"]
fn damaged_member_rejoins_and_votes_again() {
    let cases = [
        (WAL, Damage::ZeroLastWrite),
        (WAL, Damage::Cut),
        (DATABASE, Damage::Cut),
        (DATABASE, Damage::Remove),
        (MARK, Damage::Remove),
    ];
    for (seed, (file, damage)) in (0..).zip(cases) {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let nodes = founded(&world, &hosts).await;
            within(nodes[0].1.execute(5)).await.unwrap();
            hosts[0].kill().await;
            assert!(hosts[0].disk().damage(file, damage));
            let (_network, healed) = start(&world, &hosts[0], true).await;
            within(healed.when().online()).await;
            assert!(has(&hosts[0], KEPT), "{file}: {damage:?}");
            explained(&world, &healed, "this member votes").await;
            explained(&world, &healed, "groups.no-founding").await;
            assert_eq!(within(healed.execute(1)).await.unwrap(), 6);
        });
    }
}

/// The damaged member and a member that lags must not form a quorum.
#[test]
#[ignore = "long"]
fn damaged_wal_tail_waits_for_member_with_the_writes() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let nodes = founded(&world, &hosts).await;
        hosts[2].kill().await;
        for _ in 0..10 {
            within(nodes[0].1.execute(1)).await.unwrap();
        }
        hosts[1].kill().await;
        hosts[0].kill().await;
        hosts[1].disk().damage(WAL, Damage::ZeroLastWrite);
        let damaged = start(&world, &hosts[1], true).await;
        let lagging = start(&world, &hosts[2], true).await;
        world.sleep(Duration::from_secs(20)).await;
        assert!(!lagging.1.is_online() && !has(&hosts[1], KEPT));
        let error = damaged.1.query(()).await.unwrap_err();
        assert!(
            matches!(error, GroupError::Unavailable(Unavailable::Storage { .. })),
            "{error}"
        );
        let _sound = start(&world, &hosts[0], true).await;
        within(damaged.1.when().online()).await;
        assert_eq!(within(damaged.1.query(())).await.unwrap(), 10);
    });
}

/// The leader still believes in its quorum, although the damaged member was a part of it.
#[test]
#[ignore = "long"]
fn leader_without_other_voters_starts_no_healing() {
    let world = World::new(4);
    world.run(async {
        let hosts = world.make_hosts(3);
        let nodes = founded(&world, &hosts).await;
        within(nodes[0].1.execute(1)).await.unwrap();
        let leader = nodes.iter().position(|(_, group)| group.is_leader());
        let [absent, damaged] = [1, 2].map(|n| &hosts[(leader.unwrap() + n) % 3]);
        absent.kill().await;
        damaged.kill().await;
        assert!(damaged.disk().damage(MARK, Damage::Remove));
        let (_network, group) = start(&world, damaged, true).await;
        world.sleep(Duration::from_secs(20)).await;
        assert!(!has(damaged, KEPT));
        let _sound = start(&world, absent, true).await;
        within(group.when().online()).await;
        assert_eq!(within(group.query(())).await.unwrap(), 1);
    });
}

#[test]
#[ignore = "long"]
fn healing_waits_for_option_and_founding_for_operator() {
    let world = World::new(2);
    world.run(async {
        let hosts = world.make_hosts(3);
        let _nodes = founded(&world, &hosts).await;
        let host = &hosts[0];
        host.kill().await;
        host.disk().damage(WAL, Damage::Remove);
        let closed = start(&world, host, false).await;
        world.sleep(Duration::from_secs(20)).await;
        explained(&world, &closed.1, "groups.wal is missing").await;
        assert!(!has(host, KEPT));
        host.kill().await;
        let healed = start(&world, host, true).await;
        within(healed.1.when().online()).await;
        // The ban outlasts a power cut.
        host.crash().await;
        let (network, _group) = start(&world, host, true).await;
        let alone: Group<Counter> = network.groups().builder("alone").founders(1).join();
        world.sleep(Duration::from_secs(30)).await;
        assert!(!alone.is_online());
        explained(&world, &alone, "founds none").await;
        let groups = network.groups().clone();
        let allowed = host.run(async move { groups.allow_founding().await });
        allowed.await.unwrap().unwrap();
        within(alone.when().online()).await;
    });
}

#[test]
fn writes_after_failed_sync_survive_power_cut() {
    let world = World::new(3);
    world.run(async {
        let hosts = world.make_hosts(1);
        let nodes = founded(&world, &hosts).await;
        let (host, group) = (&hosts[0], &nodes[0].1);
        host.disk().fail_syncs(Some(io::ErrorKind::Other));
        let unknown = tokio::time::timeout(Duration::from_secs(4), group.execute(0));
        assert!(!matches!(unknown.await, Ok(Ok(_))));
        host.disk().repair();
        within(group.when().online()).await;
        for _ in 0..5 {
            within(group.execute(1)).await.unwrap();
        }
        host.crash().await;
        let again = start(&world, host, true).await;
        within(again.1.when().online()).await;
        assert_eq!(within(again.1.query(())).await.unwrap(), 5);
    });
}
