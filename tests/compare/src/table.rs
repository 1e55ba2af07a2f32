//! The table of results.

use std::{collections::BTreeMap, fmt::Write as _};

use crate::{case::Case, measure::median, peers::System};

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
    pub(crate) fn print(&self, systems: &[System], cases: &[Case]) {
        print!("\n{}", self.rows(systems, cases));
        println!("\nratio: the figure before it, divided by mosaik's of the same run");
        println!("client: the callers are in a process that is no member");
        println!("leader, follower: the callers are inside that member, except for etcd's");
        for system in systems {
            println!("{}: {}", system.name(), system.note());
        }
    }

    /// Returns a line for each median, with the system, the row, the figure and the unit between tabs.
    pub(crate) fn tsv(&self, systems: &[System], cases: &[Case]) -> String {
        let mut text = String::new();
        for system in systems {
            for case in cases {
                if let Some(figure) = self.median(*system, *case) {
                    let (_, unit) = case.describe();
                    text += &format!(
                        "{}\t{}\t{figure}\t{}\n",
                        system.name(),
                        case.name(),
                        unit.symbol()
                    );
                }
            }
        }
        text
    }

    fn rows(&self, systems: &[System], cases: &[Case]) -> String {
        let mut text = format!("{:<40}", "three members");
        for system in systems {
            text += &self.columns(*system, system.name(), "ratio");
        }
        for &case in cases {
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
    use crate::case::Unit;

    #[test]
    fn row_shows_medians_and_ratio_to_mosaik() {
        let mut table = Table::default();
        for figure in [0.001, 0.9, 0.002] {
            table.note(System::Mosaik, Case::Start, figure);
        }
        table.note(System::Etcd, Case::Start, 0.005);
        let rows = table.rows(&[System::Mosaik, System::Etcd], &Case::ALL);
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
    fn tsv_lists_selected_and_measured_rows() {
        let mut table = Table::default();
        table.note(System::Mosaik, Case::Start, 0.5);
        table.note(System::Mosaik, Case::ClientP50, 0.000_25);
        let tsv = table.tsv(&System::ALL, &[Case::ClientP50, Case::Memory]);
        assert_eq!(tsv, "mosaik\twrite-client-p50\t0.00025\ts\n");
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
