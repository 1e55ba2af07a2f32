//! HyParView and PlumTree over our own links: the adapter of `iroh_gossip::proto`.
//!
//! That state machine is driven here rather than by the crate's ready-made actor, so that a frozen
//! peer or an oversized message cannot stall gossip with other peers. Peers are introduced with a
//! few of their addresses, so that a newcomer can be dialed before its entry has arrived.
//!
//! The state is bounded regardless of what peers send. Messages that carry more than an honest peer
//! would send are refused. [`memory_budget`] tracks the data that the state machine never frees. If
//! the budget is exceeded, the state machine is restarted.

#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/gossip.rs"]
mod fuzz;
mod memory_budget;
mod message_limits;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use iroh_gossip::proto::{
    self, Command, Event, InEvent, Message, OutEvent, PeerData, Scope, State, TopicId,
};
use metrics::counter;
use mosaik_base::{
    id::{NetworkId, PeerAddr, PeerId},
    metrics as names, rt, wire,
};
use rand::{SeedableRng as _, rngs::StdRng};

use super::{local_entry::widest, proto::entry::MAX_NAME};
use memory_budget::MemoryBudget;
use message_limits::MessageSummary;

/// Target number of neighbours (HyParView's active view).
const ACTIVE_VIEW: usize = 5;
/// Largest message that carries a payload or promises (PlumTree's `IHave`): 4 KiB.
const MAX_MESSAGE: usize = 4096;
/// Largest accepted message: 16 KiB, more than the introductions in any honest shuffle reply.
const MAX_RECEIVED: usize = 16 * 1024;
/// Number of peers from the active and the passive view that a shuffle includes.
const SHUFFLED: (usize, usize) = (3, 4);
/// Time between shuffles. Each costs a new connection, and the catalog has spare neighbours too.
const SHUFFLE_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of peers that a message introduces: the shuffled peers and the sender.
const MAX_PEERS: usize = SHUFFLED.0 + SHUFFLED.1 + 1;
/// Maximum number of promises in a message: the pairs of id and hop count that fit `MAX_MESSAGE`.
const MAX_PROMISES: usize = MAX_MESSAGE / 33;
/// Longest accepted random walk. Our own walks have six steps.
const MAX_TTL: u16 = 16;
/// Number of socket addresses in an introduction.
pub(super) const INTRODUCED_IPS: usize = 6;
/// Largest introduction that is read, in bytes.
const MAX_INTRODUCTION: usize = 1024;
/// How long a peer that was asked to be a neighbour has to answer, dial included.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(3);
/// Messages with more hops are ignored, because the 16-bit hop counter must not overflow.
const MAX_HOPS: u16 = 4096;

#[derive(Clone, Debug)]
pub(super) struct Timer {
    /// The generation of the state machine that set the timer. Timers of earlier generations are
    /// ignored.
    generation: u64,
    timer: proto::Timer<PeerId>,
}

/// Actions and notifications for the driver.
#[derive(Debug)]
pub(super) enum Output {
    /// Send a message to a peer, dialing it if necessary.
    Send(PeerId, Bytes),
    SetTimer(Duration, Timer),
    /// Close the gossip link to a peer.
    Release(PeerId),
    NeighbourUp(PeerId),
    NeighbourDown(PeerId),
    /// An announcement, and the peer that forwarded it.
    Received(PeerId, Bytes),
    /// An unverified address of a peer.
    Introduced(PeerAddr),
}

/// The gossip of one network.
#[derive(Debug)]
pub(super) struct Gossip {
    state: State<PeerId, StdRng>,
    /// Number of times that the state machine was restarted.
    generation: u64,
    memory: MemoryBudget,
    me: PeerAddr,
    topic: TopicId,
    neighbours: BTreeSet<PeerId>,
}

impl Gossip {
    /// Starts the gossip of `network` without neighbours.
    pub(super) fn new(network: NetworkId, me: &PeerAddr, out: &mut Vec<Output>) -> Self {
        let topic = blake3::derive_key("mosaik/discovery/gossip/1", network.as_bytes());
        let mut gossip = Self {
            state: state(me),
            generation: 0,
            memory: MemoryBudget::new(rt::now()),
            me: me.clone(),
            topic: TopicId::from_bytes(topic),
            neighbours: BTreeSet::new(),
        };
        gossip.join(Vec::new(), out);
        gossip
    }

    pub(super) fn neighbours(&self) -> &BTreeSet<PeerId> {
        &self.neighbours
    }

    /// Joins the overlay through `peers`.
    pub(super) fn join(&mut self, peers: Vec<PeerId>, out: &mut Vec<Output>) {
        self.command(Command::Join(peers), out);
    }

