//! Retries the peers that this node has declared dead.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use mosaik_base::{id::PeerId, rt};

use super::context::{Context, SYNC_INTERVAL, Timer, draw};
use crate::discovery::outbound;

/// Base delay from losing a peer to the first retry. The delay doubles with each retry, up to
/// [`SYNC_INTERVAL`]. [`LIVE_PER_LOST`] lengthens it further.
const REVISIT: Duration = Duration::from_secs(2);
/// Number of live peers at which the first delay is twice `REVISIT`.
const REVISIT_PEERS: u32 = 50;
/// Above this ratio of live to lost peers, the delays grow in proportion, because
/// all nodes dial the same peers.
const LIVE_PER_LOST: u32 = 2;
/// Maximum factor by which `LIVE_PER_LOST` lengthens the delays.
const MAX_REVISIT_FACTOR: u32 = 15;
/// Maximum number of lost peers that wait to be redialed. Further lost peers are retried one
/// at a time.
const MAX_WAITING: usize = 64;

pub(super) struct LostPeers {
    /// Lost peers that are being redialed continuously.
    redialed: BTreeSet<PeerId>,
    /// Lost peers that wait for the dial budget, the latest first.
    waiting: VecDeque<PeerId>,
    /// The lost peer that was retried last. The next two fields hold the time of the next retry and
    /// the back-off after it.
    revisited: Option<PeerId>,
    revisit_at: Option<rt::Instant>,
    revisit_backoff: rt::Backoff,
}

impl LostPeers {
    pub(super) fn new() -> Self {
        Self {
            redialed: BTreeSet::new(),
            waiting: VecDeque::new(),
            revisited: None,
            revisit_at: None,
            revisit_backoff: rt::Backoff::new(SYNC_INTERVAL, SYNC_INTERVAL),
        }
    }

    /// Returns a random lost peer to exchange catalogs with. If no node has a bootstrap peer across a
    /// partition, only these retries reconnect the network.
    #[must_use]
    pub(super) fn revisit(
        &mut self,
        cx: &mut Context,
        syncing: &BTreeSet<PeerId>,
    ) -> Option<PeerId> {
        let now = rt::now();
        if self.revisit_at.is_none_or(|at| now < at) {
            return None;
        }
        self.revisit_at = None;
        let tombstones = cx.catalog.tombstones();
        if cx.has_departed() || tombstones.lost_len() == 0 {
            return None;
        }
        let wait = self.revisit_backoff.step();
        self.revisit_in(cx, rt::jitter(wait * revisit_factor(cx)));
        if self.revisited.is_some_and(|p| syncing.contains(&p)) {
            return None;
        }
        let tombstones = cx.catalog.tombstones();
        let lost = draw(tombstones.iter_lost(), tombstones.lost_len());
        self.revisited = lost.map(|record| record.peer());
        self.revisited
    }

    /// Redials the lost peers, because a relay may connect them again.
    pub(super) fn revisit_all(&mut self, cx: &Context) {
        self.waiting = cx
            .catalog
            .tombstones()
            .latest_losses()
            .take(MAX_WAITING)
            .collect();
        self.begin_redials(cx);
    }

    /// Resets the retry back-off after a peer is lost.
    pub(super) fn revisit_soon(&mut self, cx: &mut Context) {
        let grown = REVISIT + REVISIT.saturating_mul(cx.live_len()) / REVISIT_PEERS;
        self.revisit_backoff = rt::Backoff::new(grown.min(SYNC_INTERVAL), SYNC_INTERVAL);
        let factor = if cx.is_large() { revisit_factor(cx) } else { 1 };
        self.revisit_in(cx, rt::jitter(self.revisit_backoff.first * factor));
    }

    /// Sets the retry timer, unless it is already due sooner.
    fn revisit_in(&mut self, cx: &mut Context, delay: Duration) {
        let at = rt::now() + delay;
        if self.revisit_at.is_none_or(|set| at < set) {
            self.revisit_at = Some(at);
            cx.timers.set(delay, Timer::Revisit);
        }
    }

    /// Redials a lost peer continuously for a short time, in case only the link is briefly down.
    ///
    /// Only nodes that were connected to the lost peer redial it. The lost peer signs a newer entry
    /// as soon as any node reaches it.
    pub(super) fn redial(&mut self, cx: &Context, peer: PeerId) {
        self.waiting.retain(|waiting| *waiting != peer);
        self.waiting.push_front(peer);
        self.waiting.truncate(MAX_WAITING);
        self.begin_redials(cx);
    }

    fn begin_redials(&mut self, cx: &Context) {
        while self.redialed.len() < cx.dial_budget() / 2
            && !cx.has_departed()
            && let Some(peer) = self.waiting.pop_front()
        {
            if let Some(lost) = cx.catalog.tombstones().lost(&peer)
                && self.redialed.insert(peer)
            {
                let redial = outbound::redial(cx.shared.clone(), lost.body().addr.clone());
                cx.shared.leaving.spawn(redial);
            }
        }
    }

    pub(super) fn on_redialed(&mut self, cx: &Context, peer: &PeerId) {
        self.redialed.remove(peer);
        self.begin_redials(cx);
    }

    pub(super) fn redialed(&self) -> &BTreeSet<PeerId> {
        &self.redialed
    }
}

fn revisit_factor(cx: &Context) -> u32 {
    let lost = u32::try_from(cx.catalog.tombstones().lost_len()).unwrap_or(u32::MAX);
    let factor = cx.live_len() / lost.max(1) / LIVE_PER_LOST;
    factor.min(MAX_REVISIT_FACTOR).max(cx.patience())
}
