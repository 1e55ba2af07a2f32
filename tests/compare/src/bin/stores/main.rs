//! Measures the watches, leases and locks of a store, beside etcd. Linux only.
//!
//! Run `cargo run --release --no-default-features --features stores --bin stores` in `tests/compare`. Add names, such as
//! `-- mosaik locks`, to select systems and rows. The rows are `delay`, `watchers`, `leases` and `locks`.
//!
//! Each row gets a new cluster of three durable members, each in its own process. This process holds all clients, and each
//! client has its own connection. etcd is the server in the `PATH`, which Debian has in `etcd-server`. All processes run in
//! namespaces of their own (`unshare`), so they reach only each other, and none outlives the run.

#[path = "../common/cpu.rs"]
mod cpu;
#[path = "../common/isolation.rs"]
mod isolation;
mod rows;
mod systems;

use std::{env, path::Path};

use anyhow::{Context as _, ensure};

use crate::{
    isolation::{ISOLATED, isolate},
    systems::{Cluster, System, etcd::Etcd, mosaik::Mosaik},
};

const SYSTEMS: [&str; 2] = [Mosaik::NAME, Etcd::NAME];
const ROWS: [&str; 4] = ["delay", "watchers", "leases", "locks"];

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.as_slice() {
        [role, dir, index] if role == systems::mosaik::MEMBER => {
            Box::pin(systems::mosaik::serve(Path::new(dir), index)).await
        }
        [role, names @ ..] if role == ISOLATED => compare(names).await,
        args => isolate(args).await,
    }
}

async fn compare(names: &[String]) -> anyhow::Result<()> {
    for name in names {
        let is_known = SYSTEMS.contains(&name.as_str()) || ROWS.contains(&name.as_str());
        ensure!(is_known, "`{name}` is not among {SYSTEMS:?} and {ROWS:?}");
    }
    let mut systems = selected(&SYSTEMS, names);
    if systems.contains(&Etcd::NAME) && !systems::etcd::is_installed() {
        eprintln!("there is no `etcd` in the `PATH`, so it is left out");
        systems.retain(|system| *system != Etcd::NAME);
    }
    for row in selected(&ROWS, names) {
        for &system in &systems {
            let figures = match system {
                Etcd::NAME => Box::pin(measure::<Etcd>(row)).await,
                _ => Box::pin(measure::<Mosaik>(row)).await,
            };
            let figures = figures.with_context(|| format!("{row} with {system}"))?;
            println!("{row:<9} {system:<7} {figures}");
        }
    }
    Ok(())
}

/// Returns the choices that are among `names`, or all of them if none is.
fn selected(choices: &[&'static str], names: &[String]) -> Vec<&'static str> {
    let mut named = choices.to_vec();
    named.retain(|choice| names.iter().any(|name| name == choice));
    if named.is_empty() {
        return choices.to_vec();
    }
    named
}

async fn measure<S: System>(row: &str) -> anyhow::Result<String> {
    let cluster = Cluster::<S>::start().await?;
    let figures = match row {
        "delay" => rows::delay(&cluster).await,
        "watchers" => rows::watchers(&cluster).await,
        "leases" => rows::leases(&cluster).await,
        _ => rows::locks(&cluster).await,
    };
    cluster.stop().await?;
    figures
}
