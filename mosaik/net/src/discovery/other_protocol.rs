//! Tracks the peers of this network that speak another protocol number.
//!
//! Such a peer is refused, so it never enters the catalog, and nobody knows which groups it holds.
//! A group that was founded or recovered beside it could be a second cluster. So while
//! this node knows of such a peer, it founds and recovers nothing.
//!
//! A peer counts only once it has proved in admission that it knows the network id and the shared
//! secret. The node then dials it every few seconds, and forgets it when it stops answering. The
//! node also names the peer in its own entry, so that nodes which never meet the peer wait too.

use std::{fmt, net::SocketAddr, sync::Mutex, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId, Sentence},
    rt::{self, Instant, lock},
};
use tokio::sync::Notify;

use super::local_entry::widest;
use crate::transport::{ConnectError, Pool};

/// Maximum number of tracked peers. One is enough to stop foundings, and further peers take the
/// places of those that stop.
const MAX_PEERS: usize = 16;
/// The pause between two dials of a tracked peer.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A peer that has answered dials before counts as stopped after this time without an answer.
const SILENCE: Duration = Duration::from_secs(10);
/// Like `SILENCE`, for a peer that this node cannot dial. It is twice the longest back-off of the peer's own dials.
const UNREACHED_SILENCE: Duration = Duration::from_secs(60);

/// A running peer of this network that speaks another protocol number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherProtocol {
    pub peer: PeerId,
    /// Helps an operator to find the peer. `None` if only a relay or another node reaches it.
    pub(super) socket: Option<SocketAddr>,
}

impl OtherProtocol {
    /// Names the peer, and says that it speaks another protocol number.
    pub fn cause(&self) -> Sentence {
        let place = match self.socket {
            Some(socket) => format!(" at {socket}"),
            None => String::new(),
        };
        Sentence::about("", self.peer, &place).then(" speaks another protocol number")
    }

    /// Adds the consequence and the remedy to the [cause](Self::cause).
    pub fn sentence(&self) -> Sentence {
        let rest = ", so no group is founded or recovered until that node is stopped or upgraded";
        self.cause().then(rest)
    }
}

impl fmt::Display for OtherProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence().text)
    }
}

/// The peers with another protocol number that this node hears from.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    peers: Mutex<VecMap<PeerId, Tracked>>,
    added: Notify,
}

#[derive(Debug)]
struct Tracked {
    addr: PeerAddr,
    heard: Instant,
    /// Whether the peer has answered a dial to `addr`.
    is_reached: bool,
}

impl Tracker {
    pub(super) fn peers(&self) -> Vec<OtherProtocol> {
        let peers = lock(&self.peers);
        let describe = |tracked: &Tracked| OtherProtocol {
            peer: tracked.addr.peer,
            socket: widest(&tracked.addr.ips, 1).pop_first(),
        };
        peers.values().map(describe).collect()
    }

    /// Records that a dial to `addr` has found another protocol number.
    pub(super) fn on_dialed(&self, addr: &PeerAddr) {
        self.insert(addr.clone(), true);
    }

    /// Records that a peer with another protocol number has dialed from `addr`.
    pub(super) fn on_incoming(&self, addr: PeerAddr) {
        if let Some(tracked) = lock(&self.peers).get_mut(&addr.peer)
            && addr.ips.is_subset(&tracked.addr.ips)
        {
            tracked.heard = rt::now();
            return;
        }
        self.insert(addr, false);
    }

    fn insert(&self, addr: PeerAddr, is_reached: bool) {
        let mut peers = lock(&self.peers);
        let peer = addr.peer;
        if !peers.contains_key(&peer) {
            if peers.len() == MAX_PEERS {
                return;
            }
            tracing::warn!(peer = %peer.short(), "refusing a peer that speaks another protocol number");
            self.added.notify_one();
        }
        let tracked = Tracked {
            addr,
            heard: rt::now(),
            is_reached,
        };
        peers.insert(peer, tracked);
    }

    /// Dials the tracked peers until dropped. Passes the peer that the local entry must name to `announce`.
    pub(super) async fn run(&self, pool: &Pool, announce: impl Fn(Option<PeerId>)) {
        loop {
            let first = lock(&self.peers).keys().next().copied();
            announce(first);
            if first.is_none() {
                self.added.notified().await;
                continue;
            }
            let addrs: Vec<_> = lock(&self.peers)
                .values()
                .map(|tracked| tracked.addr.clone())
                .collect();
            rt::join_all(addrs.iter().map(|addr| self.probe(pool, addr))).await;
            if !lock(&self.peers).is_empty() {
                rt::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    async fn probe(&self, pool: &Pool, addr: &PeerAddr) {
        let is_over = match pool.connect(addr).await {
            // The peer has restarted with this node's number.
            Ok(_) => true,
            Err(ConnectError::OtherProtocol) => return self.on_dialed(addr),
            Err(_) => lock(&self.peers)
                .get(&addr.peer)
                .is_some_and(Tracked::has_stopped),
        };
        if is_over {
            lock(&self.peers).remove(&addr.peer);
        }
    }
}

impl Tracked {
    fn has_stopped(&self) -> bool {
        let limit = match self.is_reached {
            true => SILENCE,
            false => UNREACHED_SILENCE,
        };
        self.heard.elapsed() >= limit
    }
}
