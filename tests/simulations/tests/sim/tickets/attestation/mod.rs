//! Attested tickets, with samples from real machines and with quotes under a test root.

mod authority;
mod configfs;
mod networks;
mod samples;
mod starts;
mod verdicts;

use std::fmt::{Debug, Display};

use mosaik::{Network, sim::World, tickets::tdx::Attester};
use mosaik_tests::{Wait, build_on};

/// The Unix time at which a simulated world begins.
const BEGIN: u64 = 1_750_000_000;
const DAY: u64 = 24 * 3600;
const WAIT: Wait = Wait::DEFAULT.every_millis(5);

/// Starts a node that knows all earlier hosts.
async fn node(world: &World, name: &str, attester: Option<Attester>) -> Network {
    let host = world.host(name);
    let mut builder = host.builder("attested", &world.hosts());
    if let Some(attester) = attester {
        builder = builder.attest(attester);
    }
    build_on(&host, builder).await
}

#[track_caller]
fn fails<T: Debug>(result: Result<T, impl Display>, words: &str) {
    let error = result.expect_err(words).to_string();
    assert!(error.contains(words), "`{words}` is not in: {error}");
}
