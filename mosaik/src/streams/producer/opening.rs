//! Keeps the first datums of a fenced producer for the consumers that have not found that producer yet.
//!
//! An unpinned cursor keeps the datums, so neither `send` nor `flush` waits for a consumer that may never come.

use std::time::Duration;

use crate::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
    streams::proto::ring::{CursorId, Ring},
    transport::SHORT_BREAK,
};

/// The consumers of one node find a producer together. A consumer that comes this much later counts as new.
const TOGETHER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Opening {
    /// The cursor at the first datum, and the last time at which that datum was not sent yet.
    kept: Option<(CursorId, Instant)>,
    /// The nodes that consumed the topic when the turn began, each with the time of its first subscription.
    /// Consumers before mosaik 0.1.3 do not ask for the first datum, so the producer decides for them.
    expected: VecMap<PeerId, Option<Instant>>,
}

impl Opening {
    /// Keeps the datums from the next datum on.
    pub(super) fn begin(&mut self, ring: &mut Ring, consumers: Vec<PeerId>) {
        let earlier = self.kept.map(|(cursor, _)| cursor);
        let cursor = earlier.unwrap_or_else(|| ring.attach(None).cursor);
        ring.unpin(cursor);
        self.kept = Some((cursor, rt::now()));
        if ring.next() == 0 {
            self.expected = consumers.into_iter().map(|peer| (peer, None)).collect();
        }
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Records that the consumers of a node choose their own start.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.expected.remove(peer);
    }

    /// Records a subscription without a position. Returns whether it starts at the first datum.
    pub(super) fn arrive(&mut self, peer: &PeerId) -> bool {
        let first = self.expected.get_mut(peer);
        first.is_some_and(|first| first.get_or_insert_with(rt::now).elapsed() < TOGETHER)
    }

    /// Frees the datums once the first datum is evicted, or was kept for as long as for a lost consumer.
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
        }
    }
}
