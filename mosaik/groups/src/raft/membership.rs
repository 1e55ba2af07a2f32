//! Computes the log entries of a membership change.
//!
//! openraft's own changes skip the joint membership if all old and new majorities overlap. Early commit and
//! recovery rely on that entry, so each change of the voters gets one here.

use mosaik_base::id::MemberId;
use openraft::errors::NodeNotFound;

use super::types::RaftMembership;
use crate::proto::membership::{Membership, Step};

/// Returns the memberships that execute `step`, in the order in which they must be committed.
///
/// # Errors
/// Fails if a voter would be no member.
pub(super) fn entries(
    current: &Membership,
    step: &Step,
) -> Result<Vec<RaftMembership>, NodeNotFound<MemberId>> {
    let mut voters = current.voters.clone();
    let mut members = current.members();
    match step {
        Step::Voters {
            promote, remove, ..
        } => voters = &(&voters | promote) - remove,
        Step::Swap { promote, demote } => {
            voters.insert(*promote);
            voters.remove(demote);
        }
        Step::MoveToDisks(disks) => {
            // The planner finishes this change, because the leader may have to hand over first.
            let joint = vec![voters, disks.clone()];
            return Ok(vec![RaftMembership::new(joint, members)?]);
        }
        Step::AddLearners(learners) => members.extend(learners),
        Step::DropLearners(learners) => members = &members - learners,
        Step::FinishJoint | Step::FinishSwap => {}
        Step::HandOver(_) | Step::MoveLead(_) => return Ok(Vec::new()),
    }
    let mut entries = Vec::new();
    if voters != current.voters {
        let joint = vec![current.voters.clone(), voters.clone()];
        entries.push(RaftMembership::new(joint, members.clone())?);
    }
    // Only a swap keeps the former voters as learners.
    if !matches!(step, Step::Swap { .. } | Step::FinishSwap) {
        members.retain(|member| voters.contains(member) || !current.votes(member));
    }
    entries.push(RaftMembership::new(vec![voters], members)?);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::storage::LogId;

    fn set(members: &[u64]) -> BTreeSet<MemberId> {
        members.iter().copied().map(MemberId::from).collect()
    }

    #[test]
    fn step_that_keeps_the_new_voters_takes_one_entry() {
        for (step, leaving, members) in [
            (Step::FinishJoint, Some(set(&[1, 3])), set(&[1, 2, 4])),
            (Step::FinishSwap, Some(set(&[1, 3])), set(&[1, 2, 3, 4])),
            (Step::DropLearners(set(&[4])), None, set(&[1, 2])),
        ] {
            let current = Membership {
                log_id: LogId { term: 1, index: 1 },
                committed: true,
                leaving,
                voters: set(&[1, 2]),
                learners: set(&[4]),
            };
            let expected = RaftMembership::new(vec![set(&[1, 2])], members).unwrap();
            assert_eq!(entries(&current, &step), Ok(vec![expected]), "{step:?}");
        }
    }
}
