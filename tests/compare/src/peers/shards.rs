//! mosaik with a keyed group, in which each key counts its own writes.

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mosaik::{Network, keyed::KeyError};

use super::{Member, member::AMOUNT};
use crate::retry::retry;

/// The number of keys that are created concurrently.
const CREATIONS: usize = 20;

#[mosaik::group(name = "shard", per = u32, founders = 3, command_timeout = "60s")]
#[derive(Default)]
struct Shard {
    count: u64,
}

#[mosaik::group]
impl Shard {
    #[command]
    fn add(&mut self) -> u64 {
        self.count += AMOUNT;
        self.count
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

/// Makes a node a host of keys, and waits until it reaches the key directory.
pub(crate) async fn host_keys(network: &Network) -> anyhow::Result<()> {
    let shards = Shard::group_builder(network).host_keys();
    retry(|| shards.keys()).await.context("no key directory")?;
    Ok(())
}

/// The clients of all keys, on a node that hosts none.
pub(crate) struct Shards {
    clients: Vec<ShardClient>,
}

impl Shards {
    /// Creates the keys from 0 to `keys - 1`.
    pub(crate) async fn create(network: &Network, keys: u32) -> anyhow::Result<Self> {
        let shards = &Shard::keyed(network);
        stream::iter(0..keys)
            .map(Ok::<u32, KeyError>)
            .try_for_each_concurrent(CREATIONS, |key| retry(move || shards.create(key)))
            .await
            .context("a key was not created")?;
        let clients = (0..keys).map(|key| shards.get(key)).collect();
        Ok(Self { clients })
    }
}

impl Member for Shards {
    async fn write(&self, caller: usize) -> anyhow::Result<()> {
        self.clients[caller % self.clients.len()].add().await?;
        Ok(())
    }

    /// The balance is the sum over all keys.
    async fn read(&self) -> anyhow::Result<u64> {
        let mut balance = 0;
        for client in &self.clients {
            balance += client.count().await?;
        }
        Ok(balance)
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        Ok(false)
    }
}
