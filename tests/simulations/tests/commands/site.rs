//! Simulated nodes, against which the command runs.
//!
//! As on loopback, the nodes of a test share one machine, so a node that starts on a used folder finds the data.

use futures::future::LocalBoxFuture;
use mosaik::{Builder, Network, cli::keep_inventory, sim::Host};
use mosaik_tests::{build_on, loopback};

use crate::terminal::{Mosaik, World, simulation};

/// The nodes of a private network.
pub(crate) struct Site {
    pub(crate) nodes: Vec<Network>,
    pub(crate) world: World,
}

impl Site {
    pub(crate) fn new(world: World) -> Self {
        Self {
            nodes: Vec::new(),
            world,
        }
    }

    /// Returns the options of the next node, which knows all earlier nodes.
    pub(crate) fn builder(&self) -> Builder {
        let peers = self.nodes.iter().map(|node| node.local().addr());
        loopback(&self.world.network).bootstrap(peers)
    }

    /// Returns the options of the next node, with the folder `data0`, `data1` and so on.
    pub(crate) fn durable(&self) -> Builder {
        let folder = format!("data{}", self.nodes.len());
        self.builder().data_dir(self.path(&folder))
    }

    pub(crate) async fn add_node(&mut self, builder: Builder) -> Network {
        let node = builder.start().await;
        self.nodes.push(node.clone());
        node
    }

    /// The path of a file in the test's temporary folder.
    pub(crate) fn path(&self, name: &str) -> String {
        self.world.runtime.path().join(name).display().to_string()
    }

    /// Starts the command, which bootstraps from the first node.
    pub(crate) fn command(&self, args: &[&str]) -> Mosaik {
        let ticket = self.nodes[0].local().ticket().to_string();
        self.world
            .start(&[args, &["--bootstrap", &ticket]].concat())
    }
}

/// Builds a node in the simulation of the running test.
pub(crate) trait Start: Sized {
    /// Builds the node on another host, which the test can pause or slow down.
    fn start_on(self, host: Host) -> LocalBoxFuture<'static, Network>;

    /// Builds the node on the shared [`machine`].
    fn start(self) -> LocalBoxFuture<'static, Network> {
        self.start_on(machine())
    }
}

impl Start for Builder {
    fn start_on(self, host: Host) -> LocalBoxFuture<'static, Network> {
        Box::pin(async move {
            let node = build_on(&host, self).await;
            let started = node.clone();
            let keeping = host.run(async move { keep_inventory(&started) });
            keeping.await.expect("a host that does not crash");
            node
        })
    }
}

/// Starts a node in memory that bootstraps from `peers`.
pub(crate) async fn node(network: &str, peers: &[&Network]) -> Network {
    let peers = peers.iter().map(|peer| peer.local().addr());
    loopback(network).bootstrap(peers).start().await
}

/// The host that the nodes share.
pub(crate) fn machine() -> Host {
    simulation().host("machine")
}
