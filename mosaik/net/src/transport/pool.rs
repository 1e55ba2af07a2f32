//! Keeps at most one connection per peer and protocol.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt::{self, Tasks, watch},
};
use tokio::sync::{Mutex as Turn, Notify, mpsc};
use tracing::debug;

use super::{
    Alpn, CloseCode, ConnectError, Connection, Endpoint, Incoming, NotAdmitted, admission::Gate,
};

/// Maximum number of new connections waiting for their subsystem.
const BACKLOG: usize = 256;
/// How long the loser of a tie-break waits for the peer's dial to arrive.
const TIE_BREAK_WAIT: Duration = Duration::from_millis(500);
/// How long our winning dial may take before the peer's dial is accepted instead.
const DIAL_GRACE: Duration = Duration::from_millis(300);
/// Delay before redialing a peer that was still connected to our previous incarnation.
const REDIAL_WAIT: Duration = Duration::from_millis(20);
/// An earlier incarnation is considered dead if it does not respond within this time or four RTTs,
/// whichever is longer.
const ANSWER_WAIT: Duration = Duration::from_millis(200);
/// Delay before redialing after `IdentityInUse`. A process is often started before its predecessor
/// has fully exited.
const IDENTITY_RETRY_WAIT: Duration = Duration::from_millis(250);
/// Maximum attempts for a dial that loses a tie-break or conflicts with an earlier incarnation.
const MAX_REDIALS: usize = 4;
/// Maximum number of additional addresses queued for a running dial.
const MAX_EXTRA_ADDRS: usize = 4;

/// The connections of one protocol. Clones share them.
///
/// When two peers dial each other at once, the dial from the lower peer id wins. The losing dial is
/// refused with [`CloseCode::Duplicate`], and its caller gets the incoming connection.
///
/// A connection to a peer's new incarnation replaces the old connection. If the old incarnation
/// still responds, two live nodes share a secret key, and the newcomer is refused with
/// [`CloseCode::IdentityInUse`].
///
/// Concurrent `connect` calls for one peer share a dial and add their addresses to it.
#[derive(Clone, Debug)]
pub struct Pool {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    endpoint: Endpoint,
    alpn: Alpn,
    tasks: Tasks,
    slots: Mutex<VecMap<PeerId, Slot>>,
    fresh: mpsc::Sender<Connection>,
    installed: Notify,
}

#[derive(Debug, Default)]
struct Slot {
    connection: Option<Connection>,
    dial: Option<Dial>,
}

/// A dial in progress.
#[derive(Debug)]
struct Dial {
    outcome: watch::Receiver<Option<DialResult>>,
    /// The addresses already given to this dial.
    known: PeerAddr,
    /// Passes additional addresses to the dial task.
    extra_addrs: mpsc::Sender<PeerAddr>,
}

type DialResult = Result<Connection, ConnectError>;

impl Pool {
    /// An empty pool, and the stream of its new connections, dialed and accepted alike, for the
    /// subsystem to serve.
    pub fn new(endpoint: Endpoint, alpn: Alpn, tasks: Tasks) -> (Self, mpsc::Receiver<Connection>) {
        let (fresh, connections) = mpsc::channel(BACKLOG);
        let inner = Inner {
            endpoint,
            alpn,
            tasks,
            slots: Mutex::default(),
            fresh,
            installed: Notify::new(),
        };
        let inner = Arc::new(inner);
        (Self { inner }, connections)
    }

