//! A small exchange on keyed groups, outboxes and a durable topic. All its logic is in `venue.rs`.
//!
//! trader → gateway → accounts → a group for each market → accounts → database, auditor and payers
//!
//! Run `cargo run --example exchange -- ROLE` for each role, and kill and restart any of the processes:
//! - `core DIR`, three times or more, each with its own `MOSAIK_DATA_DIR`;
//! - `gateway`, `payer DIR` and `auditor DIR`;
//! - `trader 0 400` places the orders 0 to 399, and opens twenty markets meanwhile;
//! - `check DIR`, after the trader has ended, compares all states and files.
//!
//! `DIR` is one existing directory, whose files stand in for the outside world. Other arguments go
//! to the `mosaik` command, as in `status --network exchange --offline`.

mod table;
mod trial;
mod venue;

use std::{future::pending, process::ExitCode};

use anyhow::Result;
use mosaik::{Builder, Network};
use table::Table;
use venue::{Accounts, Gateway};

fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let node = Network::builder("exchange").offline();
    match Vec::from_iter(args.iter().map(String::as_str))[..] {
        ["core", dir] => {
            let database = Table::open(dir, "trades")?;
            let node = node.tags(["core"]).resource(database);
            play(node, async |_| pending().await)
        }
        ["gateway"] => play(node, async |it| {
            let _serving = Gateway(Accounts::connect(it)).serve(it);
            pending().await
        }),
        ["payer", dir] => play(node, async |it| {
            venue::pay(it, Table::open(dir, "payouts")?).await
        }),
        ["auditor", dir] => play(node, async |it| {
            venue::audit(it, Table::open(dir, "audit")?).await
        }),
        ["trader", from, to] => {
            let ids = from.parse()?..to.parse()?;
            play(node, async |it| trial::trade(it, ids).await)
        }
        ["check", dir] => play(node, async |it| trial::check(it, dir).await),
        [] => anyhow::bail!("name a role: core, gateway, payer, auditor, trader or check"),
        _ => Ok(mosaik::cli::main()),
    }
}

/// Runs a node until its role ends, or a signal arrives.
#[tokio::main]
async fn play(node: Builder, role: impl AsyncFnOnce(&Network) -> Result<()>) -> Result<ExitCode> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.with_env_filter("mosaik=warn").init();
    let network = node.env().build().await?;
    let result = tokio::select! {
        biased;
        result = network.run() => result,
        result = role(&network) => result,
    };
    network.shutdown().await;
    result.map(|()| ExitCode::SUCCESS)
}
