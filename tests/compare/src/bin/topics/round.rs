//! Measures the rows. Each round of each system has new servers.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use tokio::time::{sleep, sleep_until, timeout};

use crate::{
    load::{Cluster, DATUM_BYTES, Datums, Shared, datum},
    machine,
    plan::Plan,
    systems::{bare::Bare, jetstream::JetStream, mosaik::Mosaik, rabbitmq::RabbitMq},
    table::Table,
};

/// The time limit for one round of one system.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
/// The pause between two commands of the other group.
const PAUSE: Duration = Duration::from_millis(1);
/// The number of datums that a paced producer sends at once.
const BURST: u64 = 32;
/// The other group is measured for this multiple of a load's time, so that the topic takes snapshots and purges its log meanwhile.
const NEIGHBOUR_TIME: u32 = 4;
/// The pause between appends and reads, in which the servers finish the snapshots that the appends have begun.
const REST: Duration = Duration::from_secs(3);

const SEND: &str = "one send after another, p50, ms";
const REPLAY: &str = "replay from disk, thousands a second";

pub(crate) async fn run_all(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    let mut pace = None;
    for system in plan.systems.repeat(plan.rounds) {
        table.system = system;
        let dir = tempfile::tempdir()?;
        let round = Round {
            plan,
            table,
            dir: dir.path(),
            stored: 0,
        };
        timeout(DEADLINE, Box::pin(round.run(&mut pace)))
            .await
            .context(system)?
            .context(system)?;
        dir.close()?;
        // The next system must not wait for this one's writes.
        rustix::fs::sync();
    }
    if plan.has("sizes") {
        table.system = "mosaik";
        let dir = tempfile::tempdir()?;
        Box::pin(
            Round {
                plan,
                table,
                dir: dir.path(),
                stored: 0,
            }
            .sizes(),
        )
        .await?;
    }
    Ok(())
}

struct Round<'a> {
    plan: &'a Plan,
    table: &'a mut Table,
    dir: &'a Path,
    /// The number of acknowledged datums.
    stored: u64,
}

