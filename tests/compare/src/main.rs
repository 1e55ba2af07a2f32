//! Compares mosaik groups with etcd and hiqlite in one run.
//!
//! Run `cargo run --release` in this directory. Add `-- etcd` or `-- hiqlite` to select one system,
//! and `-- --quick` for a short run.
//!
//! All systems get the same workload: callers add to one account's balance on three members, and
//! read it. In the main rows, the callers are in a separate client process. In the other rows they
//! are inside a member, if the system allows that. Afterwards, every member must hold exactly the
//! acknowledged writes.
//!
//! All options are defaults, except that every acknowledged write must be on the disks of a
//! majority. hiqlite needs an option for that. The data goes into the temporary directory. If that
//! directory is not on a disk, set `TMPDIR`.
//!
//! etcd is a separate server (Debian package `etcd-server`), and building its client needs
//! `protobuf-compiler` and `libprotobuf-dev`. An unavailable system is reported and skipped. To build without
//! etcd, pass `--no-default-features --features hiqlite`.
//!
//! Streams are compared by a separate program: see `bin/streams/main.rs`.

mod child;
mod cluster;
mod disk;
mod measure;
mod peers;
mod plan;
mod process;
mod round;
#[path = "../../bench/src/sampling.rs"]
mod sampling;
mod seat;
mod table;

use std::collections::BTreeSet;

use anyhow::{bail, ensure};

use crate::{peers::System, plan::Plan, table::Table};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1).peekable();
    if args.next_if(|arg| arg == child::CHILD).is_some() {
        return child::run(args.collect()).await;
    }
    let plan = Plan::parse(args)?;
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted?;
            bail!("interrupted; nothing is left behind")
        }
        compared = compare(&plan) => compared,
    }
}

/// Measures all available systems in turn, once per round.
async fn compare(plan: &Plan) -> anyhow::Result<()> {
    let systems = present(plan);
    let sync = disk::sync().await?;
    println!("100 B written in place and synced, p50: {sync:.1?}");
    let mut table = Table::default();
    let mut failed = BTreeSet::new();
    for n in 1..=plan.rounds() {
        for system in &systems {
            eprintln!("round {n} of {}: {}", plan.rounds(), system.name());
            if let Err(error) = round::run(*system, plan, &mut table).await {
                println!("{}: {error:#}", system.name());
                failed.insert(system.name());
            }
        }
    }
    table.print(&systems);
    ensure!(failed.is_empty(), "not measured, or wrong: {failed:?}");
    Ok(())
}

/// Returns the selected systems that are available, and reports the unavailable ones.
fn present(plan: &Plan) -> Vec<System> {
    let wanted = System::ALL.into_iter().filter(|system| plan.wants(*system));
    let present = wanted.filter(|system| match system.version() {
        Ok(version) => {
            println!("{}: {version}", system.name());
            true
        }
        Err(missing) => {
            println!("{}: left out: {missing:#}", system.name());
            false
        }
    });
    present.collect()
}
