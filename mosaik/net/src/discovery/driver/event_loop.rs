//! The driver's `select!` loop, which ties the concerns together.
//!
//! The catalog, gossip and the failure detector feed each other. Their outputs are executed depth first:
//! all effects of one output precede the next output. Each turn of the loop ends by publishing its changes.

#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use metrics::{counter, gauge};
use mosaik_base::{
    id::{PeerAddr, PeerId},
    metrics as names,
    rt::{self, watch},
    wire,
};
use tokio::sync::{broadcast, mpsc, oneshot};

use super::{
    announcer::{self, Announcer},
    catalog::{Publisher, answer_holdings, answer_lookup, answer_page_lookup},
    context::{Context, SYNC_INTERVAL, Timer},
    exchanges::{self, Exchanges},
    failure_detection::{Detector, HEARTBEAT},
    hints::Hints,
    joins::Joins,
    links::{Ended, Links},
    lost_peers::LostPeers,
    pages::Pages,
    peers::BRIEF_IDLE,
    resumption::Resumption,
    rivals::Rivals,
    roll_call::RollCall,
};
use crate::{
    discovery::{
        Catalog, DepartReason, Event, Refusal, SyncError,
        announcement::{Announcement, News},
        gossip::{self, Gossip, INTRODUCED_IPS},
        outbound::{self, Target},
        proto::{
            catalog,
            entry::{Record, Version},
            liveness,
            silence::CHECK_INTERVAL,
            sync::MAX_GONE,
        },
        serve,
        shared::{DiscoveryInner, Input},
    },
    transport::{CloseCode, Closed, Connection},
};

/// Time between maintenance passes over connections, round-trip times and neighbours.
const MAINTENANCE: Duration = Duration::from_secs(1);
/// Maximum number of inputs that are handled before their changes are published.
const INPUT_BATCH: usize = 128;
/// The age at which gossip should have delivered an entry.
const GOSSIP_OVERDUE: Duration = Duration::from_secs(5);
/// How long a peer whose dial has crossed ours gets to start the exchange, before this node starts it.
const EXCHANGE_OVERDUE: Duration = Duration::from_millis(500);
/// Maximum number of returned peers that are announced from one batch of an exchange. After a partition, a batch brings
/// hundreds, and further exchanges spread those more cheaply.
const MAX_RETURNS: usize = 4;
/// A node with fewer neighbours joins more peers, if it knows any.
pub(in crate::discovery) const MIN_NEIGHBOURS: usize = 3;

