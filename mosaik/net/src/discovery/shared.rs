//! The state that the handle, the driver and its tasks share.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, Instant, Tasks, lock, watch},
};
use tokio::sync::{Notify, broadcast, mpsc, oneshot};

use super::{
    Catalog, DiscoveryStatus, Event, Refusal, SyncError, apart,
    lag::Lag,
    listed::Listed,
    local_entry::{LocalEntry, offered},
    names::NameTable,
    other_protocol::Tracker,
    outbound::Target,
    proto::{
        EPOCH, Time,
        entry::{EntryError, Record, SignedEntry, Version},
        liveness::Probe,
        pages::{Page, PageId},
        sync::{Aged, Holdings},
    },
    rate_limit::RateLimits,
    rendezvous::{Rendezvous, Unreached},
    snapshot::Rtts,
    verified,
};
use crate::transport::{Closed, ConnectError, Connection, Endpoint, Pool};

/// Capacity of the driver's input queue. A full queue applies backpressure to the tasks, and
/// through them to the peers.
pub(super) const INPUT_BACKLOG: usize = 1024;

/// A message from a handle or task to the driver.
pub(super) enum Input {
    /// Exchange catalogs with a peer.
    SyncWith(PeerAddr, oneshot::Sender<Result<(), SyncError>>),
    /// Leave the network.
    Depart(oneshot::Sender<()>),
    /// Verified entries with their ages, and their sender if they came over a connection. The
    /// sender's own entry counts as first-hand.
    Merge(Vec<(Arc<Record>, Duration)>, Option<PeerId>),
    /// The tombstone of a peer that is leaving.
    Farewell(Arc<Record>),
    /// Reply once all earlier inputs are merged and published.
    Flush(oneshot::Sender<()>),
    /// A peer has declared this node dead at this version, which we have signed.
    Refute(Version),
    /// Reply with a copy of the catalog, for an exchange with the peer.
    Holdings(PeerId, oneshot::Sender<Holdings>),
    /// Reply with the entry of `wanted`, to answer a fetch.
    Lookup {
        from: PeerId,
        wanted: PeerId,
        reply: oneshot::Sender<Option<Aged>>,
    },
    /// Reply with the page `wanted`, to answer a fetch.
    LookupPage {
        from: PeerId,
        wanted: PageId,
        reply: oneshot::Sender<Option<bytes::Bytes>>,
    },
    /// An outgoing exchange ended.
    Synced {
        target: Target,
        /// Whether the driver scheduled the exchange, which then counts towards its concurrency
        /// limit.
        due: bool,
        result: Result<(), SyncError>,
    },
    /// An incoming exchange ended.
    Answered(PeerId, Result<(), SyncError>),
    /// A gossip message arrived.
    Gossip(PeerId, bytes::Bytes),
    Refused(PeerId, Refusal),
    ConnectionEnded(Connection, Closed),
    /// A gossip link ended. The number distinguishes it from later links. The flag is true if the
    /// peer refused the link and is thus alive.
    LinkEnded(PeerId, u64, bool),
    /// An incarnation of a peer did not answer a heartbeat.
    Missed(PeerId, u64),
    /// A probe finished. The flag is true if the peer answered.
    Probed(Probe, bool),
    /// Another node has declared these peers dead at these versions.
    Gone(PeerId, Vec<(PeerId, Version)>),
    /// Redialing a lost peer ended with a connection or a timeout.
    Redialed(PeerId),
    /// This node dialed a peer to learn its catalog, but got a connection that the peer had dialed.
    DialCrossed(PeerId),
    /// The fetch of a peer's entry finished.
    Fetched(PeerId),
    /// The fetch of a peer's pages finished.
    Pages(PeerId, Vec<Arc<Page>>),
}

/// The state that the handle, the driver and its tasks share.
pub(super) struct DiscoveryInner {
    pub(super) endpoint: Endpoint,
    pub(super) pool: Pool,
    pub(super) tasks: Tasks,
    /// Digest of the network id, as entries carry it.
    pub(super) network: [u8; 32],
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) own_changed: Notify,
    /// Counts the edits of our own entry.
    pub(super) edits: watch::Sender<u64>,
    /// When the program last changed our tags or tickets.
    pub(super) credentials_changed: watch::Sender<Option<Instant>>,
    pub(super) snapshots: watch::Receiver<Catalog>,
    /// The driver holds the strong sender, so that event streams end when the driver stops.
    pub(super) events: broadcast::WeakSender<Event>,
    pub(super) rtts: Rtts,
    pub(super) lag: Lag,
    pub(super) rate_limits: RateLimits,
    /// Tasks that are cancelled when this node leaves, so that dialing and posting stop.
    pub(super) leaving: Tasks,
    /// The sources, and the peers that they have found.
    pub(super) rendezvous: Rendezvous,
    /// The incarnations of nodes that have recently ended on this machine.
    pub(super) ended: Mutex<BTreeSet<u64>>,
    pub(super) apart: Mutex<apart::Peers>,
    pub(super) listed: Mutex<Listed>,
    pub(super) other_protocol: Tracker,
    pub(super) names: Mutex<NameTable>,
    pub(super) names_changed: Notify,
    pub(super) started: Instant,
    own: Mutex<LocalEntry>,
    status: Mutex<DiscoveryStatus>,
}

