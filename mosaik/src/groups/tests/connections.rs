//! Tests of when the connections between nodes close.

use std::time::Duration;

use mosaik_base::compact::VecMap;
use mosaik_groups::{
    machine::fixtures::Nothing,
    member::peers::idle::{SWEEP_INTERVAL, sweep},
};
use mosaik_net::transport::CloseCode;

use crate::{
    Network,
    sim::{Host, World},
};

async fn node(world: &World, host: &Host) -> Network {
    let network = host.run(host.builder("idle", &world.hosts()).build()).await;
    network.unwrap().unwrap()
}

fn peer_connections(network: &Network) -> usize {
    network.groups().peer_table().peer_connections().len()
}

/// Sweeps often enough to close all idle connections. Returns the number of remaining
/// connections.
async fn count_after_sweeps(world: &World, network: &Network) -> usize {
    let peer_table = network.groups().peer_table();
    let mut before = VecMap::new();
    for _ in 0..5 {
        before = sweep(peer_table, &before);
        world.sleep(Duration::from_secs(1)).await;
    }
    peer_table.peer_connections().len()
}

#[test]
#[ignore = "long"]
fn connection_closes_after_last_client() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let member = node(&world, &hosts[0]).await;
        let other = node(&world, &hosts[1]).await;
        let clients = node(&world, &hosts[2]).await;
        for node in [&member, &other] {
            let group = node.groups().join::<Nothing>("g");
            group.when().online().await;
        }
        for _ in 0..2 {
            let client = clients.groups().connect::<Nothing>("g");
            client.execute(()).await.unwrap();
            // An inactive client keeps its connection.
            assert_eq!(count_after_sweeps(&world, &clients).await, 1);
            let second = clients.groups().connect::<Nothing>("g");
            second.execute(()).await.unwrap();
            drop(client);
            assert_eq!(count_after_sweeps(&world, &clients).await, 1);
            drop(second);
            // The node keeps the client for a while.
            world.sleep(Duration::from_secs(10)).await;
            assert_eq!(count_after_sweeps(&world, &clients).await, 0);
        }
        // An operator's connections are closed too.
        clients.groups().report("g").await.unwrap();
        assert_eq!(peer_connections(&clients), 2);
        assert_eq!(
            count_after_sweeps(&world, &member).await,
            2,
            "only the dialer closes"
        );
        assert_eq!(count_after_sweeps(&world, &clients).await, 0);
        // Members keep their connections, including a client that becomes a member.
        assert_eq!(count_after_sweeps(&world, &member).await, 1);
        assert_eq!(count_after_sweeps(&world, &other).await, 1);
        clients.groups().report("g").await.unwrap();
        let third = clients.groups().observe::<Nothing>("g");
        third.when().online().await;
        assert_eq!(count_after_sweeps(&world, &clients).await, 2);
    });
}

#[test]
fn idle_connection_closes_within_a_minute() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(2);
        let member = node(&world, &hosts[0]).await;
        let operator = node(&world, &hosts[1]).await;
        let group = member.groups().join::<Nothing>("g");
        group.when().online().await;
        operator.groups().report("g").await.unwrap();
        assert_eq!(peer_connections(&operator), 1);
        world
            .sleep(SWEEP_INTERVAL * 2 + Duration::from_secs(1))
            .await;
        assert_eq!(
            [peer_connections(&operator), peer_connections(&member)],
            [0, 0]
        );
    });
}

/// On a busy machine, the task of a connection can stall until the next connection is in use.
#[test]
fn late_task_of_replaced_connection_ends_no_session() {
    let world = World::new(1);
    world.run(async {
        let mut nodes = Vec::new();
        for host in world.make_hosts(2) {
            let network = host.run(host.builder("late", &world.hosts()).build()).await;
            let network = network.unwrap().unwrap();
            let group = network.groups().join::<Nothing>("g");
            group.when().online().await;
            nodes.push((network, group));
        }
        let peer_table = nodes[0].0.groups().peer_table();
        let peer = world.hosts()[1].peer();
        let first = peer_table.connect(peer).await.unwrap().connection;
        first.close(CloseCode::Duplicate, "another connection took over");
        let second = peer_table.connect(peer).await.unwrap();
        second.flush().await;

        // These are the steps that `run` takes once it has the control stream.
        drop(peer_table.open(first.clone(), [0; 32]));
        peer_table.closed(&first);

        assert!(peer_table.conn(&second.connection).is_some());
        assert!(peer_table.local_members()[0].is_member(&second));
    });
}