/// Discovery's state.
pub(in crate::discovery) struct Driver {
    cx: Context,
    publisher: Publisher,
    announcer: Announcer,
    rivals: Rivals,
    exchanges: Exchanges,
    hints: Hints,
    pages: Pages,
    detector: Detector,
    lost: LostPeers,
    roll_call: RollCall,
    resumption: Resumption,
    gossip: Gossip,
    links: Links,
    joins: Joins,
    /// Set while recipients without an address are reported to gossip as disconnected.
    is_reporting: bool,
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
        let mut driver = Self {
            cx: Context::new(shared, catalog),
            publisher: Publisher::new(snapshots, events),
            announcer: Announcer::new(),
            rivals: Rivals::new(own.body().boot),
            exchanges: Exchanges::default(),
            hints: Hints::new(),
            pages: Pages::default(),
            detector: Detector::new(),
            lost: LostPeers::new(),
            roll_call: RollCall::new(),
            resumption: Resumption::default(),
            gossip,
            links: Links::default(),
            joins: Joins::default(),
            is_reporting: false,
        };
        driver.execute_gossip(out);
        let timers = &mut driver.cx.timers;
        timers.set(MAINTENANCE, Timer::Maintain);
        timers.set(rt::jitter(HEARTBEAT), Timer::Heartbeat);
        timers.set(
            CHECK_INTERVAL,
            Timer::CheckSilence(rt::now() + CHECK_INTERVAL),
        );
        timers.set(rt::jitter(SYNC_INTERVAL), Timer::Sync);
        announcer::schedule_refresh(&mut driver.cx);
        driver
    }

    /// Runs until the network shuts down. After departing, the driver only answers requests from
    /// peers.
    pub(in crate::discovery) async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut connections: mpsc::Receiver<Connection>,
    ) {
        let mut addr = self.cx.shared.endpoint.addr();
        addr.mark_changed();
        let shared = self.cx.shared.clone();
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
            self.publisher.publish(&self.cx);
        }
    }

    fn due(&self) -> rt::Instant {
        let expiry = self
            .cx
            .catalog
            .deadline()
            .map(|time| self.cx.shared.instant(time));
        let due = self.cx.timers.due().into_iter().chain(expiry).min();
        // The maintenance timer is always set, except while it is being handled.
        due.unwrap_or_else(|| rt::now() + MAINTENANCE)
    }

    fn on_due(&mut self) {
        let now = rt::now();
        while let Some(timer) = self.cx.timers.pop(now) {
            match timer {
                Timer::Gossip(timer) => {
                    let mut out = Vec::new();
                    self.gossip.timer_fired(timer, &mut out);
                    self.execute_gossip(out);
                }
                Timer::Liveness(timer) => {
                    let out = self.detector.handle(liveness::Input::TimerFired(timer));
                    self.execute_liveness(out);
                }
                Timer::Announce => {
                    let announcement = self.announcer.announce(&self.cx);
                    self.broadcast(&announcement);
                }
                Timer::Refresh { since, draw } => {
                    if announcer::refresh(&mut self.cx, since, draw) {
                        self.on_own_changed();
                    }
                }
                Timer::Sync => {
                    let neighbours = self.gossip.neighbours();
                    self.exchanges.sync_periodically(&mut self.cx, neighbours);
                }
                Timer::Settle => self.exchanges.settle(&self.cx, self.gossip.neighbours()),
                Timer::Meet(peer) => {
                    // A peer that has dialed only to probe our previous incarnation starts no exchange.
                    if self.cx.catalog.live(&peer).is_none() && self.cx.peers.is_connected(&peer) {
                        self.exchanges.sync_soon(&self.cx, peer);
                    }
                }
                Timer::Revisit => {
                    if let Some(peer) = self.lost.revisit(&mut self.cx, self.exchanges.syncing()) {
                        self.exchanges.sync_soon(&self.cx, peer);
                    }
                }
                Timer::Supersede => {
                    if self.announcer.supersede_now(&self.cx) {
                        self.on_own_changed();
                    }
                }
                Timer::Hint(peer, version, from) => {
                    self.hints.retry(&mut self.cx, peer, version, from);
                }
                Timer::Resume => {
                    let has_neighbour = !self.gossip.neighbours().is_empty();
                    if let Some(peer) = self.resumption.next_peer(&mut self.cx, has_neighbour) {
                        self.exchanges.sync_soon(&self.cx, peer);
                    }
                }
                Timer::Maintain => self.maintain(),
                Timer::Heartbeat => {
                    let neighbours = self.gossip.neighbours();
                    self.detector.heartbeat(&mut self.cx, neighbours);
                }
                Timer::CheckSilence(due) => {
                    self.on_timer_delay(now.duration_since(due));
                    self.check_silence();
                    self.accept_verdicts();
                }
            }
        }
        self.update_catalog(catalog::Input::Tick);
    }

    fn on_input(&mut self, input: Input) {
        match input {
            Input::SyncWith(addr, reply) => exchanges::sync_on_demand(&self.cx, addr, reply),
            Input::Depart(left) => self.depart(left),
            Input::Merge(entries, from) => self.merge(entries, from),
            Input::Farewell(tombstone) => self.on_farewell(tombstone),
            Input::Flush(reply) => self.publisher.flush(reply),
            Input::Refute(version) => {
                self.detector.on_healed();
                self.resumption.on_refuted();
                self.rivals.end_conflict(&self.cx);
                self.supersede(version);
            }
            Input::Holdings(peer, reply) => {
                self.cx.peers.on_exchange_began(&peer);
                answer_holdings(&self.cx, peer, reply);
            }
            Input::Lookup {
                from,
                wanted,
                reply,
            } => {
                self.cx.peers.on_fetch(&from);
                answer_lookup(&self.cx, wanted, reply);
            }
            Input::LookupPage {
                from,
                wanted,
                reply,
            } => {
                self.cx.peers.on_fetch(&from);
                answer_page_lookup(&self.cx, &wanted, reply);
            }
            Input::Synced {
                target,
                due,
                result,
            } => self.on_synced(&target, due, result),
            Input::Answered(peer, outcome) => self.on_answered(&peer, &outcome),
            Input::Gossip(from, bytes) => self.on_gossip(from, &bytes),
            Input::Refused(peer, reason) => self.publisher.on_refused(&self.cx, peer, reason),
            Input::ConnectionEnded(connection, closed) => self.on_ended(&connection, &closed),
            Input::LinkEnded(peer, number, refused) => {
                self.on_link_ended(peer, number, refused);
            }
            Input::Missed(peer, boot) => {
                let out = self.detector.lost(&self.cx, peer, boot, true);
                self.execute_liveness(out);
            }
            Input::Probed(probe, alive) => {
                let out = self.detector.on_probed(probe, alive);
                self.execute_liveness(out);
                self.detector
                    .begin_probes(&mut self.cx, self.lost.redialed().len());
            }
            Input::Redialed(peer) => self.lost.on_redialed(&self.cx, &peer),
            Input::DialCrossed(peer) => {
                // The peer usually starts the exchange, and waiting for it avoids doing the work twice.
                let delay = EXCHANGE_OVERDUE * self.cx.patience();
                self.cx.timers.set(delay, Timer::Meet(peer));
            }
            Input::Gone(from, gone) => self.on_gone(from, gone),
            Input::Pages(peer, pages) => {
                let ids: Vec<_> = pages.iter().map(|page| *page.id()).collect();
                self.update_catalog(catalog::Input::Pages { peer, pages });
                self.pages.on_fetched(&mut self.cx, peer, &ids);
            }
            Input::Fetched(peer) => self.hints.on_fetched(&peer),
        }
    }

    fn maintain(&mut self) {
        self.cx.timers.set(MAINTENANCE, Timer::Maintain);
        let now = rt::now();
        let connections = self.cx.shared.pool.connections();
        let brief = self.cx.is_large().then(|| BRIEF_IDLE * self.cx.patience());
        for connection in &connections {
            let peer = connection.peer();
            if let Some(rtt) = connection.rtt() {
                self.cx.shared.rtts.observe(peer, rtt);
            }
            let idle = self.cx.peers.is_idle(&peer, now, brief);
            // Gossip does not release all its links to peers that have not become neighbours.
            let needed = (self.links.contains(&peer) && !self.cx.is_large())
                || self.gossip.neighbours().contains(&peer)
                || self.exchanges.syncing().contains(&peer);
            if idle && !needed {
                connection.close(CloseCode::Done, "idle");
            }
        }
        self.cx.shared.pool.sweep();
        self.cx.shared.rate_limits.sweep();
        self.sweep(now);
        if let Some(peer) = self.roll_call.take_due(&self.cx) {
            self.exchanges.sync_soon(&self.cx, peer);
        }
        if !self.cx.has_departed() {
            let mut out = Vec::new();
            self.gossip.sweep(self.cx.catalog.live_len(), &mut out);
            self.execute_gossip(out);
        }
        let neighbours = self.gossip.neighbours().iter().copied().collect::<Vec<_>>();
        gauge!(names::DISCOVERY_CONNECTIONS).set(connections.len() as f64);
        gauge!(names::DISCOVERY_NEIGHBOURS).set(neighbours.len() as f64);
        let wanted = MIN_NEIGHBOURS.min(self.cx.catalog.live_len());
        let needs_neighbours = neighbours.len() < wanted;
        {
            let mut status = self.cx.shared.status();
            status.connections = connections.len();
            status.neighbours = neighbours;
        }
        if needs_neighbours
            && !self.joins.is_waiting()
            && !self.cx.has_departed()
            && let Some(peer) = self.cx.random_peer()
            && !self.gossip.neighbours().contains(&peer)
        {
            self.joins.request(peer, Duration::ZERO);
        }
        self.join_if_due();
    }

    /// Removes expired cooldowns and the round-trip times of peers that are gone.
    fn sweep(&mut self, now: rt::Instant) {
        self.cx.peers.sweep(now);
        self.detector.sweep(&self.cx, now);
        self.publisher.sweep(now);
        self.hints.sweep(now);
        let cx = &self.cx;
        let is_present =
            |peer: &PeerId| cx.peers.is_connected(peer) || cx.catalog.live(peer).is_some();
        cx.shared.rtts.retain(is_present);
    }
}

