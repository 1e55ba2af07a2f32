//! Compares local reads with std maps behind a lock. Both sides clone the value.

use std::{
    hint::black_box,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::MissedTickBehavior;

use super::{
    kind::{Hashed, KEY, Kind, Sorted, belongs, entries, value},
    stores::{Keys, Stores},
};
use crate::{
    measure::median,
    nodes::Nodes,
    plan::Plan,
    table::{Figure, Row, Target},
};

const ENTRIES: u64 = 100_000;
/// Target rate of one thread, as a fraction of the std map's rate.
const OF_STD: f64 = 0.5;
/// Number of reads between clock checks.
const STRIDE: u64 = 1000;
/// Number of threads that read concurrently with a writer.
const READERS: usize = 2;
/// Interval between the concurrent writes.
const TICK: Duration = Duration::from_millis(1);

pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let nodes = Nodes::start(None).await?;
    measure::<Hashed>(plan, &nodes).await?;
    measure::<Sorted>(plan, &nodes).await?;
    nodes.stop().await;
    Ok(())
}

async fn measure<K: Kind>(plan: &Plan, nodes: &Nodes) -> anyhow::Result<()> {
    let bench = Bench::<K> {
        plan,
        stores: Stores::start(nodes).await?,
        std: Arc::default(),
    };
    bench.stores.fill(ENTRIES).await?;
    bench.std.write(entries(0..ENTRIES));
    bench.get().await?;
    bench.iter().await?;
    bench.get_while_written().await
}

struct Bench<'a, K: Kind> {
    plan: &'a Plan,
    stores: Stores<K>,
    std: Arc<Locked<K>>,
}

impl<K: Kind> Bench<'_, K> {
    async fn get(&self) -> anyhow::Result<()> {
        let (mut reference, mut ours) = (vec![], vec![]);
        for _ in 0..self.plan.rounds() {
            reference.push(self.std_gets(1).await?);
            ours.push(self.gets(1).await?);
        }
        let reference = median(&mut reference);
        let target = Target::AtLeast(Figure::Rate(reference * OF_STD));
        self.print("get, one thread", reference, &mut ours, Some(target));
        self.stores.check().await
    }

    async fn iter(&self) -> anyhow::Result<()> {
        let (mut reference, mut ours) = (vec![], vec![]);
        for _ in 0..self.plan.rounds() {
            let std = self.std.clone();
            let iterate = move |_: &mut Xorshift| {
                let mut sum = Sum::default();
                K::std_each(&std.read(), |key, value| sum.add(key, value));
                sum.check()
            };
            reference.push(repeat(1, self.plan.span(), iterate).await?);
            let writer = self.stores.follower()?;
            let iterate = move |_: &mut Xorshift| {
                let mut sum = Sum::default();
                K::each(&writer, |key, value| sum.add(key, value));
                sum.check()
            };
            ours.push(repeat(1, self.plan.span(), iterate).await?);
        }
        let reference = median(&mut reference);
        self.print("entries by iter, one thread", reference, &mut ours, None);
        self.stores.check().await
    }

    async fn get_while_written(&self) -> anyhow::Result<()> {
        let (mut reference, mut ours) = (vec![], vec![]);
        let (span, keys) = (self.plan.span(), Keys::default());
        keys.take(ENTRIES, ENTRIES);
        for _ in 0..self.plan.rounds() {
            let writing = every_tick(span, || {
                let key = keys.take(1, u64::MAX);
                self.std.write(entries(key));
                std::future::ready(Ok(()))
            });
            let (rate, ()) = tokio::try_join!(self.std_gets(READERS), writing)?;
            reference.push(rate);
            let writer = self.stores.leader()?;
            let writing = every_tick(span, || {
                let (writer, key) = (writer.clone(), self.stores.keys().take(1, u64::MAX));
                async move {
                    let key = key.context("no key is left")?;
                    let old = K::insert(&writer, key, value(key)).await?;
                    ensure!(old.is_none(), "{key} was there before");
                    Ok(())
                }
            });
            let (rate, ()) = tokio::try_join!(self.gets(READERS), writing)?;
            ours.push(rate);
        }
        let reference = median(&mut reference);
        let case = "get, 2 threads, an insert a ms";
        self.print(case, reference, &mut ours, None);
        self.stores.check().await
    }

    /// Returns the gets per second on a follower.
    async fn gets(&self, threads: usize) -> anyhow::Result<f64> {
        let writer = self.stores.follower()?;
        let get = move |key| K::get(&writer, key);
        repeat(threads, self.plan.span(), strides(get)).await
    }

    /// Returns the gets per second on the std map.
    async fn std_gets(&self, threads: usize) -> anyhow::Result<f64> {
        let std = self.std.clone();
        let get = move |key| K::std_get(&std.read(), key);
        repeat(threads, self.plan.span(), strides(get)).await
    }

    fn print(&self, case: &str, reference: f64, ours: &mut [f64], target: Option<Target>) {
        Row {
            case: &format!("{}: {case}", K::NAME),
            reference: Some((K::STD, Figure::Rate(reference))),
            ours: Figure::Rate(median(ours)),
            target,
        }
        .print();
    }
}

