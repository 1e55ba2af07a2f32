//! Histograms of durations.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// A histogram of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Latency {
    /// The number of durations in each bucket of [`BOUNDS`](Self::BOUNDS), followed by the number of longer durations.
    pub counts: [u64; BUCKETS],
    /// The sum of all durations, in microseconds.
    pub micros: u64,
}

const BUCKETS: usize = Latency::BOUNDS.len() + 1;

impl Latency {
    /// The inclusive upper bounds of the buckets, in microseconds.
    pub const BOUNDS: [u64; 12] = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 500_000, 2_500_000, 10_000_000,
    ];

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.counts
            .iter()
            .fold(0, |sum, count| sum.saturating_add(*count))
    }

    pub(super) fn record(&mut self, took: Duration) {
        let (bucket, micros) = place(took);
        self.counts[bucket] += 1;
        self.micros = self.micros.saturating_add(micros);
    }

    /// Adds the durations of another histogram.
    #[doc(hidden)]
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count = count.saturating_add(more);
        }
        self.micros = self.micros.saturating_add(other.micros);
    }
}

/// Collects a [`Latency`] from many threads.
#[derive(Debug, Default)]
pub struct Stopwatch {
    counts: [AtomicU64; BUCKETS],
    micros: AtomicU64,
}

impl Stopwatch {
    pub fn record(&self, took: Duration) {
        let (bucket, micros) = place(took);
        self.counts[bucket].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    pub(super) fn reset(&self) {
        for count in &self.counts {
            count.store(0, Relaxed);
        }
        self.micros.store(0, Relaxed);
    }

    pub fn read(&self) -> Latency {
        Latency {
            counts: self.counts.each_ref().map(|count| count.load(Relaxed)),
            micros: self.micros.load(Relaxed),
        }
    }
}

/// The bucket of a duration, and its microseconds.
fn place(took: Duration) -> (usize, u64) {
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    (
        Latency::BOUNDS.partition_point(|bound| *bound < micros),
        micros,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive() {
        let stopwatch = Stopwatch::default();
        for micros in [0, 100, 101, 10_000_001] {
            stopwatch.record(Duration::from_micros(micros));
        }
        let latency = stopwatch.read();
        assert_eq!(latency.counts, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(latency.micros, 10_000_202);
    }
}
