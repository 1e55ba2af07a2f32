//! Disseminates entries through gossip announcements and catalog exchanges.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use metrics::counter;
use tokio::sync::oneshot;

use super::event_loop::{Driver, SYNC_INTERVAL, Timer};
use crate::{
    discovery::{
        EntryError, Refusal, SyncError,
        announcement::{Announcement, News},
        gossip::INTRODUCED_IPS,
        outbound::{self, Target},
        proto::{
            catalog,
            entry::{MAX_ADDRS, Record, Version},
        },
    },
    id::{PeerAddr, PeerId},
    metrics as names, rt, wire,
};

/// Mean delay before exchanges with all neighbours in a small network. Every 50 peers add the same
/// amount again.
const SETTLE: Duration = Duration::from_millis(250);
/// One in this many periodic exchanges picks a random peer, to detect a split of the gossip
/// overlay. All other exchanges pick a neighbour, because a new connection costs far more than an
/// exchange.
const ANY_PEER_ONE_IN: u64 = 12;
/// Maximum number of outgoing exchanges in flight.
const MAX_SYNCS: usize = 4;
/// Maximum number of peers queued for an exchange. Periodic exchanges cover any overflow.
const MAX_SYNC_QUEUE: usize = 256;
/// Maximum number of entry fetches in flight. Exchanges cover any overflow.
const MAX_FETCHES: usize = 8;
/// Minimum time between two refutations. Without this limit, two processes with the same key would
/// supersede each other's entries in a tight loop.
const SUPERSEDE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay of a hint whose entry cannot be fetched immediately.
const HINT_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of delayed hints. Exchanges cover any overflow.
const MAX_HINTED: usize = 256;

impl Driver {
    /// Called after the handle or the driver has signed a new local entry.
    pub(super) fn on_own_changed(&mut self) {
        let own = self.shared.own().record().clone();
        self.update_catalog(catalog::Input::Signed(own));
        self.announce_soon();
        // Snapshot watchers may also read the local entry.
        self.changed = true;
    }

