//! The simulated network: hosts, the routes between them, and injected faults.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::PeerId,
    rt::{self, Instant, machine::Process},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::mpsc;

use super::{
    Conditions, Connection,
    conditions::PACKET,
    connection::{End, Wire},
};
use crate::transport::{Alpn, BindError};

/// The first ephemeral port.
const FIRST_PORT: u16 = 49_152;
/// Maximum delay between healing a cut and retransmitting the lost data.
const RECOVERY: Duration = Duration::from_millis(500);
/// A stream's turn begins this long before the route is free. Timers fire up to a millisecond late,
/// and the route must not idle meanwhile.
const TURN_LEAD: Duration = Duration::from_millis(2);

thread_local! {
    static AMBIENT: RefCell<Option<Fabric>> = const { RefCell::new(None) };
}

/// An in-memory network. Clones share it.
#[derive(Clone)]
pub struct Fabric {
    state: Arc<Mutex<State>>,
}

struct State {
    began: Instant,
    random: StdRng,
    /// Digest of everything that was sent, in order.
    trace: blake3::Hasher,
    endpoints: VecMap<SocketAddr, Bound>,
    /// The hosts that have ever bound an endpoint.
    used: VecSet<IpAddr>,
    next_port: VecMap<IpAddr, u16>,
    /// The hosts of peers that run on no simulated machine.
    hosts: VecMap<PeerId, IpAddr>,
    conditions: Conditions,
    routes: BTreeMap<(IpAddr, IpAddr), Route>,
    work: BTreeMap<IpAddr, Work>,
    /// Suspended hosts, which send no packets.
    paused: VecSet<IpAddr>,
    wires: Vec<Weak<Wire>>,
}

#[derive(Debug)]
pub(super) struct Bound {
    pub(super) peer: PeerId,
    pub(super) protocol: u16,
    pub(super) accept: mpsc::Sender<Connection>,
}

#[derive(Debug, Default)]
struct Route {
    conditions: Option<Conditions>,
    cut: bool,
    /// When the route finishes transmitting its queued data.
    occupied: Option<Instant>,
    /// The connections between the two hosts.
    wires: Vec<Weak<Wire>>,
    /// The moment of the latest write, and the bytes of all writes at that moment.
    burst: Option<(Instant, usize)>,
}

impl Route {
    /// Returns how many further packets a write needs. Writes at the same moment share packets.
    fn pack(&mut self, now: Instant, len: usize) -> u64 {
        let before = match self.burst {
            Some((at, bytes)) if at == now => bytes,
            _ => 0,
        };
        self.burst = Some((now, before + len));
        ((before + len).div_ceil(PACKET) - before.div_ceil(PACKET)) as u64
    }
}

/// What a host has done on the network so far, in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub handshakes: u64,
    pub packets: u64,
}

