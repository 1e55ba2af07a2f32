//! Learns from the digests of a member before 0.1.4 whether that member has shared a panic.

use std::time::Duration;

use super::shared::Comparison;
use crate::{
    groups::proto::panics::{Answer, Panics},
    id::MemberId,
    rt::{self, Instant},
};

/// The pause between two reads of a member's digests.
const RECHECK: Duration = Duration::from_millis(10);

impl Comparison {
    /// Returns a member's answer about the panic in the entry at `index`.
    ///
    /// Returns `None` if the member sends no digest for that entry within `patience`, besides the time for digests.
    pub(crate) async fn infer_answer(
        &self,
        member: MemberId,
        index: u64,
        patience: Duration,
    ) -> Option<Answer> {
        let known = self.read_answer(&member, index);
        if known != Answer::Behind {
            return Some(known);
        }
        self.recorder.change_panics(Panics::run_ahead);
        let deadline = rt::now() + patience + self.recorder.digest_allowance();
        // The request makes the member record a digest now, and not only after its next burst.
        tokio::select! {
            biased;
            answer = self.await_digest(member, index, deadline) => answer,
            never = self.keep_asking() => match never {},
        }
    }

    /// Whether a member has sent a digest that covers the entry at `index`.
    pub(crate) fn has_digest(&self, member: &MemberId, index: u64) -> bool {
        let reports = self.reports();
        let last = reports.get(member).and_then(|report| report.points.last());
        last.is_some_and(|point| point.index >= index)
    }

    async fn await_digest(
        &self,
        member: MemberId,
        index: u64,
        deadline: Instant,
    ) -> Option<Answer> {
        loop {
            let answer = self.read_answer(&member, index);
            if answer != Answer::Behind {
                return Some(answer);
            }
            // If only this replica is behind, the digest will still decide.
            let next = self.recorder.position().index.map_or(0, |last| last + 1);
            if rt::now() >= deadline && !self.has_digest(&member, next) {
                return None;
            }
            rt::sleep(RECHECK).await;
        }
    }

    fn read_answer(&self, member: &MemberId, index: u64) -> Answer {
        let peer = self.peers.borrow().get(member).cloned().unwrap_or_default();
        // Two members without votes trade no digests.
        let is_compared = self
            .membership()
            .is_some_and(|membership| membership.votes(member) || membership.votes(&self.me));
        let Some((_, report)) = peer.report else {
            return match peer.is_mute || !is_compared {
                true => Answer::Unaware,
                false => Answer::Behind,
            };
        };
        let own = self.report.borrow().1.clone();
        self.recorder
            .panics(|panics| panics.infer_answer(index, &own, &report))
    }
}
