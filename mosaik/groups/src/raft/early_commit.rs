//! Early commit: in a small group, a follower commits an entry as soon as it has stored the entry.
//!
//! With two or three voters, the leader and one follower form a majority. If the leader has already
//! stored an entry that it sends, the entry is committed once the follower stores it. The follower
//! needs no commit notification, and applies the entry one round trip earlier. This only holds for
//! entries of the leader's own term, which also commit all earlier entries (Ongaro, *Consensus:
//! Bridging Theory and Practice*, 3.6.2).
//!
//! The leader may then be the last to learn of a commit. A read index therefore covers the leader's
//! whole log at the time of the request, and waits until these entries are committed.
//!
//! Only logs in memory commit early: a durable leader would have to sync before it sends.
//!
//! Gain in `bench groups`, row "one after another, follower, p50": 183 µs with early commit, 239 µs
//! without.

use std::sync::OnceLock;

use mosaik_base::id::MemberId;
use openraft::{
    ServerState, async_runtime::watch::WatchReceiver as _, metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};

use super::types::{RaftMembership, Types};

/// The largest number of voters for which two are a majority.
const MAX_VOTERS: usize = 3;

/// Decides which followers may commit early.
#[derive(Debug, Default)]
pub(super) struct EarlyCommit {
    /// This member's role and membership. Unset if the log may store an entry only after the entry
    /// was sent.
    role_metrics: OnceLock<WatchReceiverOf<Types, RaftServerMetrics<Types>>>,
}

impl EarlyCommit {
    /// Enables early commit. Requires an in-memory log, which stores every entry before it is sent.
    pub(super) fn begin(&self, role_metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>) {
        // A member is started once.
        let begun = self.role_metrics.set(role_metrics);
        debug_assert!(begun.is_ok());
    }

    /// Whether followers may learn of a commit before this member does as leader.
    ///
    /// Returns false once a change to more than `MAX_VOTERS` voters is committed. Having it in the log
    /// is not enough: while the metrics lag, a follower can commit entries that follow the joint
    /// membership, and only the commit of the final membership covers those.
    pub(super) fn may_know_first(&self) -> bool {
        self.role_metrics.get().is_some_and(|role_metrics| {
            let role_metrics = role_metrics.borrow_watched();
            !has_outgrown_pairs(
                role_metrics.committed_membership_config.membership(),
                role_metrics.membership_config.membership(),
            )
        })
    }

    /// Whether this member leads in `term` and forms a majority with `follower`, for any entry
    /// already in the log.
    ///
    /// The membership in openraft's metrics may lag behind the log by one change, but not by two.
    /// `Node::change` awaits the metrics of each membership before it appends the next. Voters change in two
    /// steps, through a joint membership, which never allows early commit. A majority of the old
    /// voters is therefore never mistaken for a majority of the new voters.
    pub(super) fn are_majority(&self, follower: MemberId, term: u64) -> bool {
        self.role_metrics.get().is_some_and(|role_metrics| {
            let role_metrics = role_metrics.borrow_watched();
            role_metrics.state == ServerState::Leader
                && role_metrics.vote.leader_id.term == term
                && is_pair(
                    role_metrics.membership_config.membership(),
                    role_metrics.id,
                    follower,
                )
        })
    }
}

fn has_outgrown_pairs(committed: &RaftMembership, latest: &RaftMembership) -> bool {
    [committed, latest].iter().all(|membership| {
        matches!(membership.get_joint_config().as_slice(), [voters] if voters.len() > MAX_VOTERS)
    })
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

    use mosaik_base::id::PeerId;
    use openraft::{EmptyNode, Membership};

    use super::*;

    fn member(number: u8) -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([number; 32]),
            boot: 1,
        }
    }

    /// A membership with these voter sets among five members.
    fn membership(voters: &[&[u8]]) -> RaftMembership {
        let configs = voters.iter().map(|set| set.iter().copied().map(member));
        let configs = configs.map(|set| set.collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=5).map(|n| (member(n), EmptyNode::new())).collect();
        Membership::new(configs, nodes).unwrap()
    }

    /// Whether member 1 and `other` may commit early.
    fn pair(voters: &[&[u8]], other: u8) -> bool {
        is_pair(&membership(voters), member(1), member(other))
    }

    #[test]
    fn reads_cover_the_log_until_growth_is_committed() {
        let three = membership(&[&[1, 2, 3]]);
        let joint = membership(&[&[1, 2, 3], &[1, 2, 3, 4, 5]]);
        let five = membership(&[&[1, 2, 3, 4, 5]]);
        assert!(!has_outgrown_pairs(&three, &joint));
        assert!(!has_outgrown_pairs(&joint, &five));
        assert!(has_outgrown_pairs(&five, &five));
        assert!(!has_outgrown_pairs(&five, &joint));
    }

    #[test]
    fn two_of_up_to_three_voters_are_a_majority() {
        assert!(pair(&[&[1, 2]], 2));
        assert!(pair(&[&[1, 2, 3]], 2) && pair(&[&[1, 2, 3]], 3));
        assert!(!pair(&[&[1, 2, 3, 4]], 2));
        assert!(!pair(&[&[1, 2, 3, 4, 5]], 2));
    }

    #[test]
    fn non_voters_and_joint_configs_have_no_pair() {
        assert!(!pair(&[&[1, 2, 3]], 4));
        assert!(!pair(&[&[2, 3]], 2));
        assert!(!pair(&[&[1]], 1) && !pair(&[&[1]], 2));
        assert!(!pair(&[&[1, 2, 3], &[1, 2]], 2));
        assert!(!pair(&[&[1, 2, 3], &[1, 2, 3, 4]], 2));
    }
}
