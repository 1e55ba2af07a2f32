//! Tracks the open connections, and the addresses of peers that the catalog does not list.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt,
};

use super::cooldown::Cooldown;
use crate::{
    discovery::{outbound::PROBE_TIMEOUT, proto::silence::Silence},
    transport::{Closed, Connection, KEEP_ALIVE},
};

/// How long an unused connection stays open.
const IDLE: Duration = Duration::from_secs(30);
/// The same in a large network. A node there seldom needs the same peer again, and each open
/// connection costs keep-alives and is one more source of suspicions.
pub(super) const BRIEF_IDLE: Duration = Duration::from_secs(3);
/// How late a keep-alive may be before its peer is suspected. Three round trips are added to allow
/// for a retransmission.
const KEEP_ALIVE_GRACE: Duration = Duration::from_millis(400);
/// Maximum number of addresses kept for peers whose entries have not arrived. On overflow an
/// arbitrary address is evicted.
const MAX_INTRODUCED: usize = 1024;

pub(super) struct Peers {
    connected: VecMap<PeerId, Connected>,
    /// Addresses from gossip introductions, for peers whose entries have not arrived yet.
    introduced: VecMap<PeerId, PeerAddr>,
    /// Peers that were dialed only for a probe or a fetch.
    asking: Cooldown<PeerId>,
}

/// The state of an open connection.
#[derive(Debug)]
struct Connected {
    stable_id: u64,
    used: rt::Instant,
    /// The number of running exchanges, in both directions.
    exchanges: usize,
    /// Whether the peer has fetched entries or pages, whose responses may be slow to arrive.
    has_fetched: bool,
    /// When the last message from the peer arrived.
    last_contact: rt::Instant,
    silence: Silence,
}

impl Peers {
    pub(super) fn new() -> Self {
        Self {
            connected: VecMap::new(),
            introduced: VecMap::new(),
            // The driver may learn of a connection only after the request on it has finished.
            asking: Cooldown::new(PROBE_TIMEOUT * 2),
        }
    }

    pub(super) fn on_connection(&mut self, connection: &Connection, now: rt::Instant) {
        let connected = Connected {
            stable_id: connection.stable_id(),
            used: now,
            exchanges: 0,
            has_fetched: false,
            last_contact: now,
            silence: Silence::default(),
        };
        self.connected.insert(connection.peer(), connected);
    }

    /// Forgets a closed connection. Returns whether it was the peer's current connection.
    pub(super) fn on_ended(&mut self, connection: &Connection, closed: &Closed) -> bool {
        let peer = connection.peer();
        let current = self.connected.get(&peer).map(|c| c.stable_id);
        if current != Some(connection.stable_id()) {
            return false;
        }
        tracing::debug!(peer = %peer.short(), %closed, "connection ended");
        self.connected.remove(&peer);
        true
    }

    pub(super) fn is_connected(&self, peer: &PeerId) -> bool {
        self.connected.contains_key(peer)
    }

    /// Resets the idle timeout of the peer's connection.
    pub(super) fn touch(&mut self, peer: &PeerId) {
        if let Some(connected) = self.connected.get_mut(peer) {
            connected.used = rt::now();
        }
    }

    pub(super) fn on_exchange_began(&mut self, peer: &PeerId) {
        if let Some(connected) = self.connected.get_mut(peer) {
            connected.exchanges += 1;
        }
    }

    pub(super) fn on_exchange_ended(&mut self, peer: &PeerId) {
        if let Some(connected) = self.connected.get_mut(peer) {
            connected.exchanges = connected.exchanges.saturating_sub(1);
        }
        self.touch(peer);
    }

    pub(super) fn on_fetch(&mut self, peer: &PeerId) {
        if let Some(connected) = self.connected.get_mut(peer) {
            connected.has_fetched = true;
        }
    }

    /// `brief` replaces the usual idle time, unless a request is running or the peer uses the connection for fetches.
    pub(super) fn is_idle(&self, peer: &PeerId, now: rt::Instant, brief: Option<Duration>) -> bool {
        self.connected.get(peer).is_some_and(|connected| {
            let is_busy =
                connected.exchanges > 0 || connected.has_fetched || self.is_asking(peer, now);
            now.duration_since(connected.used) > brief.filter(|_| !is_busy).unwrap_or(IDLE)
        })
    }

    /// Records that a message arrived on the peer's connection.
    pub(super) fn on_contact(&mut self, peer: PeerId) {
        if let Some(connected) = self.connected.get_mut(&peer) {
            connected.last_contact = rt::now();
        }
    }

    pub(super) fn last_contact(&self, peer: &PeerId) -> Option<rt::Instant> {
        Some(self.connected.get(peer)?.last_contact)
    }

    /// Returns whether the connection's keep-alives have stopped. Call once per check interval.
    pub(super) fn check_silence(
        &mut self,
        connection: &Connection,
        rtt: Duration,
        patience: u32,
    ) -> bool {
        let limit = (KEEP_ALIVE + KEEP_ALIVE_GRACE) * patience + rtt * 3;
        let connected = self.connected.get_mut(&connection.peer());
        connected.is_some_and(|c| c.silence.check(connection.activity(), limit))
    }

    pub(super) fn on_introduced(&mut self, addr: PeerAddr) {
        if self.introduced.len() == MAX_INTRODUCED {
            self.introduced.pop_first();
        }
        self.introduced.insert(addr.peer, addr);
    }

    pub(super) fn on_discovered(&mut self, peer: &PeerId) {
        self.introduced.remove(peer);
    }

    /// Returns the address from an introduction, or the bare id if a connection is open.
    pub(super) fn addr(&self, peer: &PeerId) -> Option<PeerAddr> {
        let introduced = self.introduced.get(peer).cloned();
        introduced.or_else(|| self.is_connected(peer).then(|| PeerAddr::new(*peer)))
    }

    /// Records that the peer is dialed only for a probe or a fetch.
    pub(super) fn on_asking(&mut self, peer: PeerId, now: rt::Instant) {
        self.asking.start(peer, now);
    }

    pub(super) fn is_asking(&self, peer: &PeerId, now: rt::Instant) -> bool {
        self.asking.contains(peer, now)
    }

    pub(super) fn sweep(&mut self, now: rt::Instant) {
        self.asking.sweep(now);
    }
}
