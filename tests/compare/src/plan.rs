//! Selects the systems and the rows to measure, and the length of the run.

use std::time::Duration;

use anyhow::bail;

use crate::{case::Case, peers::System};

/// The parsed command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    quick: bool,
    once: bool,
    tsv: bool,
    /// If this is empty, all systems are selected.
    systems: Vec<System>,
    /// If this is empty, all rows are selected.
    cases: Vec<Case>,
}

impl Plan {
    /// Parses options, and the names of systems and rows.
    pub(crate) fn parse(args: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        for arg in args {
            match arg.as_str() {
                "--quick" => plan.quick = true,
                "--once" => plan.once = true,
                "--tsv" => plan.tsv = true,
                name => plan.select(name)?,
            }
        }
        Ok(plan)
    }

    fn select(&mut self, name: &str) -> anyhow::Result<()> {
        if let Some(system) = System::ALL.into_iter().find(|system| system.name() == name) {
            self.systems.push(system);
            return Ok(());
        }
        let mut cases = Case::ALL.to_vec();
        cases.retain(|case| case.is_selected_by(name));
        if cases.is_empty() {
            bail!(
                "unknown argument {name}\noptions: --once, --quick, --tsv\nsystems: {}\nrows: {}",
                System::ALL.map(System::name).join(", "),
                Case::ALL.map(Case::name).join(", "),
            );
        }
        self.cases.extend(cases);
        Ok(())
    }

    /// Whether a system is selected.
    pub(crate) fn wants(&self, system: System) -> bool {
        self.systems.is_empty() || self.systems.contains(&system)
    }

    /// Whether at least one of these rows is selected.
    pub(crate) fn has_any(&self, cases: &[Case]) -> bool {
        self.cases.is_empty() || cases.iter().any(|case| self.cases.contains(case))
    }

    /// The selected rows, in the order of the table.
    pub(crate) fn cases(&self) -> Vec<Case> {
        let mut cases = Case::ALL.to_vec();
        cases.retain(|case| self.has_any(&[*case]));
        cases
    }

    pub(crate) fn prints_tsv(&self) -> bool {
        self.tsv
    }

    /// The number of repetitions, always odd.
    pub(crate) fn rounds(&self) -> usize {
        if self.quick || self.once { 1 } else { 3 }
    }

    /// The number of kills in one round, for each row that repeats them.
    pub(crate) fn kills(&self) -> usize {
        if self.quick { 3 } else { 5 }
    }

    /// The duration of each load.
    pub(crate) fn span(&self) -> Duration {
        Duration::from_millis(if self.quick { 300 } else { 1000 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> anyhow::Result<Plan> {
        Plan::parse(args.iter().map(|arg| (*arg).to_owned()))
    }

    #[test]
    fn only_named_systems_are_selected() -> anyhow::Result<()> {
        let wanted = |args: &[&str]| -> anyhow::Result<Vec<&str>> {
            let plan = parse(args)?;
            let wanted = System::ALL.into_iter().filter(|system| plan.wants(*system));
            Ok(wanted.map(System::name).collect())
        };
        assert_eq!(wanted(&["etcd", "--quick"])?, ["etcd"]);
        assert_eq!(wanted(&[])?.len(), System::ALL.len());
        Ok(())
    }

    #[test]
    fn rows_are_selected_by_whole_words() -> anyhow::Result<()> {
        let plan = parse(&["keyed-1", "read-client-p50"])?;
        let expected = [Case::ClientReadP50, Case::OneKeyCost, Case::OneKeyRate];
        assert_eq!(plan.cases(), expected);
        assert_eq!(parse(&["etcd"])?.cases(), Case::ALL);
        assert!(parse(&["key"]).is_err());
        Ok(())
    }

    #[test]
    fn unknown_argument_is_rejected() {
        assert!(parse(&["consul"]).is_err());
        assert!(parse(&["--fast"]).is_err());
    }
}
