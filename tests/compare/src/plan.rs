//! Selects the systems to measure and the length of the run.

use std::time::Duration;

use crate::peers::System;

/// The parsed command line.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    quick: bool,
    peers: Vec<String>,
}

impl Plan {
    /// Parses `--quick` and system names.
    pub(crate) fn parse(args: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        let (flags, peers): (Vec<_>, Vec<_>) =
            args.into_iter().partition(|arg| arg.starts_with("--"));
        if let Some(flag) = flags.iter().find(|flag| *flag != "--quick") {
            anyhow::bail!("no option {flag}; there is --quick");
        }
        let known = |name: &str| System::ALL.iter().any(|system| system.name() == name);
        if let Some(peer) = peers.iter().find(|peer| !known(peer)) {
            let names = System::ALL.map(System::name).join(", ");
            anyhow::bail!("no system {peer}; there are {names}");
        }
        Ok(Self {
            quick: !flags.is_empty(),
            peers,
        })
    }

    /// Whether a system is selected. The baseline, mosaik, is always selected.
    pub(crate) fn wants(&self, system: System) -> bool {
        let named = self.peers.iter().any(|peer| peer == system.name());
        system == System::Mosaik || self.peers.is_empty() || named
    }

    /// The number of repetitions, always odd.
    pub(crate) fn rounds(&self) -> usize {
        if self.quick { 1 } else { 3 }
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
    fn named_system_is_selected_with_mosaik() -> anyhow::Result<()> {
        let wanted = |args: &[&str]| -> anyhow::Result<Vec<&str>> {
            let plan = parse(args)?;
            let wanted = System::ALL.into_iter().filter(|system| plan.wants(*system));
            Ok(wanted.map(System::name).collect())
        };
        assert_eq!(wanted(&["etcd", "--quick"])?, ["mosaik", "etcd"]);
        assert_eq!(wanted(&[])?.len(), System::ALL.len());
        Ok(())
    }

    #[test]
    fn unknown_argument_is_rejected() {
        assert!(parse(&["consul"]).is_err());
        assert!(parse(&["--fast"]).is_err());
    }
}
