//! Draws conclusions from the links that the members of a group lack.

use std::collections::BTreeSet;

use mosaik_base::{compact::VecMap, id::MemberId};

use super::{
    health::Health,
    membership::{Membership, Reach, quorum},
};

/// Compares the links of a voter with the links of the leader.
///
/// The lead moves only to a voter that lacks a strict subset of the leader's missing links. So while no
/// link changes, the lead cannot move back.
pub(crate) fn reach(voter: &BTreeSet<MemberId>, leader: &BTreeSet<MemberId>) -> Reach {
    match (voter.is_subset(leader), voter.len() < leader.len()) {
        (false, _) => Reach::Worse,
        (true, false) => Reach::Equal,
        (true, true) => Reach::Better,
    }
}

/// Describes the missing links between running voters. `known` has the health of `me`, and of each voter
/// that is connected to `me`.
pub(crate) fn describe(
    me: MemberId,
    membership: &Membership,
    known: &VecMap<MemberId, &Health>,
) -> Vec<String> {
    // A voter that nobody reaches is absent, and no link is at fault.
    let is_reached = |voter: &MemberId| {
        known
            .values()
            .any(|health| !health.unreached.contains(voter))
    };
    let mut links = BTreeSet::new();
    for (member, health) in known {
        let others = health.unreached.iter().filter(|voter| is_reached(voter));
        links.extend(others.map(|other| (*member.min(other), *member.max(other))));
    }
    let name = |(a, b): &(MemberId, MemberId)| format!("{} to {}", a.peer.short(), b.peer.short());
    let names: Vec<_> = links.iter().map(name).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let mut notes = vec![format!("missing links: {}", names.join(", "))];
    let own = known.get(&me).and_then(|health| health.last);
    let latest = known.iter().max_by_key(|(_, health)| health.last);
    if let Some((ahead, _)) = latest.filter(|(_, health)| own.is_some() && health.last > own)
        && quorum(membership, &known.keys().copied().collect()).reached()
    {
        let ahead = ahead.peer.short();
        notes.push(format!(
            "this member reaches a majority, but cannot be elected: its log is behind the log of {ahead}"
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{log_id::LogId, membership::tests::n};

    fn set(members: &[u8]) -> BTreeSet<MemberId> {
        members.iter().copied().map(n).collect()
    }

    #[test]
    fn only_fewer_missing_links_are_better() {
        for (voter, leader, expected) in [
            (&[][..], &[2][..], Reach::Better),
            (&[5], &[2, 5], Reach::Better),
            (&[5], &[5], Reach::Equal),
            (&[3], &[2, 5], Reach::Worse),
            (&[2], &[], Reach::Worse),
        ] {
            assert_eq!(reach(&set(voter), &set(leader)), expected);
        }
    }

    #[test]
    fn absent_voter_is_no_missing_link() {
        let membership = Membership {
            log_id: LogId { term: 1, index: 0 },
            committed: true,
            leaving: None,
            voters: set(&[1, 2, 3, 4]),
            learners: set(&[]),
        };
        let health = |unreached: &[u8], index| Health {
            unreached: set(unreached),
            last: Some(LogId { term: 1, index }),
            ..Health::default()
        };
        let check = |healths: [Health; 3]| {
            describe(n(1), &membership, &(1..).map(n).zip(&healths).collect())
        };
        assert!(check([health(&[4], 5), health(&[4], 5), health(&[4], 9)]).is_empty());
        let notes = check([health(&[4], 5), health(&[3, 4], 5), health(&[2, 4], 9)]);
        let [two, three] = [2, 3].map(|number| n(number).peer.short());
        assert_eq!(notes[0], format!("missing links: {two} to {three}"));
        assert!(notes[1].ends_with(&format!("behind the log of {three}")));
    }
}
