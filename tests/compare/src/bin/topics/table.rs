//! Collects the figures, and prints their medians.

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

    pub(crate) fn print(&self, systems: &[&str]) {
        let print = |name: &str, cell: &dyn Fn(&str) -> String| {
            let cells: Vec<_> = systems
                .iter()
                .map(|it| format!("{:>24}", cell(it)))
                .collect();
            println!("| {name:<52} | {} |", cells.join(" | "));
        };
        print("median (range)", &|system| system.into());
        print("---", &|_| "---:".into());
        for (index, (line, ..)) in self.figures.iter().enumerate() {
            if self.figures[..index].iter().all(|it| it.0 != *line) {
                print(line, &|system| self.cell(line, system));
            }
        }
    }

    fn cell(&self, line: &str, system: &str) -> String {
        let own = self
            .figures
            .iter()
            .filter(|it| it.0 == line && it.1 == system);
        let mut all: Vec<_> = own.map(|it| it.2).collect();
        all.sort_by(f64::total_cmp);
        match (all.first(), all.last()) {
            (Some(least), Some(most)) => {
                format!("{:.2} ({least:.2}–{most:.2})", all[all.len() / 2])
            }
            _ => String::new(),
        }
    }
}
