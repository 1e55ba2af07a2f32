//! Tracks whether a node that was given bootstrap peers has heard from their network.
//!
//! Until then, the node can't tell a new network from one that it is cut off from, so it founds no group.

use mosaik_base::{compact::VecMap, id::PeerId};

use super::{Catalog, Entry};

/// The number of silent peers that a message names.
const MAX_NAMED: usize = 5;

/// The bootstrap peers and hosts of a node, without the node itself.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The peers that each item of the list is known to stand for. The key is a host name or a short peer id.
    items: VecMap<String, Vec<PeerId>>,
    is_admitted: bool,
    /// Whether the items are hosts of a simulated world.
    pub(super) is_simulated: bool,
}

impl Listed {
    pub(super) fn set(&mut self, item: &str, peers: Vec<PeerId>) {
        self.items.insert(item.into(), peers);
    }

    /// Leaves out a host name that stands only for this node.
    pub(super) fn remove(&mut self, item: &str) {
        self.items.remove(item);
    }

    /// Whether the catalog has ever had a listed peer, or any peer with an established group.
    pub(super) fn check_admitted(&mut self, catalog: &Catalog) -> bool {
        let has_charter = |entry: Entry| entry.groups().iter().any(|group| group.charter.is_some());
        let mut peers = self.items.values().flatten();
        self.is_admitted = self.is_admitted
            || peers.any(|peer| catalog.contains(peer))
            || catalog.iter().any(has_charter);
        self.is_admitted
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Names the items of the list, unless it is empty or the node has been admitted.
    pub(super) fn silent(&mut self, catalog: &Catalog) -> Option<String> {
        if self.is_empty() || self.check_admitted(catalog) || (self.is_simulated && is_first_host())
        {
            return None;
        }
        let mut names: Vec<_> = self.items.keys().take(MAX_NAMED).cloned().collect();
        if self.items.len() > MAX_NAMED {
            names.push(format!("and {} more", self.items.len() - MAX_NAMED));
        }
        Some(names.join(", "))
    }
}

/// Whether no other host of the simulated world has run a node, so that no group can exist there.
fn is_first_host() -> bool {
    cfg_select! {
        any(test, feature = "sim") => {
            let fabric = crate::transport::memory::Fabric::ambient();
            fabric.is_some_and(|fabric| fabric.has_used_one_host())
        }
        _ => false,
    }
}
