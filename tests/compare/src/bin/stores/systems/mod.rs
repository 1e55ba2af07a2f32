//! The systems that are measured, and a cluster of either.

pub(crate) mod etcd;
pub(crate) mod mosaik;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::sleep,
};

const MEMBERS: usize = 3;
/// The number of clients, among which the writers, the watchers, the leases and the contenders are spread.
const CLIENTS: usize = 6;
/// How long a new cluster may take to answer its first read.
const START_LIMIT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A client of a cluster. Clones share the connection.
pub(crate) trait System: Clone + Send + Sync + 'static {
    const NAME: &str;

    type Watch: Send + 'static;
    /// Renews a lease until it is dropped.
    type Registration;
    /// Whatever one task keeps between its acquisitions of the lock.
    type Contender: Send;
    type Guard: Send;

    /// Returns the command that runs a member, with its data below `dir`.
    fn member(dir: &Path, index: usize) -> anyhow::Result<Command>;

    async fn connect(dir: &Path, index: usize) -> anyhow::Result<Self>;

    /// Counts all keys, with a linearizable read.
    async fn count(&self) -> anyhow::Result<usize>;

    fn put(&self, key: usize, value: u64) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Returns once the watch is sure to report each later write to the key.
    async fn watch(&self, key: usize) -> anyhow::Result<Self::Watch>;

    /// Waits for the next values of the watched key.
    fn changes(watch: &mut Self::Watch) -> impl Future<Output = anyhow::Result<Vec<u64>>> + Send;

    /// Writes a key under a new lease.
    async fn register(&self, key: usize, lease: Duration) -> anyhow::Result<Self::Registration>;

    fn contender(
        &self,
        lease: Duration,
    ) -> impl Future<Output = anyhow::Result<Self::Contender>> + Send;

    fn acquire(
        contender: &mut Self::Contender,
    ) -> impl Future<Output = anyhow::Result<Self::Guard>> + Send;

    fn release(
        contender: &mut Self::Contender,
        guard: Self::Guard,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;
}

pub(crate) struct Cluster<S> {
    clients: Vec<S>,
    members: Vec<Child>,
    dir: TempDir,
}

impl<S: System> Cluster<S> {
    /// Returns once the cluster has answered each client.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut members = Vec::new();
        for index in 0..MEMBERS {
            let member = S::member(dir.path(), index)?.kill_on_drop(true).spawn();
            members.push(member.context("a member does not start")?);
        }
        let began = Instant::now();
        let mut clients = Vec::new();
        for index in 0..CLIENTS {
            let client = S::connect(dir.path(), index).await?;
            while let Err(error) = client.count().await {
                if began.elapsed() > START_LIMIT {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
            clients.push(client);
        }
        Ok(Self {
            clients,
            members,
            dir,
        })
    }

    /// Consecutive numbers select different clients.
    pub(crate) fn client(&self, number: usize) -> &S {
        &self.clients[number % CLIENTS]
    }

    /// The process ids of the members.
    pub(crate) fn processes(&self) -> anyhow::Result<Vec<u32>> {
        let ids: Option<_> = self.members.iter().map(Child::id).collect();
        ids.context("a member has ended")
    }

    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.clients.clear();
        for member in &mut self.members {
            member.kill().await?;
        }
        Ok(self.dir.close()?)
    }
}

/// The name of a key in both systems.
fn name(key: usize) -> String {
    format!("key/{key:08}")
}
