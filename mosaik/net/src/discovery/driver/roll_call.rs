//! Finds dead peers whose neighbours have all died with them, so that nobody saw them fall silent.
//!
//! After a death, each node contacts the peer whose id precedes its own. Together the nodes thus
//! check every peer, with one dial each. If that peer is dead too, its death starts the next round.

use std::time::Duration;

use mosaik_base::{id::PeerId, rt};

use super::{context::Context, cooldown::Cooldown};

/// Minimum time between two calls of one peer, however many others die.
const INTERVAL: Duration = Duration::from_secs(30);
/// Mean delay from a death to the call, which spreads the dials of all nodes.
const DELAY: Duration = Duration::from_secs(3);

pub(super) struct RollCall {
    due: Option<rt::Instant>,
    called: Cooldown<PeerId>,
}

impl RollCall {
    pub(super) fn new() -> Self {
        Self {
            due: None,
            called: Cooldown::new(INTERVAL),
        }
    }

    pub(super) fn on_death(&mut self, cx: &Context) {
        let has_unwatched = cx
            .catalog
            .iter_live()
            .any(|live| !cx.peers.is_connected(&live.peer()));
        if has_unwatched {
            self.due
                .get_or_insert_with(|| rt::now() + rt::jitter(DELAY));
        }
    }

    /// Returns the peer to exchange catalogs with. A failed dial then makes it a suspect. Call periodically.
    pub(super) fn take_due(&mut self, cx: &Context) -> Option<PeerId> {
        let now = rt::now();
        self.called.sweep(now);
        self.due
            .filter(|due| now >= *due + DELAY * (cx.patience() - 1))?;
        let peer = cx.catalog.ring(cx.shared.me()).next_back()?.peer();
        if self.called.contains(&peer, now) {
            return None;
        }
        self.due = None;
        self.called.start(peer, now);
        (!cx.peers.is_connected(&peer)).then_some(peer)
    }
}
