//! The steps towards an operator's goal: another leader, or one member fewer.
//!
//! The failure detector takes seconds to notice a crash. A removal that counted on a crashed voter would
//! never commit, and would stop the group. So only members that have just stored an entry count here.

use std::collections::BTreeSet;

use mosaik_base::{
    compact::Order as _,
    id::{MemberId, PeerId},
};
use serde::{Deserialize, Serialize};

use super::{
    placement,
    plan::{Step, leader_is_leaving, promotable},
    quorum::{Quorum, quorum},
    view::{MemberHealth, Reach, View},
};

/// A state of the group that an operator wants. A repeated request for a goal does no harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// This peer leads.
    Lead(PeerId),
    /// Any other peer leads.
    Yield(PeerId),
    /// This peer, which is gone, is neither a voter nor a learner.
    Remove(PeerId),
    /// Like `Remove`, at the request of the peer itself.
    Release(PeerId),
}

/// The leader's next step towards a goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Course {
    /// The committed membership and the leader meet the goal.
    Met,
    /// The planner must first finish its own work.
    Wait,
    Take(Step),
}

/// Why a goal is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("{} is not a voter; choose one of the voters", .0.short())]
    NotVoter(PeerId),
    #[error("{} cannot take over: it is absent or behind, or lacks a link to a voter", .0.short())]
    NotReady(PeerId),
    #[error("{} cannot take over: it is stuck, lacks a link to a voter, or is much farther from the voters than the leader", .0.short())]
    Unsuited(PeerId),
    #[error("the lead would move on to {}, which has a higher `preference`, or is in better health", .0.short())]
    Preferred(PeerId),
    #[error("no other voter is live and caught up")]
    NoSuccessor,
    #[error("{} is the only voter, and no learner can take its place; start another member first", .0.short())]
    OnlyVoter(PeerId),
    #[error(
        "the other voters would have no quorum: {0}. Bring the missing voters back, or remove them first"
    )]
    NoQuorum(Quorum),
    #[error("{} still answers the leader, and would join again; stop it, or ask from a node that reaches it", .0.short())]
    Alive(PeerId),
    #[error("{} still lacks segments of the topic; keep the retiring node running, and repeat once that member has caught up", .0.short())]
    Incomplete(PeerId),
}

impl Objection {
    /// Whether the objection can end by itself. The leader's knowledge of links and round trips lags by seconds.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Incomplete(_) | Self::Unsuited(_))
    }

    /// Whether the answer of one more member could end the objection.
    pub fn is_about_absence(&self) -> bool {
        !matches!(
            self,
            Self::NotVoter(_) | Self::Preferred(_) | Self::Alive(_)
        )
    }
}

/// Chooses the next step. `fresh` are the other members that have stored an entry since the request arrived.
pub(crate) fn steer(
    view: &View,
    goal: Goal,
    fresh: &BTreeSet<MemberId>,
) -> Result<Course, Objection> {
    let is_settled = view.membership.committed && view.membership.leaving.is_none();
    if !view.confirmed || !is_settled || leader_is_leaving(view) {
        return Ok(Course::Wait);
    }
    let stays = |member: &&MemberId| view.health(member) < MemberHealth::Left;
    let live: BTreeSet<_> = (fresh.iter().filter(stays).copied())
        .chain([view.leader])
        .collect();
    let course = match goal {
        Goal::Lead(peer) if peer == view.leader.peer => Ok(Course::Met),
        Goal::Yield(peer) if peer != view.leader.peer => Ok(Course::Met),
        Goal::Lead(peer) => {
            let voter = view
                .membership
                .voters
                .iter()
                .find(|voter| voter.peer == peer);
            let voter = *voter.ok_or(Objection::NotVoter(peer))?;
            match live.contains(&voter) {
                true => hand_over(view, &live, voter),
                false => Err(Objection::NotReady(peer)),
            }
        }
        Goal::Yield(_) => hand_over(view, &live, successor(view, &live)?),
        Goal::Remove(peer) if live.iter().any(|member| member.peer == peer) => {
            Err(Objection::Alive(peer))
        }
        Goal::Remove(peer) => remove(view, &live, peer, false),
        Goal::Release(peer) => remove(view, &live, peer, true),
    };
    if let Ok(Course::Take(step)) = &course {
        debug_assert!(step.is_allowed(view), "{step:?} in {view:?}");
    }
    course
}

