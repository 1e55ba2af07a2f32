//! Manages the driver's connections and gossip links, and the departure of this node.

use std::{
    collections::{BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use metrics::{counter, gauge};
use tokio::sync::{mpsc, oneshot};

use super::event_loop::{Driver, MAINTENANCE, Timer};
use crate::{
    discovery::{
        Refusal,
        gossip::Output,
        outbound::{self, Target},
        proto::{catalog, entry::Record, silence::Silence},
        serve,
    },
    id::{PeerAddr, PeerId},
    metrics as names, rt,
    transport::{CloseCode, Closed, Connection},
};

/// How long an unused connection stays open.
const IDLE: Duration = Duration::from_secs(30);
/// The age at which gossip should have delivered an entry.
const GOSSIP_OVERDUE: Duration = Duration::from_secs(5);
/// A node with fewer neighbours joins more peers, if it knows any.
pub(in crate::discovery) const MIN_NEIGHBOURS: usize = 3;
/// Maximum number of addresses kept for peers whose entries have not arrived. On overflow an
/// arbitrary address is evicted.
const MAX_INTRODUCED: usize = 1024;

/// The state of an open connection.
#[derive(Debug)]
pub(super) struct Connected {
    stable_id: u64,
    used: rt::Instant,
    /// When the last message from the peer arrived.
    pub(super) last_contact: rt::Instant,
    pub(super) silence: Silence,
}

/// A peer that we send gossip to.
#[derive(Debug)]
pub(super) struct GossipLink {
    number: u64,
    target: Target,
    queue: mpsc::Sender<Bytes>,
}

impl Driver {
    pub(super) fn on_connection(&mut self, connection: Connection) {
        let peer = connection.peer();
        let now = rt::now();
        let connected = Connected {
            stable_id: connection.stable_id(),
            used: now,
            last_contact: now,
            silence: Silence::default(),
        };
        self.connected.insert(peer, connected);
        self.answered.start(peer, now);
        self.on_alive(peer);
        let dialed = connection.dialed();
        self.shared
            .tasks
            .spawn(serve::connection(self.shared.clone(), connection));
        // A rediscovered lost peer may bridge a partition, even if this node has enough neighbours.
        let found = self.catalog.tombstones().lost(&peer).is_some();
        // The dialer normally starts the exchange. But a lost peer that dials only to probe or
        // fetch starts none, and does not know that it is considered lost.
        if self.departed || !(dialed || found) {
            return;
        }
        let linked = self.links.contains_key(&peer);
        // A connection for a probe or fetch starts no exchange. If all nodes ask one peer at once,
        // the exchanges would cost more than the requests.
        if self.asking.contains(&peer, now) && !linked && !found {
            return;
        }
        // The dialer starts the exchange, so that the work is not done twice.
        if !self.syncing.contains(&peer) {
            self.sync_soon(peer);
        }
        if found && !linked {
            self.join(peer);
        }
    }

    /// Handles a closed connection. The peer is suspected unless the close code is benign.
    pub(super) fn on_ended(&mut self, connection: &Connection, closed: &Closed) {
        let peer = connection.peer();
        let current = self.connected.get(&peer).map(|c| c.stable_id);
        if current != Some(connection.stable_id()) {
            return;
        }
        tracing::debug!(peer = %peer.short(), %closed, "connection ended");
        self.connected.remove(&peer);
        self.drop_neighbour(peer);
        self.explain_end(peer, connection.boot(), closed.code);
    }

    /// Suspects the incarnation, unless the close code shows that it is alive.
    pub(super) fn explain_end(&mut self, peer: PeerId, boot: u64, code: CloseCode) {
        match code {
            CloseCode::Done | CloseCode::Duplicate => {}
            // The peer's tombstone may still arrive. A stopping peer answers no probe, and an
            // unanswered dial delays the shutdown of this node by three seconds.
            CloseCode::ShuttingDown => self.on_reported_suspect(peer, boot),
            _ => self.lost(peer, boot, true),
        }
    }

    /// Drops the gossip link to a peer and removes the peer from the overlay.
    pub(super) fn drop_neighbour(&mut self, peer: PeerId) {
        self.links.remove(&peer);
        let mut out = Vec::new();
        self.gossip.disconnected(peer, &mut out);
        self.execute_outputs(out);
    }

    /// Returns the peer's address from its entry, else from an introduction. Falls back to the bare
    /// id if a connection is open.
    pub(super) fn addr(&self, peer: &PeerId) -> Option<PeerAddr> {
        let entry = self.catalog.live(peer).map(|r| r.body().addr.clone());
        let known = entry.or_else(|| self.introduced.get(peer).cloned());
        known.or_else(|| {
            let connected = self.connected.contains_key(peer);
            connected.then(|| PeerAddr::new(*peer))
        })
    }

    /// Returns the peer's address with the incarnation whose entry lists that address.
    pub(super) fn target(&self, peer: &PeerId) -> Option<Target> {
        let addr = self.addr(peer)?;
        let boot = self.boot_at(&addr);
        Some(Target { addr, boot })
    }

    pub(super) fn on_gossip(&mut self, from: PeerId, bytes: &Bytes) {
        self.touch(&from);
        self.on_contact(from);
        if self.departed {
            return;
        }
        let mut out = Vec::new();
        let received = self.gossip.receive(from, bytes, &mut out);
        self.execute_outputs(out);
        if let Err(error) = received {
            let error = error.to_string();
            if let Some(connection) = self.shared.pool.get(&from) {
                connection.close(CloseCode::Malformed, &error);
            }
            self.on_refused(from, Refusal::Malformed(error));
        }
    }

    /// Executes the outputs of gossip, and reports recipients without an address as disconnected.
    pub(super) fn execute_outputs(&mut self, outputs: Vec<Output>) {
        self.execute_outputs_once(outputs);
        // Each report yields more outputs, and executing outputs can re-enter this function. Only
        // the outermost call reports.
        if std::mem::replace(&mut self.executing, true) {
            return;
        }
        while let Some(peer) = self.unaddressed.pop_first() {
            let mut out = Vec::new();
            self.gossip.disconnected(peer, &mut out);
            self.execute_outputs_once(out);
        }
        self.executing = false;
    }

    fn execute_outputs_once(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Send(peer, bytes) => self.send_gossip(peer, bytes),
                Output::SetTimer(delay, timer) => self.timers.set(delay, Timer::Gossip(timer)),
                Output::Release(peer) => {
                    self.links.remove(&peer);
                }
                Output::NeighbourUp(peer) => {
                    tracing::debug!(peer = %peer.short(), "gossip neighbour up");
                    self.settle_soon();
                    if self.gossip.neighbours().len() == 1 {
                        self.announce_soon();
                    }
                }
                Output::NeighbourDown(peer) => {
                    tracing::debug!(peer = %peer.short(), "gossip neighbour down");
                }
                Output::Received(from, content) => self.on_announcement(from, &content),
                Output::Introduced(addr) => {
                    let known = self.catalog.live(&addr.peer).is_some();
                    if !known {
                        if self.introduced.len() == MAX_INTRODUCED {
                            self.introduced.pop_first();
                        }
                        self.introduced.insert(addr.peer, addr);
                    }
                }
            }
        }
    }

    fn send_gossip(&mut self, peer: PeerId, bytes: Bytes) {
        if self.departed {
            return;
        }
        if !self.links.contains_key(&peer) {
            let target = self.target(&peer).filter(|_| peer != self.shared.me());
            let Some(target) = target else {
                tracing::debug!(peer = %peer.short(), "gossip recipient has no known address");
                // Unless it is notified, the protocol waits for an answer and treats the peer as a
                // pending neighbour.
                self.unaddressed.insert(peer);
                return;
            };
            self.next_link += 1;
            let number = self.next_link;
            let (queue, receiver) = mpsc::channel(outbound::GOSSIP_QUEUE);
            let addr = target.addr.clone();
            let task = outbound::gossip(self.shared.clone(), addr, number, receiver);
            self.shared.tasks.spawn(task);
            let link = GossipLink {
                number,
                target,
                queue,
            };
            self.links.insert(peer, link);
        }
        self.touch(&peer);
        if let Some(link) = self.links.get(&peer)
            && link.queue.try_send(bytes).is_err()
        {
            counter!(names::DISCOVERY_GOSSIP_DROPPED).increment(1);
        }
    }

    /// Handles the end of a gossip link. Either its queue was released, or the peer is unreachable,
    /// or the peer is alive but `refused`.
    pub(super) fn on_link_ended(&mut self, peer: PeerId, number: u64, refused: bool) {
        match self.links.entry(peer) {
            Entry::Occupied(link) if link.get().number == number => {
                let link = link.remove();
                if refused {
                    self.on_alive(peer);
                } else if !self.connected.contains_key(&peer) {
                    self.on_unreached(&link.target);
                }
            }
            // A newer link has replaced this link.
            Entry::Occupied(_) => return,
            Entry::Vacant(_) => {}
        }
        let mut out = Vec::new();
        self.gossip.disconnected(peer, &mut out);
        self.execute_outputs(out);
    }

    /// Joins the gossip of `from` if an entry that it sent shows that the two nodes are in separate
    /// overlays.
    ///
    /// The overlays are separate if `from` was unknown until this node dialed it, or if gossip
    /// should have delivered the entry long ago. Other connections cause no join: each join
    /// displaces neighbours at several peers, which then dial replacements.
    pub(super) fn join_if_apart(&mut self, from: PeerId, was_stranger: bool, age: Duration) {
        let dialed = || self.shared.pool.get(&from).is_some_and(|c| c.dialed());
        let is_apart = age >= GOSSIP_OVERDUE || (was_stranger && dialed());
        if is_apart && !self.departed && !self.links.contains_key(&from) {
            self.join(from);
        }
    }

    fn join(&mut self, peer: PeerId) {
        let mut out = Vec::new();
        self.gossip.join(vec![peer], &mut out);
        self.execute_outputs(out);
    }

    /// Resets the idle timeout of the peer's connection.
    pub(super) fn touch(&mut self, peer: &PeerId) {
        if let Some(connected) = self.connected.get_mut(peer) {
            connected.used = rt::now();
        }
    }

    pub(super) fn maintain(&mut self) {
        self.timers.set(MAINTENANCE, Timer::Maintain);
        let now = rt::now();
        let connections = self.shared.pool.connections();
        for connection in &connections {
            let peer = connection.peer();
            if let Some(rtt) = connection.rtt() {
                self.shared.rtts.observe(peer, rtt);
            }
            let idle = self
                .connected
                .get(&peer)
                .is_some_and(|c| now.duration_since(c.used) > IDLE);
            let needed = self.links.contains_key(&peer)
                || self.gossip.neighbours().contains(&peer)
                || self.syncing.contains(&peer);
            if idle && !needed {
                connection.close(CloseCode::Done, "idle");
            }
        }
        self.shared.pool.sweep();
        self.shared.rate_limits.sweep();
        self.sweep(now);
        if !self.departed {
            let mut out = Vec::new();
            self.gossip.sweep(self.catalog.live_len(), &mut out);
            self.execute_outputs(out);
        }
        let neighbours = self.gossip.neighbours().iter().copied().collect::<Vec<_>>();
        gauge!(names::DISCOVERY_CONNECTIONS).set(connections.len() as f64);
        gauge!(names::DISCOVERY_NEIGHBOURS).set(neighbours.len() as f64);
        let wanted = MIN_NEIGHBOURS.min(self.catalog.live_len());
        let needs_neighbours = neighbours.len() < wanted;
        {
            let mut status = self.shared.status();
            status.connections = connections.len();
            status.neighbours = neighbours;
        }
        if needs_neighbours
            && !self.departed
            && let Some(peer) = self.random_peer()
            && !self.gossip.neighbours().contains(&peer)
        {
            self.join(peer);
        }
    }

    /// Removes expired cooldowns and the round-trip times of peers that are gone.
    fn sweep(&mut self, now: rt::Instant) {
        self.asking.sweep(now);
        self.answered.sweep(now);
        self.announced_suspects.sweep(now);
        self.disputed.sweep(now);
        self.reported_refusals.sweep(now);
        self.fetched.sweep(now);
        let connected: BTreeSet<_> = self.connected.keys().copied().collect();
        let catalog = &self.catalog;
        self.shared
            .rtts
            .retain(|peer| connected.contains(peer) || catalog.live(peer).is_some());
    }

    /// Leaves the network: signs the tombstone and sends it to all connected peers, which gossip
    /// it.
    pub(super) fn depart(&mut self, left: oneshot::Sender<()>) {
        if !std::mem::replace(&mut self.departed, true) {
            let signed = self.shared.own().depart();
            if let Err(error) = signed {
                tracing::warn!(%error, "tombstone not signed");
            }
        }
        let tombstone: Arc<Record> = self.shared.own().record().clone();
        self.update_catalog(catalog::Input::Signed(tombstone.clone()));
        let connections = self.shared.pool.connections();
        self.shared.tasks.spawn(async move {
            outbound::farewell(connections, tombstone).await;
            if left.send(()).is_err() {
                tracing::debug!("departure finished after the shutdown deadline");
            }
        });
    }
}
