//! Measurement helpers: timed concurrent loads, quantiles and medians.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::sampling::calls;

/// The results of a load.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Number of completed calls.
    pub(crate) done: u64,
    /// Calls per second.
    pub(crate) rate: f64,
    /// Median latency.
    pub(crate) p50: Duration,
    /// 99th-percentile latency.
    pub(crate) p99: Duration,
    /// The latency of the slowest call.
    pub(crate) longest: Duration,
}

/// Runs `callers` tasks for `span`. Each task makes sequential calls, and passes its own number to them.
pub(crate) async fn load<F>(
    callers: usize,
    span: Duration,
    call: impl Fn(usize) -> F + Clone + Send + 'static,
) -> anyhow::Result<Load>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let started = Instant::now();
    let callers = (0..callers).map(|caller| {
        let call = call.clone();
        tokio::spawn(calls(started + span, move || call(caller)))
    });
    let times = try_join_all(callers).await?;
    let took = started.elapsed();
    let times: Vec<_> = times.into_iter().collect::<anyhow::Result<_>>()?;
    let mut times = times.concat();
    Ok(Load {
        done: u64::try_from(times.len())?,
        rate: times.len() as f64 / took.as_secs_f64(),
        p50: quantile(&mut times, 0.5),
        p99: quantile(&mut times, 0.99),
        longest: quantile(&mut times, 1.0),
    })
}

/// Returns the quantile `share` (0 to 1), or zero if `times` is empty.
pub(crate) fn quantile(times: &mut [Duration], share: f64) -> Duration {
    times.sort_unstable();
    let rank = (times.len() as f64 * share).ceil() as usize;
    let time = times.get(rank.saturating_sub(1));
    time.copied().unwrap_or_default()
}

pub(crate) fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_returns_nearest_rank() {
        let mut times: Vec<_> = (1..=100).rev().map(Duration::from_millis).collect();
        let expected = [(0.5, 50), (0.99, 99), (1.0, 100), (0.0, 1)];
        for (share, millis) in expected {
            assert_eq!(quantile(&mut times, share), Duration::from_millis(millis));
        }
        assert_eq!(quantile(&mut [], 0.5), Duration::ZERO);
    }

    #[tokio::test]
    async fn load_counts_calls_of_all_callers() -> anyhow::Result<()> {
        let call = |_: usize| async { Ok(()) };
        let load = load(3, Duration::ZERO, call).await?;
        assert_eq!(load.done, 3);
        Ok(())
    }

    #[tokio::test]
    async fn failed_call_fails_load() {
        let call = |_: usize| async { anyhow::bail!("refused") };
        assert!(load(2, Duration::ZERO, call).await.is_err());
    }
}
