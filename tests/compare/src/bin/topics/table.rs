//! Collects the figures, and prints their medians and ratios.

use std::fmt::Display;

#[derive(Default)]
pub(crate) struct Table {
    /// The system that is being measured.
    pub(crate) system: &'static str,
    figures: Vec<(String, &'static str, f64)>,
}

impl Table {
    pub(crate) fn add(&mut self, line: &str, figure: f64) {
        eprintln!("{}: {line}: {figure:.2}", self.system);
        self.figures.push((line.into(), self.system, figure));
    }

    /// Prints the figures, and then mosaik's ratio to each other system.
    pub(crate) fn print(&self, systems: &[&str]) {
        self.print_cells("median (range)", systems, |line, system| {
            let figures = self.sorted(line, system);
            let median = self.median(line, system)?;
            let least = figures.first()?;
            let most = figures.last()?;
            Some(format!("{median:.2} ({least:.2}–{most:.2})"))
        });
        let mut others = systems.to_vec();
        others.retain(|system| *system != "mosaik");
        self.print_cells(
            "mosaik's median, divided by that of",
            &others,
            |line, system| {
                let ratio = self.median(line, "mosaik")? / self.median(line, system)?;
                Some(format!("{ratio:.2}"))
            },
        );
    }

    /// Prints a Markdown table of the lines that have a cell, or nothing if no line has one.
    fn print_cells(
        &self,
        title: &str,
        systems: &[&str],
        cell: impl Fn(&str, &str) -> Option<String>,
    ) {
        let mut rows: Vec<(&str, Vec<String>)> = Vec::new();
        for (line, ..) in &self.figures {
            let cells = systems
                .iter()
                .map(|system| cell(line, system).unwrap_or_default());
            let cells: Vec<_> = cells.collect();
            let is_new = rows.iter().all(|(name, _)| *name != line.as_str());
            if is_new && cells.iter().any(|cell| !cell.is_empty()) {
                rows.push((line.as_str(), cells));
            }
        }
        if rows.is_empty() {
            return;
        }
        println!();
        print_row(title, systems);
        print_row("---", &vec!["---:"; systems.len()]);
        for (name, cells) in rows {
            print_row(name, &cells);
        }
    }

    fn median(&self, line: &str, system: &str) -> Option<f64> {
        let figures = self.sorted(line, system);
        figures.get(figures.len() / 2).copied()
    }

    fn sorted(&self, line: &str, system: &str) -> Vec<f64> {
        let own = self
            .figures
            .iter()
            .filter(|(name, measured, _)| name == line && *measured == system);
        let mut figures: Vec<_> = own.map(|(.., figure)| *figure).collect();
        figures.sort_by(f64::total_cmp);
        figures
    }
}

fn print_row(name: &str, cells: &[impl Display]) {
    let cells: Vec<_> = cells.iter().map(|cell| format!("{cell:>24}")).collect();
    println!("| {name:<52} | {} |", cells.join(" | "));
}
