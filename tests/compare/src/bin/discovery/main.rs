//! Compares mosaik's discovery with Serf, in networks of idle processes on one machine.
//!
//! ```sh
//! cargo run --release --manifest-path tests/compare/Cargo.toml --no-default-features --bin discovery -- [ROW…]
//! ```
//!
//! A row has the form `SYSTEM:SCENARIO:NODES:CORES`, such as `mosaik:start:60:1`. Without rows, the
//! table of the book is measured, which takes about twenty minutes. `serf`, `taskset`,
//! `unshare` and `ip` must be installed. The nodes have the lowest priority, so the machine must be idle.

#[path = "../common/isolation.rs"]
mod isolation;
mod network;
mod node;

use std::{env, time::Duration};

use anyhow::bail;
use rustix::process::Signal;
use tokio::time::sleep;

use network::{Network, System};

const ROWS: [&str; 7] = [
    "start:60:1",
    "start:200:2",
    "half:50:2",
    "stall:50:2",
    "idle:25:2",
    "idle:50:2",
    "idle:200:2",
];

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some(node::FLAG) => node::run().await,
        Some(isolation::ISOLATED) => {
            for row in &args[1..] {
                println!("{row:20} {}", measure(row).await?);
            }
            Ok(())
        }
        Some(_) => isolation::isolate(&args).await,
        None => {
            let rows = ROWS.map(|row| [format!("mosaik:{row}"), format!("serf:{row}")]);
            isolation::isolate(rows.as_flattened()).await
        }
    }
}

async fn measure(row: &str) -> anyhow::Result<String> {
    let [system, scenario, nodes, cores] = Vec::from_iter(row.split(':'))[..] else {
        bail!("give a row as SYSTEM:SCENARIO:NODES:CORES");
    };
    let system = match system {
        "mosaik" => System::Mosaik,
        "serf" => System::Serf,
        _ => bail!("the systems are mosaik and serf"),
    };
    let network = Network::start(system, nodes.parse()?, cores.parse()?)?;
    let result = run_scenario(&network, scenario).await;
    network.stop().await?;
    result
}

async fn run_scenario(network: &Network, scenario: &str) -> anyhow::Result<String> {
    if network.settle().await.is_none() {
        return Ok("not settled".into());
    }
    let settled = network.age();
    sleep(Duration::from_secs(20)).await;
    match scenario {
        "start" => Ok(format!(
            "settled in {settled:.1?}; {} false deaths until 20 s later",
            network.deaths()
        )),
        "half" => half(network).await,
        "stall" => stall(network).await,
        "idle" => idle(network).await,
        _ => bail!("the scenarios are start, half, stall and idle"),
    }
}

/// Pauses every second node for 30 seconds.
async fn half(network: &Network) -> anyhow::Result<String> {
    pause(network, |at| at % 2 == 1, 30).await?;
    let Some(took) = network.settle().await else {
        return Ok("not recovered".into());
    };
    let before = network.deaths();
    sleep(Duration::from_secs(10)).await;
    Ok(format!(
        "recovered in {took:.1?}; {} false deaths in the next 10 s",
        network.deaths() - before
    ))
}

/// Pauses one node for three seconds. A probe over an open connection counts too, although it needs no dial.
async fn stall(network: &Network) -> anyhow::Result<String> {
    let probes = network.probes();
    let deaths = network.deaths();
    pause(network, |at| at == network.len() / 2, 3).await?;
    sleep(Duration::from_secs(8)).await;
    Ok(format!(
        "{} probes of suspects; {} false deaths",
        network.probes() - probes,
        network.deaths() - deaths
    ))
}

async fn idle(network: &Network) -> anyhow::Result<String> {
    // The window is mosaik's mean time between renewals, and its middle is the mean time of the first renewal.
    let window = (1.5 * network.len() as f64).clamp(15.0, 180.0);
    sleep(Duration::from_secs_f64(window / 2.0).saturating_sub(network.age())).await;
    let time_before = network.processor_time()?;
    let bytes_before = network::loopback_bytes()?;
    sleep(Duration::from_secs_f64(window)).await;
    let node_seconds = window * network.len() as f64;
    let millis = (network.processor_time()? - time_before).as_secs_f64() * 1000.0 / node_seconds;
    let bytes = (network::loopback_bytes()? - bytes_before) as f64 / node_seconds;
    Ok(format!(
        "{millis:.2} ms and {bytes:.0} bytes a node a second; {} false deaths",
        network.deaths()
    ))
}

async fn pause(
    network: &Network,
    is_paused: impl Fn(usize) -> bool,
    seconds: u64,
) -> anyhow::Result<()> {
    network.signal(&is_paused, Signal::STOP)?;
    sleep(Duration::from_secs(seconds)).await;
    network.signal(&is_paused, Signal::CONT)
}
