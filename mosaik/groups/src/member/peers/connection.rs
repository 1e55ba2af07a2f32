//! A connection to one peer, shared by all groups.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::GroupId,
    rt::{self, Instant, lock},
};
use mosaik_net::transport::{Channels, CloseCode, Connection, Halves, LinkError, tcp::TcpCarrier};
use tokio::sync::mpsc;
use tracing::debug;

use super::{
    admission::Admissions,
    operator_proof::{OperatorProof, OperatorSecret},
    ping::PingTracker,
    round_trip::RoundTrips,
};
use crate::{
    common::{error::Refusal, keys::GroupKeys},
    leader::peer_clocks::Clocks,
    message::{
        client::{self, End},
        peer::{Control, Header, Presence, Users, proof},
    },
};

/// A connection whose control stream is open. Clones share it.
#[derive(Clone, Debug)]
pub struct PeerConnection {
    pub connection: Connection,
    /// Keying material that only the two ends know.
    session: [u8; 32],
    control: mpsc::Sender<Control>,
    clocks: Clocks,
    tcp: Arc<TcpCarrier>,
    member_channels: Arc<Channels>,
    client_channels: Arc<Channels>,
    /// When the last control message arrived.
    last_contact: Arc<Mutex<Instant>>,
    packets: Arc<Mutex<Packets>>,
    opened_at: Instant,
    pings: PingTracker,
    round_trips: Arc<Mutex<RoundTrips>>,
    /// The groups that the peer's tickets authorize.
    pub admissions: Arc<Admissions>,
    pub operator: Arc<OperatorProof>,
    pub(super) uses: Uses,
    /// Keeps the connection open, if this handle came from `in_use`.
    in_use: Option<Arc<Use>>,
}

impl PeerConnection {
    pub(super) fn new(
        connection: Connection,
        session: [u8; 32],
        control: mpsc::Sender<Control>,
        clocks: Clocks,
        admissions: Admissions,
        tcp: Arc<TcpCarrier>,
        secret: Option<&OperatorSecret>,
    ) -> Self {
        let member_tcp = TcpCarrier::clone(&tcp);
        // Many clients still leave sockets to the streams between members. Their gain in `tests/compare`, row
        // "one send after another, p50": 1.69 ms with TCP, 1.98 ms without. Appends gain a tenth.
        let client_tcp = member_tcp.clone().leaving_half().leaving_port();
        Self {
            member_channels: Arc::new(Channels::new(connection.clone(), member_tcp)),
            client_channels: Arc::new(Channels::new(connection.clone(), client_tcp)),
            operator: Arc::new(OperatorProof::new(secret, connection.clone(), &session)),
            packets: Arc::new(Mutex::new(Packets::new(&connection))),
            connection,
            session,
            control,
            clocks,
            tcp,
            last_contact: Arc::new(Mutex::new(rt::now())),
            opened_at: rt::now(),
            pings: PingTracker::default(),
            round_trips: Arc::default(),
            admissions: Arc::new(admissions),
            uses: Uses::default(),
            in_use: None,
        }
    }

    /// Distinguishes `connection` from other connections to the same peer.
    pub(crate) fn is_on(&self, connection: &Connection) -> bool {
        self.connection.stable_id() == connection.stable_id()
    }

    /// Opens a stream with this header, as a channel if the header calls for one.
    pub(crate) async fn open(&self, header: Header) -> Result<Halves, LinkError> {
        let halves = header.open(&self.connection).await?;
        match header.channel() {
            Some((users, group)) => self.channels(users).open(halves, group).await,
            None => Ok(halves),
        }
    }

    pub(super) fn channels(&self, users: Users) -> &Channels {
        match users {
            Users::Members => &self.member_channels,
            Users::Clients => &self.client_channels,
        }
    }

    /// Lets a stream move to TCP. Both ends call this at the same byte.
    pub fn carry_bulk(&self, halves: Halves) -> Halves {
        self.tcp.carry(&self.connection, halves)
    }

    /// Returns a handle that prevents the connection from being closed as idle.
    pub(super) fn in_use(mut self) -> Self {
        self.in_use = Some(Arc::new(self.uses.begin()));
        self
    }

