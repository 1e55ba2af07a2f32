//! Counts the calls of one method by their outcome.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    latency::{Latency, Stopwatch},
    node::Calls,
};

/// How a call has ended. An error that the application's own code returns is an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Ok,
    Busy,
    TimedOut,
    /// No server or leader could be reached, or it went away.
    Unavailable,
    Panicked,
    /// The caller dropped the call.
    Cancelled,
    /// Any other error, such as a value that cannot be decoded.
    Failed,
}

impl Verdict {
    /// The keys of [`Calls::outcomes`], in the order of the variants.
    const NAMES: [&str; 7] = [
        "ok",
        "busy",
        "timed_out",
        "unavailable",
        "panicked",
        "cancelled",
        "failed",
    ];

    pub fn is_error(self) -> bool {
        !matches!(self, Self::Ok | Self::Cancelled)
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// Collects [`Calls`] from many threads, with three relaxed additions for each call.
#[derive(Debug, Default)]
pub struct Tally {
    counts: [AtomicU64; Verdict::NAMES.len()],
    latency: Stopwatch,
}

impl Tally {
    pub fn record(&self, verdict: Verdict, took: Duration) {
        self.counts[verdict as usize].fetch_add(1, Relaxed);
        self.latency.record(took);
    }

    pub fn reset(&self) {
        for count in &self.counts {
            count.store(0, Relaxed);
        }
        self.latency.reset();
    }

    /// Times a call that its caller may drop.
    pub fn begin(&self, began: Instant) -> Timing<'_> {
        Timing {
            tally: Some(self),
            began,
        }
    }

    pub fn read(&self, method: &str) -> Calls {
        let counts = self.counts.iter().map(|count| count.load(Relaxed));
        Calls {
            method: method.into(),
            outcomes: (Verdict::NAMES.map(String::from).into_iter().zip(counts)).collect(),
            latency: self.latency.read(),
            non_exhaustive: (),
        }
    }
}

/// Collects [`Calls`] under a lock.
#[derive(Debug, Default)]
pub struct Counts {
    counts: [u64; Verdict::NAMES.len()],
    latency: Latency,
}

impl Counts {
    pub fn record(&mut self, verdict: Verdict, took: Duration) {
        self.counts[verdict as usize] += 1;
        self.latency.record(took);
    }

    /// Changes the outcome of one call that was counted as `from`.
    pub fn correct(&mut self, from: Verdict, to: Verdict) {
        self.counts[from as usize] -= 1;
        self.counts[to as usize] += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.latency.add(&other.latency);
    }

    pub fn of(&self, verdict: Verdict) -> u64 {
        self.counts[verdict as usize]
    }

    /// Leaves out the outcomes that no call had.
    pub fn read(&self, method: &str) -> Calls {
        let counts = Verdict::NAMES
            .into_iter()
            .zip(self.counts)
            .filter(|(_, count)| *count > 0);
        Calls {
            method: method.into(),
            outcomes: counts.map(|(name, count)| (name.into(), count)).collect(),
            latency: self.latency.clone(),
            non_exhaustive: (),
        }
    }
}

/// A call in flight. The call counts as cancelled if this value is dropped before [`end`](Self::end).
#[derive(Debug)]
pub struct Timing<'a> {
    tally: Option<&'a Tally>,
    began: Instant,
}

impl Timing<'_> {
    /// Counts the call, and returns its duration.
    pub fn end(&mut self, verdict: Verdict) -> Duration {
        let took = self.began.elapsed();
        if let Some(tally) = self.tally.take() {
            tally.record(verdict, took);
        }
        took
    }
}

impl Drop for Timing<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.tally.is_some() {
            self.end(Verdict::Cancelled);
        }
    }
}
