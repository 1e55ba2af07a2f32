//! Feeds the driver's catalog and publishes its snapshots and events.

use std::{sync::Arc, time::Duration};

use metrics::{counter, gauge};
use tokio::sync::oneshot;

use super::event_loop::Driver;
use crate::{
    discovery::{
        Catalog, DepartReason, Entry, Event, Refusal,
        proto::{
            catalog::{Input, Output},
            entry::Record,
            liveness, millis,
            rival::Verdict,
            sync::{Aged, Holdings},
        },
        status::RivalStatus,
    },
    id::PeerId,
    metrics as names, rt,
};

impl Driver {
    /// Passes an input to the catalog and executes the outputs.
    pub(super) fn update_catalog(&mut self, input: Input) {
        let mut out = Vec::new();
        self.catalog.handle(self.shared.time(), input, &mut out);
        for output in out {
            match output {
                Output::Discovered(record) => {
                    tracing::info!(peer = %record.peer().short(), "peer discovered");
                    self.introduced.remove(&record.peer());
                    self.changed = true;
                    let entry = self.entry(record);
                    self.pending.push(Event::Discovered(entry));
                }
                Output::Renewed { peer, version } => {
                    self.suspect(liveness::Input::Refuted { peer, version });
                }
                Output::Updated(record) => {
                    self.changed = true;
                    let entry = self.entry(record);
                    self.pending.push(Event::Updated(entry));
                }
                Output::Restarted { peer, boot } => {
                    tracing::info!(peer = %peer.short(), "peer was restarted");
                    self.shared.pool.supersede(&peer, boot);
                }
                Output::Departed { peer, reason } => {
                    tracing::info!(peer = %peer.short(), ?reason, "peer departed");
                    self.shared.rtts.forget(&peer);
                    if reason == DepartReason::Left {
                        let now = self.shared.time();
                        self.shared.rendezvous.left(now, peer);
                    } else {
                        self.revisit_soon();
                    }
                    self.changed = true;
                    self.pending.push(Event::Departed { peer, reason });
                }
                Output::ClockSkewed { peer, ahead } => {
                    tracing::warn!(peer = %peer.short(), ?ahead, "the peer's clock is ahead of ours");
                    counter!(names::DISCOVERY_CLOCK_SKEWS).increment(1);
                    self.pending.push(Event::ClockSkew { peer, ahead });
                }
                Output::Supersede(version) => self.supersede(version),
                Output::Overflowed(peer) => self.on_refused(peer, Refusal::CatalogFull),
            }
        }
    }

    /// Merges entries into the catalog. If `from` sent its own entry, that entry proves that `from`
    /// is alive.
    pub(super) fn merge(&mut self, entries: Vec<(Arc<Record>, Duration)>, from: Option<PeerId>) {
        let unix_millis = rt::unix_millis();
        let mut buried = Vec::new();
        for (record, age) in entries {
            if record.peer() == self.shared.me() && !self.should_supersede(&record) {
                continue;
            }
            let peer = record.peer();
            let first_hand = from == Some(peer);
            let (before, events) = (self.catalog.live(&peer).cloned(), self.pending.len());
            self.update_catalog(Input::Received {
                record,
                age,
                first_hand,
                unix_millis,
            });
            self.fetch_pages(peer, from);
            // A fetch follows a hint, so its entry has come by gossip.
            let Some(from) = from.filter(|_| !self.fetching.contains(&peer)) else {
                continue;
            };
            if let Some(record) = self.catalog.tombstones().refutable(&peer) {
                buried.push((peer, record.body().boot));
            } else if self.catalog.live(&peer) != before.as_ref() {
                self.join_if_apart(from, first_hand && before.is_none(), age);
                // A mere refresh causes no event, and can wait.
                if self.pending.len() > events {
                    self.settle_soon();
                }
            }
        }
        if from.is_some_and(|from| self.gossip.neighbours().contains(&from)) {
            self.dispute(buried);
        }
    }

    /// Whether to supersede `record`, an entry with our peer id, if it is newer than ours.
    ///
    /// If another live node has signed the entry, the key conflict is logged and shown in the
    /// status.
    fn should_supersede(&mut self, record: &Record) -> bool {
        let own = self.shared.own().record().clone();
        let boot = record.body().boot;
        if boot == own.body().boot {
            return true;
        }
        if record.body().departed {
            self.rival.ended();
            self.shared.status().rival = None;
            return true;
        }
        let versions = (record.version(), own.version());
        let verdict = self.rival.met(boot, versions, self.has_joined);
        let resolution = match verdict {
            Verdict::Older | Verdict::Outbid => return true,
            Verdict::OutbidAlive => "the other node must yield",
            Verdict::Yield => "that node started first, so this node yields",
        };
        let addr = &record.body().addr;
        let yields = verdict == Verdict::Yield;
        let text = format!(
            "another live node has this node's secret key, at {addr}: {resolution}; give each node a key of its own"
        );
        let rival = RivalStatus { text, yields };
        let named = self.shared.status().rival.replace(rival.clone());
        if named.as_ref() != Some(&rival) {
            tracing::warn!("{}", rival.text);
        }
        !yields
    }

    /// Replies with a copy of the catalog for an exchange with `peer`.
    pub(super) fn answer_holdings(&self, peer: PeerId, reply: oneshot::Sender<Holdings>) {
        let now = self.shared.time();
        let entries = self.catalog.shared(now);
        let tombstones = self.catalog.tombstones();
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

    /// Replies with the entry of `peer`, or with the page whose digest equals `peer`.
    pub(super) fn answer_lookup(&self, peer: PeerId, reply: oneshot::Sender<Option<Aged>>) {
        let now = self.shared.time();
        let found = self.catalog.lookup(&peer, now).map(|(record, born)| Aged {
            entry: record.signed().clone(),
            age_millis: millis(now.since(born)),
        });
        let found = found.or_else(|| self.find_page(peer.as_bytes()));
        if reply.send(found).is_err() {
            tracing::trace!("entry lookup cancelled");
        }
    }

    pub(super) fn on_refused(&mut self, peer: PeerId, reason: Refusal) {
        let is_copy = reason.is_identity_in_use();
        if is_copy && !self.reported_refusals.contains(&peer, rt::now()) {
            tracing::warn!(peer = %peer.short(), %reason, "refused");
        } else {
            tracing::debug!(peer = %peer.short(), %reason, "refused");
        }
        if matches!(reason, Refusal::Entry(_) | Refusal::CatalogFull) {
            counter!(names::DISCOVERY_ENTRIES_REFUSED).increment(1);
        }
        self.shared.status().refuse(peer, reason.clone());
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

    /// Publishes pending changes: first the snapshot, then the events that describe it.
    pub(super) fn publish(&mut self) {
        if std::mem::take(&mut self.changed) {
            let live = self.catalog.iter_live();
            let entries = live.map(|record| (record.peer(), record.clone()));
            let snapshot = Catalog::new(entries.collect(), self.shared.rtts.clone());
            gauge!(names::DISCOVERY_PEERS).set(snapshot.len() as f64);
            self.shared.status().peers = snapshot.len();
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

    fn entry(&self, record: Arc<Record>) -> Entry {
        let rtt = self.shared.rtts.get(&record.peer());
        Entry::new(record, rtt)
    }
}
