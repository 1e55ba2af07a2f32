//! Requests of core NATS: a broker, and two clients that connect to it with TLS. The limit on payloads is raised.

use std::{fs, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use async_nats::{Client, ConnectOptions};
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::json;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use crate::{
    load::{self, Ask, LARGE},
    setup::Setup,
};

const PROGRAM: &str = "nats-server";
const SUBJECT: &str = "echo";

pub(crate) fn is_installed() -> bool {
    std::process::Command::new(PROGRAM)
        .arg("--version")
        .status()
        .is_ok()
}

/// Returns when the broker accepts connections.
pub(crate) async fn start_broker(setup: &Setup) -> anyhow::Result<Child> {
    let tls = json!({ "cert_file": setup.certificate(), "key_file": setup.key() });
    let config = json!({ "listen": setup.addr, "max_payload": LARGE, "tls": tls });
    let path = setup.dir.join("nats.conf");
    fs::write(&path, serde_json::to_string_pretty(&config)?)?;
    let mut command = Command::new(PROGRAM);
    let mut broker = command
        .arg("--config")
        .arg(path)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    while TcpStream::connect(setup.addr).await.is_err() {
        ensure!(broker.try_wait()?.is_none(), "{PROGRAM} exited");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(broker)
}

pub(crate) async fn serve(setup: &Setup, stopped: impl Future<Output = ()>) -> anyhow::Result<()> {
    let client = connect(setup).await?;
    let mut requests = client.subscribe(SUBJECT).await?;
    // The broker knows the subscription once it has routed a message to it.
    client.publish(SUBJECT, Bytes::new()).await?;
    requests.next().await;
    let answering = async {
        while let Some(request) = requests.next().await {
            let reply = request.reply.context("no subject for the reply")?;
            client
                .publish(reply, load::answer(&request.payload))
                .await?;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        ended = answering => ended,
        () = stopped => Ok(()),
    }
}

pub(crate) async fn connect(setup: &Setup) -> anyhow::Result<Client> {
    let options = ConnectOptions::new()
        .require_tls(true)
        .add_root_certificates(setup.certificate());
    Ok(options.connect(format!("tls://{}", setup.addr)).await?)
}

impl Ask for Client {
    async fn ask(&self, request: Bytes) -> anyhow::Result<Bytes> {
        Ok(self.request(SUBJECT, request).await?.payload)
    }
}