impl Fabric {
    /// Creates an empty network whose randomness comes from `seed`.
    pub fn new(seed: u64) -> Self {
        let state = State {
            began: rt::now(),
            random: StdRng::seed_from_u64(seed),
            trace: blake3::Hasher::new(),
            endpoints: VecMap::new(),
            used: VecSet::new(),
            next_port: VecMap::new(),
            hosts: VecMap::new(),
            conditions: Conditions::default(),
            routes: BTreeMap::new(),
            work: BTreeMap::new(),
            paused: VecSet::new(),
            wires: Vec::new(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// The network of the simulated world that runs on this thread.
    pub fn ambient() -> Option<Self> {
        AMBIENT.with_borrow(Clone::clone)
    }

    /// Sets or clears the network of this thread's simulated world. Returns the previous network.
    pub fn set_ambient(fabric: Option<Self>) -> Option<Self> {
        AMBIENT.replace(fabric)
    }

    /// Sets the default conditions for all routes.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.state().conditions = conditions;
        self.refresh();
    }

    /// Overrides the conditions from one host to another. `None` restores the default.
    pub fn set_route(&self, from: IpAddr, to: IpAddr, conditions: Option<Conditions>) {
        self.state()
            .routes
            .entry((from, to))
            .or_default()
            .conditions = conditions;
        self.refresh();
    }

    /// Cuts or heals the route in one direction.
    pub fn set_cut(&self, from: IpAddr, to: IpAddr, cut: bool) {
        let wires = {
            let mut state = self.state();
            let route = state.routes.entry((from, to)).or_default();
            route.cut = cut;
            route.wires.clone()
        };
        for wire in wires.iter().filter_map(Weak::upgrade) {
            wire.refresh();
        }
    }

    pub fn work(&self, host: IpAddr) -> Work {
        self.state().work.get(&host).copied().unwrap_or_default()
    }

    pub(super) fn count_handshake(&self, host: IpAddr) {
        self.state().work.entry(host).or_default().handshakes += 1;
    }

    /// Returns the host of each open end of a connection.
    pub fn open_ends(&self) -> Vec<IpAddr> {
        let wires = self.wires();
        let ends = wires.iter().flat_map(|wire| &wire.ends);
        ends.filter(|end| !end.is_closed())
            .map(|end| end.socket.ip())
            .collect()
    }

    /// A paused host sends no packets, not even keep-alives.
    pub fn set_paused(&self, host: IpAddr, paused: bool) {
        if paused {
            self.state().paused.insert(host);
        } else {
            self.state().paused.remove(&host);
        }
        self.refresh();
    }

    /// Removes a host's endpoints and connections without notifying its peers.
    pub fn crash(&self, host: IpAddr) {
        // Drop these outside the lock, because queued connections send a close when dropped.
        let _endpoints: Vec<_> = {
            let mut state = self.state();
            let here = |socket: &SocketAddr, _: &mut Bound| socket.ip() == host;
            state.endpoints.extract_if(here).collect()
        };
        for wire in self.wires() {
            wire.die(host);
        }
        self.refresh();
    }

    /// A digest of all traffic so far, including times, senders and receivers.
    pub fn trace(&self) -> [u8; 32] {
        *self.state().trace.finalize().as_bytes()
    }

    /// Binds an endpoint on the current simulated machine, or else on a dedicated host for the
    /// peer.
    pub(super) fn bind(
        &self,
        peer: PeerId,
        port: u16,
        accept: mpsc::Sender<Connection>,
    ) -> Result<SocketAddr, BindError> {
        let mut state = self.state();
        let host = match Process::current() {
            Some(process) => process.machine().ip(),
            None if Self::ambient().is_some() => {
                return Err(BindError::Address {
                    addr: "a socket in a simulated world".into(),
                    reason: "this task belongs to no host; run it with `Host::run`".into(),
                });
            }
            None => state.host_of(peer),
        };
        let socket = if port == 0 {
            state.free_port(host)
        } else {
            SocketAddr::new(host, port)
        };
        if state.endpoints.contains_key(&socket) {
            return Err(BindError::Address {
                addr: socket.to_string(),
                reason: "the port is in use".into(),
            });
        }
        let bound = Bound {
            peer,
            protocol: rt::protocol(),
            accept,
        };
        state.endpoints.insert(socket, bound);
        state.used.insert(host);
        Ok(socket)
    }

    /// Whether all nodes so far have run on the same host.
    pub(crate) fn has_used_one_host(&self) -> bool {
        self.state().used.len() == 1
    }

    pub(super) fn unbind(&self, socket: SocketAddr) {
        let _bound = self.state().endpoints.remove(&socket);
    }

    /// The connections that have an end at a socket.
    pub(super) fn wires_at(&self, socket: SocketAddr) -> Vec<Arc<Wire>> {
        let mut wires = self.wires();
        wires.retain(|wire| wire.ends.iter().any(|end| end.socket == socket));
        wires
    }

    /// Whether packets currently pass in both directions.
    pub(super) fn is_open(&self, from: IpAddr, to: IpAddr) -> bool {
        let state = self.state();
        let passes = |from, to| !state.is_cut(from, to) && !state.paused.contains(&from);
        passes(from, to) && passes(to, from)
    }

    /// The peer bound to `socket`, if any.
    pub(super) fn at(&self, socket: &SocketAddr) -> Option<PeerId> {
        self.state().endpoints.get(socket).map(|bound| bound.peer)
    }

    /// Connects two endpoints if the expected peer is bound at `to`. Returns the dialer's end, the
    /// acceptor's end, and the queue that accepts the latter.
    pub(super) fn join(
        &self,
        from: (PeerId, SocketAddr),
        to: (PeerId, SocketAddr),
        alpn: Alpn,
        protocol: u16,
    ) -> Option<(Connection, Connection, mpsc::Sender<Connection>)> {
        let mut state = self.state();
        let bound = state.endpoints.get(&to.1).filter(|b| b.peer == to.0)?;
        let accept = bound.accept.clone();
        let has_same_protocol = bound.protocol == protocol;
        let mut keying = [0; 32];
        state.random.fill(&mut keying[..]);
        let wire = Wire::new(self.clone(), alpn, has_same_protocol, keying, [from, to]);
        state.wires.retain(|wire| wire.strong_count() > 0);
        state.wires.push(Arc::downgrade(&wire));
        for (near, far) in [(from.1.ip(), to.1.ip()), (to.1.ip(), from.1.ip())] {
            let route = state.routes.entry((near, far)).or_default();
            route.wires.retain(|wire| wire.strong_count() > 0);
            route.wires.push(Arc::downgrade(&wire));
        }
        drop(state);
        wire.refresh();
        let (dialer, acceptor) = Connection::pair(wire);
        Some((dialer, acceptor, accept))
    }

    /// Applies the current faults to every connection.
    fn refresh(&self) {
        for wire in self.wires() {
            wire.refresh();
        }
    }

    fn wires(&self) -> Vec<Arc<Wire>> {
        self.state()
            .wires
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Returns whether the route is open, and whether packets arrive (open and the sender is not
    /// paused).
    pub(super) fn reaches(&self, from: &End, to: &End) -> (bool, bool) {
        let state = self.state();
        let from = from.socket.ip();
        let to = to.socket.ip();
        let open = !state.is_cut(from, to);
        (open, open && !state.paused.contains(&from))
    }

    /// Samples the delay until data blocked by a cut is retransmitted.
    pub(super) fn recovery(&self) -> Duration {
        let mut state = self.state();
        if state.conditions == Conditions::default() {
            return Duration::ZERO;
        }
        RECOVERY.mul_f64(state.random.random_range(0.0..1.0))
    }

    pub(super) fn direction(&self, from: IpAddr, to: IpAddr) -> Direction {
        Direction {
            fabric: self.clone(),
            from,
            to,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        rt::lock(&self.state)
    }
}

/// Helpers for tests that address peers instead of hosts.
#[cfg(any(test, feature = "test-support"))]
impl Fabric {
    /// Delays everything sent from now on by `latency`, one way.
    pub fn set_latency(&self, latency: Duration) {
        self.set_conditions(Conditions {
            latency,
            ..Conditions::default()
        });
    }

    /// Cuts two peers off from each other.
    pub fn cut(&self, a: PeerId, b: PeerId) {
        self.set_between(a, b, true);
    }

    /// Undoes `cut`.
    pub fn heal(&self, a: PeerId, b: PeerId) {
        self.set_between(a, b, false);
    }

    /// Removes a peer's endpoint without notifying other peers.
    pub fn crash_peer(&self, peer: PeerId) {
        let host = self.state().host_of(peer);
        self.crash(host);
    }

    /// Sets the latency from one peer to another.
    pub fn delay(&self, from: PeerId, to: PeerId, latency: Duration) {
        let (from, to) = self.hosts_of(from, to);
        let late = Conditions {
            latency,
            ..Conditions::default()
        };
        self.set_route(from, to, Some(late));
    }

    /// Cuts the route between two peers in one direction only.
    pub fn cut_one_way(&self, from: PeerId, to: PeerId) {
        let (from, to) = self.hosts_of(from, to);
        self.set_cut(from, to, true);
    }

    fn hosts_of(&self, a: PeerId, b: PeerId) -> (IpAddr, IpAddr) {
        let mut state = self.state();
        (state.host_of(a), state.host_of(b))
    }

    fn set_between(&self, a: PeerId, b: PeerId, cut: bool) {
        let (a, b) = self.hosts_of(a, b);
        self.set_cut(a, b, cut);
        self.set_cut(b, a, cut);
    }
}

impl State {
    fn host_of(&mut self, peer: PeerId) -> IpAddr {
        let next = u32::try_from(self.hosts.len() + 1).unwrap_or(u32::MAX);
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 0).to_bits().wrapping_add(next));
        *self.hosts.entry(peer).or_insert(ip.into())
    }

    /// Allocates a previously unused port, so that a restarted peer gets a new address.
    fn free_port(&mut self, host: IpAddr) -> SocketAddr {
        let next = self.next_port.entry(host).or_insert(FIRST_PORT);
        loop {
            let socket = SocketAddr::new(host, *next);
            *next = next.checked_add(1).unwrap_or(FIRST_PORT);
            if !self.endpoints.contains_key(&socket) {
                return socket;
            }
        }
    }

    fn conditions(&self, from: IpAddr, to: IpAddr) -> &Conditions {
        let route = self.routes.get(&(from, to));
        route
            .and_then(|route| route.conditions.as_ref())
            .unwrap_or(&self.conditions)
    }

    fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        let cut = self.routes.get(&(from, to)).is_some_and(|route| route.cut);
        from != to && (cut || self.conditions(from, to).is_cut())
    }

    fn note(&mut self, now: Instant, from: IpAddr, to: IpAddr, bytes: &[u8]) {
        let when = now.duration_since(self.began).as_millis();
        self.trace.update(&when.to_le_bytes());
        for ip in [from, to] {
            match ip {
                IpAddr::V4(ip) => self.trace.update(&ip.octets()),
                IpAddr::V6(ip) => self.trace.update(&ip.octets()),
            };
        }
        self.trace.update(bytes);
    }

    /// Returns the arrival time of data sent now.
    fn send(&mut self, from: IpAddr, to: IpAddr, bytes: &[u8]) -> Instant {
        let now = rt::now();
        // Data sent by destructors while the world is not running is excluded from the trace.
        if Fabric::ambient().is_some() {
            self.note(now, from, to, bytes);
        }
        // The end of a stream has no bytes, and shares a packet with other data.
        if !bytes.is_empty() {
            let packets = self
                .routes
                .entry((from, to))
                .or_default()
                .pack(now, bytes.len());
            for host in [from, to] {
                self.work.entry(host).or_default().packets += packets;
            }
        }
        if from == to {
            return now;
        }
        let conditions = self.conditions(from, to).clone();
        let route = self.routes.entry((from, to)).or_default();
        let departs =
            route.occupied.map_or(now, |until| until.max(now)) + conditions.occupied(bytes.len());
        route.occupied = Some(departs);
        departs + conditions.delay(bytes.len(), &mut self.random)
    }
}

impl fmt::Debug for Fabric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fabric").finish_non_exhaustive()
    }
}

