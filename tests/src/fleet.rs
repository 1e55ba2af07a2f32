//! Nodes of one network, each on its own simulated host.

use std::ops::Range;

use futures::future::{BoxFuture, LocalBoxFuture};
use mosaik::{
    Builder, Network,
    sim::{Host, World},
};

use crate::Simulation;

/// Runs `test` with `count` durable nodes, once for each of `seeds` seeds.
pub fn simulate(seeds: u64, count: usize, test: impl AsyncFn(Fleet)) {
    simulate_seeds(0..seeds, count, test);
}

/// Like [`simulate`], for a range of seeds.
pub fn simulate_seeds(seeds: Range<u64>, count: usize, test: impl AsyncFn(Fleet)) {
    simulate_boxed(seeds, count, &|fleet| Box::pin(test(fleet)));
}

fn simulate_boxed<'a>(
    seeds: Range<u64>,
    count: usize,
    test: &dyn Fn(Fleet) -> LocalBoxFuture<'a, ()>,
) {
    Simulation::lasting(900).run_each(seeds, async |world| {
        let mut fleet = Fleet::new(world, count, |host, hosts| {
            host.builder("fleet", hosts).data_dir("/data")
        });
        fleet.start_all().await;
        test(fleet).await;
    });
}

/// A world, its hosts and their nodes.
#[derive(Debug)]
pub struct Fleet {
    /// The world of the hosts.
    pub world: World,
    /// The hosts `n1`, `n2` and so on.
    pub hosts: Vec<Host>,
    /// The first node of each host, unless the test replaces it.
    pub nodes: Vec<Network>,
    options: fn(&Host, &[Host]) -> Builder,
}

impl Fleet {
    /// Creates `count` hosts without nodes. `options` gets the host of a node and all hosts.
    pub fn new(world: &World, count: usize, options: fn(&Host, &[Host]) -> Builder) -> Self {
        Self {
            world: world.clone(),
            hosts: world.make_hosts(count),
            nodes: Vec::new(),
            options,
        }
    }

    /// Starts a node on each host in turn, and keeps the nodes.
    pub async fn start_all(&mut self) {
        for at in 0..self.hosts.len() {
            self.nodes.push(self.start(at).await);
        }
    }

    /// Returns the options of a host's node.
    pub fn builder(&self, at: usize) -> Builder {
        (self.options)(&self.hosts[at], &self.hosts)
    }

    /// Starts a node, which the caller keeps.
    pub async fn start(&self, at: usize) -> Network {
        build_on(&self.hosts[at], self.builder(at)).await
    }

    /// Kills a node, and starts another one with its key and data.
    pub async fn restart(&self, at: usize) -> Network {
        self.hosts[at].crash().await;
        self.hosts[at].restart().await;
        self.start(at).await
    }
}

/// Builds a node on a simulated host.
///
/// # Panics
/// Panics if the node cannot be built.
pub fn build_on(host: &Host, builder: Builder) -> BoxFuture<'_, Network> {
    Box::pin(async move {
        let built = host.run(builder.build()).await;
        let built = built.expect("a host that does not crash");
        built.expect("a node on a simulated host")
    })
}
