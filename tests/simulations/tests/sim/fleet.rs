//! Nodes of one network, each on its own host.

use std::time::Duration;

use mosaik::{
    Network,
    sim::{Host, World},
};

/// A world, its hosts and their first nodes.
pub(crate) struct Fleet<'a> {
    pub(crate) world: &'a World,
    pub(crate) hosts: Vec<Host>,
    pub(crate) nodes: Vec<Network>,
}

/// Runs `test` with `count` nodes, once for each of `seeds` seeds.
pub(crate) fn simulate(seeds: u64, count: usize, test: impl AsyncFn(Fleet<'_>)) {
    for seed in 0..seeds {
        println!("seed {seed}");
        let world = World::new(seed);
        world.set_limit(Duration::from_secs(900));
        world.run(async {
            let mut fleet = Fleet {
                world: &world,
                hosts: world.make_hosts(count),
                nodes: Vec::new(),
            };
            for at in 0..count {
                fleet.nodes.push(fleet.start(at).await);
            }
            test(fleet).await;
        });
    }
}

impl Fleet<'_> {
    async fn start(&self, at: usize) -> Network {
        let builder = self.hosts[at]
            .builder("fleet", &self.hosts)
            .data_dir("/data");
        self.hosts[at].run(builder.build()).await.unwrap().unwrap()
    }

    /// Kills a node, and starts another one with its key and data.
    pub(crate) async fn restart(&self, at: usize) -> Network {
        self.hosts[at].crash().await;
        self.hosts[at].restart().await;
        self.start(at).await
    }
}