    /// The connection to a peer, dialed if there is none. Dropping the future does not end the dial.
    pub async fn connect(&self, addr: &PeerAddr) -> Result<Connection, ConnectError> {
        let mut outcome = {
            let mut slots = self.inner.slots();
            let slot = slots.entry(addr.peer).or_default();
            if let Some(connection) = slot.open() {
                return Ok(connection);
            }
            match &mut slot.dial {
                Some(dial) => {
                    dial.widen(addr);
                    dial.outcome.clone()
                }
                None => {
                    let (sender, outcome) = watch::channel(None);
                    let (extra_addrs, more) = mpsc::channel(MAX_EXTRA_ADDRS);
                    slot.dial = Some(Dial {
                        outcome: outcome.clone(),
                        known: addr.clone(),
                        extra_addrs,
                    });
                    let inner = self.inner.clone();
                    let addr = addr.clone();
                    self.inner.tasks.spawn(async move {
                        sender.send_replace(Some(inner.dial(addr, more).await));
                    });
                    outcome
                }
            }
        };
        match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Err(ConnectError::Closed)),
            Err(_) => Err(ConnectError::Closed),
        }
    }

    /// Admits a connection that a peer opens to us, and hands it to the subsystem of its protocol among
    /// `pools`.
    pub async fn accept(pools: &[Self], incoming: Incoming) -> Result<(), NotAdmitted> {
        let connection = incoming.admit(&Router(pools)).await?;
        match Self::of(pools, connection.alpn()) {
            Some(pool) => drop(pool.inner.install(connection).await),
            None => connection.close(CloseCode::NotServed, NOT_SERVED),
        }
        Ok(())
    }

    fn of(pools: &[Self], alpn: Alpn) -> Option<&Self> {
        pools.iter().find(|pool| pool.inner.alpn == alpn)
    }

    /// The open connection to a peer, if there is one.
    pub fn get(&self, peer: &PeerId) -> Option<Connection> {
        self.inner.slots().get_mut(peer).and_then(Slot::open)
    }

    /// All open connections.
    pub fn connections(&self) -> Vec<Connection> {
        let mut slots = self.inner.slots();
        slots.values_mut().filter_map(Slot::open).collect()
    }

    /// Closes the connection to the peer if its incarnation is not `boot`. Returns whether a
    /// connection was closed.
    pub(crate) fn supersede(&self, peer: &PeerId, boot: u64) -> bool {
        let stale = self
            .get(peer)
            .filter(|connection| connection.boot() != boot);
        if let Some(connection) = &stale {
            connection.close(CloseCode::Superseded, "the peer has restarted since");
        }
        stale.is_some()
    }

    /// Closes the connection to the peer if its incarnation is `boot`.
    pub fn retire(&self, peer: &PeerId, boot: u64) {
        let stale = self
            .get(peer)
            .filter(|connection| connection.boot() == boot);
        if let Some(connection) = stale {
            connection.close(CloseCode::Superseded, "the peer has restarted since");
        }
    }

    /// Removes peers without a connection or dial. Call this periodically.
    pub fn sweep(&self) {
        let mut slots = self.inner.slots();
        slots.retain(|_, slot| slot.dial.is_some() || slot.open().is_some());
    }
}

