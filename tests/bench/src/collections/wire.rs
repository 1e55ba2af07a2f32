//! Compares the network bytes per insert with the payload that two followers need.
//!
//! The figure comes from the loopback interface, so it includes all headers, the followers' replies
//! and unrelated traffic. Unrelated traffic can only increase the figure, so the minimum of several
//! rounds is used.

use super::{
    kind::{Hashed, KEY, SIZE},
    stores::Stores,
};
use crate::{
    nodes::{MEMBERS, Nodes},
    plan::Plan,
    process,
    table::{Figure, Row},
};

const IN_FLIGHT: usize = 64;
/// Maximum number of entries per round, to limit memory usage.
const MAX_ENTRIES: u64 = 500_000;

pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let nodes = Nodes::start(None).await?;
    let mut stores: Stores<Hashed> = Stores::start(&nodes).await?;
    let mut least = f64::INFINITY;
    for _ in 0..plan.rounds() {
        let writer = stores.leader()?;
        let before = process::loopback()?;
        let load = stores
            .insert(&writer, IN_FLIGHT, plan.span(), MAX_ENTRIES)
            .await?;
        let bytes = process::loopback()?.saturating_sub(before);
        least = least.min(bytes as f64 / load.done as f64);
        stores.check().await?;
        stores.clear().await?;
    }
    let payload = ((MEMBERS - 1) * (KEY + SIZE)) as f64;
    Row {
        case: "bytes on loopback, an insert, 64 in flight",
        reference: Some(("two payloads", Figure::Size(payload))),
        ours: Figure::Size(least),
        target: None,
    }
    .print();
    nodes.stop().await;
    Ok(())
}
