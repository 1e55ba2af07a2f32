//! Nodes for scenarios that inject no faults, and so need not name their hosts.

use mosaik::{
    Builder, Network,
    sim::{Host, World},
};
use mosaik_tests::build_on;

const NETWORK: &str = "simulated";

/// Starts an in-memory node on a new host. It bootstraps from `peers`.
pub(crate) async fn node(world: &World, peers: &[&Network]) -> Network {
    node_with(world, peers, |builder| builder).await
}

/// Like [`node`], with further options.
pub(crate) async fn node_with(
    world: &World,
    peers: &[&Network],
    options: fn(Builder) -> Builder,
) -> Network {
    let host = world.host(&format!("n{}", world.hosts().len() + 1));
    let addresses = peers.iter().map(|peer| peer.local().addr());
    let builder = host.builder(NETWORK, []).bootstrap(addresses);
    build_on(&host, options(builder)).await
}

/// Starts three in-memory nodes that bootstrap from the first.
pub(crate) async fn three(world: &World) -> [Network; 3] {
    three_with(world, |builder| builder).await
}

/// Like [`three`], with further options.
pub(crate) async fn three_with(world: &World, options: fn(Builder) -> Builder) -> [Network; 3] {
    let first = node_with(world, &[], options).await;
    let second = node_with(world, &[&first], options).await;
    let third = node_with(world, &[&first], options).await;
    [first, second, third]
}

/// Starts a durable node without peers. It finds the data of the host's previous node.
pub(crate) async fn open(host: &Host) -> Network {
    build_on(host, durable(host.builder(NETWORK, []))).await
}

/// Gives a node a data directory on the disk of its host.
pub(crate) fn durable(builder: Builder) -> Builder {
    builder.data_dir("/data")
}
