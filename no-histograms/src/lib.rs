//! Turns off the histograms of openraft, as a Cargo patch for the crate `base2histogram`.
//!
//! openraft creates histograms even without its feature `runtime-stats`, which is the only way to read them. The first
//! histogram of a process builds lookup tables for all sixteen precisions, which take 25 MiB. The types here hold nothing.
//!
//! They have only the items that openraft names without that feature. With the feature, openraft does not compile, so it
//! never shows empty statistics.
//!
//! Gain in `tests/compare`, row "memory of the idle cluster, anonymous": 13 MiB with the patch, 90 MiB without.

use std::{fmt, marker::PhantomData};

/// A histogram that discards its samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Allocates nothing.
    #[expect(clippy::new_without_default, reason = "openraft does not need it")]
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a sample.
    pub fn record(&mut self, _sample: u64) {}

    /// Discards several equal samples.
    pub fn record_n(&mut self, _sample: u64, _count: u64) {}

    /// Returns the summary of no samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The summary of no samples. Its percentiles are no numbers, so code that computes with them does not compile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// Always zero.
    pub samples: u64,
    /// The median.
    pub p50: Off,
    /// The 90th percentile.
    pub p90: Off,
    /// The 99th percentile.
    pub p99: Off,
    /// The 99.9th percentile.
    pub p99_9: Off,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Off.fmt(f)
    }
}

/// A figure that was not recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Off;

impl fmt::Display for Off {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(turned off by mosaik's patch of base2histogram)")
    }
}

/// A chart that cannot be printed.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Allocates nothing.
    pub fn new() -> Self {
        Self
    }

    /// Discards a series.
    pub fn add(self, _name: &str, _series: Histogram) -> Self {
        self
    }
}
