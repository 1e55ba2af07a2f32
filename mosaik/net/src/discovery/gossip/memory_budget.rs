//! Bounds the memory of the gossip protocol.
//!
//! `iroh_gossip` keeps the introduction of every peer that it has ever seen, and every unfulfilled
//! promise of a payload. This module tracks that state and decides which messages to drop and when
//! to restart the protocol.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use mosaik_base::{id::PeerId, rt::Instant};

use super::message_limits::Id;

/// Number of peers that the protocol may remember while the catalog is empty.
const MIN_PEERS: usize = 1024;
/// Additional peers allowed per live peer.
const PEERS_PER_LIVE: usize = 4;
/// Minimum time before the protocol is restarted.
pub(super) const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(60);
/// How long payloads are cached for peers that request them.
pub(super) const PAYLOAD_RETENTION: Duration = Duration::from_secs(30);
/// How long the id of a received payload is kept.
pub(super) const ID_RETENTION: Duration = Duration::from_secs(90);
/// Maximum total size of cached payloads: 32 MiB.
const MAX_PAYLOADS: usize = 32 * 1024 * 1024;
/// Maximum number of ids of received payloads.
const MAX_IDS: usize = 65_536;
/// Maximum number of unfulfilled promises per peer.
const MAX_PROMISES: usize = 1024;
/// How long a promise counts against the budget. By then the protocol has long since requested the
/// payload from every peer.
const PROMISE: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct MemoryBudget {
    began: Instant,
    /// The peers seen since the protocol started.
    peers: BTreeSet<Id>,
    /// Number of live peers in the catalog.
    live: usize,
    /// When payloads arrived, and their sizes.
    payloads: VecDeque<(Instant, usize)>,
    /// The sum of the sizes in `payloads`.
    bytes: usize,
    /// The ids in `received`, in order of arrival.
    ids: VecDeque<(Instant, Id)>,
    received: BTreeSet<Id>,
    promises: BTreeMap<PeerId, BTreeMap<Id, Instant>>,
}

