//! Moves the votes from writers without disks to writers with disks.
//!
//! Writers without disks that start first get the votes. They would then acknowledge commands that no disk has. So once
//! enough writers with disks have caught up, one joint change makes them the only voters. From then on
//! [`Options::durable`](super::Options::durable) holds, and no writer without a disk gets a vote again.
//!
//! The move is one change, so no leader ever finds it half done. The joint membership names its goal, which lets a
//! leader without a disk hand over before the change is finished.

use std::collections::BTreeSet;

use mosaik_base::id::MemberId;

use super::view::{FEWEST, MemberHealth, View};

/// The number of writers with disks that the move needs, or `None` if all voters have disks.
///
/// One laptop with a disk must not take the votes of three servers, which tolerate a failure.
pub(super) fn needed(view: &View) -> Option<usize> {
    let voters = &view.membership.voters;
    if view.options.durable || voters.iter().all(|voter| view.has_disk(voter)) {
        return None;
    }
    Some(voters.len().min(FEWEST).max(view.options.founders))
}

/// The members with disks that could be the only voters at once, present voters first. `ready` are the learners that
/// could vote.
pub(super) fn caught_up(view: &View, ready: &[MemberId]) -> Vec<MemberId> {
    let works = |member: &MemberId| {
        view.health(member) == MemberHealth::Live
            && view.caught_up(member)
            && view.is_complete(member)
            && view.facts.get(member).is_some_and(|facts| !facts.is_unfit)
    };
    let members = view.membership.voters.iter().chain(ready).copied();
    members
        .filter(|member| view.has_disk(member) && works(member))
        .collect()
}

/// The `candidates` that must become learners although no slot is free, because the move needs their disks.
pub(super) fn missing_learners(view: &View, candidates: &[MemberId]) -> BTreeSet<MemberId> {
    let mut members = view.membership.members();
    members.retain(|member| view.has_disk(member) && view.health(member) < MemberHealth::Silent);
    let missing = needed(view).unwrap_or(0).saturating_sub(members.len());
    let with_disks = candidates.iter().filter(|writer| view.has_disk(writer));
    with_disks.take(missing).copied().collect()
}

/// Whether a joint membership ends the votes of the last writers without disks.
pub(super) fn is_moving(view: &View, before: &BTreeSet<MemberId>) -> bool {
    let has_disk = |voter: &MemberId| view.has_disk(voter);
    view.membership.voters.iter().all(has_disk) && !before.iter().all(has_disk)
}
