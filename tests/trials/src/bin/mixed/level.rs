//! Holds the topic's format level and raises it, while the nodes are under load.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, ensure};

use crate::{
    NODES, WRITES_PER_HOP,
    cluster::{Build, Cluster},
    messages::{Feature, Order, Replica, Scope, TOPIC_GROUP, UPGRADE_AFTER},
    survey::Format,
    verdict,
};

/// A part of the reason with which an old replica stops at the log entry of the raise.
pub(crate) const UNKNOWN_ENTRY: &str = "has format 5";

/// All members run the new build, so only the hold delays the raise.
static HELD: Format = Format {
    level: 4,
    next_level: Some(5),
    is_held: true,
    waits_for: Vec::new(),
};
/// The order that raises the level also ends the hold.
static RAISED: Format = Format {
    level: 5,
    next_level: None,
    is_held: false,
    waits_for: Vec::new(),
};

/// Holds the topic with the old CLI, as an operator does before a deployment.
pub(crate) async fn hold(cluster: &mut Cluster, old: &Build) -> Result<()> {
    let args = ["group", "upgrade", TOPIC_GROUP, "--hold"];
    cluster.await_cli(old, &args).await?;
    println!("the old CLI has held the topic");
    Ok(())
}

/// Checks that the level stays at 4 for longer than it would without the hold. All nodes must run the new build.
pub(crate) async fn outlast_countdown(cluster: &mut Cluster, new: &Build) -> Result<()> {
    // Once no member waits for another, each countdown has begun. The nodes' own clocks tell when it must have ended.
    let began = await_format(cluster, new, &HELD).await?;
    let outlasted = cluster.await_condition(async |cluster| {
        for (name, uptime) in check_format(cluster, new, &HELD).await? {
            let held_for = uptime.saturating_sub(began[name]);
            ensure!(
                held_for >= UPGRADE_AFTER * 2,
                "{name} has held the level for only {held_for:?}"
            );
        }
        Ok(())
    });
    outlasted.await?;
    println!("  the hold keeps the topic at level 4");
    Ok(())
}

/// Raises the level, starts a member with the old build, and upgrades that member again.
///
/// The member is away during the raise, so that it finds the raise in the log. If it stopped afterwards, it would save a
/// last snapshot of level 5, and the old build would fail at that snapshot instead. `rollback.rs` covers that case.
pub(crate) async fn raise(cluster: &mut Cluster, old: &Build, new: &Build) -> Result<()> {
    let [_, _, name] = NODES;
    let upgrade = ["group", "upgrade", TOPIC_GROUP];
    println!("the old CLI orders an upgrade");
    cluster.await_cli(old, &upgrade).await?;
    outlast_countdown(cluster, new).await?;

    cluster.await_may_stop(name, new).await?;
    cluster.stop(name).await?;
    cluster.await_cli(new, &upgrade).await?;
    await_format(cluster, new, &RAISED).await?;
    println!("the new CLI has raised the topic to level 5");

    run_outdated(cluster, name, old).await?;

    cluster.start(&[name], new).await?;
    await_format(cluster, new, &RAISED).await?;
    cluster.await_healthy(new).await?;
    cluster.order(name, Order::LeadOthers).await?;
    cluster.await_traffic(|_| (new, new)).await?;
    println!("  {name} runs {} again, and leads the topic", new.version);
    Ok(())
}

/// Runs a node with the old build for a while. Only its replica of the topic stops, so the node still votes in the other
/// groups, and uses the topic as a client. None of its calls may fail.
async fn run_outdated(cluster: &mut Cluster, name: &'static str, old: &Build) -> Result<()> {
    let started = cluster
        .start_as(&[name], old, Scope::All, Replica::Stops)
        .await;
    started.context("the old build meets the raise")?;
    verdict::judge_stop(cluster.process(name), UNKNOWN_ENTRY)?;
    println!("  {name} runs {}, and its replica has stopped", old.version);

    await_activity(cluster).await?;
    let acknowledged = cluster.acknowledged_jobs()?;
    let messages = cluster.read_topic(name).await?;
    verdict::judge_excerpt(&acknowledged, &messages).context("the old client's consumer")?;
    println!("  {name} sends, works and reads as a client");

    cluster.stop(name).await
}

/// Waits until each node has sent further jobs, has run further jobs, and has read further messages of the stream.
async fn await_activity(cluster: &mut Cluster) -> Result<()> {
    let before = NODES.map(|name| activity(cluster, name));
    let active = cluster.await_condition(async |cluster| {
        for (name, before) in NODES.into_iter().zip(before) {
            for ((what, now), (_, earlier)) in activity(cluster, name).into_iter().zip(before) {
                let count = now - earlier;
                ensure!(count >= WRITES_PER_HOP, "{name} has only {count} {what}");
            }
        }
        Ok(())
    });
    active.await
}

fn activity(cluster: &Cluster, name: &str) -> [(&'static str, usize); 3] {
    let process = cluster.process(name);
    let received = |feature: Feature| process.received.get(&feature).map_or(0, Vec::len);
    [
        ("sent jobs", process.sent_jobs),
        ("received jobs", received(Feature::Queue)),
        ("messages of the stream", received(Feature::Stream)),
    ]
}

/// Waits until each running node shows the expected format, and returns the nodes' uptimes at that moment.
async fn await_format(
    cluster: &mut Cluster,
    new: &Build,
    expected: &Format,
) -> Result<BTreeMap<&'static str, Duration>> {
    cluster
        .await_condition(async |cluster| check_format(cluster, new, expected).await)
        .await
}

async fn check_format(
    cluster: &Cluster,
    new: &Build,
    expected: &Format,
) -> Result<BTreeMap<&'static str, Duration>> {
    let survey = cluster.survey(new).await?;
    let mut uptimes = BTreeMap::new();
    for name in cluster.running() {
        let status = survey.statuses().find(|status| status.name == name);
        let status = status.with_context(|| format!("{name} does not answer"))?;
        let shown = status.topic_format();
        ensure!(
            shown == Some(expected),
            "{name} shows {shown:?}, not {expected:?}"
        );
        uptimes.insert(name, Duration::from_millis(status.uptime_ms));
    }
    Ok(uptimes)
}
