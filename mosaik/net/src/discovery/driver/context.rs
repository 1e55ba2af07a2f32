//! The state that all concerns of the driver work with.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt,
};

use super::peers::Peers;
use crate::discovery::{
    gossip,
    outbound::Target,
    proto::{catalog::Catalog, entry::Version, liveness},
    shared::DiscoveryInner,
    timers::Timers,
};

/// Mean time between periodic exchanges.
pub(in crate::discovery) const SYNC_INTERVAL: Duration = Duration::from_secs(20);
/// Up to this number of peers, a node is connected to most of them anyway. It then checks
/// everything itself, which is faster than sharing the work.
const SMALL_NETWORK: usize = 8;
/// Maximum number of peers that a healthy node of a large network dials at a time for probes and redials together.
const MAX_DIALS: u32 = 8;

/// The loop lends this state to a concern for one call.
pub(super) struct Context {
    pub(super) shared: Arc<DiscoveryInner>,
    pub(super) timers: Timers<Timer>,
    /// Only the loop changes the catalog, because each change affects several concerns.
    pub(super) catalog: Catalog,
    pub(super) peers: Peers,
    has_departed: bool,
}

#[derive(Debug)]
pub(super) enum Timer {
    Gossip(gossip::Timer),
    Liveness(liveness::Timer),
    /// Announce our entry, which has changed.
    Announce,
    /// Sign our entry again, so that it does not expire.
    Refresh {
        /// The time of the previous refresh.
        since: rt::Instant,
        /// The random factor of the delay.
        draw: f64,
    },
    /// Exchange catalogs with some peer.
    Sync,
    /// Exchange catalogs with a peer whose dial has crossed ours, if the peer is still unknown.
    Meet(PeerId),
    /// Try to reach a lost peer.
    Revisit,
    /// Sign a superseding entry that the rate limit has deferred.
    Supersede,
    /// Retry a deferred hint: the peer, its version, and the sender of the hint.
    Hint(PeerId, Version, PeerId),
    /// Exchange catalogs with the neighbours that may have missed a change.
    Settle,
    /// Tell another peer that this node is back after a long pause.
    Resume,
    Maintain,
    /// Ping the next neighbour.
    Heartbeat,
    /// Check for connections whose keep-alives have stopped. Holds the time at which it is due.
    CheckSilence(rt::Instant),
}

impl Context {
    pub(super) fn new(shared: Arc<DiscoveryInner>, catalog: Catalog) -> Self {
        Self {
            shared,
            timers: Timers::new(),
            catalog,
            peers: Peers::new(),
            has_departed: false,
        }
    }

    pub(super) fn has_departed(&self) -> bool {
        self.has_departed
    }

    /// Replaces the local entry with a tombstone, once.
    pub(super) fn depart(&mut self) {
        if !std::mem::replace(&mut self.has_departed, true) {
            let signed = self.shared.own().depart();
            if let Err(error) = signed {
                tracing::warn!(%error, "tombstone not signed");
            }
        }
    }

    /// Returns the peer's address from its entry, else from an introduction. Falls back to the bare
    /// id if a connection is open.
    pub(super) fn addr(&self, peer: &PeerId) -> Option<PeerAddr> {
        let entry = self.catalog.live(peer).map(|r| r.body().addr.clone());
        entry.or_else(|| self.peers.addr(peer))
    }

    /// Returns the peer's address with the incarnation whose entry lists that address.
    pub(super) fn target(&self, peer: &PeerId) -> Option<Target> {
        let addr = self.addr(peer)?;
        let boot = self.boot_at(&addr);
        Some(Target { addr, boot })
    }

    /// Returns the incarnation of the live peer whose entry lists exactly `addr`.
    pub(super) fn boot_at(&self, addr: &PeerAddr) -> Option<u64> {
        let live = self.catalog.live(&addr.peer).map(|record| record.body());
        live.filter(|body| body.addr == *addr).map(|body| body.boot)
    }

    /// Returns the version of the peer's entry if the peer is live with this incarnation.
    pub(super) fn live_version(&self, peer: &PeerId, boot: u64) -> Option<Version> {
        let record = self.catalog.live(peer)?;
        (record.body().boot == boot).then(|| record.version())
    }

    pub(super) fn live_len(&self) -> u32 {
        u32::try_from(self.catalog.live_len()).unwrap_or(u32::MAX)
    }

    /// Lost peers count too, because they may all return at once.
    pub(super) fn is_large(&self) -> bool {
        self.catalog.live_len() + self.catalog.tombstones().lost_len() > SMALL_NETWORK
    }

    /// Like `is_large`, without the peers that were lost more than five minutes ago.
    fn is_lately_large(&self) -> bool {
        let tombstones = self.catalog.tombstones();
        let losses = tombstones.latest_losses().take(SMALL_NETWORK + 1);
        let recent = losses.filter(|peer| tombstones.refutable(peer).is_some());
        self.catalog.live_len() + recent.count() > SMALL_NETWORK
    }

    /// The factor by which this node's own lag stretches its timeouts and pauses.
    pub(super) fn patience(&self) -> u32 {
        self.shared.lag.patience()
    }

    /// The patience with suspects.
    pub(super) fn stretch(&self) -> u32 {
        self.patience().min(self.max_stretch())
    }

    /// In a small network a false suspicion costs little, so a crash is noticed soon even under load.
    pub(super) fn max_stretch(&self) -> u32 {
        if self.is_lately_large() { u32::MAX } else { 2 }
    }

    /// Whether this node is overloaded, in a network in which others can stand in for it.
    pub(super) fn is_strained(&self) -> bool {
        self.shared.lag.is_overloaded() && self.is_lately_large()
    }

    /// How many probes and redials may dial at a time. Redials get at most half of that.
    pub(super) fn dial_budget(&self) -> usize {
        if !self.is_large() {
            return 2 * SMALL_NETWORK;
        }
        (MAX_DIALS / self.patience()).max(2) as usize
    }

    /// A live peer, drawn at random.
    pub(super) fn random_peer(&self) -> Option<PeerId> {
        draw(self.catalog.iter_live(), self.catalog.live_len()).map(|record| record.peer())
    }
}

/// Draws one of `len` items at random.
pub(super) fn draw<T>(mut items: impl Iterator<Item = T>, len: usize) -> Option<T> {
    let at = rt::random_u64().checked_rem(len as u64)?;
    items.nth(usize::try_from(at).ok()?)
}
