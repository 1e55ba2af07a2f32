//! Brings this node back into the catalogs of its peers after a long pause of its process.
//!
//! Such a node has lost all its gossip neighbours, and its peers have declared it dead. Left to itself,
//! gossip dials a replacement for each neighbour at once, and each of those displaces a neighbour
//! elsewhere. If a whole machine was paused, these handshakes delay the one thing that is urgent,
//! which is that the peers get the node's new entry.
//!
//! So the node first exchanges catalogs with one random peer after another, until it meets one that
//! had declared it dead. That peer announces the new entry to all others. Gossip may dial again
//! after [`QUIET`].
//!
//! The row `half:50:2` of the discovery benchmark takes about 0.4 seconds with this, and 0.65 without.

use std::time::Duration;

use mosaik_base::{id::PeerId, rt};

use super::context::{Context, Timer};

/// How long gossip makes no dial after the pause.
const QUIET: Duration = Duration::from_secs(2);
/// Mean delay of the first exchange. Former neighbours may still be redialing this node, and one of them often
/// arrives first.
const FIRST_DELAY: Duration = Duration::from_millis(300);
/// Mean time between the exchanges.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Resumption {
    /// The end of the quiet time after the last pause.
    quiet_until: Option<rt::Instant>,
    /// Whether a peer that had declared this node dead has got its new entry since that pause.
    is_announced: bool,
}

impl Resumption {
    pub(super) fn begin(&mut self, cx: &mut Context) {
        self.quiet_until = Some(rt::now() + QUIET);
        self.is_announced = false;
        cx.timers.set(rt::jitter(FIRST_DELAY), Timer::Resume);
    }

    /// Whether gossip must not dial yet.
    pub(super) fn is_quiet(&self) -> bool {
        self.quiet_until.is_some_and(|until| rt::now() < until)
    }

    /// Records an exchange with a peer that had declared this node dead.
    pub(super) fn on_refuted(&mut self) {
        self.is_announced = true;
    }

    /// Returns the next peer to exchange catalogs with. A node that still has a neighbour needs none,
    /// because gossip announces its entry.
    #[must_use]
    pub(super) fn next_peer(&self, cx: &mut Context, has_neighbour: bool) -> Option<PeerId> {
        if self.is_announced || !self.is_quiet() {
            return None;
        }
        cx.timers.set(rt::jitter(INTERVAL), Timer::Resume);
        cx.random_peer().filter(|_| !has_neighbour)
    }
}
