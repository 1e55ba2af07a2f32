//! What there is to say of this member's clock. Nothing else follows from one that is wrong: a leader writes the
//! voters' median into entries then.

use tracing::warn;

use super::run::Driver;
use crate::groups::proto::clock::Verdict;

impl Driver {
    /// Compares this member's clock with those of the voters, and says so if it is wrong, or right again.
    pub(super) fn judge_clock(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        let Some(verdict) = running.clock().map(|clock| clock.judge()) else {
            return;
        };
        let before = running.set_clock_verdict(verdict);
        if before.is_sound() != verdict.is_sound() {
            warn!("{verdict}");
        }
    }

    /// What there is to say of this member's clock.
    pub(super) fn clock_trouble(&self) -> Option<String> {
        let verdict = self.running.as_ref()?.clock_verdict();
        let wrong = matches!(verdict, Verdict::Wrong { .. });
        wrong.then(|| format!("{verdict}; while it leads, commands see the median"))
    }
}