    /// Announces the changed addresses of this node.
    pub(super) fn on_address(&mut self, addr: &PeerAddr) {
        let mut out = Vec::new();
        let introduced = self.shared.offered(addr, INTRODUCED_IPS);
        self.gossip.introduce(&introduced, &mut out);
        self.execute_outputs(out);
        let announced = self.shared.offered(addr, MAX_ADDRS);
        let edited = self.shared.own().relocate(announced);
        match edited {
            Ok(true) => self.on_own_changed(),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "own addresses are not announced"),
        }
        if !addr.relays.is_empty() {
            self.revisit_all();
        }
    }

    /// Signs the local entry with a version above `version`, which another node holds for our peer
    /// id. Signs at most once per `SUPERSEDE_INTERVAL`, and defers earlier requests.
    pub(super) fn supersede(&mut self, version: Version) {
        let waits = self.superseding.is_some();
        self.superseding = self.superseding.max(Some(version));
        if waits {
            return;
        }
        let since = self.superseded.map(|at| rt::now().duration_since(at));
        match since.and_then(|since| SUPERSEDE_INTERVAL.checked_sub(since)) {
            Some(rest) if !rest.is_zero() => self.timers.set(rest, Timer::Supersede),
            _ => self.supersede_now(),
        }
    }

    pub(super) fn supersede_now(&mut self) {
        let Some(version) = self.superseding.take() else {
            return;
        };
        let superseded = self.shared.own().supersede(version);
        if self.signed(superseded) {
            self.superseded = Some(rt::now());
            tracing::info!("local entry signed again after a suspicion or conflict");
        }
    }

    pub(super) fn refresh(&mut self) {
        self.schedule_refresh();
        if !self.departed {
            let refreshed = self.shared.own().refresh();
            self.signed(refreshed.map(|()| true));
        }
    }

    /// Announces the local entry and returns true if a new version was signed.
    fn signed(&mut self, outcome: Result<bool, EntryError>) -> bool {
        match outcome {
            Ok(true) => {
                self.on_own_changed();
                true
            }
            Ok(false) => false,
            Err(error) => {
                tracing::warn!(%error, "failed to sign the local entry");
                false
            }
        }
    }

    /// Schedules an announcement of the local entry. Further changes until then are coalesced.
    pub(super) fn announce_soon(&mut self) {
        if !std::mem::replace(&mut self.announcing, true) {
            let delay = self.pace.delay(rt::now(), self.catalog.live_len());
            self.timers.set(delay, Timer::Announce);
        }
    }

    pub(super) fn announce(&mut self) {
        self.announcing = false;
        self.pace.announced(rt::now(), self.catalog.live_len());
        counter!(names::DISCOVERY_ANNOUNCEMENTS).increment(1);
        let own = self.shared.own().record().clone();
        self.broadcast(&Announcement::of(&own, rt::random_u64()));
    }

    pub(super) fn broadcast(&mut self, announcement: &Announcement) {
        if self.departed {
            return;
        }
        match announcement.encode() {
            Ok(content) => {
                let mut out = Vec::new();
                self.gossip.broadcast(content, &mut out);
                self.execute_outputs(out);
            }
            Err(error) => tracing::warn!(%error, "announcement not encoded"),
        }
    }

    /// Handles an announcement that `from` forwarded.
    pub(super) fn on_announcement(&mut self, from: PeerId, content: &Bytes) {
        let Ok(announcement) = wire::decode::<Announcement>(content) else {
            tracing::debug!(peer = %from.short(), "malformed announcement ignored");
            return;
        };
        match announcement.news {
            News::Entry(signed) => match self.shared.verify(signed) {
                Ok(record) => self.merge(vec![(record, Duration::ZERO)], None),
                Err(error) => self.on_refused(from, Refusal::Entry(error)),
            },
            News::Hint { peer, version } => self.on_hint(peer, version, from),
            News::Suspect { peer, boot } => self.on_suspicion(peer, boot),
        }
    }

    /// Handles the tombstone of a departing peer, and gossips it to reach the nodes that were not
    /// connected to that peer.
    ///
    /// All forwarders use the same nonce, so gossip carries the tombstone only once.
    pub(super) fn on_farewell(&mut self, tombstone: Arc<Record>) {
        let news = self.catalog.live(&tombstone.peer()).is_some();
        self.merge(vec![(tombstone.clone(), Duration::ZERO)], None);
        if self.catalog.live(&tombstone.peer()).is_none() {
            // The peer has left the overlay, so gossip must not redial it after its connection
            // closes.
            self.drop_neighbour(tombstone.peer());
        }
        if news {
            self.broadcast(&Announcement::of(&tombstone, 0));
        }
    }

    /// Fetches a newer entry that was too large to announce.
    ///
    /// The entry is fetched from the sender of the hint, which has it or will have it shortly.
    /// Otherwise every node would dial the entry's owner.
    pub(super) fn on_hint(&mut self, peer: PeerId, version: Version, from: PeerId) {
        let known = self.catalog.record(&peer).map(|record| record.version());
        let stale = known.is_some_and(|known| known >= version);
        if stale || peer == self.shared.me() || self.departed {
            return;
        }
        let now = rt::now();
        let busy = self.fetching.contains(&peer) || self.fetching.len() >= MAX_FETCHES;
        if busy || self.fetched.contains(&peer, now) {
            if self.hinted.len() < MAX_HINTED && self.hinted.insert(peer) {
                let wait = self.fetched.left(&peer, now).max(HINT_WAIT);
                self.timers.set(wait, Timer::Hint(peer, version, from));
            }
            return;
        }
        let Some(source) = self.addr(&from).or_else(|| self.addr(&peer)) else {
            return;
        };
        self.fetching.insert(peer);
        self.fetched.start(peer, now);
        self.asking.start(source.peer, now);
        let fetch = outbound::fetch(self.shared.clone(), peer, version, source);
        self.shared.tasks.spawn(fetch);
    }

    fn on_suspicion(&mut self, peer: PeerId, boot: u64) {
        if peer != self.shared.me() {
            if self.catalog.tombstones().refutable(&peer).is_some() {
                // One announcement serves all nodes that have declared the peer dead.
                self.disputed.start(peer, rt::now());
            }
            self.on_reported_suspect(peer, boot);
            return;
        }
        let own = self.shared.own().record().clone();
        if own.body().boot == boot && !self.departed {
            // Refute the suspicion with a newer entry.
            self.supersede(own.version());
        }
    }

    /// Queues a catalog exchange with `peer`.
    pub(super) fn sync_soon(&mut self, peer: PeerId) {
        if self.to_sync.len() < MAX_SYNC_QUEUE {
            self.to_sync.insert(peer);
        }
        self.begin_syncs();
    }

    fn begin_syncs(&mut self) {
        while self.syncing.len() < MAX_SYNCS && !self.departed {
            // An exchange in flight lacks what has arrived since it began, so the next one waits for it.
            let Some(peer) = self.to_sync.difference(&self.syncing).next().copied() else {
                return;
            };
            self.to_sync.remove(&peer);
            let lost = || self.catalog.tombstones().lost(&peer);
            let target = self.target(&peer).or_else(|| {
                let addr = lost()?.body().addr.clone();
                Some(Target { addr, boot: None })
            });
            if let Some(target) = target {
                self.syncing.insert(peer);
                let shared = self.shared.clone();
                self.shared.tasks.spawn(async move {
                    if let Err(error) = outbound::sync(shared, target, true).await {
                        tracing::debug!(peer = %peer.short(), %error, "exchange failed");
                    }
                });
            }
        }
    }

    pub(super) fn sync_on_demand(
        &mut self,
        addr: PeerAddr,
        reply: oneshot::Sender<Result<(), SyncError>>,
    ) {
        if self.departed {
            reply.send(Err(SyncError::ShutDown)).unwrap_or_default();
            return;
        }
        let (shared, boot) = (self.shared.clone(), self.boot_at(&addr));
        self.shared.tasks.spawn(async move {
            let target = Target { addr, boot };
            let outcome = outbound::sync(shared, target, false).await;
            if reply.send(outcome).is_err() {
                tracing::trace!("exchange result dropped: the caller stopped waiting");
            }
        });
    }

    pub(super) fn sync_periodically(&mut self) {
        self.timers.set(rt::jitter(SYNC_INTERVAL), Timer::Sync);
        let neighbours = self.gossip.neighbours();
        let neighbour = draw(neighbours.iter().copied(), neighbours.len());
        let neighbour = neighbour.filter(|_| !rt::random_u64().is_multiple_of(ANY_PEER_ONE_IN));
        if let Some(peer) = neighbour.or_else(|| self.random_peer()) {
            self.sync_soon(peer);
        }
    }

    /// Exchanges catalogs with all neighbours soon, because a neighbour is new or a change has not come by gossip.
    ///
    /// Gossip loses messages while neighbours change. If an exchange changes a neighbour's catalog, that neighbour does the same.
    pub(super) fn settle_soon(&mut self) {
        if !std::mem::replace(&mut self.settling, true) {
            let peers = u32::try_from(self.catalog.live_len()).unwrap_or(u32::MAX);
            let delay = SETTLE + SETTLE.saturating_mul(peers) / 50;
            self.timers
                .set(rt::jitter(delay.min(SYNC_INTERVAL)), Timer::Settle);
        }
    }

    pub(super) fn settle(&mut self) {
        self.settling = false;
        for peer in self.gossip.neighbours().clone() {
            self.sync_soon(peer);
        }
    }

    /// Handles the end of an outgoing exchange.
    pub(super) fn on_synced(&mut self, target: &Target, due: bool, outcome: Result<(), SyncError>) {
        let peer = target.addr.peer;
        if due {
            self.syncing.remove(&peer);
        }
        self.on_answered(&peer, &outcome);
        match outcome {
            Err(SyncError::Dial(error)) if outbound::proves_life(&error) => self.on_alive(peer),
            Err(SyncError::Dial(_)) => self.on_unreached(target),
            _ => {}
        }
        self.begin_syncs();
    }

    /// Records the result of an incoming or outgoing exchange.
    pub(super) fn on_answered(&mut self, peer: &PeerId, outcome: &Result<(), SyncError>) {
        self.touch(peer);
        match outcome {
            Ok(()) => {
                self.has_joined = true;
                counter!(names::DISCOVERY_SYNCS).increment(1);
            }
            Err(_) => counter!(names::DISCOVERY_SYNC_FAILURES).increment(1),
        }
    }

    /// A live peer, drawn at random.
    pub(super) fn random_peer(&self) -> Option<PeerId> {
        draw(self.catalog.iter_live(), self.catalog.live_len()).map(|record| record.peer())
    }
}

/// Draws one of `len` items at random.
pub(super) fn draw<T>(mut items: impl Iterator<Item = T>, len: usize) -> Option<T> {
    let at = rt::random_u64().checked_rem(len as u64)?;
    items.nth(usize::try_from(at).ok()?)
}
