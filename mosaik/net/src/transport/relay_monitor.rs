//! Finds out whether a relay works, and why not.
//!
//! iroh reports only on its home relay, and on no relay that it has never reached. So the monitor holds a connection
//! of its own, under a random key. That connection carries only pings.

use std::time::Duration;

use ::iroh::{RelayUrl, SecretKey, endpoint::Endpoint};
use futures::{SinkExt as _, StreamExt as _};
use iroh_relay::{
    client::{Client, ClientBuilder, ConnectError},
    protos::{
        handshake,
        relay::{ClientToRelayMsg, RelayToClientMsg},
    },
};
use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{self, Instant},
};

use super::causes::shown;

/// The time between two pings.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for connecting to a relay that has just worked, and for its answer to a ping.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for connecting to any other relay. iroh waits as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest and the longest time from one attempt to the next.
const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// Watches one relay.
pub(super) struct Monitor {
    builder: ClientBuilder,
    has_proxy: bool,
    client: Option<Client>,
    /// The earliest time of the next attempt.
    due: Instant,
    backoff: rt::Backoff,
}

impl Monitor {
    /// Connects as `endpoint` does. Returns `None` if the endpoint is closed.
    pub(super) fn new(
        endpoint: &Endpoint,
        relay: RelayUrl,
        proxy: Option<RelayUrl>,
    ) -> Option<Self> {
        let key = SecretKey::from_bytes(&rt::random_bytes());
        let resolver = endpoint.dns_resolver().ok()?;
        let mut builder = ClientBuilder::new(relay, key, resolver.clone())
            .tls_client_config(endpoint.tls_config().clone());
        let has_proxy = proxy.is_some();
        if let Some(proxy) = proxy {
            builder = builder.proxy_url(proxy.into());
        }
        Some(Self {
            builder,
            has_proxy,
            client: None,
            due: rt::now(),
            backoff: BACKOFF,
        })
    }

    /// Waits for the next sign that the relay works, or for the cause of a failed attempt to connect.
    pub(super) async fn next(&mut self) -> Result<(), ErrorText> {
        let mut limit = CONNECT_TIMEOUT;
        if let Some(client) = &mut self.client {
            if answers(client).await {
                return Ok(());
            }
            self.client = None;
            self.backoff = BACKOFF;
            limit = ANSWER_TIMEOUT;
        }
        rt::sleep_until(self.due).await;
        self.due = rt::now() + self.backoff.delay();
        match rt::timeout_awake(limit, Box::pin(self.builder.connect())).await {
            Some(Ok(client)) => self.client = Some(client),
            // A relay that admits only certain keys is alive.
            Some(Err(ConnectError::Handshake {
                source: handshake::Error::ServerDeniedAuth { .. },
                ..
            })) => {}
            Some(Err(error)) => return Err(self.cause(&shown(&error)).into()),
            None => return Err(error_text!("no answer within {limit:?}")),
        }
        Ok(())
    }

    /// Adds the remedy or the likely place to an error.
    fn cause(&self, error: &str) -> String {
        match error.contains("UnknownIssuer") {
            true => format!(
                "{error}; no trusted authority has signed its certificate: see `relay_authority` and `--relay-authority`"
            ),
            false if self.has_proxy => format!("{error} (through the proxy)"),
            false => error.into(),
        }
    }
}

/// Pings the relay after `PING_INTERVAL`. Returns `false` as soon as the connection breaks, or without an answer.
async fn answers(client: &mut Client) -> bool {
    if let Ok(has_pong) = rt::timeout(PING_INTERVAL, pong(client)).await {
        return has_pong;
    }
    let ping = ClientToRelayMsg::Ping(rt::random_bytes());
    let exchange = async { client.send(ping).await.is_ok() && pong(client).await };
    rt::timeout_awake(ANSWER_TIMEOUT, exchange).await == Some(true)
}

/// Waits for a pong, and answers the relay's own pings. Returns `false` if the connection breaks.
async fn pong(client: &mut Client) -> bool {
    while let Some(Ok(message)) = client.next().await {
        match message {
            RelayToClientMsg::Pong(_) => return true,
            RelayToClientMsg::Ping(data)
                if client.send(ClientToRelayMsg::Pong(data)).await.is_err() =>
            {
                break;
            }
            _ => {}
        }
    }
    false
}
