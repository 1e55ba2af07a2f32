//! Learns from the digests of a member before 0.1.4 whether that member has shared a panic.

use std::{convert::Infallible, time::Duration};

use super::shared::Comparison;
use crate::{
    groups::proto::panics::{Answer, Panics},
    id::MemberId,
    rt,
    transport::LinkError,
};

impl Comparison {
    /// Returns a member's answer about the panic in the entry at `index`.
    ///
    /// The answer is `Behind` if no digest decides within `patience`, besides the time for digests.
    pub(crate) async fn infer_answer(
        &self,
        member: MemberId,
        index: u64,
        patience: Duration,
    ) -> Answer {
        let inferred = async {
            tokio::select! {
                biased;
                answer = self.await_digest(member, index) => answer,
                never = self.hasten_digests() => match never {},
            }
        };
        let limit = patience + self.recorder.digest_allowance();
        match rt::timeout(limit, inferred).await {
            Ok(answer) => answer,
            Err(_) if self.may_serve(&member) => Answer::Behind,
            // The transfer of a snapshot can take minutes, and its receiver answers no call meanwhile.
            Err(_) => Answer::Abstains,
        }
    }

    /// Two members without votes trade no digests.
    pub(crate) fn is_compared_with(&self, member: &MemberId) -> bool {
        self.membership()
            .is_some_and(|membership| membership.votes(member) || membership.votes(&self.me))
    }

    async fn await_digest(&self, member: MemberId, index: u64) -> Answer {
        let mut peers = self.peers.subscribe();
        loop {
            let peer = peers.borrow_and_update().get(&member).cloned();
            let peer = peer.unwrap_or_default();
            let (_, theirs) = peer.report.unwrap_or_default();
            let own = self.report.borrow().1.clone();
            let infer = |panics: &Panics| panics.infer_answer(index, &own, &theirs);
            let answer = self.recorder.panics(infer);
            if answer != Answer::Behind {
                return answer;
            }
            // A peer that is too busy to answer may still serve calls.
            let has_refused = peer
                .error
                .is_some_and(|error| error != LinkError::TIMED_OUT);
            if has_refused || !self.is_compared_with(&member) {
                return Answer::Abstains;
            }
            let is_decided = |panics: &Panics| infer(panics) != Answer::Behind;
            tokio::select! {
                biased;
                // `self` owns the sender, so the channel stays open.
                _ = peers.changed() => {}
                () = self.recorder.until_applied(&is_decided) => {}
            }
        }
    }

    /// Lets this replica reach the peers' next digests, and makes the peers record them before their bursts end.
    async fn hasten_digests(&self) -> Infallible {
        self.recorder.change_panics(Panics::run_ahead);
        self.keep_asking().await
    }

    /// Whether a member votes, or has applied commands.
    fn may_serve(&self, member: &MemberId) -> bool {
        let peers = self.peers.borrow();
        let report = peers.get(member).and_then(|peer| peer.report.as_ref());
        let has_points = report.is_some_and(|(_, report)| !report.points.is_empty());
        drop(peers);
        has_points || self.membership().is_some_and(|all| all.votes(member))
    }
}
