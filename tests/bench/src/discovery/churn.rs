//! The memory of a node while a thousand short-lived peers, each with a new key, connect to it and leave.
//!
//! Some growth is expected: the catalog keeps a tombstone of each peer for 5 minutes, and iroh keeps a mapped
//! address for each peer id until the node ends.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use mosaik::PeerAddr;
use mosaik_tests::{loopback, unique};
use tokio::time::{Instant, sleep_until};

use super::{NodeProcess, until};
use crate::{
    plan::Plan,
    table::{Figure, Row, Target},
};

/// Time between two peers. iroh keeps the state of a peer for a minute after it has left, so a round takes that long.
const GAP: Duration = Duration::from_millis(250);
/// How often the memory is printed.
const ROUNDS: u32 = 4;
/// The factor by which memory may grow after the first round. Tombstones stay for longer than the run takes.
const MAX_GROWTH: f64 = 1.2;
/// Maximum number of concurrent peers.
const AT_ONCE: usize = 16;

pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let name = unique("bench");
    let mut resident = NodeProcess::start(&name, None)?;
    let peers = if plan.is_quick() { 3 } else { 250 };
    let mut first = None;
    for round in 1..=ROUNDS {
        let (began, addr) = (Instant::now(), &resident.addr);
        let visits = stream::iter(0..peers).map(|n| visit(&name, addr, began + GAP * n));
        visits.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        let memory = resident.memory()?;
        Row {
            case: &format!("memory after {} short-lived peers", round * peers),
            reference: first.map(|first| ("first row", Figure::Size(first))),
            ours: Figure::Size(memory),
            target: first.map(|first| Target::AtMost(Figure::Size(first * MAX_GROWTH))),
        }
        .print();
        first.get_or_insert(memory);
    }
    Ok(())
}

/// Starts a peer at the instant `at`. The peer leaves as soon as it knows the resident.
async fn visit(name: &str, resident: &PeerAddr, at: Instant) -> anyhow::Result<()> {
    sleep_until(at).await;
    let peer = loopback(name).bootstrap([resident.clone()]).build().await?;
    until(std::slice::from_ref(&peer), |catalog| {
        catalog.contains(&resident.peer)
    })
    .await?;
    peer.shutdown().await;
    Ok(())
}
