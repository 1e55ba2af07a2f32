//! etcd: server processes, with this process as their client.

use std::{
    env,
    fs::File,
    path::PathBuf,
    process,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use etcd_client::{Client, CompactionOptions, GetOptions, KvClient, MemberAddOptions, Txn, TxnOp};
use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::{FOUNDERS, System, WRITER, data_dir};
use crate::{
    rows::{Batch, Digest},
    writes::BATCH_ROWS,
};

/// The ports of the first member. The network namespace has no other listeners, and these ports are not ephemeral.
const CLIENT_PORT: usize = 24_000;
const PEER_PORT: usize = 24_100;
/// The largest database that etcd recommends, in bytes. The default is 2 GiB.
const QUOTA: u64 = 8 << 30;
/// The entries between two snapshots. The default of 100,000 would take 100 seconds of single writes.
const SNAPSHOT_COUNT: u64 = 5000;
/// The rows of one read. They fit into the client's limit of 4 MiB.
const PAGE_ROWS: u64 = 20_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the first line of `etcd --version`, if the server is installed.
pub(crate) fn version() -> Option<String> {
    let output = command().arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().next().map(str::to_owned)
}

pub(crate) struct Etcd {
    dir: PathBuf,
    /// Cloned for each call, because its methods take `&mut self`.
    writer: KvClient,
}

impl Etcd {
    /// The client connects at its first call, so no server has to run yet.
    pub(crate) async fn new(dir: PathBuf) -> anyhow::Result<Self> {
        let writer = connect(WRITER).await?.kv_client();
        Ok(Self { dir, writer })
    }
}

impl System for Etcd {
    fn spawn(&self, member: usize) -> anyhow::Result<Child> {
        let clients = url(CLIENT_PORT + member);
        let peers = url(PEER_PORT + member);
        let (members, state) = if member < FOUNDERS {
            (FOUNDERS, "new")
        } else {
            (FOUNDERS + 1, "existing")
        };
        let cluster: Vec<_> = (0..members)
            .map(|index| format!("{index}={}", url(PEER_PORT + index)))
            .collect();
        let log = File::create(self.dir.join(format!("{member}.log")))?;
        let child = Command::from(command())
            .args(["--name", &member.to_string()])
            .arg("--data-dir")
            .arg(data_dir(&self.dir, member))
            .args(["--listen-client-urls", &clients])
            .args(["--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &peers])
            .args(["--initial-advertise-peer-urls", &peers])
            .args(["--initial-cluster", &cluster.join(",")])
            .args(["--initial-cluster-state", state])
            .args(["--quota-backend-bytes", &QUOTA.to_string()])
            .args(["--max-txn-ops", &BATCH_ROWS.to_string()])
            .args(["--snapshot-count", &SNAPSHOT_COUNT.to_string()])
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        Ok(child)
    }

    /// A learner does not count for the quorum, so its transfer delays writes least.
    async fn admit(&self) -> anyhow::Result<()> {
        let learner = MemberAddOptions::new().with_is_learner();
        let mut client = connect(WRITER).await?;
        let urls = [url(PEER_PORT + FOUNDERS)];
        client.member_add(urls, Some(learner)).await?;
        Ok(())
    }

    async fn catch_up(&self, member: usize) -> anyhow::Result<()> {
        let mut client = connect(member).await?;
        let status = client.status().await?;
        // A learner serves no linearizable read. The promotion fails while the learner lags.
        if status.is_learner() {
            let id = status.header().context("no header")?.member_id();
            connect(WRITER).await?.member_promote(id).await?;
        }
        client.get(key(0), None).await?;
        Ok(())
    }

    async fn leads(&self, member: usize) -> anyhow::Result<bool> {
        let status = connect(member).await?.status().await?;
        Ok(status.leader() == status.header().context("no header")?.member_id())
    }

    async fn write(&self, batch: Batch) -> anyhow::Result<()> {
        let puts: Vec<_> = batch
            .rows()
            .map(|(id, text)| TxnOp::put(key(id), text, None))
            .collect();
        self.writer.clone().txn(Txn::new().and_then(puts)).await?;
        Ok(())
    }

    /// No call makes a member take a snapshot, so this waits for enough entries.
    async fn snapshot(&self) -> anyhow::Result<Instant> {
        let began = Instant::now();
        let mut client = connect(WRITER).await?;
        let goal = client.status().await?.raft_applied_index() + SNAPSHOT_COUNT;
        while client.status().await?.raft_applied_index() <= goal {
            sleep(POLL_INTERVAL).await;
        }
        Ok(began)
    }

    /// A member serves nothing while it defragments, so the members take turns.
    async fn compact(&self) -> anyhow::Result<()> {
        let mut client = connect(WRITER).await?;
        let status = client.status().await?;
        let revision = status.header().context("no header")?.revision();
        let physical = CompactionOptions::new().with_physical();
        client.compact(revision, Some(physical)).await?;
        for member in 0..FOUNDERS {
            connect(member).await?.defragment().await?;
        }
        Ok(())
    }

    async fn digest(&self, member: usize, rows: u64) -> anyhow::Result<Digest> {
        let mut client = connect(member).await?;
        let mut digest = Digest::default();
        for first in (0..rows).step_by(PAGE_ROWS as usize) {
            let range = GetOptions::new().with_range(key(first + PAGE_ROWS));
            let page = client.get(key(first), Some(range)).await?;
            for row in page.kvs() {
                digest.add(u64::from_be_bytes(row.key().try_into()?), row.value());
            }
        }
        Ok(digest)
    }
}

/// Returns the server in the `PATH`, without the environment variables that could set its options.
fn command() -> process::Command {
    let mut command = process::Command::new("etcd");
    let path = env::var_os("PATH").map(|path| ("PATH", path));
    command.env_clear().envs(path);
    command
}

/// Returns a client that knows only this member.
async fn connect(member: usize) -> anyhow::Result<Client> {
    Ok(Client::connect([url(CLIENT_PORT + member)], None).await?)
}

fn url(port: usize) -> String {
    format!("http://127.0.0.1:{port}")
}

fn key(id: u64) -> [u8; 8] {
    id.to_be_bytes()
}
