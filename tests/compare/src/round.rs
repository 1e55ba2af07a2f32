//! One round of measurements, from starting a cluster to killing its leader.

use std::time::Instant;

use crate::{
    cluster::Cluster,
    peers::System,
    plan::Plan,
    seat::{CLIENT, MEMBERS},
    table::{Case, Table},
};

/// Number of concurrent callers, for both writes and reads.
const MANY: usize = 64;
const VERY_MANY: usize = 1024;

/// Measures every row once and records each result immediately.
pub(crate) async fn run(system: System, plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    let mut note = |case, figure: f64| table.note(system, case, figure);
    let span = plan.span();
    let started = Instant::now();
    let mut cluster = Cluster::start(system).await?;
    note(Case::Start, started.elapsed().as_secs_f64());
    // Let the cluster become idle before measuring its memory.
    tokio::time::sleep(span).await;
    let memory = cluster.memory()?;
    note(Case::Memory, memory.resident as f64);
    note(Case::AnonymousMemory, memory.anonymous as f64);
    // Warm up the connections that are opened on first use.
    for member in 0..MEMBERS {
        cluster.write(member, 1, span / 10).await?;
    }

    let (leader, follower) = cluster.roles().await?;
    let client = match system {
        System::Mosaik | System::InMemory => {
            cluster.start_client().await?;
            // The client may connect to a follower first, and then moves to the leader.
            cluster.write(CLIENT, 1, span).await?;
            Some(CLIENT)
        }
        // All of etcd's callers are clients, and the leader's client is the fastest.
        System::Etcd => Some(leader),
        System::Hiqlite => None,
    };
    if let Some(client) = client {
        let load = cluster.write(client, 1, span).await?;
        note(Case::ClientP50, load.p50.as_secs_f64());
        note(Case::ClientP99, load.p99.as_secs_f64());
        for (callers, case) in [(MANY, Case::ClientMany), (VERY_MANY, Case::ClientVeryMany)] {
            note(case, cluster.write(client, callers, span).await?.rate);
        }
        let load = cluster.read(client, 1, span).await?;
        note(Case::ClientReadP50, load.p50.as_secs_f64());
        let load = cluster.read(client, MANY, span).await?;
        note(Case::ClientReadMany, load.rate);
    }

    for (member, p50, p99) in [
        (leader, Case::LeaderP50, Case::LeaderP99),
        (follower, Case::FollowerP50, Case::FollowerP99),
    ] {
        let load = cluster.write(member, 1, span).await?;
        note(p50, load.p50.as_secs_f64());
        note(p99, load.p99.as_secs_f64());
    }
    for (member, callers, case) in [
        (leader, MANY, Case::LeaderMany),
        (follower, MANY, Case::FollowerMany),
        (leader, VERY_MANY, Case::LeaderVeryMany),
        (follower, VERY_MANY, Case::FollowerVeryMany),
    ] {
        note(case, cluster.write(member, callers, span).await?.rate);
    }
    cluster.check().await?;
    let load = cluster.read(follower, 1, span).await?;
    note(Case::ReadP50, load.p50.as_secs_f64());
    note(
        Case::ReadMany,
        cluster.read(follower, MANY, span).await?.rate,
    );

    // A client of etcd knows only one member, so the follower's client stands for both rows.
    let mut asked = vec![follower];
    if client == Some(CLIENT) {
        asked.push(CLIENT);
    }
    let times = cluster.fail_over(leader, &asked).await?;
    note(Case::FailOver, times[0].as_secs_f64());
    if client.is_some() {
        note(Case::ClientFailOver, times[asked.len() - 1].as_secs_f64());
    }
    Ok(())
}
