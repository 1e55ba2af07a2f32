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
use mosaik_tests::{Simulation, Wait};

const SECOND: Duration = Duration::from_secs(1);
const WAIT: Wait = Wait::UNLIMITED.every_millis(100);

/// Runs `test` with `count` hosts, once for each of `seeds` seeds.
fn with_hosts(seeds: u64, count: usize, test: impl AsyncFn(&World, Vec<Host>)) {
    Simulation::lasting(900).run_each(0..seeds, async |world| {
        test(world, world.make_hosts(count)).await;
    });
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
