//! Schedules the outgoing catalog exchanges.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt,
};
use tokio::sync::oneshot;

use super::context::{Context, SYNC_INTERVAL, Timer, draw};
use crate::discovery::{
    SyncError,
    outbound::{self, Target},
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

#[derive(Default)]
pub(super) struct Exchanges {
    syncing: BTreeSet<PeerId>,
    /// Peers queued for a catalog exchange.
    to_sync: BTreeSet<PeerId>,
    /// The neighbours with which exchanges are due, while the timer for them is set.
    settling: Option<Settling>,
}

enum Settling {
    All,
    Only(BTreeSet<PeerId>),
}

impl Exchanges {
    /// The peers with which a scheduled exchange is in flight.
    pub(super) fn syncing(&self) -> &BTreeSet<PeerId> {
        &self.syncing
    }

    /// Queues a catalog exchange with `peer`.
    pub(super) fn sync_soon(&mut self, cx: &Context, peer: PeerId) {
        if self.to_sync.len() < MAX_SYNC_QUEUE {
            self.to_sync.insert(peer);
        }
        self.begin_syncs(cx);
    }

    /// Starts queued exchanges, as far as the limit allows.
    pub(super) fn begin_syncs(&mut self, cx: &Context) {
        // Concurrent exchanges often fetch and verify the same entries.
        let limit = if cx.is_strained() {
            MAX_SYNCS / 2
        } else {
            MAX_SYNCS
        };
        while self.syncing.len() < limit && !cx.has_departed() {
            // An exchange in flight lacks what has arrived since it began, so the next one waits for it.
            let Some(peer) = self.to_sync.difference(&self.syncing).next().copied() else {
                return;
            };
            self.to_sync.remove(&peer);
            let lost = || cx.catalog.tombstones().lost(&peer);
            let target = cx.target(&peer).or_else(|| {
                let addr = lost()?.body().addr.clone();
                Some(Target { addr, boot: None })
            });
            if let Some(target) = target {
                self.syncing.insert(peer);
                let shared = cx.shared.clone();
                cx.shared.tasks.spawn(async move {
                    if let Err(error) = outbound::sync(shared, target, true).await {
                        tracing::debug!(peer = %peer.short(), %error, "exchange failed");
                    }
                });
            }
        }
    }

    pub(super) fn on_synced(&mut self, peer: &PeerId) {
        self.syncing.remove(peer);
    }

    pub(super) fn sync_periodically(&mut self, cx: &mut Context, neighbours: &BTreeSet<PeerId>) {
        cx.timers.set(rt::jitter(SYNC_INTERVAL), Timer::Sync);
        let neighbour = draw(neighbours.iter().copied(), neighbours.len());
        let neighbour = neighbour.filter(|_| !rt::random_u64().is_multiple_of(ANY_PEER_ONE_IN));
        if let Some(peer) = neighbour.or_else(|| cx.random_peer()) {
            self.sync_soon(cx, peer);
        }
    }

    /// Exchanges catalogs with all neighbours soon, because a change has not come by gossip.
    ///
    /// If an exchange changes a neighbour's catalog, that neighbour does the same.
    pub(super) fn settle_soon(&mut self, cx: &mut Context) {
        *self.schedule_settling(cx) = Settling::All;
    }

    /// Exchanges catalogs with a new neighbour soon, because gossip loses messages while neighbours change.
    pub(super) fn on_neighbour(&mut self, cx: &mut Context, peer: PeerId) {
        if !cx.is_large() {
            self.settle_soon(cx);
        } else if let Settling::Only(peers) = self.schedule_settling(cx)
            && peers.len() < MAX_SYNC_QUEUE
        {
            peers.insert(peer);
        }
    }

    fn schedule_settling(&mut self, cx: &mut Context) -> &mut Settling {
        self.settling.get_or_insert_with(|| {
            let delay = SETTLE * cx.patience() + SETTLE.saturating_mul(cx.live_len()) / 50;
            cx.timers
                .set(rt::jitter(delay.min(SYNC_INTERVAL)), Timer::Settle);
            Settling::Only(BTreeSet::new())
        })
    }

    pub(super) fn settle(&mut self, cx: &Context, neighbours: &BTreeSet<PeerId>) {
        let due = match self.settling.take() {
            Some(Settling::Only(peers)) => &peers & neighbours,
            _ => neighbours.clone(),
        };
        for peer in due {
            self.sync_soon(cx, peer);
        }
    }
}

/// Starts an exchange that the user has requested. The limit on exchanges in flight does not apply.
pub(super) fn sync_on_demand(
    cx: &Context,
    addr: PeerAddr,
    reply: oneshot::Sender<Result<(), SyncError>>,
) {
    if cx.has_departed() {
        reply.send(Err(SyncError::ShutDown)).unwrap_or_default();
        return;
    }
    let shared = cx.shared.clone();
    let boot = cx.boot_at(&addr);
    cx.shared.tasks.spawn(async move {
        let target = Target { addr, boot };
        let outcome = outbound::sync(shared, target, false).await;
        if reply.send(outcome).is_err() {
            tracing::trace!("exchange result dropped: the caller stopped waiting");
        }
    });
}
