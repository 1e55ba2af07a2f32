//! Paces this node's joins of the gossip overlay.
//!
//! A join displaces a neighbour at five peers, and each of those dials a replacement. After a start
//! or a partition, a node of a large network meets many peers at once that seem to be in another
//! overlay, although one join connects it to all of them.

use std::time::Duration;

use mosaik_base::{id::PeerId, rt};

use super::context::Context;

/// The time after a join in which a healthy node without neighbours makes no other.
const PAUSE: Duration = Duration::from_millis(500);
/// Each neighbour adds this much to the pause.
const PAUSE_PER_NEIGHBOUR: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Joins {
    /// The latest join, and its peer.
    latest: Option<(rt::Instant, PeerId)>,
    /// The peer of the latest request that has not been served, after the earliest time that any request allows.
    wanted: Option<(rt::Instant, PeerId)>,
}

impl Joins {
    pub(super) fn request(&mut self, peer: PeerId, delay: Duration) {
        let due = rt::now() + delay;
        let earliest = self.wanted.map_or(due, |(pending, _)| pending.min(due));
        self.wanted = Some((earliest, peer));
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.wanted.is_some()
    }

    pub(super) fn is_latest(&self, peer: PeerId) -> bool {
        self.latest.is_some_and(|(_, latest)| latest == peer)
    }

    /// Returns the peer to join now, if there is one.
    pub(super) fn take_due(&mut self, cx: &Context, neighbours: usize) -> Option<PeerId> {
        let now = rt::now();
        let pause = (PAUSE + PAUSE_PER_NEIGHBOUR * neighbours as u32) * cx.patience();
        if cx.is_large() && self.latest.is_some_and(|(at, _)| now < at + pause) {
            return None;
        }
        let (_, peer) = self.wanted.take_if(|(due, _)| *due <= now)?;
        self.latest = Some((now, peer));
        Some(peer)
    }
}
