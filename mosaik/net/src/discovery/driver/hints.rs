//! Fetches the entries that gossip announces only by a hint.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{id::PeerId, rt};

use super::{
    context::{Context, Timer},
    cooldown::Cooldown,
};
use crate::discovery::{outbound, proto::entry::Version};

/// Time between fetches of one peer's entry.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// The same for an entry with tickets. A few tickets make an entry large, and their holder may wait for admission.
const TICKET_FETCH_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of entry fetches in flight. Exchanges cover any overflow.
const MAX_FETCHES: usize = 8;
/// Minimum delay of a hint whose entry cannot be fetched immediately.
const HINT_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of delayed hints. Exchanges cover any overflow.
const MAX_HINTED: usize = 256;

pub(super) struct Hints {
    fetching: BTreeSet<PeerId>,
    /// Peers whose entries were fetched recently. Their hints are deferred and tracked in `hinted`.
    fetched: Cooldown<PeerId>,
    hinted: BTreeSet<PeerId>,
}

impl Hints {
    pub(super) fn new() -> Self {
        Self {
            fetching: BTreeSet::new(),
            fetched: Cooldown::new(FETCH_INTERVAL),
            hinted: BTreeSet::new(),
        }
    }

    /// Fetches a newer entry that was too large to announce.
    ///
    /// The entry is fetched from the sender of the hint, which has it or will have it shortly.
    /// Otherwise every node would dial the entry's owner.
    pub(super) fn on_hint(
        &mut self,
        cx: &mut Context,
        peer: PeerId,
        version: Version,
        from: PeerId,
    ) {
        let known = cx.catalog.record(&peer).map(|record| record.version());
        let stale = known.is_some_and(|known| known >= version);
        if stale || peer == cx.shared.me() || cx.has_departed() {
            return;
        }
        let now = rt::now();
        let busy = self.fetching.contains(&peer) || self.fetching.len() >= MAX_FETCHES;
        let mut left = self.fetched.left(&peer, now);
        if (cx.catalog.record(&peer)).is_some_and(|held| !held.body().tickets.is_empty()) {
            left = left.saturating_sub(FETCH_INTERVAL - TICKET_FETCH_INTERVAL);
        }
        if busy || !left.is_zero() {
            if self.hinted.len() < MAX_HINTED && self.hinted.insert(peer) {
                let wait = left.max(HINT_WAIT);
                cx.timers.set(wait, Timer::Hint(peer, version, from));
            }
            return;
        }
        let Some(source) = cx.addr(&from).or_else(|| cx.addr(&peer)) else {
            return;
        };
        self.fetching.insert(peer);
        self.fetched.start(peer, now);
        cx.peers.on_asking(source.peer, now);
        let fetch = outbound::fetch(cx.shared.clone(), peer, version, source);
        cx.shared.tasks.spawn(fetch);
    }

    /// Handles a deferred hint again.
    pub(super) fn retry(&mut self, cx: &mut Context, peer: PeerId, version: Version, from: PeerId) {
        self.hinted.remove(&peer);
        self.on_hint(cx, peer, version, from);
    }

    pub(super) fn is_fetching(&self, peer: &PeerId) -> bool {
        self.fetching.contains(peer)
    }

    pub(super) fn on_fetched(&mut self, peer: &PeerId) {
        self.fetching.remove(peer);
    }

    pub(super) fn sweep(&mut self, now: rt::Instant) {
        self.fetched.sweep(now);
    }
}
