//! A service registry, for which one would otherwise run etcd. Run each line in a terminal of its own:
//!
//! ```text
//! cargo run --example registry -- store                 # three times
//! cargo run --example registry -- follow
//! cargo run --example registry -- serve pricer 9001     # and again with other ports
//! ```
//!
//! Only the three stores hold the registry. The services and the follower are thin clients, without a replica.
//!
//! If you kill a service, the follower sees it vanish within the three seconds of its lease. If you pause all stores
//! with Ctrl-Z instead, and resume them a minute later, no live service is removed.

use std::{collections::BTreeMap, time::Duration};

use anyhow::bail;
use mosaik::{
    Cursor, GroupError, Network,
    collections::{Change, Client, Connect as _, SortedMap, prefix},
};

const LEASE: Duration = Duration::from_secs(3);
/// The pause before a failed registration is repeated.
const RETRY: Duration = Duration::from_secs(1);

#[mosaik::replicated(name = "registry", founders = 3)]
struct Registry {
    /// The port of each live instance, under a key such as `pricer/9001`.
    instances: SortedMap<String, u16>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let network = Network::builder("registry example").env().build().await?;
    let args = Vec::from_iter(std::env::args().skip(1));
    let args = Vec::from_iter(args.iter().map(String::as_str));
    let role = async {
        match args[..] {
            ["store"] => store(&network).await,
            ["serve", service, port] => {
                serve(Registry::connect(&network), service, port.parse()?).await
            }
            ["follow"] => follow(Registry::connect(&network), "pricer").await,
            _ => bail!("say `store`, `follow`, or `serve SERVICE PORT`"),
        }
    };
    tokio::select! {
        result = role => result?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    // A service's lease has been dropped by now, so the shutdown revokes it, and the follower needn't wait.
    network.shutdown().await;
    Ok(())
}

async fn store(network: &Network) -> anyhow::Result<()> {
    let registry = Registry::writer(network);
    registry.when().online().await;
    println!("the registry is online");
    std::future::pending().await
}

/// Keeps one instance registered for as long as this process lives.
async fn serve(registry: Client<Registry>, service: &str, port: u16) -> anyhow::Result<()> {
    loop {
        match register(&registry, format!("{service}/{port}"), port).await {
            Ok(()) | Err(GroupError::LeaseEnded) => println!("the lease has ended"),
            // The lease was dropped, so a write whose outcome is unknown leaves nothing behind.
            Err(error) if error.is_transient() || matches!(error, GroupError::Timeout(_)) => {
                println!("waiting for the registry: {error}");
                tokio::time::sleep(RETRY).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns once the lease has ended, because this process was cut off for too long.
async fn register(registry: &Client<Registry>, key: String, port: u16) -> Result<(), GroupError> {
    let lease = registry.lease(LEASE).await?;
    registry.instances.insert_with(&lease, key, port).await?;
    println!("registered port {port}");
    lease.ended().await;
    Ok(())
}

/// Prints the ports of one service after each change.
async fn follow(registry: Client<Registry>, service: &str) -> anyhow::Result<()> {
    let keys = prefix(&format!("{service}/"));
    let mut watch = registry.instances.watch(keys, Cursor::START);
    let mut live = BTreeMap::new();
    loop {
        let changes = match watch.recv().await {
            Ok((_cursor, changes)) => changes,
            // The known instances are still the best guess, and the watch continues without a gap.
            Err(error) if error.is_transient() => {
                println!("waiting for the registry: {error}");
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        for change in changes {
            match change {
                Change::Reset(instances) => live = BTreeMap::from_iter(instances),
                Change::Set(key, port) => _ = live.insert(key, port),
                Change::Removed(key) | Change::Expired(key) => _ = live.remove(&key),
                Change::Cleared => live.clear(),
            }
        }
        println!("{service} is at {:?}", live.values());
    }
}