impl MemoryBudget {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            began: now,
            peers: BTreeSet::new(),
            live: 0,
            payloads: VecDeque::new(),
            bytes: 0,
            ids: VecDeque::new(),
            received: BTreeSet::new(),
            promises: BTreeMap::new(),
        }
    }

    /// Sets the number of live peers.
    pub(super) fn live(&mut self, live: usize) {
        self.live = live;
    }

    fn max_peers(&self) -> usize {
        MIN_PEERS.saturating_add(self.live.saturating_mul(PEERS_PER_LIVE))
    }

    /// Counts the sender of a message.
    pub(super) fn count_sender(&mut self, peer: &PeerId) {
        self.peers.insert(*peer.as_bytes());
    }

    /// Counts introduced peers. Returns false and counts none if they exceed the limit.
    pub(super) fn introduce(&mut self, peers: &[Id]) -> bool {
        let strangers = peers.iter().filter(|peer| !self.peers.contains(*peer));
        if self.peers.len() + strangers.count() > self.max_peers() {
            return false;
        }
        self.peers.extend(peers);
        true
    }

    /// Whether the protocol remembers too many peers and must restart.
    ///
    /// Introductions stop at the limit, but direct senders are always counted. Above twice the
    /// limit, the restart is immediate.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        let peers = self.peers.len();
        let limit = self.max_peers();
        let lived = now.duration_since(self.began) >= MIN_RESTART_INTERVAL;
        peers > limit * 2 || (peers > limit / 2 && lived)
    }

    /// Whether one more payload may be kept.
    pub(super) fn takes_payload(&mut self, now: Instant) -> bool {
        self.sweep_payloads(now);
        self.bytes < MAX_PAYLOADS && self.ids.len() < MAX_IDS
    }

    /// Counts a payload that was received or sent.
    pub(super) fn keep_payload(&mut self, id: Id, len: usize, now: Instant) {
        self.payloads.push_back((now, len));
        self.bytes += len;
        self.ids.push_back((now, id));
        self.received.insert(id);
        for promises in self.promises.values_mut() {
            promises.remove(&id);
        }
    }

    /// Counts the promises of a peer. Returns false and counts none if one is repeated or they
    /// exceed the limit.
    pub(super) fn promise(&mut self, from: PeerId, ids: &[Id], now: Instant) -> bool {
        let promises = self.promises.entry(from).or_default();
        let fresh: BTreeSet<_> = ids
            .iter()
            .filter(|id| !self.received.contains(*id))
            .collect();
        let again = fresh.iter().any(|id| promises.contains_key(*id));
        if again || promises.len() + fresh.len() > MAX_PROMISES {
            return false;
        }
        promises.extend(fresh.into_iter().map(|id| (*id, now)));
        true
    }

    /// Drops the promises of a disconnected peer, as the protocol does.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.promises.remove(peer);
    }

    /// Removes expired payloads, ids and promises. Returns whether any promise expired.
    pub(super) fn sweep(&mut self, now: Instant) -> bool {
        self.sweep_payloads(now);
        let mut expired = false;
        self.promises.retain(|_, promises| {
            promises.retain(|_, at| {
                let counts = now.duration_since(*at) < PROMISE;
                expired |= !counts;
                counts
            });
            !promises.is_empty()
        });
        expired
    }

    fn sweep_payloads(&mut self, now: Instant) {
        let old = |at: Instant, span| now.duration_since(at) >= span;
        while let Some((_, len)) = self
            .payloads
            .pop_front_if(|(at, _)| old(*at, PAYLOAD_RETENTION))
        {
            self.bytes -= len;
        }
        while let Some((_, id)) = self.ids.pop_front_if(|(at, _)| old(*at, ID_RETENTION)) {
            self.received.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;

    fn id(n: u64) -> Id {
        *blake3::hash(&n.to_le_bytes()).as_bytes()
    }

    #[test]
    fn payloads_are_bounded_by_size_and_by_number() {
        let now = rt::now();
        let mut memory = MemoryBudget::new(now);
        let mut kept = 0;
        while memory.takes_payload(now) {
            memory.keep_payload(id(kept), 4096, now);
            kept += 1;
        }
        assert_eq!(kept, MAX_PAYLOADS as u64 / 4096);
        let later = now + PAYLOAD_RETENTION;
        while memory.takes_payload(later) {
            memory.keep_payload(id(kept), 1, later);
            kept += 1;
        }
        assert_eq!(kept, MAX_IDS as u64);
        assert!(memory.takes_payload(now + ID_RETENTION));
        assert_eq!(memory.received.len(), memory.ids.len());
        memory.sweep(later + ID_RETENTION);
        assert_eq!((memory.received.len(), memory.bytes), (0, 0));
    }

    #[test]
    fn unfulfilled_promises_are_bounded_per_peer() {
        let now = rt::now();
        let mut memory = MemoryBudget::new(now);
        let a = PeerId::from_bytes([1; 32]);
        let b = PeerId::from_bytes([2; 32]);
        assert!(memory.promise(a, &[id(0)], now));
        assert!(
            !memory.promise(a, &[id(0)], now),
            "a repeated promise must be refused"
        );
        assert!(memory.promise(b, &[id(0)], now));
        memory.keep_payload(id(0), 1, now);
        let all: Vec<_> = (0..=MAX_PROMISES as u64).map(id).collect();
        assert!(
            memory.promise(a, &all, now),
            "a fulfilled promise must not count"
        );
        assert!(!memory.promise(a, &[id(5000)], now));
        assert!(memory.promise(b, &[id(5000)], now));
        assert!(!memory.sweep(now));
        assert!(memory.sweep(now + PROMISE));
        assert!(memory.promise(a, &[id(5000)], now));
    }
}