/// The local entry.
impl Driver {
    /// Called after the handle or the driver has signed a new local entry.
    fn on_own_changed(&mut self) {
        let own = self.cx.shared.own().record().clone();
        self.update_catalog(catalog::Input::Signed(own));
        self.announcer.announce_soon(&mut self.cx);
        self.publisher.on_own_changed();
    }

    /// Announces the changed addresses of this node.
    fn on_address(&mut self, addr: &PeerAddr) {
        let mut out = Vec::new();
        let introduced = self.cx.shared.offered(addr, INTRODUCED_IPS);
        self.gossip.introduce(&introduced, &mut out);
        self.execute_gossip(out);
        if announcer::relocate(&self.cx, addr) {
            self.on_own_changed();
        }
        if !addr.relays.is_empty() {
            self.lost.revisit_all(&self.cx);
        }
    }

    fn supersede(&mut self, version: Version) {
        if self.announcer.supersede(&mut self.cx, version) {
            self.on_own_changed();
        }
    }

    /// Leaves the network: signs the tombstone and sends it to all connected peers, which gossip
    /// it.
    fn depart(&mut self, left: oneshot::Sender<()>) {
        self.cx.depart();
        let tombstone: Arc<Record> = self.cx.shared.own().record().clone();
        self.update_catalog(catalog::Input::Signed(tombstone.clone()));
        let connections = self.cx.shared.pool.connections();
        self.cx.shared.tasks.spawn(async move {
            outbound::farewell(connections, tombstone).await;
            if left.send(()).is_err() {
                tracing::debug!("departure finished after the shutdown deadline");
            }
        });
    }
}

