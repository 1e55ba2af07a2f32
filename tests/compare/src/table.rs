//! The table of results.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use crate::{measure::median, peers::System};

/// A measurement, printed as one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Case {
    /// Time from launch until all three members answer reads.
    Start,
    /// Latency of sequential writes from a client process.
    ClientP50,
    ClientP99,
    /// Write rate of 64 callers in a client process.
    ClientMany,
    /// Write rate of 1,024 callers in a client process.
    ClientVeryMany,
    /// Latency of sequential linearizable reads from a client process.
    ClientReadP50,
    /// Linearizable read rate of 64 callers in a client process.
    ClientReadMany,
    /// Time from `kill -9` of the leader to a client's next acknowledged write.
    ClientFailOver,
    /// Latency of sequential writes through the leader.
    LeaderP50,
    LeaderP99,
    /// Latency of sequential writes through a follower.
    FollowerP50,
    FollowerP99,
    /// Write rate of 64 callers through the leader.
    LeaderMany,
    /// Write rate of 64 callers through a follower.
    FollowerMany,
    /// Write rate of 1,024 callers through the leader.
    LeaderVeryMany,
    /// Write rate of 1,024 callers through a follower.
    FollowerVeryMany,
    /// Latency of sequential linearizable reads.
    ReadP50,
    /// Linearizable read rate of 64 callers.
    ReadMany,
    /// Time from `kill -9` of the leader to a follower's next acknowledged write.
    FailOver,
    /// Resident memory of three idle members.
    Memory,
    /// Like `Memory`, but without file mappings.
    AnonymousMemory,
}

/// The unit of a row: seconds, calls per second or bytes.
#[derive(Clone, Copy, Debug)]
enum Unit {
    Time,
    Rate,
    Size,
}

impl Case {
    const ALL: [Self; 21] = [
        Self::Start,
        Self::ClientP50,
        Self::ClientP99,
        Self::ClientMany,
        Self::ClientVeryMany,
        Self::ClientReadP50,
        Self::ClientReadMany,
        Self::ClientFailOver,
        Self::LeaderP50,
        Self::LeaderP99,
        Self::FollowerP50,
        Self::FollowerP99,
        Self::LeaderMany,
        Self::FollowerMany,
        Self::LeaderVeryMany,
        Self::FollowerVeryMany,
        Self::ReadP50,
        Self::ReadMany,
        Self::FailOver,
        Self::Memory,
        Self::AnonymousMemory,
    ];

    fn describe(self) -> (&'static str, Unit) {
        match self {
            Self::Start => ("start -> all online", Unit::Time),
            Self::ClientP50 => ("one write after another, client, p50", Unit::Time),
            Self::ClientP99 => ("one write after another, client, p99", Unit::Time),
            Self::ClientMany => ("64 in flight, client", Unit::Rate),
            Self::ClientVeryMany => ("1,024 in flight, client", Unit::Rate),
            Self::ClientReadP50 => ("linearizable read, client, p50", Unit::Time),
            Self::ClientReadMany => ("linearizable read, client, 64 readers", Unit::Rate),
            Self::ClientFailOver => ("kill -9 of the leader -> client writes", Unit::Time),
            Self::LeaderP50 => ("one write after another, leader, p50", Unit::Time),
            Self::LeaderP99 => ("one write after another, leader, p99", Unit::Time),
            Self::FollowerP50 => ("one write after another, follower, p50", Unit::Time),
            Self::FollowerP99 => ("one write after another, follower, p99", Unit::Time),
            Self::LeaderMany => ("64 in flight, leader", Unit::Rate),
            Self::FollowerMany => ("64 in flight, follower", Unit::Rate),
            Self::LeaderVeryMany => ("1,024 in flight, leader", Unit::Rate),
            Self::FollowerVeryMany => ("1,024 in flight, follower", Unit::Rate),
            Self::ReadP50 => ("linearizable read, follower, p50", Unit::Time),
            Self::ReadMany => ("linearizable read, follower, 64 readers", Unit::Rate),
            Self::FailOver => ("kill -9 of the leader -> follower writes", Unit::Time),
            Self::Memory => ("memory of the idle cluster, RSS", Unit::Size),
            Self::AnonymousMemory => ("memory of the idle cluster, anonymous", Unit::Size),
        }
    }
}

