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
/// The rows of a round. `appends` includes the written bytes. Each round measures that row, because it fills the topic.
const ROUND_ROWS: [&str; 5] = ["appends", "send", "replay", "jobs", "neighbour"];
/// The rows that only mosaik has. Each is measured once, with servers of its own.
const SINGLE_ROWS: [&str; 3] = ["sizes", "idle", "small"];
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
        let known = [&[QUICK][..], &SYSTEMS, &ROUND_ROWS, &SINGLE_ROWS].concat();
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
        let mut rows = select(&[&ROUND_ROWS[..], &SINGLE_ROWS].concat());
        rows.retain(|row| ROUND_ROWS.contains(row) || systems.contains(&"mosaik"));
        let has_rounds = rows.iter().any(|row| ROUND_ROWS.contains(row));
        Ok(Self {
            systems,
            rows,
            rounds: if has_rounds { rounds } else { 0 },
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
