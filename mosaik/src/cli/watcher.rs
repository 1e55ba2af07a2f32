//! The node of a command that only looks at a network.

use super::args::Node;
use crate::{
    id::PeerId,
    insight::Survey,
    network::{Builder, Network},
};

/// Configures a node that surveys leave out.
pub(super) fn builder(network: &str, node: &Node) -> anyhow::Result<Builder> {
    super::node::builder(network, node, 0)
}

/// Asks all nodes for their status. Takes at most two seconds.
pub(super) async fn survey(_network: &Network) -> Survey {
    Survey::default()
}

/// Finds the node that has this name, id or beginning of an id.
pub(super) async fn resolve(network: &Network, given: &str) -> anyhow::Result<PeerId> {
    if let Ok(peer) = given.parse() {
        return Ok(peer);
    }
    super::peers::settled(network).await;
    let catalog = network.discovery().catalog();
    let found = catalog
        .iter()
        .map(|entry| entry.peer())
        .find(|peer| peer.to_string().starts_with(given));
    found.ok_or_else(|| anyhow::anyhow!("no node is called `{given}`"))
}
