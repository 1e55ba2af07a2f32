//! The node of a command that only looks at a network, and the names by which users call other nodes.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use futures::future::OptionFuture;

use super::{
    args::{NetworkName, Node},
    output::printable,
    peers::settled,
    signal::{End, Interrupt},
};
use crate::{
    compact::Order as _,
    id::PeerId,
    insight::{self, Survey, WATCHER},
    network::{Builder, Network},
};

/// How long a node may take to answer before it counts as silent.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// The shortest beginning of an id that stands for a node.
const MIN_PREFIX: usize = 4;

#[derive(Debug, Args)]
pub(super) struct Watcher {
    #[command(flatten)]
    network: NetworkName,
    #[command(flatten)]
    node: Node,
}

impl Watcher {
    /// Configures a node that surveys leave out.
    pub(super) fn builder(&self) -> anyhow::Result<Builder> {
        Ok(super::node::builder(self.network(), &self.node, 0)?.tags([WATCHER]))
    }

    pub(super) fn network(&self) -> &str {
        &self.network.name
    }

    pub(super) fn verbosity(&self) -> u8 {
        self.node.verbose
    }
}

/// Starts a node and does the work. The node holds no data, so it does not wait for silent peers when it stops.
pub(super) async fn with(
    builder: Builder,
    interrupt: &Interrupt,
    work: impl AsyncFnOnce(&Network) -> anyhow::Result<End>,
) -> anyhow::Result<End> {
    let network = builder.build().await.context("cannot start a node")?;
    tokio::select! {
        biased;
        () = interrupt.raised() => Ok(End::Interrupted),
        end = work(&network) => end,
    }
}

/// Waits for discovery, and asks each node for its status as soon as the node is found.
pub(super) async fn first_survey(network: &Network, limit: Duration) -> Survey {
    insight::survey(network.insight(), limit, Box::pin(settled(network))).await
}

/// Asks all nodes for their status. Takes at most two seconds.
pub(super) async fn survey(network: &Network) -> Survey {
    network.survey(ANSWER_TIME).await
}

/// Finds the node that has this name, id or beginning of an id. A full id needs no live node.
pub(super) async fn resolve(network: &Network, given: &str) -> anyhow::Result<PeerId> {
    if let Ok(peer) = given.parse() {
        return Ok(peer);
    }
    find(&first_survey(network, ANSWER_TIME).await, given)
}

/// Like [`resolve`], for an option that may be absent.
pub(super) async fn resolve_any(
    network: &Network,
    given: Option<&str>,
) -> anyhow::Result<Option<PeerId>> {
    OptionFuture::from(given.map(|given| resolve(network, given)))
        .await
        .transpose()
}

/// Also finds the voters that are not live. Refuses a text that fits several nodes.
pub(super) fn find(survey: &Survey, given: &str) -> anyhow::Result<PeerId> {
    let named = survey
        .statuses()
        .filter(|(node, status)| node.name == given || status.name == given);
    let voters = survey
        .statuses()
        .flat_map(|(_, status)| &status.groups)
        .flat_map(|group| &group.voters);
    let known = survey
        .nodes
        .iter()
        .map(|node| node.peer)
        .chain(voters.map(|voter| voter.peer));
    let prefix = given.to_ascii_lowercase();
    let by_id =
        known.filter(|peer| prefix.len() >= MIN_PREFIX && peer.to_string().starts_with(&prefix));
    let mut found: Vec<_> = named.map(|(node, _)| node.peer).chain(by_id).collect();
    found.order();
    found.dedup();
    let given = printable(given);
    match found[..] {
        [peer] => Ok(peer),
        [] => bail!(
            "no node that answers is called `{given}`: give a name, or at least {MIN_PREFIX} digits of an id, as \
             `mosaik status` prints them"
        ),
        _ => {
            let ids: Vec<_> = found.iter().map(PeerId::short).collect();
            bail!(
                "`{given}` fits several nodes: give one of {}",
                ids.join(", ")
            )
        }
    }
}
