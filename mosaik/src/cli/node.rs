//! The node that a command runs.

use std::{fmt, net::SocketAddr, time::Duration};

use anyhow::Context as _;
use mosaik_base::rt;

use super::{
    admission,
    args::Node,
    names,
    output::note,
    signal::{End, Interrupt},
};
use crate::network::{Builder, Network};

#[cfg(any(feature = "dht", feature = "lan"))]
use super::networks::DEFAULT_NETWORK;

/// How long to wait before printing diagnostics.
const PATIENCE: Duration = Duration::from_secs(4);

/// Configures the command's `index`-th node. Fixed ports are offset by `index`.
pub(super) fn builder(network: &str, node: &Node, index: u16) -> anyhow::Result<Builder> {
    // The options hold all variables that the command reads. Others, such as the data directory, belong to the nodes.
    let mut builder = Network::builder(network)
        .no_env()
        .bootstrap(node.bootstrap())
        .tags(&node.tags);
    for addr in &node.bind {
        builder = builder.bind(nth(*addr, index)?);
    }
    for addr in &node.reach.external {
        builder = builder.external_addr(nth(*addr, index)?);
    }
    let tcp = nth(([0; 4], node.reach.tcp_port).into(), index)?;
    builder = builder.tcp(!node.reach.no_tcp).tcp_port(tcp.port());
    if !node.reach.relays.is_empty() {
        builder = builder.relays(&node.reach.relays);
    }
    for file in &node.reach.authorities {
        let pem = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        builder = builder.relay_authority(pem);
    }
    if let Some(url) = node.reach.proxy() {
        builder = builder.relay_proxy(url);
    }
    if let Some(secret) = node.shared_secret.get() {
        builder = builder.shared_secret(secret);
    }
    if let Some(secret) = node.operator_secret.get() {
        builder = builder.operator_secret(secret);
    }
    for secret in node.also_accepted.iter().chain(&node.also_accepted_files) {
        builder = builder.also_accept_secret(secret);
    }
    if let Some(key) = node.secret_key_file.as_ref().or(node.secret_key.as_ref()) {
        builder = builder.secret_key(key.clone());
    }
    for ticket in node.access_ticket.iter().chain(&node.access_ticket_files) {
        builder = builder.access_ticket(ticket.clone());
    }
    if node.public {
        builder = builder.public();
    }
    if node.offline {
        builder = builder.offline();
    }
    #[cfg(feature = "dht")]
    {
        builder = match node.dht.given() {
            Some(nodes) => builder.dht_bootstrap(nodes),
            // With the DHT on, all users of the default network worldwide would connect.
            None if network == DEFAULT_NETWORK && node.shared_secret.get().is_none() => {
                builder.dht(false)
            }
            None => builder,
        };
        if node.no_dht {
            builder = builder.dht(false);
        }
    }
    // With multicast on, all users of the default network on the LAN would connect.
    #[cfg(feature = "lan")]
    if node.no_lan || (network == DEFAULT_NETWORK && node.shared_secret.get().is_none()) {
        builder = builder.lan(false);
    }
    Ok(builder)
}

fn nth(mut addr: SocketAddr, index: u16) -> anyhow::Result<SocketAddr> {
    if addr.port() != 0 {
        let port = addr.port().checked_add(index);
        let port = port.ok_or_else(|| anyhow::anyhow!("no port is left above {addr}"))?;
        addr.set_port(port);
    }
    Ok(addr)
}

/// Starts a node, does the work, and shuts the node down, also when the work fails or is interrupted.
pub(super) async fn with<F>(
    builder: Builder,
    interrupt: &Interrupt,
    work: impl FnOnce(Network) -> F,
) -> anyhow::Result<End>
where
    F: Future<Output = anyhow::Result<End>>,
{
    with_cleanup(builder, interrupt, work, async {}).await
}

/// Like [`with`]. Runs `cleanup` after the work is dropped, and before the shutdown.
pub(super) async fn with_cleanup<F>(
    builder: Builder,
    interrupt: &Interrupt,
    work: impl FnOnce(Network) -> F,
    cleanup: impl Future<Output = ()>,
) -> anyhow::Result<End>
where
    F: Future<Output = anyhow::Result<End>>,
{
    let has_secret = builder.has_secret();
    let network = names::start(builder).await?;
    let end = tokio::select! {
        biased;
        () = interrupt.raised() => Ok(End::Interrupted),
        end = admission::explained(&network, has_secret, Box::pin(work(network.clone()))) => end,
    };
    cleanup.await;
    names::learn_blamed(&network, &end).await;
    network.shutdown().await;
    end
}

/// Waits for `condition`. Prints a notice first, and diagnostics after `PATIENCE`.
pub(super) async fn wait<T>(
    network: &Network,
    what: impl fmt::Display,
    condition: impl Future<Output = T>,
) -> T {
    let explain = async {
        note(format_args!("waiting for {what}"));
        rt::sleep(PATIENCE).await;
        note(format_args!(
            "still waiting for {what}\n{}",
            network.explain()
        ));
        std::future::pending().await
    };
    tokio::select! {
        biased;
        output = condition => output,
        never = explain => never,
    }
}
