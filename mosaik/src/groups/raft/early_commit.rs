//! Entries that are committed as soon as one follower has them.
//!
//! Of two or three voters, the leader and one other are a majority. Where the leader says that it has stored what it
//! sends, a follower that has stored it too knows as much as the leader will, once that hears of it: it need not be told
//! that the entry is committed, and applies it two ways earlier. Only entries of the leader's own term count, which commit
//! those before them (Ongaro, *Consensus: Bridging Theory and Practice*, 3.6.2).
//!
//! The leader may then be the last to know. Who asks it how far to read is therefore told of all that its log held when it
//! was asked, once that is committed.

use std::sync::OnceLock;

use openraft::{
    ServerState, async_runtime::watch::WatchReceiver as _, metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};

use super::types::{RaftMembership, Types};
use crate::id::MemberId;

/// Most voters of which two are a majority.
const MAX_VOTERS: usize = 3;

/// Who is a majority together with a leader.
#[derive(Debug, Default)]
pub(super) struct EarlyCommit {
    /// How this member stands; nothing where its log takes longer than it takes to send an entry.
    standing: OnceLock<WatchReceiverOf<Types, RaftServerMetrics<Types>>>,
}

impl EarlyCommit {
    /// From now on followers know by themselves. For a member whose log is in memory: what it sends, it has stored.
    pub(super) fn begin(&self, standing: WatchReceiverOf<Types, RaftServerMetrics<Types>>) {
        // A member is started once.
        let begun = self.standing.set(standing);
        debug_assert!(begun.is_ok());
    }

    /// Whether followers may know that something is committed before this member does, if it leads.
    ///
    /// Where there are more voters for good, all from when there were fewer is committed: the change to them was, in two
    /// steps.
    pub(super) fn may_know_first(&self) -> bool {
        self.standing.get().is_some_and(|standing| {
            let standing = standing.borrow_watched();
            let voters = standing.membership_config.membership().get_joint_config();
            !matches!(voters.as_slice(), [voters] if voters.len() > MAX_VOTERS)
        })
    }

    /// Whether this member, if it leads in this term, and a follower are a majority for an entry that is in the log by now.
    ///
    /// What openraft has published may be older than the last membership in the log, but not by two: it takes no request
    /// before it has published what became of the one before, and voters change in two steps, the first of which leaves
    /// them joint. Joint voters have no pairs here, so that no pair of those that were is taken for one of those that are.
    pub(super) fn are_majority(&self, follower: MemberId, term: u64) -> bool {
        self.standing.get().is_some_and(|standing| {
            let standing = standing.borrow_watched();
            standing.state == ServerState::Leader
                && standing.vote.leader_id.term == term
                && is_pair(
                    standing.membership_config.membership(),
                    standing.id,
                    follower,
                )
        })
    }
}

fn is_pair(membership: &RaftMembership, leader: MemberId, follower: MemberId) -> bool {
    let [voters] = membership.get_joint_config().as_slice() else {
        return false;
    };
    let votes = |member| voters.contains(member);
    voters.len() <= MAX_VOTERS && leader != follower && votes(&leader) && votes(&follower)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::{EmptyNode, Membership};

    use super::*;
    use crate::id::PeerId;

    fn member(number: u8) -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([number; 32]),
            boot: 1,
        }
    }

    /// Whether the first and another of five members are a pair where these vote.
    fn pair(voters: &[&[u8]], other: u8) -> bool {
        let configs = voters.iter().map(|set| set.iter().copied().map(member));
        let configs = configs.map(|set| set.collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=5).map(|n| (member(n), EmptyNode::new())).collect();
        let membership = Membership::new(configs, nodes).unwrap();
        is_pair(&membership, member(1), member(other))
    }

    #[test]
    fn two_of_up_to_three_voters_are_a_majority() {
        assert!(pair(&[&[1, 2]], 2));
        assert!(pair(&[&[1, 2, 3]], 2) && pair(&[&[1, 2, 3]], 3));
        assert!(!pair(&[&[1, 2, 3, 4]], 2));
        assert!(!pair(&[&[1, 2, 3, 4, 5]], 2));
    }

    #[test]
    fn who_does_not_vote_and_who_changes_voters_has_no_pair() {
        assert!(!pair(&[&[1, 2, 3]], 4));
        assert!(!pair(&[&[2, 3]], 2));
        assert!(!pair(&[&[1]], 1) && !pair(&[&[1]], 2));
        assert!(!pair(&[&[1, 2, 3], &[1, 2]], 2));
        assert!(!pair(&[&[1, 2, 3], &[1, 2, 3, 4]], 2));
    }
}
