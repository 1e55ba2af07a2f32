//! zenoh: directly connected peers without scouting, over QUIC or TLS.
//!
//! Publishers are reliable, which is the default, and block under congestion. Subscribers use the
//! default queue instead of a callback, because the application pulls datums in all other systems.

use std::time::Duration;

use anyhow::Error;
use serde_json::json;
use zenoh::{
    Config, Session,
    handlers::FifoChannelHandler,
    pubsub::{Publisher, Subscriber},
    qos::CongestionControl,
    sample::Sample,
};

use super::Link;
use crate::{datum::Datum, setup::Setup};

/// The pause between two checks for subscriptions.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn open(setup: &Setup, protocol: &str) -> anyhow::Result<impl Link> {
    connect(setup, protocol).await.map_err(Error::from_boxed)
}

async fn connect(setup: &Setup, protocol: &str) -> zenoh::Result<Zenoh> {
    let session = zenoh::open(config(setup, protocol)?).await?;
    let (outgoing, incoming) = setup.topics();
    let subscriber = session.declare_subscriber(incoming).await?;
    let publisher = session
        .declare_publisher(outgoing)
        .congestion_control(CongestionControl::Block)
        .await?;
    setup.report_listening();
    let link = Zenoh {
        publisher,
        subscriber,
        _session: session,
    };
    link.await_subscriptions(setup).await?;
    Ok(link)
}

fn config(setup: &Setup, protocol: &str) -> zenoh::Result<Config> {
    let sender = vec![format!("{protocol}/{}", setup.addr)];
    let (listen, connect) = if setup.is_sender {
        (sender, vec![])
    } else {
        (vec![], sender)
    };
    let config = json!({
        "mode": "peer",
        "listen": { "endpoints": listen },
        "connect": { "endpoints": connect },
        "scouting": { "multicast": { "enabled": false }, "gossip": { "enabled": false } },
        "transport": { "link": { "tls": {
            "root_ca_certificate": setup.certificate(),
            "listen_certificate": setup.certificate(),
            "listen_private_key": setup.key(),
        } } },
    });
    Config::from_json5(&config.to_string())
}

struct Zenoh {
    publisher: Publisher<'static>,
    subscriber: Subscriber<FifoChannelHandler<Sample>>,
    _session: Session,
}

impl Zenoh {
    /// zenoh delivers only to known subscribers, and a publisher cannot count them. The sender
    /// therefore publishes empty probes until the first message of each receiver is queued.
    async fn await_subscriptions(&self, setup: &Setup) -> zenoh::Result<()> {
        if setup.is_sender {
            while self.subscriber.len() < setup.receivers {
                self.publisher.put("").await?;
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        } else {
            self.subscriber.recv_async().await?;
            while !self.publisher.matching_status().await?.matching() {
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
        Ok(())
    }
}

impl Link for Zenoh {
    async fn send(&mut self, datum: Datum) -> anyhow::Result<()> {
        let sent = self.publisher.put(datum.encode()?).await;
        sent.map_err(Error::from_boxed)
    }

    async fn recv(&mut self) -> anyhow::Result<Datum> {
        loop {
            let received = self.subscriber.recv_async().await;
            let sample = received.map_err(Error::from_boxed)?;
            let payload = sample.payload().to_bytes();
            // An empty payload is a leftover probe.
            if !payload.is_empty() {
                return Ok(postcard::from_bytes(&payload)?);
            }
        }
    }
}
