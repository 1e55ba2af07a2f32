//! Gathers the facts about this node, from which its status and its explanation are rendered.
//!
//! Streams and services gather their own facts.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use mosaik_base::{
    compact::VecMap,
    id::{NetworkId, PeerAddr, PeerId},
    status::{Link, NamedPeer, Problem, Route},
};
use mosaik_net::{
    discovery::{DiscoveryStatus, Entry, RestoreStage},
    mesh::Mesh,
    transport::{Endpoint, Pool},
};
use mosaik_streams::Streams;

#[cfg(feature = "groups")]
use super::groups::{facts::AllGroups, key_ledger::KeyLedger};
use super::{readiness::Readiness, setup::Doubt};
#[cfg(feature = "groups")]
use crate::groups::Groups;
use crate::layers::Services;

/// The parts of a node that its status describes.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) network: NetworkId,
    pub(crate) doubts: Vec<Doubt>,
    /// The name that the program has given to the node.
    pub(crate) name: Option<String>,
    pub(crate) zone: Option<String>,
    /// Whether the node serves probes from its start.
    pub(crate) is_probed: bool,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) readiness: Readiness,
    pub(crate) endpoint: Endpoint,
    /// The connections that carry the node's own work.
    pub(crate) pools: Vec<Pool>,
    /// The connections that carry statuses.
    pub(crate) mesh: Mesh,
    pub(crate) streams: Streams,
    #[cfg(feature = "groups")]
    pub(crate) groups: Groups,
    #[cfg(feature = "groups")]
    pub(crate) keys: Arc<Mutex<KeyLedger>>,
    pub(crate) services: Services,
}

/// A copy of the state of a node, its surroundings and its groups.
#[derive(Debug)]
pub(super) struct Facts {
    /// The node's own catalog entry.
    pub(super) entry: Entry,
    pub(super) addr: PeerAddr,
    /// The number of other nodes in the catalog.
    pub(super) peers: usize,
    /// A sentence about each relay that cannot be used.
    pub(super) relay_faults: Vec<String>,
    pub(super) discovery: DiscoveryStatus,
    /// Why peers refuse this node, if it knows no other node.
    pub(super) exclusion: Option<String>,
    /// Whether some empty groups of this node would wait for a restore.
    pub(super) awaits_restore: bool,
    pub(super) is_drained: bool,
    /// Stays set once the drain has finished.
    pub(super) is_draining: bool,
    #[cfg(feature = "groups")]
    pub(super) groups: AllGroups,
}

impl Sources {
    pub(super) fn facts(&self) -> Facts {
        let discovery = &self.mesh.discovery;
        #[cfg(feature = "groups")]
        let groups = AllGroups::of(&self.groups, &self.keys);
        let addr = self.endpoint.addr().borrow().clone();
        Facts {
            entry: discovery.me(),
            addr,
            awaits_restore: discovery
                .me()
                .restore_stage()
                .is_some_and(RestoreStage::waits),
            peers: discovery.catalog().len(),
            relay_faults: self.endpoint.relay_faults(),
            discovery: discovery.status(),
            exclusion: discovery.exclusion(),
            is_drained: cfg_select! {
                feature = "groups" => self.groups.peer_table().own_writers().is_drained(),
                _ => false,
            },
            is_draining: cfg_select! {
                feature = "groups" => self.groups.peer_table().own_writers().is_out_of_service(),
                _ => false,
            },
            #[cfg(feature = "groups")]
            groups,
        }
    }

    /// The names of the members of all groups, and of the peers in `problems`.
    pub(super) fn names(&self, facts: &Facts, problems: &[Problem]) -> Vec<NamedPeer> {
        let names = self.mesh.discovery.names();
        let mut peers = BTreeSet::new();
        #[cfg(feature = "groups")]
        peers.extend(facts.groups.node.members().map(|member| member.peer));
        peers.extend(
            problems
                .iter()
                .flat_map(|problem| names.mentioned(&problem.sentence()))
                .flatten(),
        );
        let named = |peer| {
            Some(NamedPeer {
                peer,
                name: names.get(peer)?.into(),
                non_exhaustive: (),
            })
        };
        peers.into_iter().filter_map(named).collect()
    }

    pub(super) fn links(&self, over_tcp: &BTreeSet<PeerId>) -> Vec<Link> {
        let mut links = VecMap::new();
        for connection in self.pools.iter().flat_map(Pool::connections) {
            let peer = connection.peer();
            links.entry(peer).or_insert_with(|| Link {
                peer,
                route: match (over_tcp.contains(&peer), connection.is_relayed()) {
                    (true, _) => Route::Tcp,
                    (false, true) => Route::Relayed,
                    (false, false) => Route::Direct,
                },
                rtt_micros: connection.rtt().map(|rtt| rtt.as_micros() as u64),
                non_exhaustive: (),
            });
        }
        links.into_values().collect()
    }
}
