//! Schedules the dials of peers that sources have found.
//!
//! A [`Source`], such as the DHT, finds unverified addresses. This table decides which peer to dial
//! and when. The table allows three concurrent dials, skips peers in the catalog, and backs off
//! after each dial of a peer.

use std::{collections::BTreeMap, fmt, time::Duration};

use mosaik_base::id::{PeerAddr, PeerId};

use super::Time;

/// Maximum number of candidates. The least recently found candidate is evicted first.
pub(crate) const MAX_CANDIDATES: usize = 1024;
/// Maximum number of concurrent dials. A few suffice, because one reachable peer introduces the
/// rest.
pub(crate) const MAX_DIALS: usize = 3;
/// Back-off after the first dial of a peer: 1 s, doubled with each dial.
pub(crate) const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Longest wait between two dials of a peer: 30 s.
pub(crate) const MAX_RETRY: Duration = Duration::from_secs(30);
/// How long a departed peer is ignored, because sources may still list it: 5 s.
pub(crate) const LEFT: Duration = Duration::from_secs(5);
/// How long a candidate is kept after a source last found it: 15 minutes.
pub(crate) const FORGET: Duration = Duration::from_secs(15 * 60);

/// A mechanism that finds peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(dead_code, reason = "which sources there are depends on the features")]
pub enum Source {
    /// The directory through which processes of one user on one machine find each other.
    HostLocal,
    /// The peers of an earlier run, from the data directory.
    Remembered,
    /// The local network, by multicast.
    Lan,
    /// The Mainline DHT.
    Dht,
    /// The addresses that the application configured.
    Bootstrap,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HostLocal => "host-local rendezvous",
            Self::Remembered => "remembered peers",
            Self::Lan => "LAN",
            Self::Dht => "DHT",
            Self::Bootstrap => "bootstrap",
        })
    }
}

/// The peers that were found, and when each is dialed.
#[derive(Clone, Debug)]
pub(crate) struct Candidates {
    me: PeerId,
    peers: BTreeMap<PeerId, Candidate>,
    /// The peers that departed recently, and when.
    left: BTreeMap<PeerId, Time>,
}

#[derive(Clone, Debug)]
struct Candidate {
    /// The latest address from each source.
    addrs: BTreeMap<Source, PeerAddr>,
    /// The source that discovered the peer, or `None` if the catalog already listed it.
    first: Option<Source>,
    found: Time,
    /// The earliest time of the next dial.
    due: Time,
    /// The wait after the next dial.
    wait: Duration,
    dialing: bool,
    /// Whether at least one dial has finished.
    tried: bool,
    /// Why the last dial failed.
    error: Option<String>,
}

