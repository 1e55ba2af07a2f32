//! Measurement helpers: medians and timed concurrent loads.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use futures::future::try_join_all;

use crate::sampling;

/// The results of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The sum of the counts that the callers return.
    pub(crate) done: u64,
    pub(crate) took: Duration,
}

impl Load {
    /// Returns `done` per second.
    pub(crate) fn rate(self) -> f64 {
        self.done as f64 / self.took.as_secs_f64()
    }
}

/// Runs `callers` concurrent tasks and passes each the deadline, `span` from now.
pub(crate) async fn load<F>(
    callers: usize,
    span: Duration,
    caller: impl Fn(Instant) -> F,
) -> anyhow::Result<Load>
where
    F: Future<Output = anyhow::Result<u64>> + Send + 'static,
{
    let started = Instant::now();
    let callers = (0..callers).map(|_| tokio::spawn(caller(started + span)));
    let done = try_join_all(callers).await?;
    let took = started.elapsed();
    let done: u64 = done.into_iter().sum::<anyhow::Result<u64>>()?;
    Ok(Load { done, took })
}

/// Makes sequential calls on one task for `span`, and returns their latencies.
pub(crate) async fn sequential<F>(
    span: Duration,
    call: impl FnMut() -> F + Send + 'static,
) -> anyhow::Result<Vec<Duration>>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    tokio::spawn(sampling::calls(Instant::now() + span, call)).await?
}

/// Returns the median, or zero if `values` is empty.
pub(crate) fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Returns the median, or zero if `values` is empty.
pub(crate) fn median_duration(values: &mut [Duration]) -> Duration {
    values.sort();
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Nanoseconds since the first call in this process.
pub(crate) fn clock() -> u64 {
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}
