//! A node goes online only after it has caught up.

use std::{ops::Range, time::Duration};

use mosaik::{
    Network,
    collections::{Map, MapReader, MapWriter},
    sim::{Host, World},
};
use mosaik_tests::{build_on, within};

/// Users written per round. Each user is one large log entry, so a newcomer needs many messages to
/// catch up.
const USERS: u64 = 60;

/// Joins the store on a host, which keeps its log on the disk.
async fn join(world: &World, host: &Host, writes: bool) -> (Network, MapReader<u64, String>) {
    let network = host.builder("simulated", &world.hosts()).data_dir("data");
    let network = build_on(host, network).await;
    let options = Map::<u64, String>::builder(&network, "users").founders(3);
    let users = host.run(async move {
        match writes {
            true => MapReader::clone(&options.writer()),
            false => options.reader(),
        }
    });
    (network, users.await.unwrap())
}

async fn write(host: &Host, network: &Network, users: Range<u64>) {
    let options = Map::<u64, String>::builder(network, "users").founders(3);
    let written = host.run(async move {
        let map: MapWriter<u64, String> = options.writer();
        for user in users {
            map.insert(user, "x".repeat(100_000)).await.unwrap();
        }
    });
    within(written).await.unwrap();
}

#[test]
#[ignore = "heavy"]
fn online_newcomer_has_earlier_commits() {
    let world = World::new(21);
    world.run(async {
        let hosts = world.make_hosts(3);
        let mut members = Vec::new();
        for host in &hosts {
            members.push(join(&world, host, true).await);
        }
        // Nothing was ever written.
        for (_, users) in &members {
            within(users.when().online()).await;
            assert!(users.is_empty());
        }
        write(&hosts[0], &members[0].0, 0..USERS).await;
        for (name, writes) in [("reader", false), ("writer", true)] {
            let newcomer = world.host(name);
            let (_network, users) = join(&world, &newcomer, writes).await;
            within(users.when().online()).await;
            assert_eq!(users.len() as u64, USERS, "{name}");
        }
        // A restarted member has the writes that it missed.
        hosts[2].crash().await;
        write(&hosts[0], &members[0].0, USERS..2 * USERS).await;
        let (_network, users) = join(&world, &hosts[2], true).await;
        within(users.when().online()).await;
        assert_eq!(users.len() as u64, 2 * USERS);
    });
}

#[test]
#[ignore = "heavy"]
fn paused_node_is_online_after_catching_up() {
    let world = World::new(23);
    world.run(async {
        let mut hosts = world.make_hosts(3);
        let mut nodes = Vec::new();
        for host in &hosts {
            nodes.push(join(&world, host, true).await);
        }
        hosts.push(world.host("reader"));
        nodes.push(join(&world, &hosts[3], false).await);
        for (_, users) in &nodes {
            within(users.when().online()).await;
        }
        // Pause one writer and the reader.
        let away = 2..4;
        hosts[away.clone()].iter().for_each(Host::pause);
        write(&hosts[0], &nodes[0].0, 0..USERS).await;
        world.sleep(Duration::from_secs(10)).await;
        hosts[away.clone()].iter().for_each(Host::resume);
        let back = nodes[away].iter().map(|(_, users)| async {
            within(users.when().offline()).await;
            within(users.when().online()).await;
            assert_eq!(users.len() as u64, USERS);
        });
        futures::future::join_all(back).await;
    });
}

#[test]
fn newcomer_is_online_once_quorum_returns() {
    let world = World::new(22);
    world.run(async {
        let hosts = world.make_hosts(3);
        let mut members = Vec::new();
        for host in &hosts {
            members.push(join(&world, host, true).await);
        }
        write(&hosts[0], &members[0].0, 0..1).await;
        for host in &hosts[1..] {
            host.crash().await;
        }
        let newcomer = world.host("reader");
        let (_network, users) = join(&world, &newcomer, false).await;
        within(users.when().offline()).await;
        let (_second, _) = join(&world, &hosts[1], true).await;
        within(users.when().online()).await;
        assert_eq!(users.len(), 1);
    });
}
