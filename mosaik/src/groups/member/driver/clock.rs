//! Reports when this member's clock is wrong.
//!
//! No other action is needed, because a leader with a wrong clock writes the voters' median time
//! into entries.

use std::time::Duration;

use tracing::warn;

use super::run::Driver;
use crate::{groups::proto::clock::Verdict, rt};

/// Minimum time between two comparisons. A leader also compares its clock before each entry.
const PACE: Duration = Duration::from_millis(500);

impl Driver {
    /// Compares this member's clock with the voters' clocks. Logs a warning when the clock becomes
    /// wrong or correct again.
    pub(super) fn judge_clock(&mut self) {
        let now = rt::now();
        let Some(running) = self.running.as_mut().filter(|it| it.clock_due <= now) else {
            return;
        };
        running.clock_due = now + PACE;
        let Some(verdict) = running.clock().map(|clock| clock.judge()) else {
            return;
        };
        let before = running.set_clock_verdict(verdict);
        if before.is_sound() != verdict.is_sound() {
            warn!("{verdict}");
        }
    }

    /// Returns a status message if this member's clock is wrong.
    pub(super) fn clock_trouble(&self) -> Option<String> {
        let verdict = self.running.as_ref()?.clock_verdict();
        let wrong = matches!(verdict, Verdict::Wrong { .. });
        wrong.then(|| format!("{verdict}; while it leads, commands see the median"))
    }
}