/// The catalog.
impl Driver {
    /// Merges entries into the catalog. If `from` sent its own entry, that entry proves that `from`
    /// is alive.
    fn merge(&mut self, entries: Vec<(Arc<Record>, Duration)>, from: Option<PeerId>) {
        let unix_millis = rt::unix_millis();
        let mut buried = Vec::new();
        let mut announced = 0;
        for (record, age) in entries {
            if record.peer() == self.cx.shared.me()
                && !self.rivals.should_supersede(&self.cx, &record)
            {
                continue;
            }
            let peer = record.peer();
            let first_hand = from == Some(peer);
            let before = self.cx.catalog.live(&peer).cloned();
            let events = self.publisher.pending_events();
            let lost = self.cx.catalog.tombstones().lost(&peer).cloned();
            self.update_catalog(catalog::Input::Received {
                record,
                age,
                first_hand,
                unix_millis,
            });
            let may_announce = first_hand || (from.is_some() && announced < MAX_RETURNS);
            let is_announced = lost.is_some_and(|lost| self.check_return(&lost, may_announce));
            announced += usize::from(is_announced);
            self.pages.fetch(&mut self.cx, peer, from);
            // A fetch follows a hint, so its entry has come by gossip.
            let Some(from) = from.filter(|_| !self.hints.is_fetching(&peer)) else {
                continue;
            };
            if let Some(record) = self.cx.catalog.tombstones().refutable(&peer) {
                buried.push((peer, record.body().boot));
            } else if self.cx.catalog.live(&peer) != before.as_ref() {
                self.join_if_apart(from, first_hand && before.is_none(), age);
                // A mere refresh causes no event, and can wait.
                if self.publisher.pending_events() > events && !is_announced {
                    self.exchanges.settle_soon(&mut self.cx);
                }
            }
        }
        if from.is_some_and(|from| self.gossip.neighbours().contains(&from)) {
            self.dispute(buried);
        }
    }

    /// Checks whether a merged entry has brought back the incarnation whose last entry was `lost`.
    /// Returns whether this node has announced that entry.
    fn check_return(&mut self, lost: &Record, may_announce: bool) -> bool {
        let live = self.cx.catalog.live(&lost.peer());
        let Some(record) = live.filter(|live| live.body().boot == lost.body().boot) else {
            return false;
        };
        self.detector.on_healed();
        // The peer has lost its neighbours, so we announce its refutation for it. All nodes that
        // do so use the same nonce, and gossip carries the entry only once.
        let announces = may_announce && record.version() > lost.version() && self.cx.is_large();
        if announces {
            self.broadcast(&Announcement::of(record, 0));
        }
        announces
    }

    /// Handles the tombstone of a departing peer, and gossips it to reach the nodes that were not
    /// connected to that peer.
    ///
    /// All forwarders use the same nonce, so gossip carries the tombstone only once.
    fn on_farewell(&mut self, tombstone: Arc<Record>) {
        let news = self.cx.catalog.live(&tombstone.peer()).is_some();
        self.merge(vec![(tombstone.clone(), Duration::ZERO)], None);
        if self.cx.catalog.live(&tombstone.peer()).is_none() {
            // The peer has left the overlay, so gossip must not redial it after its connection
            // closes.
            self.drop_neighbour(tombstone.peer());
        }
        if news {
            self.broadcast(&Announcement::of(&tombstone, 0));
        }
    }

