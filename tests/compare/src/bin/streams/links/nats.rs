//! Core NATS: one server process, and clients that connect to it with TLS.
//!
//! Core NATS has no flow control from end to end. If a subscriber is slow, its client drops
//! messages or the server disconnects it. Both limits are raised here to hold a whole load.

use anyhow::Context as _;
use async_nats::{Client, ConnectOptions, Subject, Subscriber};
use futures::StreamExt as _;
use serde_json::json;
use tokio::process::Child;

use super::Link;
use crate::{datum::Datum, endpoint, setup::Setup};

/// Bytes that the server buffers per client. The default is 64 MiB.
const MAX_PENDING: usize = 1 << 30;
/// Messages that a client buffers per subscription. The default is 65,536.
const SUBSCRIPTION_CAPACITY: usize = 1 << 24;

/// Returns when the server accepts connections.
pub(crate) async fn start_server(setup: &Setup) -> anyhow::Result<Child> {
    let config = json!({ "max_pending": MAX_PENDING });
    endpoint::start_nats(setup.addr, &setup.dir, config).await
}

pub(crate) async fn open(setup: &Setup) -> anyhow::Result<impl Link> {
    let client = ConnectOptions::new()
        .require_tls(true)
        .add_root_certificates(setup.certificate())
        .subscription_capacity(SUBSCRIPTION_CAPACITY)
        .connect(format!("tls://{}", setup.addr))
        .await?;
    let (outgoing, incoming) = setup.topics();
    let subscriber = client.subscribe(incoming).await?;
    client.flush().await?;
    setup.report_listening();
    Ok(Nats {
        client,
        subject: Subject::from_static(outgoing),
        subscriber,
    })
}

struct Nats {
    client: Client,
    subject: Subject,
    subscriber: Subscriber,
}

impl Link for Nats {
    async fn send(&mut self, datum: Datum) -> anyhow::Result<()> {
        let payload = datum.encode()?.into();
        Ok(self.client.publish(self.subject.clone(), payload).await?)
    }

    async fn recv(&mut self) -> anyhow::Result<Datum> {
        let message = self.subscriber.next().await.context("unsubscribed")?;
        Ok(postcard::from_bytes(&message.payload)?)
    }
}