impl DiscoveryInner {
    #[expect(
        clippy::too_many_arguments,
        reason = "called once; all of it is needed"
    )]
    pub(super) fn new(
        endpoint: Endpoint,
        pool: Pool,
        tasks: Tasks,
        network: [u8; 32],
        own: LocalEntry,
        inputs: mpsc::Sender<Input>,
        snapshots: watch::Receiver<Catalog>,
        events: broadcast::WeakSender<Event>,
        rtts: Rtts,
    ) -> Self {
        Self {
            rendezvous: Rendezvous::new(endpoint.peer()),
            endpoint,
            pool,
            leaving: tasks.child(),
            tasks,
            network,
            inputs,
            own_changed: Notify::new(),
            edits: watch::Sender::new(0),
            credentials_changed: watch::Sender::new(None),
            snapshots,
            events,
            rtts,
            lag: Lag::default(),
            rate_limits: RateLimits::default(),
            ended: Mutex::default(),
            apart: Mutex::default(),
            listed: Mutex::default(),
            other_protocol: Tracker::default(),
            names: Mutex::default(),
            names_changed: Notify::new(),
            started: rt::now(),
            own: Mutex::new(own),
            status: Mutex::default(),
        }
    }

    pub(super) fn me(&self) -> PeerId {
        self.endpoint.peer()
    }

    /// The time by the protocols' clock.
    pub(super) fn time(&self) -> Time {
        EPOCH.after(rt::now().duration_since(self.started))
    }

    /// The moment at which the protocols' clock shows `time`.
    pub(super) fn instant(&self, time: Time) -> Instant {
        self.started + time.since(EPOCH)
    }

    pub(super) fn own(&self) -> MutexGuard<'_, LocalEntry> {
        lock(&self.own)
    }

    pub(super) fn status(&self) -> MutexGuard<'_, DiscoveryStatus> {
        lock(&self.status)
    }

    /// Sends an input to the driver. After shutdown the input is dropped.
    pub(super) async fn send_input(&self, input: Input) {
        if self.inputs.send(input).await.is_err() {
            tracing::trace!("discovery is shut down");
        }
    }

    /// Limits `addr` to `count` socket addresses, preferring external addresses.
    pub(super) fn offered(&self, addr: &PeerAddr, count: usize) -> PeerAddr {
        PeerAddr {
            ips: offered(&addr.ips, &self.endpoint.external(), count),
            ..addr.clone()
        }
    }

    /// Describes a failed dial for the user.
    pub(super) fn explain_failure(&self, addr: &PeerAddr, error: &ConnectError) -> String {
        let apart = self.diagnose_apart(addr, error);
        apart.unwrap_or_else(|| error.to_string())
    }

    fn diagnose_apart(&self, addr: &PeerAddr, error: &ConnectError) -> Option<String> {
        let me = self.endpoint.addr().borrow().clone();
        apart::diagnose(&me, addr, self.endpoint.shares_relay(addr), error)
    }

    pub(super) fn verify(&self, signed: SignedEntry) -> Result<Arc<Record>, EntryError> {
        verified::verify(signed, &self.network)
    }

    /// Dials a peer. Remembers a peer that only a relay could connect to this node, or that speaks
    /// another protocol number.
    pub(super) async fn connect(&self, addr: &PeerAddr) -> Result<Connection, ConnectError> {
        let entry = self.snapshots.borrow().get(&addr.peer);
        let version = entry.map(|entry| entry.version());
        let outcome = self.pool.connect(addr).await;
        if let Err(ConnectError::OtherProtocol) = outcome {
            self.other_protocol.on_dialed(addr);
        }
        let peer = addr.peer;
        match outcome
            .as_ref()
            .map_err(|error| self.diagnose_apart(addr, error))
        {
            Ok(_) => lock(&self.apart).on_connected(&peer),
            Err(Some(error)) => lock(&self.apart).on_failed(Unreached { peer, error }, version),
            Err(None) => {}
        }
        outcome
    }

    /// Dials a peer in order to learn its catalog, for example a bootstrap peer.
    ///
    /// The driver starts an exchange on a connection that this node has dialed. But the pool may
    /// return a connection that the peer has dialed, perhaps only for a probe, and then neither
    /// side would start one.
    pub(super) async fn meet(&self, addr: &PeerAddr) -> Result<Connection, ConnectError> {
        let connection = self.dial(addr).await?;
        if !connection.dialed() {
            self.send_input(Input::DialCrossed(addr.peer)).await;
        }
        Ok(connection)
    }

    /// Dials a peer, recording a refusal.
    pub(super) async fn dial(&self, addr: &PeerAddr) -> Result<Connection, ConnectError> {
        let outcome = self.connect(addr).await;
        if let Err(error) = &outcome
            && error.is_refusal()
        {
            let refusal = Refusal::Dial(error.clone().into());
            self.send_input(Input::Refused(addr.peer, refusal)).await;
        }
        outcome
    }
}

impl fmt::Debug for DiscoveryInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoveryInner")
            .field("me", &self.me())
            .finish_non_exhaustive()
    }
}

pub(super) fn empty_snapshot(rtts: &Rtts) -> Catalog {
    Catalog::new(rtts.clone())
}
