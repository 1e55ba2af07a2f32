//! A node of the trial `mixed`, which starts it as `mixed-node FOLDER NAME PROCESS`.
//!
//! `.ci/mixed` also builds this program against released commits. So it may use only the public interface of mosaik 0.1.3, and
//! the crates that the script names.

mod application;
mod journal;
mod load;
mod messages;

use std::{cell::Cell, env, path::Path, process::ExitCode, sync::Arc};

use anyhow::{Context as _, Result, bail};
use application::Application;
use futures::FutureExt as _;
use journal::Journal;
use messages::{AS_CLI, Event, NETWORK, Order};
use mosaik::Network;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tracing_subscriber::EnvFilter;

/// The log filter, unless `RUST_LOG` is set.
const LOG_FILTER: &str = "warn,mosaik=info";

fn main() -> Result<ExitCode> {
    if env::var_os(AS_CLI).is_some() {
        return Ok(mosaik::cli::main());
    }
    let filter = env::var("RUST_LOG").unwrap_or_else(|_| LOG_FILTER.to_owned());
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();

    let args: Vec<String> = env::args().skip(1).collect();
    let [folder, name, process] = &args[..] else {
        bail!("usage: mixed-node FOLDER NAME PROCESS");
    };
    let process = process.parse().context("PROCESS must be a number")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let result = runtime.block_on(Box::pin(serve(folder.as_ref(), name, process)));
    // After an error, a thread may still be blocked on standard input.
    runtime.shutdown_background();
    result.map(|()| ExitCode::SUCCESS)
}

/// Runs the node until its standard input ends. Prints a line once the node is online.
async fn serve(folder: &Path, name: &str, process: u32) -> Result<()> {
    let journal = Arc::new(Journal::open(folder, process)?);
    let builder = Network::builder(NETWORK)
        .offline()
        .name(name)
        .data_dir(folder.join(name));
    let network = builder.build().await?;
    journal.note(Event::Started {
        peer: network.local().id().to_string(),
        version: network.status().version,
    });
    let application = Application::start(network, journal).await?;
    println!();

    // The consumer and the worker run on during the shutdown, which ends them.
    tokio::try_join!(
        obey(&application),
        application.consume().map(Ok),
        application.work().map(Ok),
    )?;
    Ok(())
}

/// Runs the load and carries out the driver's orders. After the last order, shuts the node down.
async fn obey(application: &Application) -> Result<()> {
    let should_end = Cell::new(false);
    let load = application.write_until(&should_end).shared();
    let end_load = async || {
        should_end.set(true);
        load.clone().await;
    };

    let orders = async {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Some(line) = lines.next_line().await? {
            match serde_json::from_str(&line)? {
                Order::LeadLedger => lead(&application.network, application.ledger.name()).await?,
                Order::LeadOthers => {
                    for group in application.other_groups() {
                        lead(&application.network, &group).await?;
                    }
                }
                Order::EndLoad => end_load().await,
                Order::Report => application.report().await?,
            }
            println!();
        }
        // A shutdown would fail this node's own calls. The other nodes keep writing.
        end_load().await;
        anyhow::Ok(())
    };
    tokio::try_join!(orders, load.clone().map(Ok))?;

    application.journal.note(Event::Stopping);
    application.network.shutdown().await;
    Ok(())
}

/// Makes this node the leader of a group.
async fn lead(network: &Network, group: &str) -> Result<()> {
    let me = network.local().id();
    let transfer = network.groups().transfer(group, Some(me), None);
    let transferred = Box::pin(transfer).await;
    transferred.with_context(|| format!("cannot take the leadership of `{group}`"))?;
    Ok(())
}
