//! Closes idle connections that were opened for clients and operators.
//!
//! These connections would otherwise stay open forever. Connections between members are kept.

use std::time::Duration;

use tracing::debug;

use super::PeerTable;
use crate::{compact::VecMap, id::PeerId, rt, transport::CloseCode};

/// The interval between sweeps. A connection that is unused between two sweeps is closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Closes idle connections that this node dialed, until the network stops. Accepted connections are
/// left to the dialer, which may still want them.
pub(super) async fn run(peer_table: PeerTable) {
    let mut before = VecMap::new();
    loop {
        rt::sleep(SWEEP_INTERVAL).await;
        before = sweep(&peer_table, &before);
        peer_table.mesh().sweep();
    }
}

/// A connection's stable id and its total number of uses.
type UseCount = (u64, u64);

/// Closes the connections that were unused since the previous sweep. Returns the remaining idle
/// connections.
fn sweep(peer_table: &PeerTable, before: &VecMap<PeerId, UseCount>) -> VecMap<PeerId, UseCount> {
    let mut idle = VecMap::new();
    for conn in peer_table.unshared() {
        let peer = conn.connection.peer();
        let Some(begun) = conn.uses.idle().filter(|_| conn.connection.dialed()) else {
            continue;
        };
        let seen = (conn.connection.stable_id(), begun);
        if before.get(&peer) == Some(&seen) {
            debug!(peer = %peer.short(), "closing an idle connection");
            conn.connection.close(CloseCode::Done, "not used any more");
        } else {
            idle.insert(peer, seen);
        }
    }
    idle
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Network,
        groups::member::follow::tests::Nothing,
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
}
