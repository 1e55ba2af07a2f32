//! Collects the figures of all rounds and prints them as a Markdown table.

use std::collections::HashMap;

use crate::{
    row::{ROWS, Row},
    system::System,
};

/// The sorted figures of each row and system.
#[derive(Debug, Default)]
pub(crate) struct Table(HashMap<(&'static str, System), Vec<f64>>);

impl Table {
    pub(crate) fn add(&mut self, row: &Row, system: System, figure: f64) {
        let figures = self.0.entry((row.name, system)).or_default();
        figures.push(figure * row.scale);
        figures.sort_by(f64::total_cmp);
    }

    pub(crate) fn print(&self, systems: &[System], rounds: usize) {
        let line = |name: &str, cell: &dyn Fn(System) -> String| {
            let cells: Vec<_> = systems
                .iter()
                .map(|system| format!("{:>21}", cell(*system)))
                .collect();
            println!("| {name:<26} | {} |", cells.join(" | "));
        };
        println!();
        line("median (range)", &|system| system.name().into());
        line("---", &|_| "---:".into());
        line("transport", &|system| system.transport().into());
        line("with a slow receiver", &|system| system.overload().into());
        for row in ROWS {
            line(row.name, &|system| match self.0.get(&(row.name, system)) {
                Some(all) if all.len() == rounds => format!(
                    "{:.0} ({:.0}–{:.0})",
                    all[rounds / 2],
                    all[0],
                    all[rounds - 1]
                ),
                _ => "failed".into(),
            });
        }
    }
}
