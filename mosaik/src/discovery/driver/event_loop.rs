//! The driver's state, its `select!` loop, and the dispatch of inputs and timers.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::sync::{broadcast, mpsc, oneshot};

use super::{
    cooldown::Cooldown,
    peers::{Connected, GossipLink},
};
use crate::{
    discovery::{
        Catalog, Event, announcement,
        gossip::{self, Gossip},
        outbound::PROBE_TIMEOUT,
        proto::{catalog, entry::Version, liveness, rival::Rival, silence::CHECK_INTERVAL},
        shared::{DiscoveryInner, Input},
        timers::Timers,
    },
    id::{PeerAddr, PeerId},
    rt::{self, watch},
    transport::Connection,
};

/// Time between maintenance passes over connections, round-trip times and neighbours.
pub(super) const MAINTENANCE: Duration = Duration::from_secs(1);
/// Mean time between heartbeats, which go to the neighbours in turn. Heartbeats detect a peer that
/// hangs while its keep-alives continue.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// Mean time between periodic exchanges.
pub(in crate::discovery) const SYNC_INTERVAL: Duration = Duration::from_secs(20);
/// How long suspicions from other nodes are deferred after the suspect has proved to be alive.
const ANSWERED: Duration = Duration::from_secs(5);
/// Minimum time between announcements that one incarnation cannot be dialed.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between suspicions of a peer that this node has declared dead but neighbours still
/// list.
const DISPUTE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between fetches of one peer's entry.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between events for the refused connections of one peer.
const REFUSAL_EVENT_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of inputs that are handled before their changes are published.
const INPUT_BATCH: usize = 128;

#[derive(Debug)]
pub(super) enum Timer {
    Gossip(gossip::Timer),
    Liveness(liveness::Timer),
    /// Announce our entry, which has changed.
    Announce,
    /// Sign our entry again, so that it does not expire.
    Refresh,
    /// Exchange catalogs with some peer.
    Sync,
    /// Try to reach a lost peer.
    Revisit,
    /// Sign a superseding entry that the rate limit has deferred.
    Supersede,
    /// Retry a deferred hint: the peer, its version, and the sender of the hint.
    Hint(PeerId, Version, PeerId),
    /// Exchange catalogs with all neighbours.
    Settle,
    Maintain,
    /// Ping the next neighbour.
    Heartbeat,
    /// Check for connections whose keep-alives have stopped.
    CheckSilence,
}

/// Discovery's state.
pub(in crate::discovery) struct Driver {
    pub(super) shared: Arc<DiscoveryInner>,
    pub(super) snapshots: watch::Sender<Catalog>,
    pub(super) events: broadcast::Sender<Event>,
    pub(super) timers: Timers<Timer>,
    pub(super) catalog: catalog::Catalog,
    pub(super) gossip: Gossip,
    pub(super) liveness: liveness::Liveness,
    /// Addresses from gossip introductions, for peers whose entries have not arrived yet.
    pub(super) introduced: BTreeMap<PeerId, PeerAddr>,
    pub(super) connected: BTreeMap<PeerId, Connected>,
    pub(super) links: BTreeMap<PeerId, GossipLink>,
    pub(super) next_link: u64,
    pub(super) syncing: BTreeSet<PeerId>,
    /// Peers queued for a catalog exchange.
    pub(super) to_sync: BTreeSet<PeerId>,
    /// The neighbour that was sent the last heartbeat.
    pub(super) last_pinged: Option<PeerId>,
    /// Whether exchanges with all neighbours are due.
    pub(super) settling: bool,
    pub(super) fetching: BTreeSet<PeerId>,
    /// Peers whose entries were fetched recently. Their hints are deferred and tracked in `hinted`.
    pub(super) fetched: Cooldown<PeerId>,
    pub(super) hinted: BTreeSet<PeerId>,
    /// Peers whose pages are being fetched.
    pub(super) paging: BTreeSet<PeerId>,
    /// Peers queued for a page fetch, each with the sender of its entry.
    pub(super) unpaged: BTreeMap<PeerId, Option<PeerId>>,
    /// Peers that were dialed only for a probe or a fetch.
    pub(super) asking: Cooldown<PeerId>,
    /// Peers that recently proved to be alive.
    pub(super) answered: Cooldown<PeerId>,
    /// Incarnations that this node recently announced as suspects.
    pub(super) announced_suspects: Cooldown<(PeerId, u64)>,
    /// Peers declared dead whose suspicion was recently announced again.
    pub(super) disputed: Cooldown<PeerId>,
    /// Peers whose refused connections were recently reported to event listeners.
    pub(super) reported_refusals: Cooldown<PeerId>,
    /// Lost peers that are being redialed continuously.
    pub(super) redialed: BTreeSet<PeerId>,
    /// The lost peer that was retried last. The next two fields hold the time of the next retry and
    /// the back-off after it.
    pub(super) revisited: Option<PeerId>,
    pub(super) revisit_at: Option<rt::Instant>,
    pub(super) revisit_backoff: rt::Backoff,
    /// Gossip recipients without a known address. `executing` is set while they are reported to
    /// gossip as disconnected.
    pub(super) unaddressed: BTreeSet<PeerId>,
    pub(super) executing: bool,
    pub(super) pace: announcement::Pace,
    pub(super) announcing: bool,
    pub(super) superseded: Option<rt::Instant>,
    /// The version to supersede once the rate limit allows it.
    pub(super) superseding: Option<Version>,
    pub(super) departed: bool,
    /// Detects another live node with our secret key.
    pub(super) rival: Rival,
    /// Whether an exchange with another node was completed.
    pub(super) has_joined: bool,
    /// Whether the snapshot is stale. The `pending` events are sent after it is updated.
    pub(super) changed: bool,
    pub(super) pending: Vec<Event>,
    pub(super) flushes: Vec<oneshot::Sender<()>>,
}

