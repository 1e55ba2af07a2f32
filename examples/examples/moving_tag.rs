//! Routes calls to whichever node has the tag `primary`: `cargo run --example moving_tag`.
//!
//! Three nodes serve the same service, and compete for a distributed lock. The holder tags itself,
//! and a gateway calls only the tagged node. When the holder steps down, the tag moves, and the
//! gateway's calls follow it. Streams are routed in the same way, with `producer_require`.
//!
//! Tags spread by gossip, so for a moment a gateway may see two primaries, or none. That is fine
//! for routing, but it is not mutual exclusion. If a former primary must not write, send the lock's
//! fencing token with each write (see `book/src/lock.md`).

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use futures::StreamExt as _;
use mosaik::{Network, NetworkId, collections::Lock};

const PRIMARY: &str = "primary";

struct Venue {
    node: &'static str,
}

#[mosaik::service(name = "venue", client_require = |server| server.has_tag(PRIMARY))]
impl Venue {
    #[call(idempotent)]
    fn served_by(&self) -> String {
        self.node.into()
    }
}

/// Runs while this node holds the lock.
async fn act_as_primary(network: Network) -> anyhow::Result<()> {
    network.discovery().add_tags([PRIMARY])?;
    let _untag = UntagOnDrop(network);
    std::future::pending().await
}

/// A task that loses its lock is cancelled at an `await`, so only a destructor can clean up.
struct UntagOnDrop(Network);

impl Drop for UntagOnDrop {
    fn drop(&mut self) {
        self.0.discovery().remove_tags([PRIMARY]);
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let id = NetworkId::random();
    let loopback = "127.0.0.1:0".parse()?;
    let node = |name| {
        Network::builder(id)
            .no_env()
            .name(name)
            .offline()
            .bind(loopback)
    };
    let gateway = node("gateway").build().await?;

    let mut servers = Vec::new();
    let mut locks = Vec::new();
    let mut candidates = BTreeMap::new();
    for name in ["a", "b", "c"] {
        let builder = node(name).bootstrap([gateway.local().addr()]);
        let network = builder.build().await?;
        servers.push(network.clone());
        Venue { node: name }.serve(&network).detach();
        let lock = Lock::builder(&network, "primary").founders(3).writer();
        candidates.insert(name, lock.hold(move |_| act_as_primary(network.clone())));
        locks.push(lock);
    }
    // No node has the tag before the lock's group is founded, which can take seconds on a busy machine.
    for lock in &locks {
        lock.when().online().await;
    }

    let venue = Venue::client(&gateway);
    let first = venue.served_by().await?;
    println!("calls go to {first}");

    // Dropping the task releases the lock. The node keeps serving, so only the tag moves the calls.
    println!("{first} steps down");
    candidates.remove(first.as_str());
    let moved = tokio::time::timeout(Duration::from_secs(30), until_unused(&venue, &first));
    moved.await.context("the tag has not moved")?;

    let second = venue.served_by().await?;
    anyhow::ensure!(second != first, "calls still go to {first}");
    println!("calls have followed the tag to {second}");

    gateway.shutdown().await;
    futures::future::join_all(servers.iter().map(Network::shutdown)).await;
    Ok(())
}

/// Waits until the gateway has noticed the move: `all` calls every server that it may still use.
async fn until_unused(venue: &VenueClient, former: &str) {
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    loop {
        ticks.tick().await;
        let replies: Vec<_> = venue.all().served_by().collect().await;
        if matches!(&replies[..], [(_, Ok(name))] if name != former) {
            return;
        }
    }
}
