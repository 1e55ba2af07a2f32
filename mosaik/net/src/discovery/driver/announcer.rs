//! Decides when the local entry is signed again, and when it is announced.
//!
//! A function that may sign returns whether it has. The loop then spreads the new version.

use std::time::Duration;

use metrics::counter;
use mosaik_base::{id::PeerAddr, metrics as names, rt};

use super::context::{Context, Timer};
use crate::discovery::{
    EntryError,
    announcement::{self, Announcement, Pace},
    proto::entry::{MAX_ADDRS, Version},
};

/// Minimum time between two refutations. Without this limit, two processes with the same key would
/// supersede each other's entries in a tight loop.
const SUPERSEDE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Announcer {
    pace: Pace,
    /// Whether the timer for an announcement is set.
    announcing: bool,
    superseded: Option<rt::Instant>,
    /// The version to supersede once the rate limit allows it.
    superseding: Option<Version>,
}

impl Announcer {
    pub(super) fn new() -> Self {
        Self {
            pace: Pace::new(rt::now()),
            announcing: false,
            superseded: None,
            superseding: None,
        }
    }

    /// Schedules an announcement of the local entry. Further changes until then are coalesced.
    pub(super) fn announce_soon(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.announcing, true) {
            let delay = self.pace.delay(rt::now(), cx.catalog.live_len());
            cx.timers.set(delay, Timer::Announce);
        }
    }

    /// Returns the announcement that is due, for the loop to broadcast.
    #[must_use]
    pub(super) fn announce(&mut self, cx: &Context) -> Announcement {
        self.announcing = false;
        self.pace.announced(rt::now(), cx.catalog.live_len());
        counter!(names::DISCOVERY_ANNOUNCEMENTS).increment(1);
        let own = cx.shared.own().record().clone();
        Announcement::of(&own, rt::random_u64())
    }

    /// Signs the local entry with a version above `version`, which another node holds for our peer
    /// id. Signs at most once per `SUPERSEDE_INTERVAL`, and defers earlier requests.
    #[must_use]
    pub(super) fn supersede(&mut self, cx: &mut Context, version: Version) -> bool {
        let waits = self.superseding.is_some();
        self.superseding = self.superseding.max(Some(version));
        if waits {
            return false;
        }
        let since = self.superseded.map(|at| rt::now().duration_since(at));
        match since.and_then(|since| (SUPERSEDE_INTERVAL * cx.patience()).checked_sub(since)) {
            Some(rest) if !rest.is_zero() => {
                cx.timers.set(rest, Timer::Supersede);
                false
            }
            _ => self.supersede_now(cx),
        }
    }

    /// Like `supersede`, but this node's lag defers nothing, because other nodes are about to drop it.
    #[must_use]
    pub(super) fn supersede_urgently(&mut self, cx: &mut Context, version: Version) -> bool {
        let is_allowed = self
            .superseded
            .is_none_or(|at| rt::now() >= at + SUPERSEDE_INTERVAL);
        self.supersede(cx, version) || (is_allowed && self.supersede_now(cx))
    }

    #[must_use]
    pub(super) fn supersede_now(&mut self, cx: &Context) -> bool {
        let Some(version) = self.superseding.take() else {
            return false;
        };
        let superseded = cx.shared.own().supersede(version);
        let is_signed = is_signed(superseded);
        if is_signed {
            self.superseded = Some(rt::now());
            tracing::info!("local entry signed again after a suspicion or conflict");
        }
        is_signed
    }
}

/// Signs the local entry with the changed addresses of this node.
#[must_use]
pub(super) fn relocate(cx: &Context, addr: &PeerAddr) -> bool {
    let announced = cx.shared.offered(addr, MAX_ADDRS);
    let edited = cx.shared.own().relocate(announced);
    if let Err(error) = &edited {
        tracing::warn!(%error, "own addresses are not announced");
    }
    matches!(edited, Ok(true))
}

/// Signs the local entry again, so that it does not expire. `since` and `draw` are those of the timer.
#[must_use]
pub(super) fn refresh(cx: &mut Context, since: rt::Instant, draw: f64) -> bool {
    // A starting node knows no peers and plans an early refresh. In a large network that starts at
    // once, those refreshes would all come when the machines are busiest.
    let delay = announcement::refresh_delay(cx.catalog.live_len(), draw);
    let rest = delay.saturating_sub(rt::now().duration_since(since));
    if !rest.is_zero() {
        cx.timers.set(rest, Timer::Refresh { since, draw });
        return false;
    }
    schedule_refresh(cx);
    if cx.has_departed() {
        return false;
    }
    let refreshed = cx.shared.own().refresh();
    is_signed(refreshed.map(|()| true))
}

pub(super) fn schedule_refresh(cx: &mut Context) {
    let since = rt::now();
    let draw = rt::jitter(Duration::from_secs(1)).as_secs_f64();
    let delay = announcement::refresh_delay(cx.catalog.live_len(), draw);
    cx.timers.set(delay, Timer::Refresh { since, draw });
}

fn is_signed(outcome: Result<bool, EntryError>) -> bool {
    if let Err(error) = &outcome {
        tracing::warn!(%error, "failed to sign the local entry");
    }
    matches!(outcome, Ok(true))
}
