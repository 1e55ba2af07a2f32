//! A trading desk that runs on three nodes. This file starts and stops one node.

mod api;
mod database;
mod ledger;
mod prices;
#[cfg(test)]
mod tests;

use std::{env, io::IsTerminal as _, time::Duration};

use anyhow::Context as _;
use mosaik::Network;
use tokio::{net::TcpListener, sync::oneshot, time::timeout};
use tracing_subscriber::EnvFilter;

/// How long HTTP clients get to read their last responses after the node has stopped.
const HTTP_GRACE: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let filter = env::var("RUST_LOG").unwrap_or_else(|_| "warn,mosaik=info,desk=info".into());
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_new(filter).context("RUST_LOG is invalid")?)
        .with_ansi(std::io::stdout().is_terminal())
        .init();

    require_secret("MOSAIK_SHARED_SECRET")?;
    require_secret("MOSAIK_OPERATOR_SECRET")?;
    let pool = database::pool(&setting("DATABASE_URL")?)?;
    let address = setting("API_ADDR")?;
    let listener = TcpListener::bind(&address)
        .await
        .with_context(|| format!("cannot listen on {address}"))?;

    let network = Network::builder("desk")
        // Use no public relays. The nodes find each other through MOSAIK_BOOTSTRAP.
        .offline()
        // Read the MOSAIK_* variables, which `deploy/desk.env` explains.
        .env()
        .resource(pool)
        .catch_signals(true)
        .ready_after("api")
        .build()
        .await?;

    let (stop_api, api_stopping) = oneshot::channel::<()>();
    let api = axum::serve(listener, api::router(&network)).with_graceful_shutdown(async {
        // Completes when the sender is dropped.
        api_stopping.await.ok();
    });
    let api = tokio::spawn(api.into_future());
    network.readiness().set("api", true);
    tracing::info!(version = env!("CARGO_PKG_VERSION"), address, "serving");

    // On SIGTERM or Ctrl-C, `run` fails the readiness probe, hands leadership over and stops the
    // node. Requests that are cut short get a 503, and their clients retry on another node.
    let outcome = network.run().await;
    drop(stop_api);
    match timeout(HTTP_GRACE, api).await {
        Ok(served) => served??,
        Err(_) => tracing::warn!("closing HTTP connections that are still busy"),
    }
    outcome
}

fn setting(name: &str) -> anyhow::Result<String> {
    env::var(name).with_context(|| format!("set {name}"))
}

/// mosaik can run without secrets, so a forgotten variable would leave the cluster open.
fn require_secret(name: &str) -> anyhow::Result<()> {
    let is_set = env::var_os(name).is_some() || env::var_os(format!("{name}_FILE")).is_some();
    anyhow::ensure!(is_set, "set {name} or {name}_FILE");
    Ok(())
}
