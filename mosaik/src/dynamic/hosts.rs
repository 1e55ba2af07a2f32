//! Notices that the types of a name may have changed, because other processes serve it.

use mosaik_base::{
    compact::VecSet,
    id::{GroupId, PeerId},
};
use mosaik_net::discovery::Entry;

use crate::network::Network;

/// The processes that served a name when its handle was opened.
#[derive(Clone, Debug)]
pub(super) struct Hosts {
    subject: Subject,
    known: VecSet<Host>,
}

/// A node, its start, and the charter in which it holds a group.
type Host = (PeerId, u64, Option<[u8; 16]>);

#[derive(Clone, Debug)]
pub(super) enum Subject {
    Group(GroupId),
    Service(String),
}

impl Hosts {
    /// Call this before the types are fetched, so that no process is missed.
    pub(super) fn note(network: &Network, subject: Subject) -> Self {
        Self {
            known: subject.hosts(network),
            subject,
        }
    }

    /// Whether the same processes still serve the name. The types may have come from a process that has left.
    pub(super) fn are_current(&self, network: &Network) -> bool {
        !self.known.is_empty() && self.subject.hosts(network) == self.known
    }
}

impl Subject {
    fn hosts(&self, network: &Network) -> VecSet<Host> {
        let catalog = network.discovery().catalog();
        let hosts = catalog.iter().filter_map(|entry| self.host(&entry));
        hosts.collect()
    }

    fn host(&self, entry: &Entry) -> Option<Host> {
        let charter = match self {
            Self::Group(id) => entry.group(*id)?.charter,
            Self::Service(name) => entry.server(name).map(|_| None)?,
        };
        Some((entry.peer(), entry.boot(), charter))
    }
}