/// The corresponding std map, behind a lock.
struct Locked<K: Kind>(RwLock<K::Std>);

impl<K: Kind> Locked<K> {
    fn read(&self) -> RwLockReadGuard<'_, K::Std> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, entries: Vec<(u64, Bytes)>) {
        let mut map = self.0.write().unwrap_or_else(PoisonError::into_inner);
        map.extend(entries);
    }
}

impl<K: Kind> Default for Locked<K> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

/// Writes once per tick for `span`. A late tick delays all later ticks.
async fn every_tick<F: Future<Output = anyhow::Result<()>>>(
    span: Duration,
    write: impl Fn() -> F,
) -> anyhow::Result<()> {
    let until = Instant::now() + span;
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while Instant::now() < until {
        tick.tick().await;
        write().await?;
    }
    Ok(())
}

/// Repeats `step` on each thread for `span`, and returns the total operations per second.
async fn repeat(
    threads: usize,
    span: Duration,
    step: impl Fn(&mut Xorshift) -> anyhow::Result<u64> + Clone + Send + 'static,
) -> anyhow::Result<f64> {
    let started = Instant::now();
    let repeating = (0..threads).map(|thread| {
        let step = step.clone();
        tokio::task::spawn_blocking(move || {
            let mut rng = Xorshift::new(thread);
            let mut done = 0;
            while started.elapsed() < span {
                done += step(&mut rng)?;
            }
            anyhow::Ok(done as f64 / started.elapsed().as_secs_f64())
        })
    });
    let rates = try_join_all(repeating).await?;
    rates.into_iter().sum()
}

/// Returns a step that gets `STRIDE` random keys.
fn strides(
    get: impl Fn(u64) -> Option<Bytes> + Clone,
) -> impl Fn(&mut Xorshift) -> anyhow::Result<u64> + Clone {
    move |rng| {
        for _ in 0..STRIDE {
            let key = rng.below(ENTRIES);
            let value = black_box(&get)(key);
            ensure!(
                value.is_some_and(|value| belongs(&value, key)),
                "another value than that of {key}"
            );
        }
        Ok(STRIDE)
    }
}

/// Checksums over the visited entries.
#[derive(Debug, Default)]
struct Sum {
    count: u64,
    keys: u64,
    bytes: u64,
}

impl Sum {
    fn add(&mut self, key: u64, value: &Bytes) {
        self.count += 1;
        self.keys += key;
        self.bytes += u64::from(value[KEY]);
    }

    /// Checks that all entries were visited, and returns their number.
    fn check(&self) -> anyhow::Result<u64> {
        let keys = ENTRIES * (ENTRIES - 1) / 2;
        ensure!(
            self.count == ENTRIES && self.keys == keys && self.bytes == 7 * ENTRIES,
            "not all entries, but {self:?}"
        );
        Ok(self.count)
    }
}

/// A deterministic random number generator. See G. Marsaglia, *Xorshift RNGs* (2003).
struct Xorshift(u64);

impl Xorshift {
    fn new(seed: usize) -> Self {
        Self(0x9e37_79b9_7f4a_7c15 ^ seed as u64)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}