impl Round<'_> {
    /// `pace` is the rate of the appends beside the other group. The bare servers get the rate of mosaik's last round.
    async fn run(mut self, pace: &mut Option<f64>) -> anyhow::Result<()> {
        match self.table.system {
            system @ ("jetstream" | "jetstream-sync") => {
                let mut cluster = JetStream::start(self.dir, system == "jetstream-sync").await?;
                self.appends(&mut cluster).await?;
                self.sends(&mut cluster).await?;
                self.read("replay", REPLAY, cluster.replay(self.stored))
                    .await?;
                self.jobs(&mut cluster).await?;
                stop(&mut cluster).await
            }
            "bare" => {
                let mut cluster = Bare::start(self.dir).await?;
                let rate = self.appends(&mut cluster).await?;
                self.sends(&mut cluster).await?;
                self.neighbour(&cluster, pace.unwrap_or(rate / 2.0)).await?;
                stop(&mut cluster).await
            }
            "rabbitmq" => {
                let mut cluster = RabbitMq::start(self.dir).await?;
                self.appends(&mut cluster).await?;
                self.sends(&mut cluster).await?;
                self.jobs(&mut cluster).await?;
                stop(&mut cluster).await
            }
            "mosaik-delayed" => {
                let mut cluster = Mosaik::start(self.dir).await?;
                cluster.delay(100_000).await?;
                self.appends(&mut cluster).await?;
                self.jobs(&mut cluster).await?;
                self.further_queues(&cluster).await?;
                cluster.shutdown().await;
                stop(&mut cluster).await
            }
            _ => {
                let mut cluster = Mosaik::start(self.dir).await?;
                let rate = self.appends(&mut cluster).await?;
                self.sends_and_commands(&cluster).await?;
                self.neighbour(&cluster, *pace.insert(rate / 2.0)).await?;
                self.read("replay", REPLAY, cluster.replay(self.stored))
                    .await?;
                self.jobs(&mut cluster).await?;
                self.further_queues(&cluster).await?;
                cluster.shutdown().await;
                stop(&mut cluster).await
            }
        }
    }

    /// Appends until the topic has `end` datums, or `time` has passed. Returns the number of new datums.
    async fn fill(
        &mut self,
        cluster: &mut impl Cluster,
        end: u64,
        time: Option<Duration>,
    ) -> anyhow::Result<f64> {
        let first = self.stored;
        let mut datums = Datums {
            numbers: first..end,
            until: time.map(|it| Instant::now() + it),
        };
        cluster.append(&mut datums).await?;
        self.stored = datums.numbers.start;
        Ok((self.stored - first) as f64)
    }

    /// Returns the datums a second, after a warm-up.
    async fn appends(&mut self, cluster: &mut impl Cluster) -> anyhow::Result<f64> {
        self.fill(cluster, u64::MAX, Some(self.plan.time / 3))
            .await?;
        let (before, began) = (machine::written(cluster.servers())?, Instant::now());
        let count = self.fill(cluster, u64::MAX, Some(self.plan.time)).await?;
        let rate = count / began.elapsed().as_secs_f64();
        let written = machine::written(cluster.servers())? - before;
        self.table
            .add("appends, many in flight, thousands a second", rate / 1e3);
        // mosaik writes small batches once more, because they also pass through its write-ahead log.
        self.table.add(
            "disk bytes of a member for each byte",
            written / count / DATUM_BYTES as f64,
        );
        Ok(rate)
    }

    async fn sends(&mut self, cluster: &mut impl Cluster) -> anyhow::Result<()> {
        if self.plan.has("send") {
            let (mut times, began) = (Vec::new(), Instant::now());
            while began.elapsed() < self.plan.time / 3 {
                times.push(millis(self.fill(cluster, self.stored + 1, None)).await?);
            }
            self.table.add(SEND, percentile(&mut times, 50.0));
        }
        Ok(())
    }

    /// Sends and commands take turns in short runs, so both meet the same machine.
    async fn sends_and_commands(&mut self, cluster: &Mosaik) -> anyhow::Result<()> {
        if self.plan.has("send") {
            let (mut sends, mut commands, began) = (Vec::new(), Vec::new(), Instant::now());
            while began.elapsed() < self.plan.time {
                for _ in 0..50 {
                    sends.push(millis(cluster.send(datum(self.stored))).await?);
                    self.stored += 1;
                }
                for _ in 0..50 {
                    commands.push(millis(cluster.command()).await?);
                }
            }
            self.table.add(SEND, percentile(&mut sends, 50.0));
            self.table.add(
                "one durable command after another, p50, ms",
                percentile(&mut commands, 50.0),
            );
        }
        Ok(())
    }

    async fn neighbour(
        &mut self,
        cluster: &(impl Shared + 'static),
        rate: f64,
    ) -> anyhow::Result<()> {
        if !self.plan.has("neighbour") {
            return Ok(());
        }
        let (time, first) = (self.plan.time * NEIGHBOUR_TIME, self.stored);
        let commands = || async {
            let (mut times, began) = (Vec::new(), Instant::now());
            while began.elapsed() < time {
                times.push(millis(cluster.command()).await?);
                sleep(PAUSE).await;
            }
            anyhow::Ok(times)
        };
        let idle = commands().await?;
        let (count, began) = ((rate * time.as_secs_f64()) as u64, Instant::now());
        let paced = stream::iter(0..count).then(move |index| async move {
            let due = began + Duration::from_secs_f64(index as f64 / rate);
            if index % BURST == 0 && due > Instant::now() {
                sleep_until(due.into()).await;
            }
            datum(first + index)
        });
        let load = tokio::spawn(millis(cluster.send_all(paced)));
        for (state, mut times) in [("idle", idle), ("beside half the rate", commands().await?)] {
            // One command is in flight, so a long stall delays only one command, and only p99.9 shows it.
            for rank in [50.0, 99.0, 99.9] {
                self.table.add(
                    &format!("another group, {state}, p{rank}, ms"),
                    percentile(&mut times, rank),
                );
            }
        }
        self.table.add(
            "appends meanwhile, thousands a second",
            count as f64 / load.await??,
        );
        self.stored += count;
        Ok(())
    }

    async fn jobs(&mut self, cluster: &mut impl Cluster) -> anyhow::Result<()> {
        self.read(
            "jobs",
            "jobs, thousands a second",
            cluster.work(self.stored),
        )
        .await
    }

    /// One queue is done in a second, so a single digest of a large state decides its figure. Ten queues show the average.
    async fn further_queues(&mut self, cluster: &Mosaik) -> anyhow::Result<()> {
        const QUEUES: u64 = 10;
        if !self.plan.has("jobs") {
            return Ok(());
        }
        // The systems have appended different numbers of datums, and each queue takes a moment to start.
        let jobs = self.stored.min(150_000);
        let mut time = 0.0;
        for queue in 0..QUEUES {
            time += millis(cluster.work_as(&format!("queue {queue}"), jobs)).await?;
        }
        let line = "jobs of ten queues in turn, thousands a second";
        self.table.add(line, (QUEUES * jobs) as f64 / time);
        Ok(())
    }

    /// Times the reading of all datums, with no file in the page cache.
    async fn read(
        &mut self,
        row: &str,
        line: &str,
        all: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        if self.plan.has(row) {
            sleep(REST).await;
            machine::evict(self.dir)?;
            self.table
                .add(line, self.stored as f64 / millis(all).await?);
        }
        Ok(())
    }

    /// Each of the three members gives one figure for its memory, and one for its restart.
    async fn sizes(mut self) -> anyhow::Result<()> {
        let mut cluster = Mosaik::start(self.dir).await?;
        for size in self.plan.sizes {
            let (line, began) = (|name| format!("{size} MB stored: {name}"), Instant::now());
            let count = self
                .fill(&mut cluster, size * 1_000_000 / DATUM_BYTES as u64, None)
                .await?;
            self.table.add(
                &line("appends, thousands a second"),
                count / began.elapsed().as_secs_f64() / 1e3,
            );
            for index in 0..cluster.servers().len() {
                self.table.add(
                    &line("peak memory of a member, MiB"),
                    machine::peak_memory(&cluster.servers()[index])?,
                );
                let restart = timeout(DEADLINE, millis(cluster.restart(index))).await??;
                self.table
                    .add(&line("kill -9 until online, s"), restart / 1e3);
                self.table.add(
                    &line("peak memory of that start, MiB"),
                    machine::peak_memory(&cluster.servers()[index])?,
                );
            }
        }
        self.read(
            "sizes",
            "replay of all those, thousands a second",
            cluster.replay(self.stored),
        )
        .await?;
        cluster.shutdown().await;
        stop(&mut cluster).await
    }
}

async fn stop(cluster: &mut impl Cluster) -> anyhow::Result<()> {
    for server in cluster.servers() {
        server.kill().await?;
    }
    Ok(())
}

async fn millis<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<f64> {
    let began = Instant::now();
    work.await?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

fn percentile(times: &mut [f64], rank: f64) -> f64 {
    times.sort_by(f64::total_cmp);
    times[(times.len() as f64 * rank / 100.0) as usize]
}
