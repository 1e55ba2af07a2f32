//! Collects the figures, and prints one column for each round.

use crate::plan::{Setup, Subject};

#[derive(Default)]
pub(crate) struct Table {
    figures: Vec<Figure>,
}

struct Figure {
    setup: Setup,
    line: String,
    value: f64,
    reference: Reference,
}

/// The figure that a cell shows a ratio to.
#[derive(Clone, Copy)]
pub(crate) enum Reference {
    None,
    /// A figure in the same unit.
    Fixed(f64),
    /// The same line of the same system at a tenth of the size, if that round has run.
    Tenth,
    /// The same line of etcd at the same size, if that round has run.
    Etcd,
}

impl Table {
    pub(crate) fn add(&mut self, setup: Setup, line: String, value: f64, reference: Reference) {
        eprintln!("{setup}: {line}: {value:.2}");
        self.figures.push(Figure {
            setup,
            line,
            value,
            reference,
        });
    }

    pub(crate) fn print(&self, rounds: &[Setup]) {
        let print = |name: &str, cell: &dyn Fn(Setup) -> String| {
            let cells: Vec<_> = rounds
                .iter()
                .map(|setup| format!("{:>16}", cell(*setup)))
                .collect();
            println!("| {name:<44} | {} |", cells.join(" | "));
        };
        print("", &|setup| setup.to_string());
        print("---", &|_| "---:".into());
        let mut printed = Vec::new();
        for Figure { line, .. } in &self.figures {
            if !printed.contains(&line) {
                printed.push(line);
                print(line, &|setup| self.cell(setup, line).unwrap_or_default());
            }
        }
        println!(
            "Ratios: memory to the state in memory, disk to the rows, processor time to a tenth of the size, \
             the longest write and the time of `compact` to etcd's."
        );
    }

    fn cell(&self, setup: Setup, line: &str) -> Option<String> {
        let figure = self.find(setup, line)?;
        let reference = match figure.reference {
            Reference::Fixed(value) => Some(value),
            Reference::Tenth if setup.megabytes.is_multiple_of(10) => {
                let megabytes = setup.megabytes / 10;
                let smaller = self.find(Setup { megabytes, ..setup }, line);
                smaller.map(|smaller| smaller.value)
            }
            Reference::Etcd if setup.subject != Subject::Etcd => {
                let subject = Subject::Etcd;
                let etcd = self.find(Setup { subject, ..setup }, line);
                etcd.map(|etcd| etcd.value)
            }
            Reference::Tenth | Reference::Etcd | Reference::None => None,
        };
        let value = figure.value;
        let decimals = if value < 100.0 { 2 } else { 0 };
        Some(match reference {
            Some(reference) => format!("{value:.decimals$} ({:.2} ×)", value / reference),
            None => format!("{value:.decimals$}"),
        })
    }

    fn find(&self, setup: Setup, line: &str) -> Option<&Figure> {
        let mut figures = self.figures.iter();
        figures.find(|figure| figure.setup == setup && figure.line == line)
    }
}
