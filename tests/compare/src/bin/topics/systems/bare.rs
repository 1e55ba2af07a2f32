//! The bare program, which only moves and syncs the same bytes as a durable topic.

use std::{net::SocketAddr, path::Path, pin::pin, process::Stdio, sync::Arc};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use tokio::{
    io::AsyncReadExt as _,
    net::TcpListener,
    process::{Child, Command},
    sync::Mutex,
};

use crate::{
    bare::{
        connection::{Connection, command, connect, write_batch},
        server,
    },
    endpoint,
    load::{Cluster, Datums, IN_FLIGHT, Shared},
};

/// The first argument of a server's process.
pub(crate) const ROLE: &str = "--bare";
/// The ports of the leader and of its followers.
const PORTS: [u16; 3] = [14201, 14202, 14203];
const BATCH_DATUMS: usize = 1000;

/// Runs a server until it is killed. Prints a line once the server listens.
pub(crate) async fn serve(dir: &Path, addr: SocketAddr) -> anyhow::Result<()> {
    let listener = TcpListener::bind(addr).await?;
    println!();
    let [leader, followers @ ..] = PORTS.map(|port| SocketAddr::new(addr.ip(), port));
    let followers: &[SocketAddr] = if addr == leader { &followers } else { &[] };
    server::serve(dir, listener, followers).await
}

pub(crate) struct Bare {
    servers: Vec<Child>,
    topic: Arc<Mutex<Connection>>,
    /// Has logs of its own.
    other_group: Mutex<Connection>,
}

impl Bare {
    pub(crate) async fn start(dir: &Path) -> anyhow::Result<Self> {
        let ip = endpoint::prepare(dir)?.ip();
        let mut servers = Vec::new();
        for port in PORTS {
            let mut server = Command::new(std::env::current_exe()?)
                .arg(ROLE)
                .arg(dir)
                .arg(SocketAddr::new(ip, port).to_string())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let output = server.stdout.as_mut().context("no stdout")?;
            output.read_u8().await.context("a server has exited")?;
            servers.push(server);
        }
        let leader = SocketAddr::new(ip, PORTS[0]);
        Ok(Self {
            servers,
            topic: Arc::new(connect(dir, leader).await?.into()),
            other_group: connect(dir, leader).await?.into(),
        })
    }
}

impl Cluster for Bare {
    fn servers(&mut self) -> &mut [Child] {
        &mut self.servers
    }

    async fn append(&mut self, datums: &mut Datums) -> anyhow::Result<()> {
        self.send_all(stream::iter(datums)).await
    }

    async fn work(&mut self, _: u64) -> anyhow::Result<()> {
        bail!("the bare servers have no readers")
    }
}

impl Shared for Bare {
    fn send_all<S: Stream<Item = Bytes> + Send>(
        &self,
        datums: S,
    ) -> impl Future<Output = anyhow::Result<()>> + Send + use<S> {
        let topic = self.topic.clone();
        async move {
            let mut topic = topic.lock().await;
            let mut batches = pin!(datums.ready_chunks(BATCH_DATUMS));
            let mut in_flight = 0;
            while let Some(batch) = batches.next().await {
                write_batch(&mut *topic, &batch.concat()).await?;
                in_flight += 1;
                if in_flight == IN_FLIGHT / BATCH_DATUMS as u64 {
                    topic.read_u8().await?;
                    in_flight -= 1;
                }
            }
            for _ in 0..in_flight {
                topic.read_u8().await?;
            }
            Ok(())
        }
    }

    async fn command(&self) -> anyhow::Result<()> {
        let mut group = self.other_group.lock().await;
        Ok(command(&mut group).await?)
    }
}
