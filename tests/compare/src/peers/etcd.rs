//! etcd: a separate server process, with this process as its client.

use std::{fs, net::SocketAddr, path::Path, process::Stdio, thread, time::Duration};

use anyhow::{Context as _, bail};
use etcd_client::{Client, KvClient};
use tokio::process::{Child, Command};

use super::{
    Member,
    member::{ACCOUNT, AMOUNT},
};
use crate::seat::Seat;

const PROGRAM: &str = "etcd";
/// How often to check whether the server has started or exited.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Bytes at the end of a server's log that an error shows.
const LOG_TAIL: usize = 2000;

/// The version of the server that is installed.
pub(super) fn version() -> anyhow::Result<String> {
    let output = command().arg("--version").output();
    let output = output.context("no `etcd` in the `PATH`: Debian has it in `etcd-server`")?;
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = output
        .lines()
        .next()
        .context("`etcd --version` says nothing")?;
    Ok(version.trim_start_matches("etcd Version: ").to_owned())
}

/// Returns the server in the `PATH`, without the environment variables that could set its options.
fn command() -> std::process::Command {
    let mut command = std::process::Command::new(PROGRAM);
    let path = std::env::var_os("PATH").map(|path| ("PATH", path));
    command.env_clear().envs(path);
    command
}

/// A client that connects to only one member.
pub(crate) struct Etcd {
    client: Client,
    /// Cloned for each call, because its methods take `&mut self`.
    keys: KvClient,
    process: u32,
}

impl Etcd {
    /// Starts a server with its default options, and waits until it knows a leader.
    ///
    /// The caller owns the server and drops it at the end, because in-flight calls keep the client
    /// alive.
    pub(crate) async fn start(seat: &Seat) -> anyhow::Result<(Server, Self)> {
        let mut server = Server::start(seat)?;
        let process = server.0.id().context("the server has ended")?;
        let endpoint = url(seat.own_addresses().clients);
        let client = Client::connect([endpoint], None).await?;
        loop {
            let status = client.clone().status().await;
            if status.is_ok_and(|status| status.leader() != 0) {
                break;
            }
            if let Some(ended) = server.0.try_wait()? {
                bail!("the server ended, {ended}: {}", tail(&log(seat)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let member = Self {
            keys: client.kv_client(),
            client,
            process,
        };
        Ok((server, member))
    }
}

impl Member for Etcd {
    async fn write(&self, _caller: usize) -> anyhow::Result<()> {
        let amount = AMOUNT.to_be_bytes();
        self.keys.clone().put(ACCOUNT, amount, None).await?;
        Ok(())
    }

    /// A key's version counts its puts, so the version gives the balance.
    async fn read(&self) -> anyhow::Result<u64> {
        let answer = self.keys.clone().get(ACCOUNT, None).await?;
        let version = answer.kvs().first().map(|entry| entry.version());
        Ok(u64::try_from(version.unwrap_or_default())? * AMOUNT)
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        let status = self.client.clone().status().await?;
        let me = status.header().context("no header")?.member_id();
        Ok(status.leader() == me)
    }

    fn process(&self) -> u32 {
        self.process
    }
}

/// A server process that is killed on drop.
pub(crate) struct Server(Child);

impl Server {
    fn start(seat: &Seat) -> anyhow::Result<Self> {
        let own = seat.own_addresses();
        let (clients, members) = (url(own.clients), url(own.members));
        let cluster = seat.addresses.iter().enumerate();
        let cluster = cluster.map(|(n, member)| format!("{n}={}", url(member.members)));
        let cluster: Vec<_> = cluster.collect();
        let log = fs::File::create(log(seat))?;
        let mut command = Command::from(command());
        command
            .args(["--name", &seat.number.to_string()])
            .arg("--data-dir")
            .arg(seat.own_dir())
            .args(["--listen-client-urls", &clients])
            .args(["--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &members])
            .args(["--initial-advertise-peer-urls", &members])
            .args(["--initial-cluster", &cluster.join(",")])
            .args(["--initial-cluster-state", "new"])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        Ok(Self(command.spawn().context("`etcd` does not start")?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The server may have exited already. Either way, it no longer writes to its directory.
        if self.0.start_kill().is_ok() {
            while let Ok(None) = self.0.try_wait() {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }
}

fn url(address: SocketAddr) -> String {
    format!("http://{address}")
}

fn log(seat: &Seat) -> std::path::PathBuf {
    seat.dir.join(format!("{}.log", seat.number))
}

/// Returns the last `LOG_TAIL` bytes of a file.
fn tail(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let tail = &text[text.len().saturating_sub(LOG_TAIL)..];
    String::from_utf8_lossy(tail).into_owned()
}
