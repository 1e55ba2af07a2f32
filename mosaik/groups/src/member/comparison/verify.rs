//! Compares all connected replicas on request. That needs no leader, and adds nothing to the log.

use std::time::Duration;

use futures::future::{join, join_all};
use mosaik_base::{
    error_text::ErrorText,
    id::{MemberId, PeerId},
    rt::{self, lock},
    wire,
};
use serde::{Deserialize, Serialize};

use super::Comparison;
use crate::{
    machine::recorder::Capture,
    message::peer::Question,
    proto::seal::{Point, Typed},
};

/// The number of indices that are tried. Under load, a member may pass an index before it learns of it.
const ATTEMPTS: u32 = 6;
/// How long the rate of entries is measured.
const SAMPLE: Duration = Duration::from_millis(50);
/// How long the first attempt waits for a member to reach the index.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a member may then take to digest its state.
const DIGESTING: Duration = Duration::from_secs(20);
/// Maximum number of members in a result.
const MAX_MEMBERS: usize = 1024;

/// Why a connected member has no digest in a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(super) enum NoDigest {
    #[error("does not answer")]
    Silent,
    #[error("sent no digest in time")]
    Late,
    #[error("is behind, and waits for a copy of the state")]
    Behind,
    /// This is normal during a deployment of new types.
    #[error("runs a program with another type of state")]
    OtherTypes,
    /// This is normal during a deployment of a changed command.
    #[error("runs another build than the leader, and follows by copies of the state")]
    OtherBuild,
}

/// The result of a comparison on request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub index: u64,
    /// Whether the digests cover the states. They always cover the replies.
    pub has_states: bool,
    /// Each connected member with its digest, or with the reason why there is none.
    pub members: Vec<(PeerId, Result<u64, ErrorText>)>,
    /// The members that could not be compared because they run another release, which is normal during a deployment.
    pub other_releases: Vec<PeerId>,
}

type Answer = Result<Point, NoDigest>;

impl Comparison {
    /// Asks all connected members for their digests at one index.
    pub async fn verify(&self) -> Verified {
        let _turn = self.verifying.lock().await;
        let position = || self.recorder().position().index.unwrap_or(0);
        let mut attempt = 1;
        let (index, answers) = loop {
            let before = position();
            rt::sleep(SAMPLE).await;
            // Under load, choose an index that no member has reached by the time it is asked.
            let index = position() + (position() - before) * u64::from(4 * attempt);
            let answers = self.ask_all(index, PATIENCE * attempt).await;
            let is_late = |(_, answer): &(PeerId, Answer)| *answer == Err(NoDigest::Late);
            if attempt == ATTEMPTS || !answers.iter().any(is_late) {
                break (index, answers);
            }
            attempt += 1;
        };

        let own = answers[0].1.ok().and_then(|point| point.state);
        let points = || answers.iter().filter_map(|(_, answer)| answer.ok());
        let differs = points().any(|point| Typed::are_equal(own, point.state) == Some(false));
        let mut has_states = points().all(|point| point.state.is_some());
        if differs && has_states {
            has_states = self.is_state_stable().await;
        }
        if differs && has_states {
            // The mark makes each member that differs from the leader copy its state.
            self.ask_for_mark().await;
        }
        let mut verified = Verified {
            index,
            has_states,
            members: Vec::new(),
            other_releases: Vec::new(),
        };
        for (peer, answer) in answers {
            let digest = answer.and_then(|point| match point.state.filter(|_| has_states) {
                Some(state) if own.is_some_and(|own| own.schema != state.schema) => {
                    Err(NoDigest::OtherTypes)
                }
                Some(state) => Ok(wire::mix(point.replies, state.digest)),
                None => Ok(point.replies),
            });
            if let Err(NoDigest::OtherTypes | NoDigest::OtherBuild) = digest {
                verified.other_releases.push(peer);
            }
            let digest = digest.map_err(ErrorText::of);
            verified.members.push((peer, digest));
        }
        verified
    }

    /// Returns the digests of this member, and then those of its peers. An observer asks only the voters.
    async fn ask_all(&self, index: u64, limit: Duration) -> Vec<(PeerId, Answer)> {
        let membership = lock(&self.view).membership.clone();
        let votes = |member: &MemberId| membership.as_ref().is_some_and(|all| all.votes(member));
        let mut peers = (self.parts.peers)();
        peers.retain(|(peer, _)| votes(&self.parts.me) || votes(peer));
        peers.truncate(MAX_MEMBERS);
        let ask = async |(member, _): (MemberId, _)| {
            let asked = self.ask(
                member,
                Question::Digests { index, limit },
                limit + DIGESTING,
            );
            (member.peer, asked.await.unwrap_or(Err(NoDigest::Silent)))
        };
        let others = join_all(peers.into_iter().map(ask));
        let (own, others) = join(self.digests_at(index, limit), others).await;
        [(self.parts.me.peer, own)]
            .into_iter()
            .chain(others)
            .collect()
    }

    /// Digests the local state after the entry at `index`, if the replica gets there within `limit`.
    pub(super) async fn digests_at(&self, index: u64, limit: Duration) -> Answer {
        let recorder = self.parts.recorder.clone();
        let capture = match recorder.want(index) {
            Some(wanted) => rt::timeout(limit, wanted).await.ok().and_then(Result::ok),
            None => {
                let checker = self.parts.checker.clone();
                let recorder = recorder.clone();
                rt::blocking(move || recorder.capture(index, &checker)).await
            }
        };
        let Some(capture) = capture else {
            return Err(match recorder.standing().behind {
                Some(behind) if !behind.is_wrong() && self.is_other_build(behind.sealer) => {
                    NoDigest::OtherBuild
                }
                Some(_) => NoDigest::Behind,
                None => NoDigest::Late,
            });
        };
        let state = recorder.digest(&capture).await;
        Ok(Point {
            state: state.filter(|_| !recorder.is_unstable()),
            ..capture.point
        })
    }

    /// Whether a digest of this clone that differs from another proves that the states differ.
    pub(super) async fn is_stable(&self, capture: &Capture) -> bool {
        // A later state may have too few items to show an unstable order.
        let small = lock(&capture.state.small).take();
        if !rt::blocking(move || small.is_none_or(|state| state.is_stable())).await {
            self.recorder().set_unstable();
        }
        self.is_state_stable().await
    }

    /// Whether equal states have equal digests, so that a comparison can find a difference.
    pub(crate) async fn is_state_stable(&self) -> bool {
        let checker = self.parts.checker.clone();
        if !self.recorder().is_unstable() && !rt::blocking(move || checker.is_stable()).await {
            self.recorder().set_unstable();
        }
        !self.recorder().is_unstable()
    }

    /// Lets the simulator compare this replica at the end of a run.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn register_with_simulator(self: &std::sync::Arc<Self>) {
        let comparison = std::sync::Arc::downgrade(self);
        rt::replicas::Replicas::register(Box::new(move || {
            let comparison = comparison.upgrade()?;
            Some(Box::pin(async move {
                let Verified { index, members, .. } = comparison.verify().await;
                let digests =
                    Vec::from_iter(members.into_iter().filter_map(|(_, digest)| digest.ok()));
                if digests.iter().any(|digest| *digest != digests[0]) {
                    let text = format!("the states differ after entry {index}");
                    rt::replicas::Replicas::report(&text);
                }
            }))
        }));
    }
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("groups/answer with digests": Answer);