    /// Passes an input to the catalog and executes the outputs.
    fn update_catalog(&mut self, input: catalog::Input) {
        let mut out = Vec::new();
        self.cx
            .catalog
            .handle(self.cx.shared.time(), input, &mut out);
        for output in out {
            match output {
                catalog::Output::Discovered(record) => {
                    self.cx.peers.on_discovered(&record.peer());
                    self.publisher.on_discovered(&self.cx, record);
                }
                catalog::Output::Renewed { peer, version } => {
                    self.publisher.on_renewed(&self.cx, peer);
                    let out = self.detector.on_renewed(peer, version);
                    self.execute_liveness(out);
                }
                catalog::Output::Updated(record) => self.publisher.on_updated(&self.cx, record),
                catalog::Output::Restarted { peer, boot } => {
                    tracing::info!(peer = %peer.short(), "peer was restarted");
                    self.cx.shared.status().forget_copy(peer);
                    self.cx.shared.pool.supersede(&peer, boot);
                }
                catalog::Output::Departed { peer, reason } => {
                    self.publisher.on_departed(peer, reason);
                    self.cx.shared.rtts.forget(&peer);
                    if reason == DepartReason::Left {
                        let now = self.cx.shared.time();
                        self.cx.shared.rendezvous.left(now, peer);
                    } else {
                        self.lost.revisit_soon(&mut self.cx);
                        self.roll_call.on_death(&self.cx);
                    }
                }
                catalog::Output::ClockSkewed { peer, ahead } => {
                    self.publisher.on_clock_skewed(peer, ahead);
                }
                catalog::Output::Supersede(version) => self.supersede(version),
                catalog::Output::Overflowed(peer) => {
                    self.publisher
                        .on_refused(&self.cx, peer, Refusal::CatalogFull)
                }
            }
        }
    }
}

/// Connections and exchanges.
impl Driver {
    fn on_connection(&mut self, connection: Connection) {
        let peer = connection.peer();
        let now = rt::now();
        self.cx.peers.on_connection(&connection, now);
        let out = self.detector.on_connection(peer, now);
        self.execute_liveness(out);
        let dialed = connection.dialed();
        self.cx
            .shared
            .tasks
            .spawn(serve::connection(self.cx.shared.clone(), connection));
        // A rediscovered lost peer may bridge a partition, even if this node has enough neighbours.
        let found = self.cx.catalog.tombstones().lost(&peer).is_some();
        // The dialer normally starts the exchange. But a lost peer that dials only to probe or
        // fetch starts none, and does not know that it is considered lost.
        if self.cx.has_departed() || !(dialed || found) {
            return;
        }
        let linked = self.links.contains(&peer);
        // A connection for a probe or fetch starts no exchange. If all nodes ask one peer at once,
        // the exchanges would cost more than the requests.
        if self.cx.peers.is_asking(&peer, now) && !linked && !found {
            return;
        }
        // Gossip dials many peers that decline to be neighbours. Those that accept get an exchange then.
        // A redial needs none either, once gossip has brought its peer back.
        let is_incidental = linked || self.lost.redialed().contains(&peer);
        if is_incidental && self.cx.is_large() && self.cx.catalog.live(&peer).is_some() {
            return;
        }
        // The dialer starts the exchange, so that the work is not done twice.
        if !self.exchanges.syncing().contains(&peer) {
            self.exchanges.sync_soon(&self.cx, peer);
        }
        if found && !linked {
            self.join(peer);
        }
    }

    /// Handles a closed connection. The peer is suspected unless the close code is benign.
    fn on_ended(&mut self, connection: &Connection, closed: &Closed) {
        let peer = connection.peer();
        if !self.cx.peers.on_ended(connection, closed) {
            return;
        }
        self.drop_neighbour(peer);
        let boot = connection.boot();
        let out = self.detector.explain_end(&self.cx, peer, boot, closed.code);
        self.execute_liveness(out);
    }

    /// Handles the end of an outgoing exchange.
    fn on_synced(&mut self, target: &Target, due: bool, outcome: Result<(), SyncError>) {
        let peer = target.addr.peer;
        if due {
            self.exchanges.on_synced(&peer);
        }
        self.on_answered(&peer, &outcome);
        match outcome {
            Err(SyncError::Dial(error)) if outbound::proves_life(&error) => self.on_alive(peer),
            Err(SyncError::Dial(_)) => {
                let out = self.detector.on_unreached(&self.cx, target);
                self.execute_liveness(out);
            }
            _ => {}
        }
        self.exchanges.begin_syncs(&self.cx);
    }

    /// Records the result of an incoming or outgoing exchange.
    fn on_answered(&mut self, peer: &PeerId, outcome: &Result<(), SyncError>) {
        self.cx.peers.on_exchange_ended(peer);
        match outcome {
            Ok(()) => {
                self.rivals.on_joined();
                counter!(names::DISCOVERY_SYNCS).increment(1);
            }
            Err(_) => counter!(names::DISCOVERY_SYNC_FAILURES).increment(1),
        }
    }
}

