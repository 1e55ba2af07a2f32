//! etcd: servers with their default options. Each client talks to one of them.

use std::{env, fs::File, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use etcd_client::{Client, GetOptions, LockOptions, PutOptions, WatchStream};
use tokio::{process::Command, task::JoinSet, time::sleep};

use super::{MEMBERS, System, name};

/// The ports of the first member. The network namespace has no other listeners, and these ports are not ephemeral.
const CLIENT_PORT: usize = 24_000;
const PEER_PORT: usize = 24_100;
/// The renewals within a lease's duration, as etcd's own client sends them.
const RENEWALS: u32 = 3;

pub(crate) fn is_installed() -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|folder| folder.join("etcd").is_file())
}

/// The client is cloned for each call, because its methods take `&mut self`.
#[derive(Clone)]
pub(crate) struct Etcd(Client);

/// A lease, and the task that renews it. If that task fails, the lease ends, which fails the row.
pub(crate) struct Session {
    client: Client,
    lease: i64,
    _renewing: JoinSet<anyhow::Result<()>>,
}

impl Etcd {
    async fn session(&self, duration: Duration) -> anyhow::Result<Session> {
        let mut client = self.0.clone();
        let seconds = duration.as_secs().try_into()?;
        let lease = client.lease_grant(seconds, None).await?.id();
        let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
        let mut renewing = JoinSet::new();
        renewing.spawn(async move {
            loop {
                sleep(duration / RENEWALS).await;
                keeper.keep_alive().await?;
                responses.message().await?.context("no response")?;
            }
        });
        Ok(Session {
            client,
            lease,
            _renewing: renewing,
        })
    }
}

impl System for Etcd {
    const NAME: &str = "etcd";

    type Watch = WatchStream;
    type Registration = Session;
    /// One lease serves all acquisitions, as in etcd's own `Mutex`.
    type Contender = Session;
    /// The key that stands for the holder.
    type Guard = Vec<u8>;

    fn member(dir: &Path, index: usize) -> anyhow::Result<Command> {
        let clients = url(CLIENT_PORT + index);
        let peers = url(PEER_PORT + index);
        let cluster: Vec<_> = (0..MEMBERS)
            .map(|member| format!("{member}={}", url(PEER_PORT + member)))
            .collect();
        let mut command = Command::new("etcd");
        command
            // Other variables could set the server's options.
            .env_clear()
            .envs(env::var_os("PATH").map(|path| ("PATH", path)))
            .args(["--name", &index.to_string()])
            .arg("--data-dir")
            .arg(dir.join(index.to_string()))
            .args(["--listen-client-urls", &clients])
            .args(["--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &peers])
            .args(["--initial-advertise-peer-urls", &peers])
            .args(["--initial-cluster", &cluster.join(",")])
            .stderr(File::create(dir.join(format!("{index}.log")))?);
        Ok(command)
    }

    async fn connect(_: &Path, index: usize) -> anyhow::Result<Self> {
        let member = url(CLIENT_PORT + index % MEMBERS);
        Ok(Self(Client::connect([member], None).await?))
    }

    async fn count(&self) -> anyhow::Result<usize> {
        let all = GetOptions::new().with_all_keys().with_count_only();
        let response = self.0.kv_client().get("", Some(all)).await?;
        Ok(response.count().try_into()?)
    }

    async fn put(&self, key: usize, value: u64) -> anyhow::Result<()> {
        let mut keys = self.0.kv_client();
        keys.put(name(key), value.to_be_bytes(), None).await?;
        Ok(())
    }

    async fn watch(&self, key: usize) -> anyhow::Result<WatchStream> {
        let mut watch = self.0.watch_client().watch(name(key), None).await?;
        let first = watch.message().await?.context("the watch has ended")?;
        ensure!(first.created(), "the watch was not created");
        Ok(watch)
    }

    async fn changes(watch: &mut WatchStream) -> anyhow::Result<Vec<u64>> {
        let response = watch.message().await?.context("the watch has ended")?;
        let mut values = Vec::new();
        for event in response.events() {
            let value = event.kv().context("an event has no key")?.value();
            values.push(u64::from_be_bytes(value.try_into()?));
        }
        Ok(values)
    }

    async fn register(&self, key: usize, lease: Duration) -> anyhow::Result<Session> {
        let session = self.session(lease).await?;
        let leased = PutOptions::new().with_lease(session.lease);
        let mut keys = self.0.kv_client();
        keys.put(name(key), [0u8; 8], Some(leased)).await?;
        Ok(session)
    }

    async fn contender(&self, lease: Duration) -> anyhow::Result<Session> {
        self.session(lease).await
    }

    async fn acquire(session: &mut Session) -> anyhow::Result<Vec<u8>> {
        let leased = LockOptions::new().with_lease(session.lease);
        let response = session.client.lock("lock", Some(leased)).await?;
        Ok(response.key().to_vec())
    }

    async fn release(session: &mut Session, key: Vec<u8>) -> anyhow::Result<()> {
        session.client.unlock(key).await?;
        Ok(())
    }
}

fn url(port: usize) -> String {
    format!("http://127.0.0.1:{port}")
}