    /// The shortest known round-trip time, which approximates the latency when neither side is
    /// busy.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let answered = self.clocks.round_trip(&self.connection.peer());
        answered.into_iter().chain(self.connection.rtt()).min()
    }

    /// The present round trip, if the peer answers. Each call may send a ping, which keeps the value current.
    pub fn probe(&self) -> Option<Duration> {
        let mut round_trips = lock(&self.round_trips);
        if round_trips.is_due() {
            self.ping(&mut round_trips);
        }
        round_trips.current()
    }

    /// The shortest of the last [probes](Self::probe), if the peer answers.
    pub(crate) fn fastest_probe(&self) -> Option<Duration> {
        lock(&self.round_trips).fastest()
    }

    /// Whether the peer has answered a ping `within` this time. Sends a ping if the last one is half as old, so all
    /// groups that keep asking share a few pings.
    pub(crate) fn answers_pings(&self, within: Duration) -> bool {
        self.recent_ping(within / 2);
        self.pings.has_answer(within)
    }

    /// Returns the number of a ping that is younger than `max_age`, and sends one if there is none.
    fn recent_ping(&self, max_age: Duration) -> u64 {
        self.pings.recent(max_age).unwrap_or_else(|| {
            let question = self.pings.ask();
            self.send(Control::Echo { question });
            question
        })
    }

    pub(super) fn on_echo(&self, question: u64) {
        self.pings.acknowledge(question);
        let mut round_trips = lock(&self.round_trips);
        if round_trips.on_answer(question) {
            self.ping(&mut round_trips);
        }
    }

    fn ping(&self, round_trips: &mut RoundTrips) {
        let question = self.pings.ask();
        round_trips.on_sent(question);
        self.send(Control::Echo { question });
    }

    /// When the last control message arrived.
    pub(crate) fn last_contact(&self) -> Instant {
        *lock(&self.last_contact)
    }

    /// The latest time at which the peer's node is known to have sent anything, even a bare acknowledgement.
    ///
    /// QUIC counts packets, but does not tell when they arrived. So a new packet is dated to the previous call, and the
    /// result is only as fresh as the calls are frequent.
    pub(crate) fn last_packet(&self) -> Instant {
        let mut packets = lock(&self.packets);
        let count = self.connection.activity();
        if count != packets.count {
            packets.count = count;
            packets.last = packets.counted_at;
        }
        packets.counted_at = rt::now();
        packets.last.max(self.last_contact())
    }

    pub(super) fn record_contact(&self) {
        *lock(&self.last_contact) = rt::now();
    }

    /// Queues a control message. Closes the connection if the queue is full.
    pub fn send(&self, message: Control) {
        if let Err(mpsc::error::TrySendError::Full(_)) = self.control.try_send(message) {
            debug!(peer = %self.connection.peer().short(), "control message queue is full");
            let reason = "the peer does not read control messages";
            self.connection.close(CloseCode::TooSlow, reason);
        }
    }

    /// Checks that the peer's presence proves one of `keys`.
    pub(crate) fn check_key(&self, keys: &GroupKeys, presence: &Presence) -> Result<(), Refusal> {
        let is_dialer = !self.connection.dialed();
        let key = keys.find(|key| {
            proof(key, &self.session, is_dialer, presence.group, presence.boot) == presence.proof
        });
        self.admissions.record_proof(key.ok_or(Refusal::Key)?);
        Ok(())
    }

    /// The proof with which this end of a stream shows that it knows `key`.
    pub fn proof_as(&self, key: &[u8; 32], end: End, group: GroupId) -> [u8; 32] {
        self.prover().prove(key, end, group)
    }

    /// Whether the peer has made its `proof` for a stream with `key`.
    pub fn is_proof(&self, proof: [u8; 32], key: &[u8; 32], end: End, group: GroupId) -> bool {
        self.prover().accepts(proof, key, end, group)
    }

    fn prover(&self) -> client::Prover {
        client::Prover {
            session: self.session,
            is_dialer: self.connection.dialed(),
        }
    }

    /// The key with which the peer has made its `proof` for a stream, if that key is one of `keys`.
    pub fn proved_key(
        &self,
        keys: &GroupKeys,
        proof: [u8; 32],
        end: End,
        group: GroupId,
    ) -> Option<[u8; 32]> {
        let key = keys.find(|key| self.is_proof(proof, key, end, group))?;
        self.admissions.record_proof(key);
        Some(key)
    }

    pub(super) fn own_proof(&self, key: &[u8; 32], group: GroupId, boot: u64) -> [u8; 32] {
        proof(key, &self.session, self.connection.dialed(), group, boot)
    }

    /// Waits until the peer has received all earlier messages or has disconnected.
    pub async fn flush(&self) {
        let question = self.pings.ask();
        self.send(Control::Echo { question });
        self.until_echoed(question).await;
    }

    /// The next of the instants that lie `every` apart. They are the same for all users of the connection, who can
    /// therefore [share a ping](Self::shared_ping).
    pub(crate) fn next_tick(&self, every: Duration) -> Instant {
        let now = rt::now();
        let since_tick = now.duration_since(self.opened_at).as_nanos() % every.as_nanos();
        now + every - Duration::from_nanos_u128(since_tick)
    }

    /// Waits until the peer has answered a ping that is now younger than `max_age`, or has disconnected.
    pub(crate) async fn shared_ping(&self, max_age: Duration) {
        self.until_echoed(self.recent_ping(max_age)).await;
    }

    async fn until_echoed(&self, question: u64) {
        let mut acked = self.pings.subscribe();
        tokio::select! {
            biased;
            // `self` owns the sender, so this cannot fail.
            Ok(_) = acked.wait_for(|acked| *acked >= question) => {}
            _ = self.connection.closed() => {}
        }
    }
}

/// The last reading of a connection's count of received packets.
#[derive(Debug)]
struct Packets {
    count: u64,
    counted_at: Instant,
    /// A packet has arrived at this time or later.
    last: Instant,
}

impl Packets {
    fn new(connection: &Connection) -> Self {
        let now = rt::now();
        Self {
            count: connection.activity(),
            counted_at: now,
            last: now,
        }
    }
}

/// Counts the uses of a connection by clients and operators. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Uses(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    begun: AtomicU64,
    active: AtomicUsize,
}

impl Uses {
    /// Marks the connection as in use until the returned guard is dropped.
    pub(super) fn begin(&self) -> Use {
        self.0.begun.fetch_add(1, Ordering::AcqRel);
        self.0.active.fetch_add(1, Ordering::AcqRel);
        Use(self.0.clone())
    }

    /// Returns the total number of uses if the connection is idle now.
    pub(super) fn idle(&self) -> Option<u64> {
        let begun = self.0.begun.load(Ordering::Acquire);
        (self.0.active.load(Ordering::Acquire) == 0).then_some(begun)
    }
}

/// Keeps a connection open.
#[derive(Debug)]
pub(super) struct Use(Arc<Counts>);

impl Drop for Use {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Ordering::AcqRel);
    }
}