impl Inner {
    fn slots(&self) -> MutexGuard<'_, VecMap<PeerId, Slot>> {
        rt::lock(&self.slots)
    }

    /// Dials `addr` and any additional addresses concurrently. The first connection wins.
    async fn dial(&self, addr: PeerAddr, mut extra_addrs: mpsc::Receiver<PeerAddr>) -> DialResult {
        let peer = addr.peer;
        // Serialize admission. Two connections admitted at once could replace each other in a
        // different order at each end.
        let turn = Turn::new(());
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.attempt(addr, &turn));
        let mut failure = None;
        loop {
            let installed = self.installed.notified();
            tokio::pin!(installed);
            installed.as_mut().enable();
            // An incoming connection from the peer ends the dial, unless our own admission
            // handshake is in progress.
            if let Ok(_free) = turn.try_lock()
                && let Some(connection) = self.finish_dial_if_open(peer)
            {
                return Ok(connection);
            }
            let outcome = tokio::select! {
                biased;
                () = installed => continue,
                Some(addr) = extra_addrs.recv() => {
                    attempts.push(self.attempt(addr, &turn));
                    continue;
                }
                Some(outcome) = attempts.next() => outcome,
                else => Err(ConnectError::Closed),
            };
            let error = match outcome {
                Ok(connection) => {
                    drop(attempts);
                    let connection = self.install(connection).await;
                    self.finish_dial(peer);
                    return Ok(connection);
                }
                Err(error) => error,
            };
            // A refusal from the peer is more informative than an error from a dead address.
            if !failure.as_ref().is_some_and(ConnectError::is_refusal) {
                failure = Some(error.clone());
            }
            if attempts.is_empty() {
                match self.next_addr_or_finish(peer, &mut extra_addrs) {
                    Some(addr) => attempts.push(self.attempt(addr, &turn)),
                    None => return Err(failure.unwrap_or(error)),
                }
            }
        }
    }

    /// Dials one address. The returned connection is admitted but not yet installed.
    async fn attempt(&self, addr: PeerAddr, turn: &Turn<()>) -> DialResult {
        let mut tries = 0;
        loop {
            let refused = match self.endpoint.connect(&addr, self.alpn, turn).await {
                Err(refused @ ConnectError::Refused { .. }) => refused,
                outcome => return outcome,
            };
            match &refused {
                ConnectError::Refused {
                    code: CloseCode::Duplicate,
                    ..
                } => {
                    debug!(peer = %addr.peer.short(), "dial lost the tie-break");
                    if let Some(connection) = self.arrival(addr.peer).await {
                        return Ok(connection);
                    }
                }
                ConnectError::Refused {
                    code: CloseCode::Superseded,
                    ..
                } => {
                    debug!(peer = %addr.peer.short(), "peer was connected to our old incarnation");
                    rt::sleep(REDIAL_WAIT).await;
                }
                ConnectError::Refused {
                    code: CloseCode::IdentityInUse,
                    ..
                } => rt::sleep(IDENTITY_RETRY_WAIT).await,
                _ => return Err(refused),
            }
            tries += 1;
            if tries == MAX_REDIALS {
                return Err(refused);
            }
        }
    }

    /// Waits up to `TIE_BREAK_WAIT` for an incoming connection from the peer.
    async fn arrival(&self, peer: PeerId) -> Option<Connection> {
        let arrived = async {
            loop {
                let installed = self.installed.notified();
                tokio::pin!(installed);
                installed.as_mut().enable();
                if let Some(connection) = self.slots().get_mut(&peer).and_then(Slot::open) {
                    return connection;
                }
                installed.await;
            }
        };
        rt::timeout(TIE_BREAK_WAIT, arrived).await.ok()
    }

    /// Stores `connection` unless the existing connection wins the tie-break. Closes the loser and
    /// returns the winner.
    async fn install(&self, connection: Connection) -> Connection {
        // Reserve capacity first and send under the lock, so that the subsystem receives
        // connections in installation order.
        let room = self.fresh.reserve().await;
        let replaced = {
            let mut slots = self.slots();
            let slot = slots.entry(connection.peer()).or_default();
            let old = slot.open();
            if old.as_ref().map(Connection::stable_id) == Some(connection.stable_id()) {
                return connection;
            }
            // After simultaneous dials, both ends must keep the same connection regardless of
            // arrival order.
            if let Some(old) = old.filter(|old| self.wins_against(old, &connection)) {
                connection.close(CloseCode::Duplicate, "another connection is already open");
                return old;
            }
            match room {
                Ok(room) => room.send(connection.clone()),
                Err(_) => debug!("a connection arrived while the network shuts down"),
            }
            slot.connection.replace(connection.clone())
        };
        self.installed.notify_waiters();
        if let Some(old) = replaced.filter(Connection::is_open) {
            let code = if old.boot() == connection.boot() {
                CloseCode::Duplicate
            } else {
                CloseCode::Superseded
            };
            old.close(code, "another connection took over");
        }
        connection
    }

    /// Between two connections to the same incarnation, the connection dialed by the lower peer id
    /// wins.
    fn wins_against(&self, old: &Connection, new: &Connection) -> bool {
        let lower_is_me = self.endpoint.peer() < old.peer();
        let by_lower = |connection: &Connection| connection.dialed() == lower_is_me;
        old.boot() == new.boot() && by_lower(old) && !by_lower(new)
    }

    /// Marks the dial to a peer as done.
    fn finish_dial(&self, peer: PeerId) {
        if let Some(slot) = self.slots().get_mut(&peer) {
            slot.dial = None;
        }
    }

    /// If a connection to the peer is open, marks the dial as done and returns the connection.
    fn finish_dial_if_open(&self, peer: PeerId) -> Option<Connection> {
        let mut slots = self.slots();
        let slot = slots.get_mut(&peer)?;
        let connection = slot.open()?;
        slot.dial = None;
        Some(connection)
    }

    /// Returns the next queued address, or marks the dial as done if there is none.
    fn next_addr_or_finish(
        &self,
        peer: PeerId,
        extra_addrs: &mut mpsc::Receiver<PeerAddr>,
    ) -> Option<PeerAddr> {
        // Hold the lock so that no caller joins the dial between the last check and its end.
        let mut slots = self.slots();
        let next_addr = extra_addrs.try_recv().ok();
        if next_addr.is_none()
            && let Some(slot) = slots.get_mut(&peer)
        {
            slot.dial = None;
        }
        next_addr
    }
}

