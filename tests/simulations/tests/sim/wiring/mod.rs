//! Members and tasks that the runtime starts from their declarations.

mod awaiting;
mod control;
mod joining;
mod leads;
mod locks;

use std::time::Duration;

use mosaik::{
    BuildError, Builder, Network,
    sim::{Host, World},
};

const SECOND: Duration = Duration::from_secs(1);

/// Runs `test` with `count` hosts, once for each of `seeds` seeds.
fn simulate(seeds: u64, count: usize, test: impl AsyncFn(&World, Vec<Host>)) {
    for seed in 0..seeds {
        println!("seed {seed}");
        let world = World::new(seed);
        world.set_limit(SECOND * 900);
        world.run(async { test(&world, world.make_hosts(count)).await });
    }
}

async fn build(
    world: &World,
    host: &Host,
    options: impl FnOnce(Builder) -> Builder,
) -> Result<Network, BuildError> {
    let builder = options(host.builder("wiring", &world.hosts()));
    host.run(builder.build()).await.unwrap()
}

fn health(node: &Network) -> String {
    node.health().to_string()
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(SECOND / 10).await;
    }
}
