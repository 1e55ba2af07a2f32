//! The rows that all systems share. One cluster serves them all, from its start until its leader is killed.

use std::time::Instant;

use crate::{
    case::Case,
    cluster::Cluster,
    peers::System,
    plan::Plan,
    seat::{CLIENT, Hosted, MEMBERS},
    table::Table,
};

/// Number of concurrent callers, for both writes and reads.
pub(crate) const MANY: usize = 64;
const VERY_MANY: usize = 1024;

/// The rows whose callers are in a client process.
const CLIENT_CASES: [Case; 7] = [
    Case::ClientP50,
    Case::ClientP99,
    Case::ClientMany,
    Case::ClientVeryMany,
    Case::ClientReadP50,
    Case::ClientReadMany,
    Case::ClientFailOver,
];
/// The rows that need no client process.
const MEMBER_CASES: [Case; 14] = [
    Case::Start,
    Case::Memory,
    Case::AnonymousMemory,
    Case::LeaderP50,
    Case::LeaderP99,
    Case::FollowerP50,
    Case::FollowerP99,
    Case::LeaderMany,
    Case::FollowerMany,
    Case::LeaderVeryMany,
    Case::FollowerVeryMany,
    Case::ReadP50,
    Case::ReadMany,
    Case::FailOver,
];

/// Measures each selected row once and records each result immediately.
pub(crate) async fn run(system: System, plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    if !plan.has_any(&CLIENT_CASES) && !plan.has_any(&MEMBER_CASES) {
        return Ok(());
    }
    let started = Instant::now();
    let mut round = Round::start(system, plan, table).await?;
    round.note(Case::Start, started.elapsed().as_secs_f64());
    // Let the cluster become idle before measuring its memory.
    tokio::time::sleep(plan.span()).await;
    let memory = round.cluster.memory()?;
    round.note(Case::Memory, memory.resident as f64);
    round.note(Case::AnonymousMemory, memory.anonymous as f64);
    // Warm up the connections that are opened on first use.
    for member in 0..MEMBERS {
        round.cluster.write(member, 1, plan.span() / 10).await?;
    }

    let (leader, follower) = round.cluster.roles().await?;
    let client = round.client(leader).await?;
    if let Some(client) = client {
        round
            .lone_writes(client, Case::ClientP50, Case::ClientP99)
            .await?;
        round.write_rate(client, MANY, Case::ClientMany).await?;
        round
            .write_rate(client, VERY_MANY, Case::ClientVeryMany)
            .await?;
        round
            .reads(client, Case::ClientReadP50, Case::ClientReadMany)
            .await?;
    }

    round
        .lone_writes(leader, Case::LeaderP50, Case::LeaderP99)
        .await?;
    round
        .lone_writes(follower, Case::FollowerP50, Case::FollowerP99)
        .await?;
    for (member, callers, case) in [
        (leader, MANY, Case::LeaderMany),
        (follower, MANY, Case::FollowerMany),
        (leader, VERY_MANY, Case::LeaderVeryMany),
        (follower, VERY_MANY, Case::FollowerVeryMany),
    ] {
        round.write_rate(member, callers, case).await?;
    }
    round.cluster.check().await?;
    round.reads(follower, Case::ReadP50, Case::ReadMany).await?;

    if !plan.has_any(&[Case::FailOver, Case::ClientFailOver]) {
        return Ok(());
    }
    // A client of etcd knows only one member, so the follower's client stands for both rows.
    let mut asked = vec![follower];
    if client == Some(CLIENT) {
        asked.push(CLIENT);
    }
    let times = round.cluster.fail_over(leader, &asked).await?;
    round.note(Case::FailOver, times[0].as_secs_f64());
    if client.is_some() {
        round.note(Case::ClientFailOver, times[asked.len() - 1].as_secs_f64());
    }
    Ok(())
}

/// Measures the bare program, whose only rows are the sequential writes of a client.
pub(crate) async fn run_bare(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    if !plan.has_any(&[Case::ClientP50, Case::ClientP99]) {
        return Ok(());
    }
    let mut round = Round::start(System::Bare, plan, table).await?;
    round.start_client().await?;
    round
        .lone_writes(CLIENT, Case::ClientP50, Case::ClientP99)
        .await
}

/// A cluster under measurement. Each step is skipped unless one of its rows is selected.
struct Round<'a> {
    system: System,
    cluster: Cluster,
    plan: &'a Plan,
    table: &'a mut Table,
}

impl<'a> Round<'a> {
    async fn start(system: System, plan: &'a Plan, table: &'a mut Table) -> anyhow::Result<Self> {
        let cluster = Cluster::start(system, Hosted::OneGroup).await?;
        Ok(Self {
            system,
            cluster,
            plan,
            table,
        })
    }

    /// Returns the process that serves the client rows, and starts it if necessary.
    async fn client(&mut self, leader: usize) -> anyhow::Result<Option<usize>> {
        if !self.plan.has_any(&CLIENT_CASES) {
            return Ok(None);
        }
        Ok(match self.system {
            // All of etcd's callers are clients, and the leader's client is the fastest.
            System::Etcd => Some(leader),
            System::Hiqlite => None,
            System::Mosaik | System::InMemory | System::Bare => {
                self.start_client().await?;
                Some(CLIENT)
            }
        })
    }

    async fn start_client(&mut self) -> anyhow::Result<()> {
        self.cluster.start_client().await?;
        // The client may connect to a follower first, and then moves to the leader.
        self.cluster.write(CLIENT, 1, self.plan.span()).await?;
        Ok(())
    }

    async fn lone_writes(&mut self, member: usize, p50: Case, p99: Case) -> anyhow::Result<()> {
        if self.plan.has_any(&[p50, p99]) {
            let load = self.cluster.write(member, 1, self.plan.span()).await?;
            self.note(p50, load.p50.as_secs_f64());
            self.note(p99, load.p99.as_secs_f64());
        }
        Ok(())
    }

    async fn write_rate(
        &mut self,
        member: usize,
        callers: usize,
        case: Case,
    ) -> anyhow::Result<()> {
        if self.plan.has_any(&[case]) {
            let load = self
                .cluster
                .write(member, callers, self.plan.span())
                .await?;
            self.note(case, load.rate);
        }
        Ok(())
    }

    async fn reads(&mut self, member: usize, p50: Case, rate: Case) -> anyhow::Result<()> {
        if self.plan.has_any(&[p50]) {
            let load = self.cluster.read(member, 1, self.plan.span()).await?;
            self.note(p50, load.p50.as_secs_f64());
        }
        if self.plan.has_any(&[rate]) {
            let load = self.cluster.read(member, MANY, self.plan.span()).await?;
            self.note(rate, load.rate);
        }
        Ok(())
    }

    fn note(&mut self, case: Case, figure: f64) {
        self.table.note(self.system, case, figure);
    }
}
