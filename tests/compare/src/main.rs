//! Compares mosaik groups with etcd, hiqlite and a bare program in one run.
//!
//! Run `cargo run --release` in this directory. Arguments select systems and rows, as in `-- mosaik etcd read`
//! or `-- in-memory write-client-64`. The systems are `mosaik`, `etcd`, `hiqlite`, `bare` and `in-memory`.
//! `case.rs` lists the names of the rows, and the first words of a name select all rows that begin with them.
//!
//! - `--once` runs one round instead of three.
//! - `--quick` runs one round with shorter loads and fewer kills.
//! - `--tsv` prints a line for each figure instead of the table. Its fields are the system, the row, the median
//!   of the rounds and the unit, separated by tabs. All other output goes to standard error.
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
//! etcd is a separate server (Debian package `etcd-server`), which must be in the `PATH`. Building its client needs
//! `protobuf-compiler` and `libprotobuf-dev`. An unavailable system is reported and skipped. To build without
//! etcd, pass `--no-default-features --features bare,hiqlite`.
//!
//! Streams are compared by a separate program: see `bin/streams/main.rs`.

#[cfg(feature = "bare")]
#[path = "bin/common/bare/mod.rs"]
mod bare;
mod case;
mod child;
mod cluster;
mod costs;
#[path = "bin/common/cpu.rs"]
mod cpu;
mod disk;
#[cfg(feature = "bare")]
#[expect(dead_code, reason = "this program starts no NATS server")]
#[path = "bin/common/endpoint.rs"]
mod endpoint;
mod kills;
mod measure;
mod peers;
mod plan;
mod process;
mod retry;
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
    eprintln!("100 B written in place and synced, p50: {sync:.1?}");
    let mut table = Table::default();
    let mut failed = BTreeSet::new();
    for n in 1..=plan.rounds() {
        for system in &systems {
            eprintln!("round {n} of {}: {}", plan.rounds(), system.name());
            if let Err(error) = Box::pin(run_round(*system, plan, &mut table)).await {
                eprintln!("{}: {error:#}", system.name());
                failed.insert(system.name());
            }
        }
    }
    if plan.prints_tsv() {
        print!("{}", table.tsv(&systems, &plan.cases()));
    } else {
        table.print(&systems, &plan.cases());
    }
    ensure!(failed.is_empty(), "not measured, or wrong: {failed:?}");
    Ok(())
}

/// Measures each selected row of one system once.
async fn run_round(system: System, plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    if system == System::Bare {
        return round::run_bare(plan, table).await;
    }
    round::run(system, plan, table).await?;
    if system == System::Mosaik {
        costs::run(plan, table).await?;
        kills::run(plan, table).await?;
    }
    Ok(())
}

/// Returns the selected systems that are available, and reports the unavailable ones.
fn present(plan: &Plan) -> Vec<System> {
    let wanted = System::ALL.into_iter().filter(|system| plan.wants(*system));
    let present = wanted.filter(|system| match system.version() {
        Ok(version) => {
            eprintln!("{}: {version}", system.name());
            true
        }
        Err(missing) => {
            eprintln!("{}: left out: {missing:#}", system.name());
            false
        }
    });
    present.collect()
}
