//! Measures how fast a network forms, its idle cost, and how fast it detects a killed node.
//!
//! The first node is the bootstrap peer of all others. Each node that will be killed has its own
//! process. The measured nodes all run in this process.

use std::time::{Duration, Instant};

use futures::future::join_all;
use mosaik::{Builder, Network};
use mosaik_tests::{loopback, unique};

use super::{NodeProcess, until};
use crate::{
    plan::Plan,
    process,
    table::{Figure, Row, Target},
};

/// The largest network for which there are targets.
const TARGET_SIZE: usize = 50;

/// Measures a network of `size` nodes.
pub(super) async fn run(plan: &Plan, size: usize) -> anyhow::Result<()> {
    let (name, baseline, began) = (unique("bench"), process::memory()?, Instant::now());
    let first = NodeProcess::start(&name, None)?;
    let victim = NodeProcess::start(&name, Some(&first.addr))?;
    let nodes = start(size - 2, || loopback(&name).bootstrap([first.addr.clone()])).await?;
    let mut local_nodes = LocalNodes {
        nodes,
        size,
        baseline,
    };
    local_nodes
        .complete(&format!("{size} nodes: all catalogs complete"), began)
        .await?;
    local_nodes.measure_idle(plan).await?;
    local_nodes.kill("  a killed node is gone", victim).await?;
    local_nodes
        .kill("  the killed first node is gone", first)
        .await?;

    let (survivor, began) = (local_nodes.nodes[0].local().addr(), Instant::now());
    let victim = NodeProcess::start(&name, Some(&survivor))?;
    local_nodes
        .nodes
        .push(loopback(&name).bootstrap([survivor]).build().await?);
    local_nodes
        .complete("without the first: two newcomers known", began)
        .await?;
    local_nodes.measure_idle(plan).await?;
    local_nodes.kill("  a killed node is gone", victim).await?;
    join_all(local_nodes.nodes.iter().map(Network::shutdown)).await;

    let (dir, began) = (tempfile::tempdir()?, Instant::now());
    let builder = || {
        loopback(&name)
            .local_rendezvous(true)
            .rendezvous_dir(dir.path())
    };
    local_nodes.nodes = start(size, builder).await?;
    local_nodes
        .complete("by the directory: all catalogs complete", began)
        .await?;
    join_all(local_nodes.nodes.iter().map(Network::shutdown)).await;
    Ok(())
}

async fn start(count: usize, builder: impl Fn() -> Builder) -> anyhow::Result<Vec<Network>> {
    let mut nodes = Vec::new();
    for _ in 0..count {
        nodes.push(builder().build().await?);
    }
    Ok(nodes)
}

/// The nodes of this process.
struct LocalNodes {
    nodes: Vec<Network>,
    /// The number of nodes in all processes.
    size: usize,
    /// Resident memory of this process before any node started, in bytes.
    baseline: u64,
}

impl LocalNodes {
    async fn complete(&self, case: &str, began: Instant) -> anyhow::Result<()> {
        until(&self.nodes, |catalog| catalog.len() == self.size - 1).await?;
        let limit = Duration::from_secs_f64((self.size as f64 * 0.08).max(1.0));
        self.print(case, Figure::Time(began.elapsed()), Figure::Time(limit));
        Ok(())
    }

    async fn measure_idle(&self, plan: &Plan) -> anyhow::Result<()> {
        // The span covers the refresh interval of entries. The warm-up lets startup connections
        // close.
        let span = (self.size as u64 * 3 / 2).clamp(30, 75);
        let seconds = if plan.is_quick() { [1, 1] } else { [50, span] };
        let [warm_up, span] = seconds.map(Duration::from_secs);
        tokio::time::sleep(warm_up).await;
        let (began, cpu, bytes) = (Instant::now(), process::cpu()?, process::loopback()?);
        tokio::time::sleep(span).await;
        let (span, here) = (began.elapsed(), self.nodes.len() as f64);
        let cores = (process::cpu()? - cpu).div_duration_f64(span) / here;
        let bytes = (process::loopback()? - bytes) as f64 / span.as_secs_f64() / self.size as f64;
        let memory = process::memory()?.saturating_sub(self.baseline) as f64 / here;
        self.print(
            "  processor time of a node at rest",
            Figure::Cores(cores),
            Figure::Cores(0.003),
        );
        self.print(
            "  bytes that it sends a second",
            Figure::Size(bytes),
            Figure::Size(2000.0),
        );
        self.print(
            "  its memory",
            Figure::Size(memory),
            Figure::Size(8.0 * 1024.0 * 1024.0),
        );
        Ok(())
    }

    async fn kill(&self, case: &str, mut node: NodeProcess) -> anyhow::Result<()> {
        let began = Instant::now();
        node.child.kill();
        let peer = node.addr.peer;
        until(&self.nodes, |catalog| !catalog.contains(&peer)).await?;
        self.print(
            case,
            Figure::Time(began.elapsed()),
            Figure::Time(Duration::from_secs(5)),
        );
        Ok(())
    }

    fn print(&self, case: &str, ours: Figure, limit: Figure) {
        Row {
            case,
            reference: None,
            ours,
            target: (self.size <= TARGET_SIZE).then_some(Target::AtMost(limit)),
        }
        .print();
    }
}
