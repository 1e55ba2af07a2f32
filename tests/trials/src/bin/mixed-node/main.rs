//! A node of the trial `mixed`, which starts it as `mixed-node FOLDER NAME PROCESS SCOPE REPLICA`. The last two
//! arguments are a [`Scope`] and a [`Replica`] in JSON.
//!
//! `.ci/mixed` also builds this program against released commits. So it may use only the public interface of mosaik 0.1.3, and
//! the crates that the script names.

mod application;
mod journal;
mod load;
mod messages;
mod topic;

use std::{cell::Cell, env, path::Path, process::ExitCode, sync::Arc};

use anyhow::{Context as _, Result, bail};
use application::Application;
use futures::FutureExt as _;
use journal::Journal;
use messages::{AS_CLI, Event, NETWORK, Order, Replica, Scope};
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
    let [folder, name, process, scope, replica] = &args[..] else {
        bail!("usage: mixed-node FOLDER NAME PROCESS SCOPE REPLICA");
    };
    let process = process.parse().context("PROCESS must be a number")?;
    let scope = serde_json::from_str(scope).context("SCOPE is unknown")?;
    let replica = serde_json::from_str(replica).context("REPLICA is unknown")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let node = Box::pin(serve(folder.as_ref(), name, process, scope, replica));
    let result = runtime.block_on(node);
    // After an error, a thread may still be blocked on standard input.
    runtime.shutdown_background();
    result.map(|()| ExitCode::SUCCESS)
}

/// Runs the node until its standard input ends. Prints a line once the node has started.
async fn serve(
    folder: &Path,
    name: &str,
    process: u32,
    scope: Scope,
    replica: Replica,
) -> Result<()> {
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
    match scope {
        Scope::All => Box::pin(serve_all(network, journal, replica)).await,
        Scope::Topic => Box::pin(serve_topic(&network, &journal, replica)).await,
    }
}

async fn serve_all(network: Network, journal: Arc<Journal>, replica: Replica) -> Result<()> {
    let application = Application::start(network, journal, replica).await?;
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
                Order::ReadTopic => read_topic(&application.network, &application.journal).await?,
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

/// Runs a node that only stores the topic, and shuts it down after the last order.
async fn serve_topic(network: &Network, journal: &Journal, replica: Replica) -> Result<()> {
    let _member = topic::join(network, journal, replica).await;
    println!();

    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match serde_json::from_str::<Order>(&line)? {
            Order::ReadTopic => read_topic(network, journal).await?,
            order => bail!("a node that has only the topic cannot carry out {order:?}"),
        }
        println!();
    }
    network.shutdown().await;
    Ok(())
}

async fn read_topic(network: &Network, journal: &Journal) -> Result<()> {
    let messages = topic::read(network).await?;
    journal.note(Event::TopicRead(messages));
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