    pub(super) fn broadcast(&mut self, content: Bytes, out: &mut Vec<Output>) {
        self.keep(&content);
        self.command(Command::Broadcast(content, Scope::Swarm), out);
    }

    /// Handles a message from a peer.
    ///
    /// # Errors
    /// Fails if the message is malformed, or exceeds what a peer of this version sends.
    pub(super) fn receive(
        &mut self,
        from: PeerId,
        bytes: &[u8],
        out: &mut Vec<Output>,
    ) -> Result<(), ReceiveError> {
        if bytes.len() > MAX_RECEIVED {
            return Err(ReceiveError::TooLarge { len: bytes.len() });
        }
        let message: Message<PeerId> = wire::decode(bytes)?;
        let summary = MessageSummary::of(bytes)?;
        check(&summary, bytes.len())?;
        if summary.hops.is_some_and(|hops| hops > MAX_HOPS) {
            tracing::debug!("gossip message with an absurd number of hops ignored");
            return Ok(());
        }
        // If this node joined itself, it would wait for its own answer.
        if summary.joins == Some(*self.me.peer.as_bytes()) {
            return Ok(());
        }
        if !self.has_room(from, &summary) {
            // Treat the message as lost. Exchanges repair the loss.
            counter!(names::DISCOVERY_GOSSIP_DROPPED).increment(1);
            return Ok(());
        }
        self.memory.count_sender(&from);
        self.handle(InEvent::RecvMessage(from, message), out);
        Ok(())
    }

    /// Charges the message to the memory budget. Returns false if it does not fit.
    fn has_room(&mut self, from: PeerId, summary: &MessageSummary) -> bool {
        let now = rt::now();
        (!summary.payload || self.memory.takes_payload(now))
            && self.memory.introduce(&summary.peers)
            && (summary.promises.is_empty() || self.memory.promise(from, &summary.promises, now))
    }

    /// Frees expired state. `live` is the number of live peers. Call periodically.
    pub(super) fn sweep(&mut self, live: usize, out: &mut Vec<Output>) {
        let now = rt::now();
        self.memory.live(live);
        if self.memory.sweep(now) {
            // The state machine frees unfulfilled promises only when some peer disconnects.
            self.handle(InEvent::PeerDisconnected(self.me.peer), out);
        }
        if self.memory.is_full(now) {
            self.restart(out);
            self.memory.live(live);
        }
    }

    /// Resets the state machine and rejoins the current neighbours.
    fn restart(&mut self, out: &mut Vec<Output>) {
        tracing::debug!("restarting gossip: its state holds too many departed peers");
        // The neighbours must forget us first, or they would treat the join as already answered.
        // The links stay open, so the quit arrives before the join.
        let mut quit_outputs = Vec::new();
        self.command(Command::Quit, &mut quit_outputs);
        out.extend(quit_outputs.extract_if(.., |output| !matches!(output, Output::Release(_))));
        self.generation += 1;
        self.state = state(&self.me);
        self.memory = MemoryBudget::new(rt::now());
        let neighbours = std::mem::take(&mut self.neighbours);
        out.extend(neighbours.iter().copied().map(Output::NeighbourDown));
        self.join(neighbours.into_iter().collect(), out);
    }

    fn keep(&mut self, content: &Bytes) {
        let id = *blake3::hash(content).as_bytes();
        self.memory.keep_payload(id, content.len(), rt::now());
    }

    pub(super) fn timer_fired(&mut self, timer: Timer, out: &mut Vec<Output>) {
        if timer.generation == self.generation {
            self.handle(InEvent::TimerExpired(timer.timer), out);
        }
    }

    /// Reports that a peer is unreachable or its connection has closed.
    pub(super) fn disconnected(&mut self, peer: PeerId, out: &mut Vec<Output>) {
        self.memory.forget(&peer);
        self.handle(InEvent::PeerDisconnected(peer), out);
    }

    /// Updates the addresses in this node's introduction.
    pub(super) fn introduce(&mut self, me: &PeerAddr, out: &mut Vec<Output>) {
        self.me = me.clone();
        self.handle(InEvent::UpdatePeerData(introduction(me)), out);
    }

    fn command(&mut self, command: Command<PeerId>, out: &mut Vec<Output>) {
        self.handle(InEvent::Command(self.topic, command), out);
    }