impl Default for Fabric {
    fn default() -> Self {
        Self::new(0)
    }
}

/// A handle to the route from one host to another.
#[derive(Clone, Debug)]
pub(super) struct Direction {
    fabric: Fabric,
    from: IpAddr,
    to: IpAddr,
}

impl Direction {
    /// Sends data now. Returns its arrival time, assuming that the route is not cut.
    pub(super) fn send(&self, bytes: &[u8]) -> Instant {
        self.fabric.state().send(self.from, self.to, bytes)
    }

    /// The most bytes that a stream may send in one turn. `None` if the bandwidth is unlimited.
    pub(super) fn turn_bytes(&self) -> Option<usize> {
        if self.from == self.to {
            return None;
        }
        let state = self.fabric.state();
        state.conditions(self.from, self.to).turn_bytes()
    }

    /// When a stream that has just had its turn may send again: once the route has transmitted all
    /// data so far.
    pub(super) fn next_turn(&self) -> Option<Instant> {
        let state = self.fabric.state();
        let free_at = state.routes.get(&(self.from, self.to))?.occupied?;
        free_at.checked_sub(TURN_LEAD)
    }

    /// The mean latency of the reverse route.
    pub(super) fn latency_back(&self) -> Duration {
        let state = self.fabric.state();
        if self.from == self.to {
            return Duration::ZERO;
        }
        let conditions = state.conditions(self.to, self.from);
        conditions.latency + conditions.jitter / 2
    }

    pub(super) fn round_trip(&self) -> Duration {
        let back = Self {
            fabric: self.fabric.clone(),
            from: self.to,
            to: self.from,
        };
        self.latency_back() + back.latency_back()
    }
}