impl Driver {
    pub(in crate::discovery) fn new(
        shared: Arc<DiscoveryInner>,
        snapshots: watch::Sender<Catalog>,
        events: broadcast::Sender<Event>,
    ) -> Self {
        let network = shared.endpoint.identity().network();
        let own = shared.own().record().clone();
        let mut catalog = catalog::Catalog::new(shared.me());
        let mut out = Vec::new();
        let signed = catalog::Input::Signed(own.clone());
        catalog.handle(shared.time(), signed, &mut Vec::new());
        let gossip = Gossip::new(network, &own.body().addr, &mut out);
        let rival = Rival::new(own.body().boot);
        let mut driver = Self {
            shared,
            snapshots,
            events,
            timers: Timers::new(),
            catalog,
            gossip,
            liveness: liveness::Liveness::default(),
            introduced: BTreeMap::new(),
            connected: BTreeMap::new(),
            links: BTreeMap::new(),
            next_link: 0,
            syncing: BTreeSet::new(),
            to_sync: BTreeSet::new(),
            last_pinged: None,
            settling: false,
            fetching: BTreeSet::new(),
            fetched: Cooldown::new(FETCH_INTERVAL),
            hinted: BTreeSet::new(),
            paging: BTreeSet::new(),
            unpaged: BTreeMap::new(),
            // The driver may learn of a connection only after the request on it has finished.
            asking: Cooldown::new(PROBE_TIMEOUT * 2),
            answered: Cooldown::new(ANSWERED),
            announced_suspects: Cooldown::new(SUSPICION_INTERVAL),
            disputed: Cooldown::new(DISPUTE_INTERVAL),
            reported_refusals: Cooldown::new(REFUSAL_EVENT_INTERVAL),
            redialed: BTreeSet::new(),
            revisited: None,
            revisit_at: None,
            revisit_backoff: rt::Backoff::new(SYNC_INTERVAL, SYNC_INTERVAL),
            unaddressed: BTreeSet::new(),
            executing: false,
            pace: announcement::Pace::new(rt::now()),
            announcing: false,
            superseded: None,
            superseding: None,
            departed: false,
            rival,
            has_joined: false,
            changed: false,
            pending: Vec::new(),
            flushes: Vec::new(),
        };
        driver.execute_outputs(out);
        driver.timers.set(MAINTENANCE, Timer::Maintain);
        driver.timers.set(rt::jitter(HEARTBEAT), Timer::Heartbeat);
        driver.timers.set(CHECK_INTERVAL, Timer::CheckSilence);
        driver.timers.set(rt::jitter(SYNC_INTERVAL), Timer::Sync);
        driver.schedule_refresh();
        driver
    }