impl Candidates {
    pub(crate) fn new(me: PeerId) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            left: BTreeMap::new(),
        }
    }

    /// Removes a departed peer and ignores it for `LEFT`.
    pub(crate) fn left(&mut self, now: Time, peer: PeerId) {
        self.left.retain(|_, at| now.since(*at) < LEFT);
        self.left.insert(peer, now);
        self.peers.remove(&peer);
    }

    /// Records an address. `is_known` is true if the catalog already lists the peer.
    ///
    /// A new address makes the peer due immediately. A repeated address does not change the
    /// back-off.
    pub(crate) fn found(&mut self, now: Time, source: Source, addr: PeerAddr, is_known: bool) {
        let peer = addr.peer;
        let has_left = self.left.get(&peer).is_some_and(|at| now.since(*at) < LEFT);
        if peer == self.me || has_left {
            return;
        }
        let oldest = self.peers.iter().min_by_key(|(_, other)| other.found);
        if let Some(oldest) = oldest.map(|(peer, _)| *peer)
            && !self.peers.contains_key(&peer)
            && self.peers.len() >= MAX_CANDIDATES
        {
            self.peers.remove(&oldest);
        }
        let candidate = self.peers.entry(peer).or_insert_with(|| Candidate {
            addrs: BTreeMap::new(),
            first: (!is_known).then_some(source),
            found: now,
            due: now,
            wait: FIRST_RETRY,
            dialing: false,
            tried: false,
            error: None,
        });
        candidate.found = now;
        if candidate.addrs.get(&source) != Some(&addr) {
            candidate.addrs.insert(source, addr);
            (candidate.due, candidate.wait) = (now, FIRST_RETRY);
        }
    }

    /// Returns the next peer to dial, with its addresses from all sources. The dial is in flight
    /// until [`dialed`](Self::dialed).
    pub(crate) fn next(
        &mut self,
        now: Time,
        is_known: impl Fn(&PeerId) -> bool,
    ) -> Option<PeerAddr> {
        self.peers.retain(|peer, candidate| {
            candidate.dialing || now.since(candidate.found) < FORGET || is_known(peer)
        });
        if self.dials() >= MAX_DIALS {
            return None;
        }
        // Each node starts at its own id, so that not all nodes dial the same three peers.
        let before = self.peers.range(..self.me);
        let after = self.peers.range(self.me..);
        let due = after.chain(before).filter(|(peer, candidate)| {
            !candidate.dialing && candidate.due <= now && !is_known(peer)
        });
        // Untried peers come first, because many candidates may be dead.
        let peer = *due
            .min_by_key(|(_, candidate)| candidate.tried.then_some(candidate.due))?
            .0;
        let candidate = self.peers.get_mut(&peer)?;
        candidate.dialing = true;
        let mut all = PeerAddr::new(peer);
        for addr in candidate.addrs.values() {
            all.ips.extend(&addr.ips);
            all.relays.extend(addr.relays.iter().cloned());
        }
        Some(all)
    }

    /// Records the end of a dial, with its error if it failed.
    ///
    /// A peer that was reached normally enters the catalog shortly afterwards. Otherwise it is
    /// dialed again too.
    pub(crate) fn dialed(&mut self, now: Time, peer: &PeerId, error: Option<String>) {
        if let Some(candidate) = self.peers.get_mut(peer) {
            (candidate.dialing, candidate.tried) = (false, true);
            candidate.error = error;
            candidate.due = now.after(candidate.wait);
            candidate.wait = (candidate.wait * 2).min(MAX_RETRY);
        }
    }

    /// Returns when the next peer is due, or `None` while `MAX_DIALS` dials are in flight.
    pub(crate) fn deadline(&self, is_known: impl Fn(&PeerId) -> bool) -> Option<Time> {
        let waiting = self
            .peers
            .iter()
            .filter(|(peer, candidate)| !candidate.dialing && !is_known(peer));
        let due = waiting.map(|(_, candidate)| candidate.due).min();
        due.filter(|_| self.dials() < MAX_DIALS)
    }

    /// Whether every candidate was dialed once, or is in the catalog.
    pub(crate) fn are_tried(&self, is_known: impl Fn(&PeerId) -> bool) -> bool {
        let mut peers = self.peers.iter();
        peers.all(|(peer, candidate)| candidate.tried || is_known(peer))
    }

    /// A candidate that is not in the catalog. The DHT lists dead peers for long, so one failed dial settles those.
    pub(crate) fn unanswered(&self, is_known: impl Fn(&PeerId) -> bool) -> Option<PeerId> {
        let is_stale = |candidate: &Candidate| {
            candidate.error.is_some() && candidate.addrs.keys().eq([&Source::Dht])
        };
        let mut peers = self.peers.iter();
        peers
            .find(|(peer, candidate)| !is_stale(candidate) && !is_known(peer))
            .map(|(peer, _)| *peer)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Number of peers that a source has found lately.
    pub(crate) fn count(&self, source: Source) -> usize {
        let found = self.peers.values();
        found.filter(|c| c.addrs.contains_key(&source)).count()
    }

    /// The source that made a peer known.
    pub(crate) fn source(&self, peer: &PeerId) -> Option<Source> {
        self.peers.get(peer)?.first
    }

    /// The peers whose last dial failed, and why.
    pub(crate) fn unreached(&self) -> impl Iterator<Item = (PeerId, &str)> {
        let peers = self.peers.iter();
        peers.filter_map(|(peer, candidate)| Some((*peer, candidate.error.as_deref()?)))
    }

    fn dials(&self) -> usize {
        self.peers.values().filter(|c| c.dialing).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(1_000_000);

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    fn addr(n: u8, port: u16) -> PeerAddr {
        PeerAddr::new(peer(n)).with_ip(([127, 0, 0, 1], port).into())
    }

    fn nobody(_: &PeerId) -> bool {
        false
    }

    fn table(found: impl IntoIterator<Item = u8>) -> Candidates {
        let mut table = Candidates::new(peer(100));
        for n in found {
            table.found(START, Source::Dht, addr(n, 1), false);
        }
        table
    }

    #[test]
    fn dead_peers_do_not_starve_other_candidates() {
        let mut table = table(1..=50);
        let mut now = START;
        let mut dialed = std::collections::BTreeSet::new();
        while let Some(addr) = table.next(now, nobody) {
            now = now.after(Duration::from_secs(5));
            table.dialed(now, &addr.peer, Some("dead".into()));
            assert!(dialed.insert(addr.peer) || dialed.len() == 50);
            if dialed.len() == 50 {
                return;
            }
        }
        panic!("{} of 50 were dialed", dialed.len());
    }

    #[test]
    fn departed_peer_is_ignored_briefly() {
        let mut table = table([1]);
        table.left(START, peer(1));
        let soon = START.after(LEFT / 2);
        table.found(soon, Source::Lan, addr(1, 1), false);
        assert!(table.is_empty());
        let later = START.after(LEFT);
        table.found(later, Source::Lan, addr(1, 1), false);
        assert_eq!(table.next(later, nobody), Some(addr(1, 1)));
    }

    #[test]
    fn concurrent_dials_are_limited_to_three() {
        let mut table = table([1, 2, 3, 4, 101]);
        // The order starts at the node's own id.
        let dialed: Vec<_> = std::iter::from_fn(|| table.next(START, nobody)).collect();
        assert_eq!(dialed, [addr(101, 1), addr(1, 1), addr(2, 1)]);
        assert_eq!(table.deadline(nobody), None);
        table.dialed(START, &peer(1), None);
        assert_eq!(table.deadline(nobody), Some(START));
        assert_eq!(table.next(START, nobody), Some(addr(3, 1)));
        for n in [101, 2, 3] {
            table.dialed(START, &peer(n), None);
        }
        assert!(!table.are_tried(nobody), "peer 4 was not dialed yet");
        assert!(table.are_tried(|other| *other == peer(4)));
    }

    #[test]
    fn failed_dials_wait_from_one_second_to_thirty() {
        let mut table = table([1]);
        let mut now = START;
        let mut waits = Vec::new();
        for _ in 0..7 {
            table.found(now, Source::Dht, addr(1, 1), false);
            assert_eq!(table.next(now, nobody), Some(addr(1, 1)));
            table.dialed(now, &peer(1), Some("no answer".into()));
            let due = table.deadline(nobody).unwrap();
            assert_eq!(table.next(now, nobody), None);
            waits.push(due.since(now).as_secs());
            now = due;
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(table.unreached().next(), Some((peer(1), "no answer")));
        // A new address resets the back-off.
        table.found(now.after(FIRST_RETRY), Source::Lan, addr(1, 2), false);
        let both = addr(1, 1).with_ip(([127, 0, 0, 1], 2).into());
        assert_eq!(table.next(now.after(FIRST_RETRY), nobody), Some(both));
    }

    #[test]
    fn listed_peers_are_not_dialed_until_they_are_lost() {
        let mut table = table([1, 100]);
        let listed = |other: &PeerId| *other == peer(1);
        assert_eq!(table.next(START, listed), None);
        assert_eq!(table.deadline(listed), None);
        let later = START.after(FORGET * 2);
        assert_eq!(table.next(later, listed), None);
        assert_eq!(table.source(&peer(1)), Some(Source::Dht));
        assert!(table.next(START.after(FORGET), nobody).is_none());
        assert!(table.is_empty(), "the candidate must expire");
        table.found(later, Source::Lan, addr(1, 1), true);
        assert_eq!(table.source(&peer(1)), None, "the catalog listed it before");
        assert_eq!((table.count(Source::Lan), table.count(Source::Dht)), (1, 0));
    }

    #[test]
    fn full_table_forgets_the_oldest_candidate() {
        let mut table = Candidates::new(peer(0));
        let many = u32::try_from(MAX_CANDIDATES).unwrap() + 1;
        for n in 1..=many {
            let mut id = [7; 32];
            id[..4].copy_from_slice(&n.to_be_bytes());
            let addr = PeerAddr::new(PeerId::from_bytes(id));
            table.found(Time(u64::from(n)), Source::Lan, addr, false);
        }
        assert_eq!(table.count(Source::Lan), MAX_CANDIDATES);
        let first = table.peers.values().map(|c| c.found).min();
        assert_eq!(first, Some(Time(2)));
    }
}
