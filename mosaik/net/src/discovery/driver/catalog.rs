//! Publishes the catalog: snapshots and events for the handles, and entries for the tasks that serve peers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use metrics::{counter, gauge};
use mosaik_base::{
    id::PeerId,
    metrics as names,
    rt::{self, watch},
};
use tokio::sync::{broadcast, oneshot};

use super::{context::Context, cooldown::Cooldown};
use crate::discovery::{
    Catalog, DepartReason, Entry, Event, Refusal,
    proto::{
        entry::Record,
        millis,
        pages::PageId,
        sync::{Aged, Holdings},
    },
};

/// Minimum time between events for the refused connections of one peer.
const REFUSAL_EVENT_INTERVAL: Duration = Duration::from_secs(10);

/// Collects the changes of one turn of the loop.
pub(super) struct Publisher {
    snapshots: watch::Sender<Catalog>,
    events: broadcast::Sender<Event>,
    /// Whether the snapshot is stale. The `pending` events are sent after it is updated.
    changed: bool,
    /// The peers whose entries in the snapshot are out of date.
    stale: BTreeSet<PeerId>,
    pending: Vec<Event>,
    flushes: Vec<oneshot::Sender<()>>,
    /// Peers whose refused connections were recently reported to event listeners.
    reported_refusals: Cooldown<PeerId>,
}

impl Publisher {
    pub(super) fn new(snapshots: watch::Sender<Catalog>, events: broadcast::Sender<Event>) -> Self {
        Self {
            snapshots,
            events,
            changed: false,
            stale: BTreeSet::new(),
            pending: Vec::new(),
            flushes: Vec::new(),
            reported_refusals: Cooldown::new(REFUSAL_EVENT_INTERVAL),
        }
    }

    pub(super) fn on_discovered(&mut self, cx: &Context, record: Arc<Record>) {
        tracing::info!(peer = %record.peer().short(), "peer discovered");
        cx.shared.status().forget_copy(record.peer());
        self.changed = true;
        self.stale.insert(record.peer());
        self.pending.push(Event::Discovered(entry(cx, record)));
    }

    pub(super) fn on_updated(&mut self, cx: &Context, record: Arc<Record>) {
        self.changed = true;
        self.stale.insert(record.peer());
        self.pending.push(Event::Updated(entry(cx, record)));
    }

    /// A renewal wakes no watcher. The next snapshot includes it.
    pub(super) fn on_renewed(&mut self, cx: &Context, peer: PeerId) {
        if cx.catalog.live(&peer).is_some() {
            self.stale.insert(peer);
        }
    }

    pub(super) fn on_departed(&mut self, peer: PeerId, reason: DepartReason) {
        tracing::info!(peer = %peer.short(), ?reason, "peer departed");
        self.changed = true;
        self.stale.insert(peer);
        self.pending.push(Event::Departed { peer, reason });
    }

    pub(super) fn on_clock_skewed(&mut self, peer: PeerId, ahead: Duration) {
        tracing::warn!(peer = %peer.short(), ?ahead, "the peer's clock is ahead of ours");
        counter!(names::DISCOVERY_CLOCK_SKEWS).increment(1);
        self.pending.push(Event::ClockSkew { peer, ahead });
    }

    /// Marks the snapshot as stale, because its watchers may also read the local entry.
    pub(super) fn on_own_changed(&mut self) {
        self.changed = true;
    }

    pub(super) fn on_refused(&mut self, cx: &Context, peer: PeerId, reason: Refusal) {
        let is_copy = reason.is_identity_in_use();
        if is_copy && !self.reported_refusals.contains(&peer, rt::now()) {
            tracing::warn!(peer = %peer.short(), %reason, "refused");
        } else {
            tracing::debug!(peer = %peer.short(), %reason, "refused");
        }
        if matches!(reason, Refusal::Entry(_) | Refusal::CatalogFull) {
            counter!(names::DISCOVERY_ENTRIES_REFUSED).increment(1);
        }
        cx.shared.status().refuse(peer, reason.clone());
        if matches!(reason, Refusal::Incoming(_)) {
            counter!(names::CONNECTIONS_REFUSED).increment(1);
            // A peer that is not admitted must not be able to flood the event listeners.
            let now = rt::now();
            if self.reported_refusals.contains(&peer, now) {
                return;
            }
            self.reported_refusals.start(peer, now);
        } else if is_copy {
            self.reported_refusals.start(peer, rt::now());
        }
        self.pending.push(Event::Refused { peer, reason });
    }

    pub(super) fn pending_events(&self) -> usize {
        self.pending.len()
    }

    /// Replies once the pending changes are published.
    pub(super) fn flush(&mut self, reply: oneshot::Sender<()>) {
        self.flushes.push(reply);
    }

    /// Publishes pending changes: first the snapshot, then the events that describe it.
    pub(super) fn publish(&mut self, cx: &Context) {
        if std::mem::take(&mut self.changed) {
            let mut snapshot = self.snapshots.borrow().clone();
            for peer in std::mem::take(&mut self.stale) {
                snapshot.set(peer, cx.catalog.live(&peer));
            }
            debug_assert_eq!(snapshot.len(), cx.catalog.live_len());
            gauge!(names::DISCOVERY_PEERS).set(snapshot.len() as f64);
            cx.shared.status().peers = snapshot.len();
            self.snapshots.send_replace(snapshot);
        }
        for event in self.pending.drain(..) {
            // Sending only fails if there are no listeners.
            self.events.send(event).unwrap_or_default();
        }
        for flushed in self.flushes.drain(..) {
            if flushed.send(()).is_err() {
                tracing::trace!("flush cancelled");
            }
        }
    }

    pub(super) fn sweep(&mut self, now: rt::Instant) {
        self.reported_refusals.sweep(now);
    }
}

/// Replies with a copy of the catalog for an exchange with `peer`.
pub(super) fn answer_holdings(cx: &Context, peer: PeerId, reply: oneshot::Sender<Holdings>) {
    let now = cx.shared.time();
    let entries = cx.catalog.shared(now);
    let tombstones = cx.catalog.tombstones();
    let holdings = Holdings {
        at: now,
        entries: entries
            .map(|(record, born)| (record.peer(), (record.clone(), born)))
            .collect(),
        buried: tombstones.refutable(&peer).map(|r| r.signed().clone()),
        gone: tombstones.iter_latest().collect(),
    };
    if reply.send(holdings).is_err() {
        tracing::trace!("exchange cancelled before it started");
    }
}

/// Replies with the entry of `peer`.
pub(super) fn answer_lookup(cx: &Context, peer: PeerId, reply: oneshot::Sender<Option<Aged>>) {
    let now = cx.shared.time();
    let found = cx.catalog.lookup(&peer, now).map(|(record, born)| Aged {
        entry: record.signed().clone(),
        age_millis: millis(now.since(born)),
    });
    if reply.send(found).is_err() {
        tracing::trace!("entry lookup cancelled");
    }
}

/// Replies with the page `id`.
pub(super) fn answer_page_lookup(cx: &Context, id: &PageId, reply: oneshot::Sender<Option<Bytes>>) {
    let found = cx.catalog.page(id).map(|page| page.bytes().clone());
    if reply.send(found).is_err() {
        tracing::trace!("page lookup cancelled");
    }
}

fn entry(cx: &Context, record: Arc<Record>) -> Entry {
    let rtt = cx.shared.rtts.get(&record.peer());
    Entry::new(record, rtt)
}
