//! Compares mosaik streams with zenoh, NATS and two bare transports in one run. Linux only.
//!
//! Run `cargo run --release --no-default-features --features streams --bin streams` in
//! `tests/compare`. Add names such as `-- mosaik bare-tls` to select systems, and `-- --quick` for
//! a single round. NATS needs `nats-server` on the `PATH`, and is skipped without it.
//!
//! The sender and each receiver are separate processes on loopback. All connections are encrypted.
//! Every system carries the same datums, each encoded and decoded with postcard. A lost, repeated
//! or reordered datum fails the run. The systems take turns, and the table shows medians.

mod child;
#[path = "../common/cpu.rs"]
mod cpu;
mod datum;
#[path = "../common/endpoint.rs"]
mod endpoint;
mod links;
mod round;
mod row;
mod setup;
mod system;
mod table;
mod workload;

use anyhow::{bail, ensure};

use crate::{system::System, table::Table};

/// The number of rounds in a full run.
const ROUNDS: usize = 3;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    if let [first, setup] = args.as_slice()
        && first == child::CHILD
    {
        // On the main thread, every wake-up would cost an additional thread switch.
        return tokio::spawn(child::run(serde_json::from_str(setup)?)).await?;
    }
    let (quick, names): (Vec<_>, Vec<_>) = args.into_iter().partition(|arg| arg == "--quick");
    let rounds = if quick.is_empty() { ROUNDS } else { 1 };
    let systems = System::select(&names)?;
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted?;
            bail!("interrupted")
        }
        compared = compare(&systems, rounds) => compared,
    }
}

async fn compare(systems: &[System], rounds: usize) -> anyhow::Result<()> {
    let mut table = Table::default();
    let mut failed = vec![];
    for n in 1..=rounds {
        for system in systems {
            eprintln!("round {n} of {rounds}: {}", system.name());
            if let Err(error) = round::run(*system, &mut table).await {
                println!("{}: {error:#}", system.name());
                failed.push(system.name());
            }
        }
    }
    table.print(systems, rounds);
    ensure!(failed.is_empty(), "not measured, or wrong: {failed:?}");
    println!("\nEvery receiver got every datum, in order.");
    Ok(())
}