impl Dial {
    /// Adds `addr` to the dial if it contains a new IP address or relay.
    fn widen(&mut self, addr: &PeerAddr) {
        let PeerAddr { ips, relays, .. } = addr;
        if ips.is_subset(&self.known.ips) && relays.is_subset(&self.known.relays) {
            return;
        }
        if self.extra_addrs.try_send(addr.clone()).is_ok() {
            self.known.ips.extend(ips);
            self.known.relays.extend(relays.iter().cloned());
        }
    }
}

/// The carrier may keep sending to a peer's old address while any connection to that peer is open,
/// including the new connection. All connections are therefore closed, and the peer redials.
const EARLIER_BOOT: (CloseCode, &str) = (
    CloseCode::Superseded,
    "the peer was still connected from before its restart; dial again",
);

/// The refusal for the second of two live nodes that share a secret key.
const IDENTITY_IN_USE: (CloseCode, &str) = (
    CloseCode::IdentityInUse,
    "another live node has the same secret key; give each node a key of its own, and start no copy of a data directory \
     beside the original",
);

const NOT_SERVED: &str = "this peer does not serve that protocol";

/// Routes each admission decision to the pool for the connection's protocol.
struct Router<'a>(&'a [Pool]);

impl Gate for Router<'_> {
    async fn admit(
        &self,
        alpn: Alpn,
        peer: PeerId,
        boot: u64,
    ) -> Result<(), (CloseCode, &'static str)> {
        let connections = self.0.iter().filter_map(|pool| pool.get(&peer));
        let earlier: Vec<_> = connections.filter(|c| c.boot() != boot).collect();
        if !earlier.is_empty() {
            if is_alive(&earlier).await {
                return Err(IDENTITY_IN_USE);
            }
            for pool in self.0 {
                pool.supersede(&peer, boot);
            }
            return Err(EARLIER_BOOT);
        }
        match Pool::of(self.0, alpn) {
            Some(pool) => pool.inner.tie_break(peer, boot).await,
            None => Err((CloseCode::NotServed, NOT_SERVED)),
        }
    }
}

/// Whether the peer responds on any of these connections.
async fn is_alive(connections: &[Connection]) -> bool {
    let answers = connections.iter().map(|connection| {
        let rtt = connection.rtt().unwrap_or_default();
        connection.answers(ANSWER_WAIT.max(rtt.saturating_mul(4)))
    });
    let mut answers: FuturesUnordered<_> = answers.collect();
    while let Some(answered) = answers.next().await {
        if answered {
            return true;
        }
    }
    false
}

impl Inner {
    /// Refuses an incoming connection if our own dial to the peer takes precedence.
    async fn tie_break(&self, peer: PeerId, boot: u64) -> Result<(), (CloseCode, &'static str)> {
        const LOCAL_DIAL_WINS: (CloseCode, &str) =
            (CloseCode::Duplicate, "this peer's own dial wins");
        if self.endpoint.peer() > peer {
            return Ok(());
        }
        let dial = {
            let mut slots = self.slots();
            let slot = slots.entry(peer).or_default();
            if slot.open().is_some_and(|c| c.dialed() && c.boot() == boot) {
                return Err(LOCAL_DIAL_WINS);
            }
            slot.dial.as_ref().map(|dial| dial.outcome.clone())
        };
        // Our dial may target the peer's address from before a restart, and must not lock the peer
        // out.
        let Some(mut dial) = dial else { return Ok(()) };
        match rt::timeout(DIAL_GRACE, dial.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) if matches!(&*outcome, Some(Ok(c)) if c.is_open()) => {
                Err(LOCAL_DIAL_WINS)
            }
            _ => Ok(()),
        }
    }
}

impl Slot {
    fn open(&mut self) -> Option<Connection> {
        if self.connection.as_ref().is_some_and(|c| !c.is_open()) {
            self.connection = None;
        }
        self.connection.clone()
    }
}