    /// Runs until the network shuts down. After departing, the driver only answers requests from
    /// peers.
    pub(in crate::discovery) async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut connections: mpsc::Receiver<Connection>,
    ) {
        let mut addr = self.shared.endpoint.addr();
        addr.mark_changed();
        let shared = self.shared.clone();
        let mut batch = Vec::with_capacity(INPUT_BATCH);
        loop {
            let due = self.due();
            // Rare events come first, so that no branch starves.
            tokio::select! {
                biased;
                () = rt::sleep_until(due) => self.on_due(),
                () = shared.own_changed.notified() => self.on_own_changed(),
                Ok(()) = addr.changed() => {
                    let addr = addr.borrow_and_update().clone();
                    self.on_address(&addr);
                }
                Some(connection) = connections.recv() => self.on_connection(connection),
                received = inputs.recv_many(&mut batch, INPUT_BATCH) => {
                    if received == 0 {
                        return;
                    }
                    for input in batch.drain(..) {
                        self.on_input(input);
                    }
                }
            }
            self.publish();
        }
    }

    fn due(&self) -> rt::Instant {
        let expiry = self
            .catalog
            .deadline()
            .map(|time| self.shared.instant(time));
        let due = self.timers.due().into_iter().chain(expiry).min();
        // The maintenance timer is always set, except while it is being handled.
        due.unwrap_or_else(|| rt::now() + MAINTENANCE)
    }

    fn on_due(&mut self) {
        let now = rt::now();
        while let Some(timer) = self.timers.pop(now) {
            match timer {
                Timer::Gossip(timer) => {
                    let mut out = Vec::new();
                    self.gossip.timer_fired(timer, &mut out);
                    self.execute_outputs(out);
                }
                Timer::Liveness(timer) => self.suspect(liveness::Input::TimerFired(timer)),
                Timer::Announce => self.announce(),
                Timer::Refresh => self.refresh(),
                Timer::Sync => self.sync_periodically(),
                Timer::Settle => self.settle(),
                Timer::Revisit => self.revisit(),
                Timer::Supersede => self.supersede_now(),
                Timer::Hint(peer, version, from) => {
                    self.hinted.remove(&peer);
                    self.on_hint(peer, version, from);
                }
                Timer::Maintain => self.maintain(),
                Timer::Heartbeat => self.heartbeat(),
                Timer::CheckSilence => self.check_silence(),
            }
        }
        self.update_catalog(catalog::Input::Tick);
    }

    pub(super) fn on_input(&mut self, input: Input) {
        match input {
            Input::SyncWith(addr, reply) => self.sync_on_demand(addr, reply),
            Input::Depart(left) => self.depart(left),
            Input::Merge(entries, from) => self.merge(entries, from),
            Input::Farewell(tombstone) => self.on_farewell(tombstone),
            Input::Flush(reply) => self.flushes.push(reply),
            Input::Refute(version) => {
                self.rival.ended();
                self.shared.status().rival = None;
                self.supersede(version);
            }
            Input::Holdings(peer, reply) => self.answer_holdings(peer, reply),
            Input::Lookup(peer, reply) => self.answer_lookup(peer, reply),
            Input::Synced {
                target,
                due,
                result,
            } => self.on_synced(&target, due, result),
            Input::Answered(peer, outcome) => self.on_answered(&peer, &outcome),
            Input::Gossip(from, bytes) => self.on_gossip(from, &bytes),
            Input::Refused(peer, reason) => self.on_refused(peer, reason),
            Input::ConnectionEnded(connection, closed) => self.on_ended(&connection, &closed),
            Input::LinkEnded(peer, number, refused) => {
                self.on_link_ended(peer, number, refused);
            }
            Input::Missed(peer, boot) => self.lost(peer, boot, true),
            Input::Probed(probe, alive) => self.on_probed(probe, alive),
            Input::Redialed(peer) => {
                self.redialed.remove(&peer);
            }
            Input::Gone(gone) => self.on_gone(gone),
            Input::Pages(peer, pages) => self.on_pages(peer, pages),
            Input::Fetched(peer) => {
                self.fetching.remove(&peer);
            }
        }
    }

    pub(super) fn schedule_refresh(&mut self) {
        let interval = announcement::refresh_interval(self.catalog.live_len());
        self.timers.set(rt::jitter(interval), Timer::Refresh);
    }
}
