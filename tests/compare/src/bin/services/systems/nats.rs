//! Requests of core NATS: a broker, and two clients that connect to it with TLS. The limit on payloads is raised.

use anyhow::Context as _;
use async_nats::{Client, ConnectOptions};
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::json;
use tokio::process::Child;

use crate::{
    endpoint,
    load::{self, Ask, LARGE},
    setup::Setup,
};

const SUBJECT: &str = "echo";

pub(crate) fn is_installed() -> bool {
    std::process::Command::new(endpoint::NATS)
        .arg("--version")
        .status()
        .is_ok()
}

/// Returns when the broker accepts connections.
pub(crate) async fn start_broker(setup: &Setup) -> anyhow::Result<Child> {
    let config = json!({ "max_payload": LARGE });
    endpoint::start_nats(setup.addr, &setup.dir, config).await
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
