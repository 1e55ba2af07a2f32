//! The rows of the table, and the calls that measure them.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bytes::Bytes;
use futures::{FutureExt as _, future::try_join_all};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::setup::System;

const SMALL: usize = 32;
/// A little less than 16 MiB, which leaves room for each system's framing.
pub(crate) const LARGE: usize = 16 * 1024 * 1024 - 1024;
const WARM_UP: Duration = Duration::from_millis(300);
const SPAN: Duration = Duration::from_secs(2);
/// The number of slow handlers that run at once.
pub(crate) const SLOW_HANDLERS: usize = 16;

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Load {
    Median,
    InFlight(usize),
    LargeAnswers,
    Tail,
    TailBesideLarge,
    Overload,
    Restarts,
}

impl Load {
    pub(crate) const ALL: [Self; 8] = [
        Self::Median,
        Self::InFlight(64),
        Self::InFlight(1024),
        Self::LargeAnswers,
        Self::Tail,
        Self::TailBesideLarge,
        Self::Overload,
        Self::Restarts,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Median => "one call, p50, µs",
            Self::InFlight(64) => "64 in flight, 32 B, thousands a second",
            Self::InFlight(_) => "1,024 in flight, 32 B, thousands a second",
            Self::LargeAnswers => "16 in flight, 64 KiB answers, MB/s",
            Self::Tail => "one call, p99, µs",
            Self::TailBesideLarge => "the same beside 16 MiB calls",
            Self::Overload => "answers in time at twice the capacity, % of it",
            Self::Restarts => "failed calls in a rolling restart of 3 servers",
        }
    }

    pub(crate) fn applies_to(self, system: System) -> bool {
        match self {
            Self::Median | Self::Tail => true,
            Self::Overload | Self::Restarts => {
                matches!(system, System::Mosaik | System::MosaikQuic)
            }
            _ => system != System::BareTls,
        }
    }
}

/// The client of one system.
pub(crate) trait Ask: Clone + Send + Sync + 'static {
    /// The server replies with [`answer`].
    fn ask(&self, request: Bytes) -> impl Future<Output = anyhow::Result<Bytes>> + Send;

    /// Calls a slow handler with a short deadline. Returns whether the answer came in time.
    fn ask_slow(&self) -> impl Future<Output = anyhow::Result<bool>> + Send {
        async { bail!("this system has no slow handler") }
    }
}

/// A request begins with the length of its answer and a number. The answer repeats both.
pub(crate) fn answer(request: &[u8]) -> Bytes {
    let len = request
        .first_chunk()
        .map_or(0, |it| u64::from_le_bytes(*it));
    let mut answer = request[..request.len().min(16)].to_vec();
    answer.resize(len as usize, 0);
    answer.into()
}

async fn call(client: &impl Ask, number: u64, answer_len: usize) -> anyhow::Result<()> {
    let request = request(number, SMALL, answer_len);
    let answer = client.ask(request.clone()).await?;
    ensure!(
        answer.len() == answer_len && answer[..16] == request[..16],
        "wrong answer"
    );
    Ok(())
}

fn request(number: u64, len: usize, answer_len: usize) -> Bytes {
    let mut request = [(answer_len as u64).to_le_bytes(), number.to_le_bytes()].concat();
    request.resize(len, 7);
    request.into()
}

pub(crate) async fn measure(
    client: &impl Ask,
    load: Load,
    stopped: impl Future<Output = ()>,
) -> anyhow::Result<f64> {
    match load {
        Load::Median => latency(client, 0.5).await,
        Load::Tail => latency(client, 0.99).await,
        Load::InFlight(callers) => Ok(rate(client, callers, SMALL).await? / 1e3),
        Load::LargeAnswers => Ok(rate(client, 16, 64 * 1024).await? * 65_536.0 / 1e6),
        Load::TailBesideLarge => tail_beside_large(client).await,
        Load::Overload => overload(client).await,
        Load::Restarts => failures(client, stopped).await,
    }
}

