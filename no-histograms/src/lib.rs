//! Keeps manifests building that patch `base2histogram` with this crate, as released versions of mosaik advise.
//!
//! The patch has no benefit, so remove it from your manifest. This crate has the only item that openraft names without
//! its feature `runtime-stats`.

use std::fmt;

/// The summary of a histogram. openraft fills it with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "only openraft names the fields")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no samples")
    }
}
