//! Spreads the voters over zones and nodes, and the leads over nodes.
//!
//! A vote has a [`Cost`]. Each swap lowers the sum of the voters' costs, and each transfer lowers the leader's
//! rank. So the moves end. A swap exchanges two working members, and never fills a fuller zone. So the group
//! tolerates as many failures of nodes and zones as before.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use mosaik_base::id::MemberId;

use super::{
    disks,
    view::{MAX_VOTERS, MemberHealth, Preference, Program, SPARES, View},
};

/// How long a member must work before a move counts on it. A rolling restart thus causes no moves.
pub(crate) const STEADY_AFTER: Duration = Duration::from_secs(60);

/// The next move towards a better placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// A writer outside the membership should vote, so it first becomes a learner.
    Admit(MemberId),
    /// Earlier moves have left too many learners.
    Dismiss(MemberId),
    Swap {
        promote: MemberId,
        demote: MemberId,
    },
    Lead(MemberId),
    /// A move waits until this member is steady.
    Await(MemberId),
}

/// The cost of a member's vote. The fields are in order of importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// The number of other voters in the member's zone.
    neighbours: usize,
    preference: Reverse<Option<Preference>>,
    rank: Option<u64>,
}

impl Cost {
    fn of(view: &View, member: &MemberId, others: &BTreeSet<MemberId>) -> Self {
        let zone = |member| view.site(member).and_then(|site| site.zone.as_ref());
        let own = zone(member);
        Self {
            neighbours: (others
                .iter()
                .filter(|other| own.is_some() && zone(other) == own))
            .count(),
            preference: Reverse(view.preference(member)),
            rank: view.site(member).map(|site| site.rank),
        }
    }
}

/// Returns the next move of a placed group that needs no other change. `ready` are the learners that could vote at once.
pub(super) fn next_move(view: &View, ready: &[MemberId]) -> Option<Move> {
    let voters = &view.membership.voters;
    let learners = &view.membership.learners;
    if voters
        .iter()
        .any(|voter| view.health(voter) != MemberHealth::Live)
    {
        return None;
    }
    let wanted = best_swap(view, candidates(view)).map(|(promote, _)| promote);
    // Only these learners fill the slots of `add_learners`, which would else admit a dismissed learner again.
    let spares = || {
        learners
            .iter()
            .copied()
            .filter(|learner| view.electable(learner))
    };
    // A dismissed learner must copy the state again, so there is room for a whole set of former voters.
    if spares().count() > SPARES + view.options.target() {
        let awaits_disks = disks::needed(view).is_some();
        let idle = spares()
            .filter(|spare| Some(*spare) != wanted && !(awaits_disks && view.has_disk(spare)));
        return idle
            .max_by_key(|spare| Cost::of(view, spare, voters))
            .map(Move::Dismiss);
    }
    if let Some(outsider) = wanted.filter(|candidate| !learners.contains(candidate)) {
        return Some(Move::Admit(outsider));
    }
    let steady = ready
        .iter()
        .copied()
        .filter(|learner| view.is_steady(learner));
    let next = best_swap(view, steady)
        .map(|(promote, demote)| Move::Swap { promote, demote })
        .or_else(|| better_leader(view).map(Move::Lead))
        .or(wanted.map(Move::Await))?;
    let unsteady = voters.iter().copied().find(|voter| !view.is_steady(voter));
    Some(unsteady.map_or(next, Move::Await))
}

/// Puts the best candidates first, each beside `chosen` and the candidates before it.
pub(super) fn order(
    view: &View,
    chosen: impl Iterator<Item = MemberId>,
    candidates: &mut [MemberId],
) {
    if !view.is_placed() {
        return;
    }
    let mut chosen: BTreeSet<_> = chosen
        .filter(|member| view.health(member) < MemberHealth::Silent)
        .collect();
    for at in 0..candidates.len().min(MAX_VOTERS + SPARES) {
        let cost = |position: &usize| Cost::of(view, &candidates[*position], &chosen);
        let best = (at..candidates.len()).min_by_key(cost).unwrap_or(at);
        candidates.swap(at, best);
        chosen.insert(candidates[at]);
    }
}

/// Whether a joint membership exchanges one voter that still works.
pub(super) fn is_swapping(view: &View, before: &BTreeSet<MemberId>) -> bool {
    let after = &view.membership.voters;
    view.is_placed()
        && before.len() == after.len()
        && (before.difference(after)).all(|voter| view.health(voter) < MemberHealth::Silent)
}

/// The live writers that could vote once they have caught up.
fn candidates(view: &View) -> impl Iterator<Item = MemberId> {
    let members = view.membership.members();
    view.facts.keys().copied().filter(move |member| {
        !view.membership.votes(member)
            && view.health(member) == MemberHealth::Live
            && view.electable(member)
            && view.program(member) == Program::Current
            && members
                .iter()
                .all(|other| other == member || other.peer != member.peer)
    })
}

/// Returns the cheapest candidate that costs less than a follower, and the dearest such follower.
fn best_swap(
    view: &View,
    candidates: impl Iterator<Item = MemberId>,
) -> Option<(MemberId, MemberId)> {
    let voters = &view.membership.voters;
    let candidates = candidates.collect::<Vec<_>>();
    let swaps = voters
        .iter()
        .filter(|voter| **voter != view.leader)
        .filter_map(|demote| {
            let others = voters - &BTreeSet::from([*demote]);
            let cost = |member| Cost::of(view, member, &others);
            let (new, promote) = candidates
                .iter()
                .map(|candidate| (cost(candidate), *candidate))
                .min()?;
            (new < cost(demote)).then(|| (new, Reverse(cost(demote)), promote, *demote))
        });
    swaps.min().map(|(.., promote, demote)| (promote, demote))
}

/// The voter with the lowest rank among the leader's equals. Unhealthy members pass no lead among themselves.
fn better_leader(view: &View) -> Option<MemberId> {
    if view.is_pinned || view.preference(&view.leader) < Some(Preference::Neutral) {
        return None;
    }
    let voters = view.membership.voters.iter().copied();
    let best = voters.min_by_key(|voter| view.succession(voter))?;
    (best != view.leader && view.fitness(&best) == view.fitness(&view.leader)).then_some(best)
}
