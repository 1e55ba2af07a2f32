//! Many groups with one command per second each. Their heartbeats must not starve the commands.

use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use mosaik::{Group, groups::Durability};
use mosaik_tests::machines::Counter;
use tokio::time::{Instant, interval_at};

use crate::{
    measure::median_duration,
    nodes::Nodes,
    plan::Plan,
    process,
    table::{Figure, Row},
};

/// Time between two commands of a group.
const PERIOD: Duration = Duration::from_secs(1);

/// Compares 100 groups with 20 groups.
pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let commands = if plan.is_quick() { 2 } else { 10 };
    let (few, many) = (measure(20, commands).await?, measure(100, commands).await?);
    let cases = ["100 groups, a command a second each", "  a command, p50"];
    for (case, (reference, ours)) in cases.into_iter().zip(few.into_iter().zip(many)) {
        Row {
            case,
            reference: Some(("20 groups", reference)),
            ours,
            target: None,
        }
        .print();
    }
    Ok(())
}

/// The processor time of all three nodes, and the median time of a command.
async fn measure(count: u32, commands: u64) -> anyhow::Result<[Figure; 2]> {
    let nodes = Nodes::start(None).await?;
    let names: Vec<_> = (0..count).map(|n| format!("active {n}")).collect();
    let joined = names
        .iter()
        .map(|name| nodes.join::<Counter>(name, Durability::Volatile));
    let groups = try_join_all(joined).await?;
    let (began, cpu) = (Instant::now(), process::cpu()?);
    let writers = (0..)
        .zip(&groups)
        .map(|(n, members)| write(&members[0], began + PERIOD * n / count, commands));
    let mut times = try_join_all(writers).await?.concat();
    let cores = (process::cpu()? - cpu).div_duration_f64(began.elapsed());
    nodes.stop().await;
    Ok([
        Figure::Cores(cores),
        Figure::Time(median_duration(&mut times)),
    ])
}

async fn write(
    group: &Group<Counter>,
    first: Instant,
    commands: u64,
) -> anyhow::Result<Vec<Duration>> {
    let (mut ticks, mut times) = (interval_at(first, PERIOD), Vec::new());
    for expected in 1..=commands {
        ticks.tick().await;
        let began = Instant::now();
        let counted = group.execute(1).await?;
        times.push(began.elapsed());
        ensure!(counted == expected, "command {expected} counted {counted}");
    }
    Ok(times)
}