fn can_lead(view: &View, live: &BTreeSet<MemberId>, voter: &MemberId) -> bool {
    live.contains(voter) && view.fitness(voter).0 >= Reach::Equal
}

fn successor(view: &View, live: &BTreeSet<MemberId>) -> Result<MemberId, Objection> {
    let voters = view.membership.voters.iter().copied();
    let best = voters
        .filter(|voter| *voter != view.leader && live.contains(voter))
        .min_by_key(|voter| view.succession(voter))
        .ok_or(Objection::NoSuccessor)?;
    match view.fitness(&best).0 {
        Reach::Worse => Err(Objection::Unsuited(best.peer)),
        // A leader that retires must hand over even if all other voters are farther away.
        _ => Ok(best),
    }
}

/// Refuses a transfer that the next leader's planner would undo at once.
fn hand_over(view: &View, live: &BTreeSet<MemberId>, to: MemberId) -> Result<Course, Objection> {
    if !can_lead(view, live, &to) {
        return Err(Objection::Unsuited(to.peer));
    }
    let mut voters = view.membership.voters.iter();
    let is_better = |voter: &&MemberId| {
        can_lead(view, live, voter) && view.preference(voter) > view.preference(&to)
    };
    match voters.find(is_better) {
        Some(better) => Err(Objection::Preferred(better.peer)),
        None => Ok(Course::Take(Step::HandOver(to))),
    }
}

/// Removes every incarnation of a peer. A learner takes the vote if one is ready.
///
/// A peer that `runs` stays until the remaining voters have the files.
fn remove(
    view: &View,
    live: &BTreeSet<MemberId>,
    peer: PeerId,
    runs: bool,
) -> Result<Course, Objection> {
    let membership = &view.membership;
    let of_peer = |set: &BTreeSet<MemberId>| -> BTreeSet<MemberId> {
        set.iter()
            .copied()
            .filter(|member| member.peer == peer)
            .collect()
    };
    let remove = of_peer(&membership.voters);
    let learners = of_peer(&membership.learners);
    // Two members with full disks must not wait for each other.
    let may_give_way = |voters: &BTreeSet<MemberId>| {
        let complete = voters
            .intersection(live)
            .filter(|voter| view.is_complete(voter));
        remove
            .union(&learners)
            .any(|member| !view.is_complete(member))
            && complete.count() > voters.len() / 2
    };
    let check_complete = |voters: &BTreeSet<MemberId>| match view.incomplete_among(voters) {
        Some(voter) if runs && !may_give_way(voters) => Err(Objection::Incomplete(voter.peer)),
        _ => Ok(()),
    };
    if remove.is_empty() {
        check_complete(&membership.voters)?;
        return Ok(match learners.is_empty() {
            true => Course::Met,
            false => Course::Take(Step::DropLearners(learners)),
        });
    }
    let mut after = membership.clone();
    after.voters = &membership.voters - &remove;
    let is_new = |learner: &MemberId| {
        membership
            .voters
            .iter()
            .all(|voter| voter.peer != learner.peer)
    };
    let mut spares = promotable(view);
    spares.retain(|spare| live.contains(spare) && is_new(spare));
    placement::order(view, after.voters.iter().copied(), &mut spares);
    spares.order_by_key(|spare| !view.is_complete(spare));
    let spare = spares.first().copied();
    let spare = spare.filter(|_| after.voters.len() < view.options.target());
    after.voters.extend(spare);
    if after.voters.is_empty() {
        return Err(Objection::OnlyVoter(peer));
    }
    let left = quorum(&after, live);
    if !left.reached() {
        return Err(Objection::NoQuorum(left));
    }
    check_complete(&after.voters)?;
    let remove = match peer == view.leader.peer {
        // A sole voter first needs a second voter, to which it can hand over.
        true if membership.has_single_voter() => BTreeSet::new(),
        true => return Ok(Course::Take(Step::HandOver(successor(view, live)?))),
        false => remove,
    };
    Ok(Course::Take(Step::Voters {
        promote: spare.into_iter().collect(),
        remove,
        evicted: BTreeSet::new(),
    }))
}