impl Unit {
    fn show(self, figure: f64) -> String {
        match self {
            Self::Time => format!("{:.1?}", Duration::from_secs_f64(figure)),
            Self::Rate if figure >= 1e4 => format!("{:.0} k/s", figure / 1e3),
            Self::Rate => format!("{:.2} k/s", figure / 1e3),
            Self::Size => format!("{:.0} MiB", figure / 1024.0 / 1024.0),
        }
    }
}

/// All figures of all rounds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    figures: BTreeMap<(System, Case), Vec<f64>>,
}

impl Table {
    pub(crate) fn note(&mut self, system: System, case: Case, figure: f64) {
        self.figures.entry((system, case)).or_default().push(figure);
    }

    /// Prints the medians and a footnote for each system.
    pub(crate) fn print(&self, systems: &[System]) {
        print!("\n{}", self.rows(systems));
        println!("\nratio: the figure before it, divided by mosaik's of the same run");
        println!("client: the callers are in a process that is no member");
        println!("leader, follower: the callers are inside that member, except for etcd's");
        for system in systems {
            println!("{}: {}", system.name(), system.note());
        }
    }

    fn rows(&self, systems: &[System]) -> String {
        let mut text = format!("{:<40}", "three members");
        for system in systems {
            text += &self.columns(*system, system.name(), "ratio");
        }
        for case in Case::ALL {
            let (name, unit) = case.describe();
            let _ = write!(text, "\n{name:<40}");
            let ours = self.median(System::Mosaik, case);
            for system in systems {
                let figure = self.median(*system, case);
                let ratio = figure.zip(ours).map(|(figure, ours)| figure / ours);
                let figure = figure.map_or("-".into(), |figure| unit.show(figure));
                let ratio = ratio.map_or("-".into(), |ratio| format!("{ratio:.2}"));
                text += &self.columns(*system, &figure, &ratio);
            }
        }
        text + "\n"
    }

    /// Formats a system's cells in one row. The baseline has no ratio column.
    fn columns(&self, system: System, figure: &str, ratio: &str) -> String {
        match system {
            System::Mosaik => format!(" {figure:>10}"),
            _ => format!(" {figure:>12} {ratio:>7}"),
        }
    }

    fn median(&self, system: System, case: Case) -> Option<f64> {
        median(self.figures.get(&(system, case))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_medians_and_ratio_to_mosaik() {
        let mut table = Table::default();
        for figure in [0.001, 0.9, 0.002] {
            table.note(System::Mosaik, Case::Start, figure);
        }
        table.note(System::Etcd, Case::Start, 0.005);
        let rows = table.rows(&[System::Mosaik, System::Etcd]);
        let words = |n| {
            rows.lines()
                .nth(n)
                .map(|row| row.split_whitespace().collect())
        };
        let start: Option<Vec<_>> = words(1);
        assert_eq!(
            start,
            Some(vec![
                "start", "->", "all", "online", "2.0ms", "5.0ms", "2.50"
            ])
        );
        let not_measured: Option<Vec<_>> = words(2);
        assert!(not_measured.is_some_and(|row| row.ends_with(&["-", "-", "-"])));
    }

    #[test]
    fn figures_are_short() {
        let shown = [
            (Unit::Time, 0.000_123_4, "123.4µs"),
            (Unit::Rate, 1234.0, "1.23 k/s"),
            (Unit::Rate, 123_456.0, "123 k/s"),
            (Unit::Size, 3.0 * 1024.0 * 1024.0, "3 MiB"),
        ];
        for (unit, figure, expected) in shown {
            assert_eq!(unit.show(figure), expected);
        }
    }
}
