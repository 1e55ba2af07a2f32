//! RabbitMQ: a quorum queue with confirmations. The client connects to the queue's leader.

use std::{collections::BTreeSet, fs, net::SocketAddr, path::Path, process::Stdio, time::Duration};

use anyhow::ensure;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use super::amqp::Channel;
use crate::{
    endpoint::{self, CERTIFICATE, KEY},
    load::{Cluster, Datums, IN_FLIGHT, PREFETCH, check},
};

/// The script on the `PATH` would change to the user and the directories of the system's service.
pub(crate) const SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const PORTS: [u16; 3] = [15001, 15002, 15003];
/// The servers share their cores, so idle schedulers must not spin.
const ERLANG: &str =
    "+sbwt none +sbwtdcpu none +sbwtdio none -setcookie compare -proto_dist inet_tls";

pub(crate) struct RabbitMq {
    servers: [Child; 3],
    channel: Channel,
}

impl RabbitMq {
    pub(crate) async fn start(dir: &Path) -> anyhow::Result<Self> {
        let ip = endpoint::prepare(dir)?.ip();
        let [first, second, third] = PORTS.map(|port| SocketAddr::new(ip, port));
        let (certificate, key) = (dir.join(CERTIFICATE), dir.join(KEY));
        fs::write(
            dir.join("tls.conf"),
            format!(
                "[{{server, [{{certfile, {certificate:?}}}, {{keyfile, {key:?}}}]}}, {{client, [{{verify, verify_none}}]}}].\n"
            ),
        )?;
        let founder = server(dir, first).await?;
        let (second, third) = tokio::try_join!(server(dir, second), server(dir, third))?;
        let channel = Channel::open(first, &certificate).await?;
        for port in PORTS {
            let mut queues = fs::read_dir(dir.join(format!("{port}/quorum/n{port}@localhost")))?;
            ensure!(
                queues.any(|it| it.is_ok_and(|it| it.path().is_dir())),
                "server {port} has no replica"
            );
        }
        Ok(Self {
            servers: [founder, second, third],
            channel,
        })
    }
}

impl Cluster for RabbitMq {
    fn servers(&mut self) -> &mut [Child] {
        &mut self.servers
    }

    async fn append(&mut self, datums: &mut Datums) -> anyhow::Result<()> {
        let mut open = BTreeSet::new();
        loop {
            while (open.len() as u64) < IN_FLIGHT
                && let Some(datum) = datums.next()
            {
                self.channel.publish(&datum);
                open.insert(datums.numbers.start);
            }
            if open.is_empty() {
                return Ok(());
            }
            match self.channel.confirmation().await? {
                (number, true) => open = open.split_off(&(number + 1)),
                (number, false) => _ = open.remove(&number),
            }
        }
    }

    async fn work(&mut self, count: u64) -> anyhow::Result<()> {
        self.channel.consume(PREFETCH).await?;
        for number in 0..count {
            check(number, &self.channel.delivery().await?)?;
            self.channel.ack(number + 1);
        }
        Ok(())
    }
}

/// Returns when the server has joined the first server, and accepts connections.
async fn server(dir: &Path, addr: SocketAddr) -> anyhow::Result<Child> {
    let (port, path) = (addr.port(), dir.display());
    let config = format!(
        "listeners.tcp = none\n\
         listeners.ssl.1 = {addr}\n\
         ssl_options.certfile = {path}/{CERTIFICATE}\n\
         ssl_options.keyfile = {path}/{KEY}\n\
         cluster_formation.peer_discovery_backend = classic_config\n\
         cluster_formation.classic_config.nodes.1 = n{}@localhost\n\
         cluster_formation.classic_config.nodes.2 = n{port}@localhost\n",
        PORTS[0]
    );
    let own = dir.join(port.to_string());
    fs::write(own.with_extension("conf"), config)?;
    // By default, a channel has only 32 commands in flight to its queue.
    fs::write(
        own.with_extension("config"),
        "[{rabbit, [{quorum_commands_soft_limit, 1024}]}].\n",
    )?;
    let mut server = Command::new(SERVER)
        .current_dir(dir)
        .env("HOME", dir)
        // The script then becomes the server, and does not fork it.
        .env("RUNNING_UNDER_SYSTEMD", "true")
        .env("RABBITMQ_NODENAME", format!("n{port}@localhost"))
        .env("RABBITMQ_DIST_PORT", (port + 100).to_string())
        .env(
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            format!("{ERLANG} -ssl_dist_optfile {path}/tls.conf"),
        )
        .env("RABBITMQ_CONF_ENV_FILE", own.with_extension("env"))
        .env("RABBITMQ_CONFIG_FILE", own.with_extension("conf"))
        .env(
            "RABBITMQ_ADVANCED_CONFIG_FILE",
            own.with_extension("config"),
        )
        .env(
            "RABBITMQ_ENABLED_PLUGINS_FILE",
            own.with_extension("plugins"),
        )
        .env("RABBITMQ_LOG_BASE", dir)
        .env("RABBITMQ_MNESIA_BASE", dir)
        .env("RABBITMQ_MNESIA_DIR", own)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    while TcpStream::connect(addr).await.is_err() {
        ensure!(server.try_wait()?.is_none(), "{SERVER} exited");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(server)
}