/// Gossip.
impl Driver {
    fn on_gossip(&mut self, from: PeerId, bytes: &Bytes) {
        if !self.is_stray(&from, bytes) {
            self.cx.peers.touch(&from);
        }
        if self.cx.peers.is_connected(&from) {
            self.cx.peers.on_contact(from);
            self.on_alive(from);
        }
        if self.cx.has_departed() {
            return;
        }
        let mut out = Vec::new();
        let received = self.gossip.receive(from, bytes, &mut out);
        self.execute_gossip(out);
        if let Err(error) = received {
            let error = error.to_string();
            if let Some(connection) = self.cx.shared.pool.get(&from) {
                connection.close(CloseCode::Malformed, &error);
            }
            self.publisher
                .on_refused(&self.cx, from, Refusal::Malformed(error));
        }
    }

    /// Handles an announcement that `from` forwarded.
    fn on_announcement(&mut self, from: PeerId, content: &Bytes) {
        let Ok(announcement) = wire::decode::<Announcement>(content) else {
            tracing::debug!(peer = %from.short(), "malformed announcement ignored");
            return;
        };
        match announcement.news {
            News::Entry(signed) => match self.cx.shared.verify(signed) {
                Ok(record) => self.merge(vec![(record, Duration::ZERO)], None),
                Err(error) => self
                    .publisher
                    .on_refused(&self.cx, from, Refusal::Entry(error)),
            },
            News::Hint { peer, version } => self.hints.on_hint(&mut self.cx, peer, version, from),
            News::Suspect { peer, boot } => self.on_suspicion(peer, boot),
            News::Dead { peer, version, by } => self.on_verdict(peer, version, by),
        }
    }

    fn broadcast(&mut self, announcement: &Announcement) {
        if self.cx.has_departed() {
            return;
        }
        match announcement.encode() {
            Ok(content) => {
                let mut out = Vec::new();
                self.gossip.broadcast(content, &mut out);
                self.execute_gossip(out);
            }
            Err(error) => tracing::warn!(%error, "announcement not encoded"),
        }
    }

    /// Joins the gossip of `from` if an entry that it sent shows that the two nodes are in separate
    /// overlays.
    ///
    /// The overlays are separate if `from` was unknown until this node dialed it, or if gossip
    /// should have delivered the entry long ago. Other connections cause no join: each join
    /// displaces neighbours at several peers, which then dial replacements.
    fn join_if_apart(&mut self, from: PeerId, was_stranger: bool, age: Duration) {
        let dialed = || self.cx.shared.pool.get(&from).is_some_and(|c| c.dialed());
        let is_apart = age >= GOSSIP_OVERDUE * self.cx.patience() || (was_stranger && dialed());
        if is_apart && !self.cx.has_departed() && !self.links.contains(&from) {
            self.join(from);
        }
    }

    fn join(&mut self, peer: PeerId) {
        // A join makes the overlay lose messages for a moment. A well-connected node first lets
        // its news from the peer spread.
        let can_wait = self.cx.is_large() && self.gossip.neighbours().len() >= MIN_NEIGHBOURS;
        let delay = if can_wait {
            MAINTENANCE
        } else {
            Duration::ZERO
        };
        self.joins.request(peer, delay);
        self.join_if_due();
    }

    fn join_if_due(&mut self) {
        if self.resumption.is_quiet() {
            return;
        }
        let neighbours = self.gossip.neighbours();
        let due = self.joins.take_due(&self.cx, neighbours.len());
        let Some(peer) = due.filter(|peer| !neighbours.contains(peer)) else {
            return;
        };
        let mut out = Vec::new();
        self.gossip.join(vec![peer], &mut out);
        self.execute_gossip(out);
    }

    /// Handles the end of a gossip link. Either its queue was released, or the peer is unreachable,
    /// or the peer is alive but `refused`.
    fn on_link_ended(&mut self, peer: PeerId, number: u64, refused: bool) {
        match self.links.on_ended(peer, number) {
            Ended::Broken(target) => {
                if refused {
                    self.on_alive(peer);
                } else if !self.cx.peers.is_connected(&peer) {
                    let out = self.detector.on_unreached(&self.cx, &target);
                    self.execute_liveness(out);
                }
            }
            Ended::Replaced => return,
            Ended::Released => {}
        }
        let mut out = Vec::new();
        self.gossip.disconnected(peer, &mut out);
        self.execute_gossip(out);
    }

    /// Drops the gossip link to a peer and removes the peer from the overlay.
    fn drop_neighbour(&mut self, peer: PeerId) {
        self.links.release(&peer);
        let mut out = Vec::new();
        self.gossip.disconnected(peer, &mut out);
        self.execute_gossip(out);
    }

