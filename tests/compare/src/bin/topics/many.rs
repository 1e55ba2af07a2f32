//! Measures what many topics on the same three members cost: idle queues beside idle groups, and the disk of small topics.

use std::{path::Path, process, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::{
    FutureExt as _, StreamExt as _,
    future::{select_all, try_join_all},
    stream,
};
use mosaik::{
    Network,
    topics::{TopicBuilder, operator::Operator},
};
use tokio::{
    process::Child,
    time::{sleep, timeout},
};

use crate::{
    load::{DATUM_BYTES, check, datum},
    plan::Plan,
    round::DEADLINE,
    systems::mosaik::{Counter, CounterClient, Datum, members, node},
    table::Table,
    usage,
};

/// The first argument of a member's process, which says what the member hosts.
pub(crate) const ROLES: [&str; 3] = [QUEUES, GROUPS, SMALL_TOPICS];
const QUEUES: &str = "--queues";
const GROUPS: &str = "--groups";
const SMALL_TOPICS: &str = "--small-topics";

/// The number of idle queues, and of idle groups.
const IDLE_COUNT: usize = 20;
/// The idle time is this multiple of a load's time. In a full run, it spans one step of a topic's age clock, which is a command.
const IDLE_TIME: u32 = 10;
/// The pause before a measurement, in which the members finish their work and the groups quiesce.
const SETTLE: Duration = Duration::from_secs(10);

const SMALL_COUNT: usize = 8;
const SMALL_RETAIN: Duration = Duration::from_secs(2);
const SMALL_RETAIN_BYTES: u64 = 4 << 20;
/// The bytes that pass through each small topic.
const PASSED_BYTES: u64 = 60_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a member until it is killed. Prints a line once all of its groups are online.
pub(crate) async fn serve(role: &str, dir: &Path, name: &str) -> anyhow::Result<()> {
    let network = node(dir, name).await?;
    let mut groups = Vec::new();
    let mut topics = Vec::new();
    match role {
        QUEUES => topics.extend((0..IDLE_COUNT).map(|index| topic(&network, index).join())),
        GROUPS => groups.extend((0..IDLE_COUNT).map(|index| {
            let builder = Counter::group_builder(&network);
            builder.named(name_of(index)).join()
        })),
        _ => topics.extend((0..SMALL_COUNT).map(|index| small_topic(&network, index).join())),
    }
    for group in &groups {
        group.when().online().await;
    }
    for topic in &topics {
        topic.when().online().await;
    }
    println!();
    std::future::pending().await
}

/// Measures the rows `idle` and `small`, if the plan has them.
pub(crate) async fn run_all(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    table.system = "mosaik";
    let idle_time = plan.time * IDLE_TIME;
    if plan.has("idle") {
        let queues = measure(QUEUES, idle_time).await?;
        let groups = measure(GROUPS, idle_time).await?;
        table.add("twenty idle queues, % of a core", queues * 100.0);
        table.add("twenty idle groups, % of a core", groups * 100.0);
        table.add("those queues, divided by those groups", queues / groups);
    }
    if plan.has("small") {
        let bytes = measure(SMALL_TOPICS, idle_time).await?;
        let retained = SMALL_COUNT as u64 * SMALL_RETAIN_BYTES;
        table.add(
            "eight expired topics: disk of a member, MiB",
            bytes / f64::from(1 << 20),
        );
        table.add(
            "that disk, divided by their `retain_bytes`",
            bytes / retained as f64,
        );
    }
    Ok(())
}

/// Three member processes, and a client in this process.
struct Nodes {
    dir: tempfile::TempDir,
    members: [Child; 3],
    client: Network,
}

impl Nodes {
    /// Returns the cores that the members and the client use together, once they have settled.
    async fn idle_cores(&self, time: Duration) -> anyhow::Result<f64> {
        sleep(SETTLE).await;
        let before = self.processor_time()?;
        sleep(time).await;
        Ok((self.processor_time()? - before) / time.as_secs_f64())
    }

    fn processor_time(&self) -> anyhow::Result<f64> {
        let mut seconds = usage::processor_time(process::id())?;
        for member in &self.members {
            seconds += usage::processor_time(member.id().context("a member has exited")?)?;
        }
        Ok(seconds)
    }
}

/// Starts members in this role, measures the role's figure, and stops them. Idle nodes are measured for `idle_time`.
async fn measure(role: &'static str, idle_time: Duration) -> anyhow::Result<f64> {
    let measured = async {
        let dir = tempfile::tempdir()?;
        let mut nodes = Nodes {
            members: members(role, dir.path()).await?,
            client: node(dir.path(), "client").await?,
            dir,
        };
        let figure = match role {
            QUEUES => idle_queues(&nodes, idle_time).await?,
            GROUPS => idle_groups(&nodes, idle_time).await?,
            _ => small_topics(&nodes).await?,
        };
        nodes.client.shutdown().await;
        for member in &mut nodes.members {
            ensure!(member.try_wait()?.is_none(), "a member has exited");
            member.kill().await?;
        }
        nodes.dir.close()?;
        anyhow::Ok(figure)
    };
    // Erasing the type keeps the nested futures within the recursion limit of the compiler.
    timeout(DEADLINE, measured.boxed())
        .await
        .context(role)?
        .context(role)
}

/// Each queue has run one job, and its worker waits for the next.
async fn idle_queues(nodes: &Nodes, time: Duration) -> anyhow::Result<f64> {
    let start = |index| async move {
        let producer = topic(&nodes.client, index).producer();
        producer.when().online().await;
        producer.send(Datum { bytes: datum(0) }).await?;
        let consumer = topic(&nodes.client, index).consumer_builder();
        let mut worker = consumer.share("workers").build();
        let job = worker.recv().await?;
        check(0, &job.bytes)?;
        job.ack();
        anyhow::Ok(worker)
    };
    let mut workers = try_join_all((0..IDLE_COUNT).map(start)).await?;
    let mut next_jobs = Vec::new();
    for worker in &mut workers {
        next_jobs.push(Box::pin(worker.recv()));
    }
    tokio::select! {
        cores = nodes.idle_cores(time) => cores,
        (job, ..) = select_all(next_jobs) => {
            job?.ack();
            bail!("an acknowledged job has run again")
        }
    }
}

/// Each group has applied one command, and its client stays connected.
async fn idle_groups(nodes: &Nodes, time: Duration) -> anyhow::Result<f64> {
    let start = |index| async move {
        let builder = Counter::group_builder(&nodes.client).named(name_of(index));
        let client = CounterClient::from(builder.connect());
        client.when().online().await;
        client.increment().await?;
        anyhow::Ok(client)
    };
    let _clients = try_join_all((0..IDLE_COUNT).map(start)).await?;
    nodes.idle_cores(time).await
}

/// Returns the size of the largest data directory after all messages have expired, in bytes.
async fn small_topics(nodes: &Nodes) -> anyhow::Result<f64> {
    let pass_through = |index| async move {
        let producer = small_topic(&nodes.client, index).producer();
        producer.when().online().await;
        let datums = stream::iter(0..PASSED_BYTES / DATUM_BYTES as u64).map(datum);
        producer
            .send_all(datums.map(|bytes| Datum { bytes }))
            .await?;
        let operator = Operator::new(nodes.client.groups());
        while operator.get(&name_of(index)).await?.datums > 0 {
            sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    try_join_all((0..SMALL_COUNT).map(pass_through)).await?;
    sleep(SETTLE).await;
    let mut largest = 0;
    for member in 0..nodes.members.len() {
        let data_dir = nodes.dir.path().join(member.to_string());
        largest = largest.max(usage::disk_bytes(&data_dir)?);
    }
    Ok(largest as f64)
}

fn topic(network: &Network, index: usize) -> TopicBuilder<Datum> {
    Datum::topic_builder(network).named(name_of(index))
}

fn small_topic(network: &Network, index: usize) -> TopicBuilder<Datum> {
    topic(network, index)
        .retain(SMALL_RETAIN)
        .retain_bytes(SMALL_RETAIN_BYTES)
}

fn name_of(index: usize) -> String {
    format!("number-{index}")
}