/// A quantile of the times of single calls, in microseconds.
async fn latency(client: &impl Ask, quantile: f64) -> anyhow::Result<f64> {
    let (start, mut times) = (Instant::now() + WARM_UP, Vec::new());
    while let Some(began) = Some(Instant::now()).filter(|now| *now < start + SPAN) {
        call(client, times.len() as u64, SMALL).await?;
        times.extend((began > start).then(|| began.elapsed()));
    }
    times.sort();
    Ok(times[(times.len() as f64 * quantile) as usize].as_secs_f64() * 1e6)
}

/// Calls a second, of tasks that each wait for their answer.
async fn rate(client: &impl Ask, callers: usize, answer_len: usize) -> anyhow::Result<f64> {
    let step =
        move |client, number| async move { call(&client, number, answer_len).await.map(|()| true) };
    repeat(client, callers, step).await
}

/// The steps a second that return `true`.
async fn repeat<C: Ask, F: Future<Output = anyhow::Result<bool>> + Send>(
    client: &C,
    callers: usize,
    step: impl Fn(C, u64) -> F + Copy + Send + 'static,
) -> anyhow::Result<f64> {
    let start = Instant::now() + WARM_UP;
    let caller = |number: usize| {
        let client = client.clone();
        tokio::spawn(async move {
            let mut count = 0;
            loop {
                let is_counted = step(client.clone(), (number as u64) << 32 | count).await?;
                match Instant::now() {
                    now if now > start + SPAN => return anyhow::Ok(count),
                    now => count += u64::from(is_counted && now > start),
                }
            }
        })
    };
    let counts = try_join_all((0..callers).map(caller)).await?;
    Ok(counts.into_iter().sum::<anyhow::Result<u64>>()? as f64 / SPAN.as_secs_f64())
}

/// The 99th percentile of small calls, while the same client sends one large request after another.
async fn tail_beside_large(client: &impl Ask) -> anyhow::Result<f64> {
    let (other, large, end) = (
        client.clone(),
        request(0, LARGE, SMALL),
        Instant::now() + WARM_UP + SPAN,
    );
    let sending = tokio::spawn(async move {
        let mut count = 0;
        while Instant::now() < end {
            ensure!(
                other.ask(large.clone()).await?[..16] == large[..16],
                "wrong answer"
            );
            count += 1;
        }
        Ok(count)
    });
    let tail = latency(client, 0.99).await?;
    eprintln!(
        "  {} large calls ran beside the small calls",
        sending.await??
    );
    Ok(tail)
}

/// Measures the capacity of the slow handlers, and then offers twice as many calls on a fixed schedule.
async fn overload<C: Ask>(client: &C) -> anyhow::Result<f64> {
    let capacity = repeat(client, 2 * SLOW_HANDLERS, |client: C, _| async move {
        client.ask_slow().await
    })
    .await?;
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    while began.elapsed() < 2 * SPAN {
        ticks.tick().await;
        while (calls.len() as f64) < 2.0 * capacity * began.elapsed().as_secs_f64() {
            let client = client.clone();
            calls.spawn(async move { client.ask_slow().await.map(u64::from) });
        }
    }
    let in_time = calls
        .join_all()
        .await
        .into_iter()
        .sum::<anyhow::Result<u64>>()?;
    Ok(100.0 * in_time as f64 / began.elapsed().as_secs_f64() / capacity)
}

/// The number of calls that fail until `stopped` completes, with 64 calls in flight.
async fn failures(client: &impl Ask, stopped: impl Future<Output = ()>) -> anyhow::Result<f64> {
    let stopped = stopped.shared();
    let caller = async |_| {
        let (mut number, mut failed) = (0, 0.0);
        while stopped.clone().now_or_never().is_none() {
            number += 1;
            if let Err(error) = call(client, number, SMALL).await {
                eprintln!("  {error}");
                failed += 1.0;
            }
        }
        failed
    };
    Ok(futures::future::join_all((0..64).map(caller))
        .await
        .into_iter()
        .sum())
}
