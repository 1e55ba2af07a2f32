//! mosaik: each member is a process of this program, and each client is a node without a replica.

use std::{env, path::Path, time::Duration};

use anyhow::bail;
use mosaik::{
    Builder, Cursor, Network,
    collections::{Change, Client, Connect as _, Lease, Lock, LockGuard, SortedMap, Watch},
};
use tokio::process::Command;

use super::{System, name};

/// The first argument of a member's process. The cluster's folder and the member's index follow.
pub(crate) const MEMBER: &str = "--member";

#[mosaik::replicated(name = "config", founders = 3)]
struct Config {
    keys: SortedMap<String, u64>,
    lock: Lock,
}

/// Runs a durable member until it is killed.
pub(crate) async fn serve(dir: &Path, index: &str) -> anyhow::Result<()> {
    let network = node(dir).data_dir(dir.join(index)).build().await?;
    let _config = Config::writer(&network);
    network.run().await
}

#[derive(Clone)]
pub(crate) struct Mosaik {
    config: Client<Config>,
    /// Keeps the node running as long as the client exists.
    _network: Network,
}

impl System for Mosaik {
    const NAME: &str = "mosaik";

    type Watch = Watch<String, u64>;
    type Registration = Lease;
    /// Each acquisition has a lease of its own, of this duration.
    type Contender = (Self, Duration);
    type Guard = LockGuard;

    fn member(dir: &Path, index: usize) -> anyhow::Result<Command> {
        let mut command = Command::new(env::current_exe()?);
        command.arg(MEMBER).arg(dir).arg(index.to_string());
        Ok(command)
    }

    async fn connect(dir: &Path, _: usize) -> anyhow::Result<Self> {
        let network = Box::pin(node(dir).build()).await?;
        Ok(Self {
            config: Config::connect(&network),
            _network: network,
        })
    }

    async fn count(&self) -> anyhow::Result<usize> {
        Ok(self.config.keys.len().await?)
    }

    async fn put(&self, key: usize, value: u64) -> anyhow::Result<()> {
        self.config.keys.insert(name(key), value).await?;
        Ok(())
    }

    async fn watch(&self, key: usize) -> anyhow::Result<Self::Watch> {
        let mut watch = self.config.keys.watch_key(&name(key), Cursor::START);
        // The first step is the reset, after which the watch has its place.
        watch.recv().await?;
        Ok(watch)
    }

    async fn changes(watch: &mut Self::Watch) -> anyhow::Result<Vec<u64>> {
        let mut values = Vec::new();
        for change in watch.recv().await?.1 {
            match change {
                Change::Set(_, value) => values.push(value),
                other => bail!("the watcher has got {other:?}"),
            }
        }
        Ok(values)
    }

    async fn register(&self, key: usize, duration: Duration) -> anyhow::Result<Lease> {
        let lease = self.config.lease(duration).await?;
        self.config.keys.insert_with(&lease, name(key), 0).await?;
        Ok(lease)
    }

    async fn contender(&self, lease: Duration) -> anyhow::Result<Self::Contender> {
        Ok((self.clone(), lease))
    }

    async fn acquire(contender: &mut Self::Contender) -> anyhow::Result<LockGuard> {
        let (client, lease) = contender;
        Ok(client.config.lock.acquire(*lease).await?)
    }

    async fn release(_: &mut Self::Contender, guard: LockGuard) -> anyhow::Result<()> {
        guard.release().await?;
        Ok(())
    }
}

/// Configures a node that finds the others through the cluster's folder.
fn node(dir: &Path) -> Builder {
    Network::builder(dir.to_string_lossy().as_ref())
        .no_env()
        .one_machine()
        .offline()
        .bind(([127, 0, 0, 1], 0).into())
        .rendezvous_dir(dir.join("rendezvous"))
}
