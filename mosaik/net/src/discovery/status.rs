//! The status of discovery, as `explain` reports it.

use std::{collections::VecDeque, path::PathBuf};

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};

use super::{
    Refusal,
    other_protocol::OtherProtocol,
    rendezvous::{SourceStatus, Unreached},
};

/// Maximum number of distinct refusals that are kept. The oldest is evicted first.
pub(super) const MAX_REFUSALS: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct DiscoveryStatus {
    /// Whether the node stays on its machine, and says how to add machines while it waits for a peer.
    pub hints_at_machines: bool,
    pub bootstrap: VecMap<PeerId, BootstrapStatus>,
    /// Gossip neighbours.
    pub neighbours: Vec<PeerId>,
    /// Other live peers in the catalog.
    pub peers: usize,
    /// Open discovery connections.
    pub connections: usize,
    /// The status of the host-local rendezvous.
    pub rendezvous: RendezvousStatus,
    /// The status of the other sources of peers.
    pub sources: Vec<SourceStatus>,
    /// A few of the peers that sources have found but that are unreachable.
    pub unreached: Vec<Unreached>,
    /// The peers with another protocol number that this node hears from.
    pub other_protocol: Vec<OtherProtocol>,
    /// The latest refusals, oldest first.
    pub refusals: VecDeque<RefusalStatus>,
    /// Another live node that has this node's secret key, as far as its entries show.
    pub rival: Option<RivalStatus>,
}

/// Another live node that has this node's secret key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RivalStatus {
    /// A description of the conflict for the user.
    pub text: String,
    /// Whether this node yields to the rival.
    pub(crate) yields: bool,
}

/// A recent refusal, with its number of repetitions.
#[derive(Clone, Debug)]
pub struct RefusalStatus {
    /// The sender, or the peer that was dialed.
    pub peer: PeerId,
    pub reason: Refusal,
    pub count: u64,
    /// The time of the latest occurrence.
    pub(super) at: Instant,
}

#[derive(Clone, Debug, Default)]
pub struct BootstrapStatus {
    /// Whether the bootstrap peer is this node itself.
    pub myself: bool,
    /// Whether a connection is open, in either direction.
    pub connected: bool,
    /// Whether the peer is in the catalog.
    pub known: bool,
    pub dialing: bool,
    /// Number of failed dials since the peer was last reached.
    pub failures: u64,
    /// Why the last dial failed, if none has succeeded since.
    pub last_error: Option<String>,
}

/// The status of the host-local rendezvous.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RendezvousStatus {
    #[default]
    Off,
    Starting,
    /// The directories that are being scanned.
    Watching(Vec<PathBuf>),
    /// An earlier live process on this machine has this node's secret key. Holds the error message.
    Taken(String),
    Failed(String),
}

impl RefusalStatus {
    /// Whether this node has refused a second live node with the key of `peer`.
    pub(super) fn is_of_copy(&self) -> bool {
        matches!(self.reason, Refusal::Incoming(_)) && self.reason.is_identity_in_use()
    }
}

impl DiscoveryStatus {
    /// Call this when a new process of `peer` is admitted. The refused node may have been that process, while it
    /// waited for its predecessor to exit.
    pub(super) fn forget_copy(&mut self, peer: PeerId) {
        self.refusals
            .retain(|refusal| refusal.peer != peer || !refusal.is_of_copy());
    }

    pub(super) fn refuse(&mut self, peer: PeerId, reason: Refusal) {
        let mut same = |known: &RefusalStatus| known.peer == peer && known.reason == reason;
        let before = self.refusals.iter().position(&mut same);
        let before = before.and_then(|at| self.refusals.remove(at));
        if self.refusals.len() == MAX_REFUSALS {
            self.refusals.pop_front();
        }
        let count = before.map_or(0, |before| before.count) + 1;
        self.refusals.push_back(RefusalStatus {
            peer,
            reason,
            count,
            at: rt::now(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_deduplicated_and_bounded() {
        let mut status = DiscoveryStatus::default();
        let peer = |n: usize| PeerId::from_bytes([u8::try_from(n).unwrap(); 32]);
        for n in 0..MAX_REFUSALS {
            status.refuse(peer(n), Refusal::CatalogFull);
        }
        for _ in 0..100 {
            status.refuse(peer(1), Refusal::CatalogFull);
        }
        assert_eq!(status.refusals.len(), MAX_REFUSALS);
        assert_eq!(
            status.refusals.back().map(|r| (r.peer, r.count)),
            Some((peer(1), 101))
        );
        status.refuse(peer(99), Refusal::CatalogFull);
        assert_eq!(status.refusals.len(), MAX_REFUSALS);
        assert!(status.refusals.iter().all(|r| r.peer != peer(0)));
    }
}
