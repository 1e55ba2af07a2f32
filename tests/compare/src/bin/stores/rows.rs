//! The four workloads. Each checks its results, and returns its figures as text.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use tokio::{
    task::{JoinSet, yield_now},
    time::{sleep, timeout},
};

use crate::{
    cpu::CpuTime,
    systems::{Cluster, System},
};

const TIMED_WRITES: usize = 2_000;
const WATCHERS: usize = 1_000;
/// The number of changes that each of those watchers receives.
const CHANGES: u64 = 50;
const LEASES: usize = 1_000;
const CONTENDERS: usize = 100;
/// The duration of each lease, including those of the locks.
const LEASE: Duration = Duration::from_secs(10);
/// How long the leases are measured. This spans several renewals, and three durations of a lease.
const LEASES_TIME: Duration = Duration::from_secs(30);
const LOCKS_TIME: Duration = Duration::from_secs(10);
/// The time after which a row fails, because a change or a lock has been lost.
const PATIENCE: Duration = Duration::from_secs(120);

/// Measures the time from a write's acknowledgement to its arrival at a watcher on another client.
///
/// That time is negative if the watcher comes first.
pub(crate) async fn delay<S: System>(cluster: &Cluster<S>) -> anyhow::Result<String> {
    let mut watch = cluster.client(1).watch(0).await?;
    let mut micros = Vec::new();
    for value in 1..=TIMED_WRITES as u64 {
        let began = Instant::now();
        let acknowledged = async {
            cluster.client(0).put(0, value).await?;
            anyhow::Ok(began.elapsed())
        };
        let arrived = async {
            let values = timeout(PATIENCE, S::changes(&mut watch)).await??;
            ensure!(values == [value], "{values:?} came in place of {value}");
            anyhow::Ok(began.elapsed())
        };
        let (acknowledged, arrived) = tokio::try_join!(acknowledged, arrived)?;
        micros.push(arrived.as_micros() as i64 - acknowledged.as_micros() as i64);
    }
    micros.sort_unstable();
    let median = micros[TIMED_WRITES / 2];
    let tail = micros[TIMED_WRITES * 99 / 100];
    Ok(format!("p50 {median} µs, p99 {tail} µs"))
}

/// Counts the changes a second that reach the watchers of different keys. Each key has one write in flight.
pub(crate) async fn watchers<S: System>(cluster: &Cluster<S>) -> anyhow::Result<String> {
    // The watcher and the writer of a key use different clients.
    let opening = (0..WATCHERS).map(|key| cluster.client(key + 1).watch(key));
    let watches = try_join_all(opening).await?;

    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for (key, mut watch) in watches.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut values = Vec::new();
            while values.len() < CHANGES as usize {
                values.extend(S::changes(&mut watch).await?);
            }
            let is_complete = values.into_iter().eq(1..=CHANGES);
            ensure!(is_complete, "the watcher of {key} has missed a change");
            anyhow::Ok(())
        });
        let client = cluster.client(key).clone();
        tasks.spawn(async move {
            for value in 1..=CHANGES {
                client.put(key, value).await?;
            }
            anyhow::Ok(())
        });
    }
    finish(tasks).await?;
    let rate = (WATCHERS as u64 * CHANGES) as f64 / began.elapsed().as_secs_f64();
    Ok(format!("{rate:.0} changes/s"))
}

/// Measures the processor time of all members, while the clients only keep their leases alive. Each lease has one key.
pub(crate) async fn leases<S: System>(cluster: &Cluster<S>) -> anyhow::Result<String> {
    // Real services start at different times, so the registrations are spread over a lease's duration.
    let registering = (0..LEASES).map(async |key: usize| {
        sleep(LEASE.mul_f64(key as f64 / LEASES as f64)).await;
        cluster.client(key).register(key, LEASE).await
    });
    let _registrations = try_join_all(registering).await?;

    let processes = cluster.processes()?;
    let before = CpuTime::read(&processes)?;
    sleep(LEASES_TIME).await;
    let used = CpuTime::read(&processes)?.since(&before);

    let left = cluster.client(0).count().await?;
    ensure!(left == LEASES, "only {left} keys have survived");
    let percent = 100.0 * used.as_secs_f64() / LEASES_TIME.as_secs_f64();
    Ok(format!("{percent:.1} % of a core"))
}

/// Counts the acquisitions a second of one lock, which each contender releases at once.
pub(crate) async fn locks<S: System>(cluster: &Cluster<S>) -> anyhow::Result<String> {
    static IS_HELD: AtomicBool = AtomicBool::new(false);
    static ACQUIRED: AtomicU64 = AtomicU64::new(0);
    ACQUIRED.store(0, Relaxed);

    let end = Instant::now() + LOCKS_TIME;
    let mut tasks = JoinSet::new();
    for index in 0..CONTENDERS {
        let client = cluster.client(index).clone();
        tasks.spawn(async move {
            let mut contender = client.contender(LEASE).await?;
            while Instant::now() < end {
                let guard = S::acquire(&mut contender).await?;
                ensure!(!IS_HELD.swap(true, Relaxed), "the lock has two holders");
                if Instant::now() < end {
                    ACQUIRED.fetch_add(1, Relaxed);
                }
                yield_now().await;
                IS_HELD.store(false, Relaxed);
                S::release(&mut contender, guard).await?;
            }
            anyhow::Ok(())
        });
    }
    finish(tasks).await?;
    let rate = ACQUIRED.load(Relaxed) as f64 / LOCKS_TIME.as_secs_f64();
    Ok(format!("{rate:.0} acquisitions/s"))
}

/// Waits for all tasks, and returns the first error.
async fn finish(mut tasks: JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        anyhow::Ok(())
    };
    timeout(PATIENCE, all).await.context("a task is stuck")?
}
