//! Keeps the first messages of a fenced producer for the consumers that have not found that producer yet.
//!
//! An unpinned cursor keeps the messages, so neither `send` nor `flush` waits for a consumer that may never come.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};
use mosaik_net::transport::SHORT_BREAK;

use crate::proto::ring::{CursorId, Ring};

/// The consumers of one node find a producer within their back-off. A consumer that comes this much later counts as new.
const TOGETHER: Duration = SHORT_BREAK;
/// Maximum number of rounds whose start is known. Beyond it, the two oldest rounds count as one.
const MAX_STARTS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Opening {
    /// The cursor at the first message, and the last time at which that message was not sent yet.
    kept: Option<(CursorId, Instant)>,
    /// The nodes that consumed the topic when the turn began, each with its incarnation and the time of its first subscription.
    /// A consumer whose catalog does not show the turn yet asks for no listing and no position, so the producer decides for it.
    expected: VecMap<PeerId, (u64, Option<Instant>)>,
    /// Whether a new share begins with the kept messages, because one of its workers may be older than the turn.
    pub(super) awaits_shares: bool,
    /// The number of producers that have written to this epoch.
    pub(crate) round: u64,
    /// The time and the first sequence number of each round, the oldest first.
    pub(super) starts: Vec<(Instant, u64)>,
}

impl Opening {
    /// Keeps the messages from the next message on.
    pub(super) fn begin(&mut self, ring: &mut Ring, consumers: Vec<(PeerId, u64)>) {
        let earlier = self.kept.map(|(cursor, _)| cursor);
        let cursor = earlier.unwrap_or_else(|| ring.attach(None).cursor);
        ring.unpin(cursor);
        self.kept = Some((cursor, rt::now()));
        self.round += 1;
        if self.starts.len() == MAX_STARTS {
            let (_, first) = self.starts.remove(0);
            self.starts[0].1 = first;
        }
        self.starts.push((rt::now(), ring.next()));
        if ring.next() == 0 {
            self.awaits_shares = !consumers.is_empty();
            self.expected = consumers
                .into_iter()
                .map(|(peer, boot)| (peer, (boot, None)))
                .collect();
        }
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Records that the consumers of a node choose their own start.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.expected.remove(peer);
    }

    /// Forgets a node whose incarnation has changed to `boot`. Its consumers are younger than the turn.
    pub(crate) fn forget_restarted(&mut self, peer: &PeerId, boot: u64) {
        if self
            .expected
            .get(peer)
            .is_some_and(|(expected_boot, _)| *expected_boot != boot)
        {
            self.forget(peer);
        }
    }

    /// Records a subscription without a position. Returns whether it starts at the first message.
    pub(super) fn arrive(&mut self, peer: &PeerId) -> bool {
        let first = self.expected.get_mut(peer);
        first.is_some_and(|(_, first)| first.get_or_insert_with(rt::now).elapsed() < TOGETHER)
    }

    /// Frees the messages once the first message is evicted, or was kept for as long as for a lost consumer.
    pub(super) fn sweep(&mut self, ring: &mut Ring, stall: Duration) {
        let Some((cursor, since)) = &mut self.kept else {
            return;
        };
        if ring.lag(*cursor) == 0 {
            *since = rt::now();
        } else if ring.acked(*cursor) < Some(ring.oldest())
            || since.elapsed() >= stall.saturating_add(SHORT_BREAK)
        {
            ring.detach(*cursor);
            self.kept = None;
            self.awaits_shares = false;
        }
    }
}
