//! Compares mosaik services with tonic, NATS requests and a bare TLS ping-pong in one run. Linux only.
//!
//! Run `cargo run --release --no-default-features --features services --bin services` in `tests/compare`. Add
//! names such as `-- mosaik tonic` to select systems, and `-- --quick` for a single round. NATS needs `nats-server`
//! on the `PATH`, and is skipped without it.
//!
//! The client and each server are separate processes on loopback. All connections are encrypted. Every system
//! carries the same bytes, and each answer is checked. The systems take turns, and the table shows medians.

mod child;
#[path = "../common/endpoint.rs"]
mod endpoint;
mod load;
mod round;
mod setup;
mod systems;

use std::collections::BTreeMap;

use anyhow::ensure;

use crate::{load::Load, setup::System};

/// The number of rounds in a full run.
const ROUNDS: usize = 3;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    if let [role, setup] = args.as_slice()
        && [child::SERVER, child::CLIENT].contains(&role.as_str())
    {
        // On the main thread, every wake-up would cost an additional thread switch.
        return tokio::spawn(child::run(
            role == child::SERVER,
            serde_json::from_str(setup)?,
        ))
        .await?;
    }
    let (quick, names): (Vec<_>, Vec<_>) = args.into_iter().partition(|arg| arg == "--quick");
    let (rounds, known) = (
        if quick.is_empty() { ROUNDS } else { 1 },
        System::ALL.map(System::name),
    );
    ensure!(
        names.iter().all(|it| known.contains(&it.as_str())),
        "the arguments are --quick and any of {known:?}"
    );
    let mut systems = System::ALL.to_vec();
    systems.retain(|system| names.is_empty() || names.iter().any(|it| it == system.name()));
    if systems.contains(&System::Nats) && !systems::nats::is_installed() {
        println!("nats: left out: install nats-server");
        systems.retain(|it| *it != System::Nats);
    }
    let mut figures = BTreeMap::<_, Vec<f64>>::new();
    for round in 1..=rounds {
        for system in &systems {
            eprintln!("round {round} of {rounds}: {}", system.name());
            for (load, figure) in round::run(*system).await? {
                figures.entry((load, *system)).or_default().push(figure);
            }
        }
    }
    print(&systems, figures);
    Ok(())
}

fn print(systems: &[System], mut figures: BTreeMap<(Load, System), Vec<f64>>) {
    let line = |name: &str, cell: &mut dyn FnMut(System) -> String| {
        let cells: Vec<_> = systems
            .iter()
            .map(|it| format!("{:>22}", cell(*it)))
            .collect();
        println!("| {name:<48} | {} |", cells.join(" | "));
    };
    line("median (range)", &mut |system| system.name().into());
    line("---", &mut |_| "---:".into());
    for load in Load::ALL {
        line(load.name(), &mut |system| {
            let mut all = figures.remove(&(load, system)).unwrap_or_default();
            all.sort_by(f64::total_cmp);
            match (all.first(), all.last()) {
                (Some(least), Some(most)) => {
                    format!("{:.0} ({least:.0}–{most:.0})", all[all.len() / 2])
                }
                _ => String::new(),
            }
        });
    }
}