    /// Executes the outputs of gossip, and reports recipients without an address as disconnected.
    fn execute_gossip(&mut self, outputs: Vec<gossip::Output>) {
        self.execute_gossip_once(outputs);
        // Each report yields more outputs, and executing outputs can re-enter this function. Only
        // the outermost call reports.
        if std::mem::replace(&mut self.is_reporting, true) {
            return;
        }
        while let Some(peer) = self.links.pop_unaddressed() {
            let mut out = Vec::new();
            self.gossip.disconnected(peer, &mut out);
            self.execute_gossip_once(out);
        }
        self.is_reporting = false;
    }

    /// Whether a message spreads announcements between this node and a peer that is no neighbour.
    ///
    /// PlumTree takes a former neighbour back if a late message of it arrives. After a busy time, a
    /// node would serve dozens of such peers for ever.
    fn is_stray(&self, peer: &PeerId, message: &[u8]) -> bool {
        self.cx.is_large()
            && !self.gossip.neighbours().contains(peer)
            && gossip::is_of_broadcast(message)
    }

    /// Whether a message to `peer` needs a dial that this node should not make now: it has just resumed
    /// from a pause, or it is overloaded and has enough neighbours.
    fn is_spare_dial(&self, peer: PeerId) -> bool {
        let needs_dial = !self.links.contains(&peer) && !self.cx.peers.is_connected(&peer);
        let is_unaffordable = || {
            self.cx.is_strained()
                && self.gossip.neighbours().len() >= MIN_NEIGHBOURS
                && !self.joins.is_latest(peer)
        };
        needs_dial && (self.resumption.is_quiet() || is_unaffordable())
    }

    fn execute_gossip_once(&mut self, outputs: Vec<gossip::Output>) {
        for output in outputs {
            match output {
                gossip::Output::Send(peer, bytes) if self.is_stray(&peer, &bytes) => {}
                gossip::Output::Send(peer, _) if self.is_spare_dial(peer) => self.links.skip(peer),
                gossip::Output::Send(peer, bytes) => self.links.send(&mut self.cx, peer, bytes),
                gossip::Output::SetTimer(delay, timer) => {
                    // Gossip asks another peer for whatever is late, which would add to an overload.
                    let delay = delay * self.cx.patience();
                    self.cx.timers.set(delay, Timer::Gossip(timer))
                }
                gossip::Output::Release(peer) => self.links.release(&peer),
                gossip::Output::NeighbourUp(peer) => {
                    tracing::debug!(peer = %peer.short(), "gossip neighbour up");
                    self.exchanges.on_neighbour(&mut self.cx, peer);
                    // The exchange with the neighbour spreads our entry too, only more slowly.
                    if self.gossip.neighbours().len() == 1 && !self.cx.is_strained() {
                        self.announcer.announce_soon(&mut self.cx);
                    }
                }
                gossip::Output::NeighbourDown(peer) => {
                    tracing::debug!(peer = %peer.short(), "gossip neighbour down");
                }
                gossip::Output::Received(from, content) => self.on_announcement(from, &content),
                gossip::Output::Introduced(addr) => {
                    if self.cx.catalog.live(&addr.peer).is_none() {
                        self.cx.peers.on_introduced(addr);
                    }
                }
            }
        }
    }
}

/// Failure detection.
impl Driver {
    fn on_timer_delay(&mut self, delay: Duration) {
        self.cx.shared.lag.observe(delay);
        // This process was paused for so long that its peers may have declared it dead. With a
        // newer entry, its first exchange already carries the refutation.
        if delay > outbound::PROBE_TIMEOUT && self.cx.is_large() && !self.cx.has_departed() {
            self.detector.on_resumed();
            self.resumption.begin(&mut self.cx);
            let own = self.cx.shared.own().record().version();
            self.supersede(own);
        }
    }

    /// Suspects the peers whose keep-alives have stopped. Their connections would break too, but later.
    fn check_silence(&mut self) {
        self.cx.timers.set(
            CHECK_INTERVAL,
            Timer::CheckSilence(rt::now() + CHECK_INTERVAL),
        );
        for connection in self.cx.shared.pool.connections() {
            let peer = connection.peer();
            let rtt = self.cx.shared.rtts.get(&peer).unwrap_or_default();
            let patience = self.cx.stretch();
            if self.cx.peers.check_silence(&connection, rtt, patience) {
                let out = self.detector.lost(&self.cx, peer, connection.boot(), true);
                self.execute_liveness(out);
            }
        }
    }

