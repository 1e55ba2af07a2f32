//! The leader leaves gracefully while a follower sends commands.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use mosaik::{Group, groups::Durability};
use mosaik_tests::machines::Counter;
use tokio::sync::watch;

use crate::{
    counters::Counters,
    measure::median_duration,
    nodes::Nodes,
    plan::Plan,
    raw,
    table::{Figure, Row, Target},
};

/// Target for the longest time without an acknowledgement.
const TARGET: Duration = Duration::from_millis(50);
/// Commands that are acknowledged before the leader leaves, and after it has left.
const AROUND: u64 = 500;

pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let (mut gaps, mut failed) = (vec![], 0);
    let rtt = raw::ping(plan.samples() / 5).await?;
    for _ in 0..plan.rounds() {
        let stats = leave().await?;
        gaps.push(stats.gap);
        failed += stats.failed;
    }
    Row {
        case: "graceful leave of the leader, longest gap",
        reference: Some(("RTT", Figure::Time(rtt))),
        ours: Figure::Time(median_duration(&mut gaps)),
        target: Some(Target::AtMost(Figure::Time(TARGET))),
    }
    .print();
    Row {
        case: "graceful leave, failed commands",
        reference: None,
        ours: Figure::Count(failed),
        target: Some(Target::AtMost(Figure::Count(0))),
    }
    .print();
    Ok(())
}

#[derive(Clone, Copy, Debug, Default)]
struct ClientStats {
    acknowledged: u64,
    failed: u64,
    /// Longest time between two acknowledgements.
    gap: Duration,
}

/// Shuts the leader down while a client increments the counter through a follower.
async fn leave() -> anyhow::Result<ClientStats> {
    let nodes = Nodes::start(None).await?;
    let counters = Counters::start(&nodes, Durability::Volatile).await?;
    let leader = counters.groups().iter().position(Group::is_leader);
    let leader = leader.context("nobody leads")?;
    let follower = counters.follower()?;
    let (stats_tx, stats) = watch::channel(ClientStats::default());
    let (stop, stopped) = watch::channel(false);
    let client = tokio::spawn(count(follower.clone(), stats_tx, stopped));
    let reached = async |count| {
        stats
            .clone()
            .wait_for(|stats| stats.acknowledged >= count)
            .await
            .map(|stats| *stats)
    };
    reached(AROUND).await?;
    nodes.networks()[leader].shutdown().await;
    let left = stats.borrow().acknowledged;
    reached(left + AROUND).await?;
    stop.send_replace(true);
    let stats = client.await??;
    for (n, group) in counters.groups().iter().enumerate() {
        if n != leader {
            let counted = group.query(()).await?;
            let possible = stats.acknowledged..=stats.acknowledged + stats.failed;
            ensure!(
                possible.contains(&counted),
                "counted {counted} of {stats:?}"
            );
        }
    }
    nodes.stop().await;
    Ok(stats)
}

/// Increments sequentially until `stopped` is set.
async fn count(
    group: Group<Counter>,
    stats_tx: watch::Sender<ClientStats>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<ClientStats> {
    let mut stats = ClientStats::default();
    let mut last = Instant::now();
    while !*stopped.borrow() {
        match group.execute(1).await {
            Ok(_) => {
                stats.acknowledged += 1;
                stats.gap = stats.gap.max(last.elapsed());
                last = Instant::now();
            }
            Err(error) => {
                stats.failed += 1;
                println!("graceful leave: {error}");
            }
        }
        stats_tx.send_replace(stats);
    }
    Ok(stats)
}
