//! Logs the operator's requests that arrive on one connection.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    id::PeerId,
    rt::{self, Instant, lock},
};
use tracing::{info, warn};

use crate::common::error::NO_OPERATOR;

/// The most lines per [`WINDOW`] for refusals, and for the orders of a peer that has proved no secret.
const MAX_LINES: u32 = 64;
const WINDOW: Duration = Duration::from_secs(60);
/// The longest action in a line, in bytes. The peer chooses the names in an action.
const MAX_ACTION: usize = 256;

/// In all methods, `group` is empty if the request concerns the whole node.
pub struct OrderLog {
    peer: PeerId,
    /// The start of the window, and the number of lines since.
    window: Mutex<(Instant, u32)>,
}

impl OrderLog {
    pub(super) fn new(peer: PeerId) -> Self {
        let window = Mutex::new((rt::now(), 0));
        Self { peer, window }
    }

    /// Logs an export or an import. Each costs far more than its line, so no limit applies.
    pub fn transfer(&self, group: &str, action: &str) {
        self.accepted(group, action, true);
    }

    pub fn accepted(&self, group: &str, action: &str, is_unlimited: bool) {
        if is_unlimited || self.has_room() {
            info!(peer = %self.peer.short(), group, action = cut(action), "an operator's request is accepted");
        }
    }

    pub fn lacks_secret(&self, group: &str, action: &str) {
        self.refused(group, action, NO_OPERATOR);
    }

    pub fn refused(&self, group: &str, action: &str, why: &str) {
        if self.has_room() {
            warn!(peer = %self.peer.short(), group, action = cut(action), why, "an operator's request is refused");
        }
    }

    fn has_room(&self) -> bool {
        let mut window = lock(&self.window);
        if window.0.elapsed() >= WINDOW {
            *window = (rt::now(), 0);
        }
        window.1 = window.1.saturating_add(1);
        if window.1 == MAX_LINES + 1 {
            warn!(peer = %self.peer.short(), "further requests of this peer are not logged for up to a minute");
        }
        window.1 <= MAX_LINES
    }
}

fn cut(action: &str) -> &str {
    &action[..action.floor_char_boundary(MAX_ACTION)]
}
