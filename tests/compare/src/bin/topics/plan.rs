//! The systems, rows and sizes that the arguments select.

use std::{path::Path, process::Command, time::Duration};

use anyhow::ensure;

use crate::{endpoint, systems::rabbitmq};

/// In `mosaik-delayed`, the topic also holds as many delayed messages as the default limit allows.
const SYSTEMS: [&str; 6] = [
    "mosaik",
    "mosaik-delayed",
    "bare",
    "jetstream",
    "jetstream-sync",
    "rabbitmq",
];
/// `appends` includes the written bytes. Each round measures that row, because it fills the topic.
const ROWS: [&str; 6] = ["appends", "send", "replay", "jobs", "neighbour", "sizes"];
const QUICK: &str = "--quick";

pub(crate) struct Plan {
    pub(crate) systems: Vec<&'static str>,
    pub(crate) rows: Vec<&'static str>,
    pub(crate) rounds: usize,
    /// The duration of one load.
    pub(crate) time: Duration,
    /// The stored bytes of the row `sizes`, in MB.
    pub(crate) sizes: [u64; 2],
}

impl Plan {
    pub(crate) fn parse(args: &[String]) -> anyhow::Result<Self> {
        let has = |name: &str| args.iter().any(|it| it == name);
        let known = [&[QUICK][..], &SYSTEMS, &ROWS].concat();
        ensure!(
            args.iter().all(|it| known.contains(&it.as_str())),
            "the arguments are any of {known:?}"
        );
        let select = |all: &[&'static str]| {
            let named: Vec<_> = all.iter().copied().filter(|it| has(it)).collect();
            if named.is_empty() {
                all.to_vec()
            } else {
                named
            }
        };
        let mut systems = select(&SYSTEMS);
        for system in systems.extract_if(.., |it| !is_installed(it)) {
            println!("{system}: left out: install its server");
        }
        let (rounds, seconds, sizes) = if has(QUICK) {
            (1, 1, [10, 100])
        } else {
            (3, 3, [500, 5000])
        };
        Ok(Self {
            systems,
            rows: select(&ROWS),
            rounds,
            time: Duration::from_secs(seconds),
            sizes,
        })
    }

    pub(crate) fn has(&self, row: &str) -> bool {
        self.rows.contains(&row)
    }
}

fn is_installed(system: &str) -> bool {
    match system {
        "jetstream" | "jetstream-sync" => Command::new(endpoint::NATS)
            .arg("--version")
            .status()
            .is_ok(),
        "rabbitmq" => Path::new(rabbitmq::SERVER).exists(),
        _ => true,
    }
}
