//! Selects the rows to measure and the length of the run.

use std::time::Duration;

/// The parsed command line.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    quick: bool,
    wanted: Vec<String>,
}

impl Plan {
    /// Parses `--quick`, subject names, and substrings of row names.
    pub(crate) fn parse(args: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        let (flags, wanted): (Vec<_>, Vec<_>) =
            args.into_iter().partition(|arg| arg.starts_with("--"));
        if let Some(flag) = flags.iter().find(|flag| *flag != "--quick") {
            anyhow::bail!("no option {flag}; there is --quick");
        }
        Ok(Self {
            quick: !flags.is_empty(),
            wanted,
        })
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.quick
    }

    pub(crate) fn wants(&self, subject: &str, row: &str) -> bool {
        let wants = |wanted: &String| wanted == subject || row.contains(wanted.as_str());
        self.wanted.is_empty() || self.wanted.iter().any(wants)
    }

    /// The number of repetitions of a noisy measurement, always odd.
    pub(crate) fn rounds(&self) -> usize {
        if self.quick { 3 } else { 5 }
    }

    /// The number of repetitions of a measurement that takes seconds, always odd.
    pub(crate) fn few_rounds(&self) -> usize {
        if self.quick { 1 } else { 3 }
    }

    /// The duration of each load.
    pub(crate) fn span(&self) -> Duration {
        if self.quick {
            Duration::from_millis(300)
        } else {
            Duration::from_secs(1)
        }
    }

    /// The number of samples for the median of a sub-millisecond operation.
    pub(crate) fn samples(&self) -> usize {
        if self.quick { 1_000 } else { 5_000 }
    }
}