    fn on_suspicion(&mut self, peer: PeerId, boot: u64) {
        if peer != self.cx.shared.me() {
            if self.cx.catalog.tombstones().refutable(&peer).is_some() {
                // One announcement serves all nodes that have declared the peer dead.
                self.detector.on_disputed(&self.cx, peer);
            }
            let out = self.detector.on_reported_suspect(&self.cx, peer, boot);
            self.execute_liveness(out);
            return;
        }
        let own = self.cx.shared.own().record().clone();
        if own.body().boot == boot && !self.cx.has_departed() {
            // Refute the suspicion with a newer entry.
            self.supersede(own.version());
        }
    }

    fn on_verdict(&mut self, peer: PeerId, version: Version, by: PeerId) {
        if peer != self.cx.shared.me() {
            let out = self.detector.on_verdict(&self.cx, peer, version, by);
            self.execute_liveness(out);
            self.accept_verdicts();
            return;
        }
        // A verdict on an earlier version is refuted already.
        let own = self.cx.shared.own().record().version();
        if version == own
            && !self.cx.has_departed()
            && self.announcer.supersede_urgently(&mut self.cx, own)
        {
            self.on_own_changed();
        }
    }

    fn on_gone(&mut self, from: PeerId, gone: Vec<(PeerId, Version)>) {
        // We have missed verdicts. Another neighbour can confirm them, or report further deaths.
        let has_more = gone.len() == MAX_GONE;
        let is_news = |peer: &PeerId| {
            self.cx.catalog.live(peer).is_some() && (has_more || !self.detector.suspects(peer))
        };
        if self.cx.is_large() && gone.iter().any(|(peer, _)| is_news(peer)) {
            self.exchanges.settle_soon(&mut self.cx);
        }
        for (peer, version) in gone {
            let out = self.detector.on_gone(&self.cx, peer, version, from);
            self.execute_liveness(out);
        }
    }

    fn accept_verdicts(&mut self) {
        for (peer, boot) in self.detector.take_confirmed(&self.cx) {
            self.declare_dead(peer, boot, false);
        }
    }

    fn on_alive(&mut self, peer: PeerId) {
        let out = self.detector.on_alive(peer);
        self.execute_liveness(out);
    }

    /// Announces suspicions of peers that this node has declared dead but a neighbour still lists.
    ///
    /// A live peer refutes with a newer entry. A node that was cut off thus recovers its catalog
    /// without dialing every peer.
    fn dispute(&mut self, mut buried: Vec<(PeerId, u64)>) {
        let now = rt::now();
        buried.retain(|(peer, _)| !self.detector.is_disputed(peer, now));
        let limit = MAX_GONE / self.cx.patience() as usize;
        if buried.len() > limit {
            // The next exchanges bring the rest.
            self.exchanges.settle_soon(&mut self.cx);
        }
        for (peer, boot) in buried.into_iter().take(limit) {
            self.detector.on_disputed(&self.cx, peer);
            self.announce_suspicion(peer, boot);
        }
    }

    fn execute_liveness(&mut self, outputs: Vec<liveness::Output>) {
        for output in outputs {
            match output {
                liveness::Output::SetTimer(delay, timer) => {
                    self.cx.timers.set(delay, Timer::Liveness(timer));
                }
                liveness::Output::Probe(probe) => {
                    self.detector
                        .probe(&mut self.cx, probe, self.lost.redialed().len());
                }
                liveness::Output::Announce { peer, boot } => self.announce_suspicion(peer, boot),
                liveness::Output::DeclareDead {
                    peer,
                    boot,
                    witnessed,
                } => {
                    if let Some(verdict) = self.detector.verdict(&self.cx, peer, boot, witnessed) {
                        self.broadcast(&verdict);
                    }
                    self.declare_dead(peer, boot, witnessed);
                }
            }
        }
    }

    fn announce_suspicion(&mut self, peer: PeerId, boot: u64) {
        if let Some(announcement) = self.detector.announce_suspicion(&self.cx, peer, boot) {
            self.broadcast(&announcement);
        }
    }

    /// Declares an incarnation dead after unanswered probes. `witnessed` means that this node
    /// itself lost a connection to the peer.
    fn declare_dead(&mut self, peer: PeerId, boot: u64, witnessed: bool) {
        if self.cx.live_version(&peer, boot).is_none() {
            return;
        }
        counter!(names::DISCOVERY_DEATHS).increment(1);
        self.update_catalog(catalog::Input::Died { peer, boot });
        let connection = self.cx.shared.pool.get(&peer);
        if let Some(silent) = connection.filter(|c| c.boot() == boot) {
            silent.close(CloseCode::TimedOut, "no answer to a probe");
        }
        if witnessed {
            self.lost.redial(&self.cx, peer);
        }
    }
}
