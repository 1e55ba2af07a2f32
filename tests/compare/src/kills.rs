//! The wait of mosaik's client after `kill -9` of an idle leader, and of a busy one.
//!
//! Elections have random timeouts, so each row has several kills, each in a cluster of its own.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    case::Case,
    cluster::Cluster,
    peers::System,
    plan::Plan,
    round::MANY,
    seat::{CLIENT, Hosted},
    table::Table,
};

/// How often a busy client checks that its member is alive.
const PING_INTERVAL: Duration = Duration::from_millis(100);

/// Measures each selected row once.
pub(crate) async fn run(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    if plan.has_any(&[Case::IdleKillMean, Case::IdleKillWorst]) {
        let waits = kill_idle_leaders(plan).await?;
        note(table, &waits, Case::IdleKillMean, Case::IdleKillWorst);
    }
    if plan.has_any(&[Case::BusyKillMean, Case::BusyKillWorst]) {
        let waits = kill_busy_leaders(plan).await?;
        note(table, &waits, Case::BusyKillMean, Case::BusyKillWorst);
    }
    Ok(())
}

/// The client begins to write right after each kill.
async fn kill_idle_leaders(plan: &Plan) -> anyhow::Result<Vec<Duration>> {
    // A group needs seconds to quiesce, so all clusters spend that time together.
    let mut clusters = Vec::new();
    for _ in 0..plan.kills() {
        clusters.push(start(plan).await?);
    }
    for cluster in &mut clusters {
        cluster.quiesce().await?;
    }
    // Even the last group must be between two of its idle heartbeats, and not have just quiesced.
    sleep(plan.span()).await;

    let mut waits = Vec::new();
    for mut cluster in clusters {
        let (leader, _) = cluster.roles().await?;
        waits.extend(cluster.fail_over(leader, &[CLIENT]).await?);
    }
    Ok(waits)
}

async fn kill_busy_leaders(plan: &Plan) -> anyhow::Result<Vec<Duration>> {
    let mut waits = Vec::new();
    for kill in 0..plan.kills() {
        let mut cluster = start(plan).await?;
        let (leader, _) = cluster.roles().await?;
        // Otherwise each kill would meet the client's pings in the same phase.
        sleep(PING_INTERVAL.mul_f64(kill as f64 / plan.kills() as f64)).await;
        waits.push(
            cluster
                .fail_over_under_load(leader, MANY, plan.span())
                .await?,
        );
    }
    Ok(waits)
}

/// Starts three durable members, and a client that has written to them.
async fn start(plan: &Plan) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::start(System::Mosaik, Hosted::OneGroup).await?;
    cluster.start_client().await?;
    // The client may connect to a follower first, and then moves to the leader.
    cluster.write(CLIENT, 1, plan.span()).await?;
    Ok(cluster)
}

fn note(table: &mut Table, waits: &[Duration], mean: Case, worst: Case) {
    let seconds = waits.iter().map(Duration::as_secs_f64);
    let sum: f64 = seconds.clone().sum();
    table.note(System::Mosaik, mean, sum / waits.len() as f64);
    table.note(System::Mosaik, worst, seconds.fold(0.0, f64::max));
}