    fn handle(&mut self, event: InEvent<PeerId>, out: &mut Vec<Output>) {
        let events: Vec<_> = self.state.handle(event, rt::now(), None).collect();
        for event in events {
            match event {
                OutEvent::SendMessage(peer, message) => match wire::encode(&message) {
                    Ok(bytes) => out.push(Output::Send(peer, bytes.into())),
                    Err(error) => tracing::warn!(%error, "gossip message not encoded"),
                },
                OutEvent::ScheduleTimer(delay, timer) => {
                    let generation = self.generation;
                    out.push(Output::SetTimer(delay, Timer { generation, timer }));
                }
                OutEvent::DisconnectPeer(peer) => out.push(Output::Release(peer)),
                OutEvent::PeerData(peer, data) => {
                    if let Some(addr) = introduced(peer, &data) {
                        out.push(Output::Introduced(addr));
                    }
                }
                OutEvent::EmitEvent(_, Event::NeighborUp(peer)) => {
                    self.neighbours.insert(peer);
                    out.push(Output::NeighbourUp(peer));
                }
                OutEvent::EmitEvent(_, Event::NeighborDown(peer)) => {
                    self.neighbours.remove(&peer);
                    out.push(Output::NeighbourDown(peer));
                }
                OutEvent::EmitEvent(_, Event::Received(received)) => {
                    self.keep(&received.content);
                    out.push(Output::Received(received.delivered_from, received.content));
                }
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(super) enum ReceiveError {
    /// Run the same release on both peers.
    #[error(transparent)]
    Decode(#[from] wire::DecodeError),
    /// The peer is faulty.
    #[error("a gossip message of {len} bytes is over the limit")]
    TooLarge { len: usize },
    /// The peer is faulty.
    #[error("{count} {what} in a gossip message are over the limit of {limit}")]
    TooMany {
        what: &'static str,
        count: usize,
        limit: usize,
    },
    /// The peer is faulty.
    #[error("a walk of {ttl} steps through the network is over the limit of {MAX_TTL}")]
    TooFar { ttl: u16 },
}

/// Whether an encoded message belongs to PlumTree, which spreads announcements, and not to HyParView.
pub(super) fn is_of_broadcast(bytes: &[u8]) -> bool {
    matches!(
        wire::decode_first::<message_limits::Head>(bytes),
        Ok(((_, 1, _), _))
    )
}

/// Creates the initial protocol state.
fn state(me: &PeerAddr) -> State<PeerId, StdRng> {
    let mut config = proto::Config {
        max_message_size: MAX_MESSAGE,
        ..Default::default()
    };
    config.membership.active_view_capacity = ACTIVE_VIEW;
    config.membership.neighbor_request_timeout = NEIGHBOUR_TIMEOUT;
    config.membership.shuffle_interval = SHUFFLE_INTERVAL;
    config.membership.shuffle_active_view_count = SHUFFLED.0;
    config.membership.shuffle_passive_view_count = SHUFFLED.1;
    config.broadcast.message_cache_retention = memory_budget::PAYLOAD_RETENTION;
    config.broadcast.message_id_retention = memory_budget::ID_RETENTION;
    let rng = StdRng::from_seed(rt::random_bytes());
    State::new(me.peer, introduction(me), config, rng)
}

/// Checks that a message carries no more than this node would send.
fn check(summary: &MessageSummary, len: usize) -> Result<(), ReceiveError> {
    if (summary.payload || !summary.promises.is_empty()) && len > MAX_MESSAGE {
        return Err(ReceiveError::TooLarge { len });
    }
    for (what, count, limit) in [
        ("introductions", summary.peers.len(), MAX_PEERS),
        (
            "bytes of one introduction",
            summary.introduction,
            MAX_INTRODUCTION,
        ),
        ("promises", summary.promises.len(), MAX_PROMISES),
    ] {
        if count > limit {
            return Err(ReceiveError::TooMany { what, count, limit });
        }
    }
    match summary.ttl {
        Some(ttl) if ttl > MAX_TTL => Err(ReceiveError::TooFar { ttl }),
        _ => Ok(()),
    }
}

fn introduction(me: &PeerAddr) -> PeerData {
    let mut addr = PeerAddr {
        peer: me.peer,
        ips: widest(&me.ips, INTRODUCED_IPS),
        relays: me.relays.iter().take(1).cloned().collect(),
    };
    if addr.relays.iter().any(|relay| relay.len() > MAX_NAME) {
        addr.relays.clear();
    }
    PeerData::new(wire::encode(&addr).unwrap_or_default())
}

fn introduced(peer: PeerId, data: &PeerData) -> Option<PeerAddr> {
    let bytes = Some(data.as_bytes()).filter(|bytes| bytes.len() <= MAX_INTRODUCTION)?;
    let addr: PeerAddr = wire::decode(bytes).ok()?;
    (addr.peer == peer && !addr.is_empty()).then_some(addr)
}
