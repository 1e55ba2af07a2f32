//! Tracks when each member last answered the leader, and when its last acknowledged request was
//! sent.
//!
//! openraft's view of a follower depends on the follower's disk, because a heartbeat may be answered
//! only after earlier entries. A slow disk must not look like a failed member. Each follower
//! therefore confirms receipt immediately, and sends the result when the request is done.

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{Instant, lock},
};

use crate::proto::membership::{Membership, quorum};

/// The time of the latest contact with each other member.
#[derive(Debug)]
pub(super) struct LastContact<T = Instant> {
    last: Mutex<VecMap<MemberId, T>>,
}

/// The term and time at which a leader sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SentAt {
    pub(super) term: u64,
    pub(super) at: Instant,
}

impl<T> Default for LastContact<T> {
    fn default() -> Self {
        Self {
            last: Mutex::default(),
        }
    }
}

impl<T: Copy + Ord> LastContact<T> {
    /// Records an answer from a member. The recorded time never decreases.
    pub(super) fn note(&self, from: MemberId, now: T) {
        let mut last = lock(&self.last);
        let at = last.entry(from).or_insert(now);
        *at = now.max(*at);
    }

    pub(super) fn get(&self, member: &MemberId) -> Option<T> {
        lock(&self.last).get(member).copied()
    }

    /// Removes former members, so that the map stays bounded.
    pub(super) fn forget_others(&self, membership: &Membership) {
        lock(&self.last)
            .retain(|member, _| membership.votes(member) || membership.learners.contains(member));
    }
}

impl LastContact {
    /// Returns the time since the leader `me` last had contact with a majority of every voter set.
    ///
    /// Contact before `began`, the start of the leadership, is ignored.
    pub(super) fn age(
        &self,
        membership: &Membership,
        me: MemberId,
        began: Instant,
        now: Instant,
    ) -> Duration {
        let last = lock(&self.last);
        let contacts = membership.configs().map(|voters| {
            let at = |voter: &MemberId| match *voter == me {
                true => now,
                false => last.get(voter).map_or(began, |at| began.max(*at)),
            };
            let mut contacts: Vec<_> = voters.iter().map(at).collect();
            contacts.sort_unstable();
            // Take the oldest contact within the most recent majority: the third oldest of five, or
            // the second oldest of four.
            let nth = contacts.len().saturating_sub(contacts.len() / 2 + 1);
            contacts.get(nth).copied().unwrap_or(began)
        });
        now.duration_since(contacts.min().unwrap_or(began))
    }
}

impl LastContact<SentAt> {
    /// Whether a majority of every voter set has acknowledged a request sent at or after `since`,
    /// in the same term. The leader `me` counts towards the majority.
    pub(super) fn is_majority_since(
        &self,
        membership: &Membership,
        me: MemberId,
        since: SentAt,
    ) -> bool {
        let mut noted = BTreeSet::from([me]);
        let last = lock(&self.last);
        noted.extend(
            last.iter()
                .filter(|(_, sent_at)| sent_at.term == since.term && sent_at.at >= since.at)
                .map(|(from, _)| *from),
        );
        quorum(membership, &noted).reached()
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::{id::PeerId, rt};

    use super::*;
    use crate::storage::LogId;

    fn member(n: u8) -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([n; 32]),
            boot: 0,
        }
    }

    fn set(members: &[u8]) -> BTreeSet<MemberId> {
        members.iter().copied().map(member).collect()
    }

    /// Member 1 has led since 1,000 ms, and the current time is 2,000 ms.
    fn check(voters: &[u8], leaving: Option<&[u8]>, contacts: &[(u8, u64)], age: u64) {
        let start = rt::now();
        let at = |millis| start + Duration::from_millis(millis);
        let membership = Membership {
            log_id: LogId { term: 1, index: 1 },
            committed: true,
            leaving: leaving.map(set),
            voters: set(voters),
            learners: BTreeSet::new(),
        };
        let last_contact = LastContact::default();
        let acked_heartbeats = LastContact::default();
        let sent_at = |term, millis| SentAt {
            term,
            at: at(millis),
        };
        for (from, millis) in contacts {
            last_contact.note(member(*from), at(*millis));
            acked_heartbeats.note(member(*from), sent_at(2, *millis));
        }
        let found = last_contact.age(&membership, member(1), at(1000), at(2000));
        assert_eq!(found, Duration::from_millis(age), "{voters:?} {contacts:?}");
        // `is_majority_since` agrees with `age` to the millisecond.
        if (1..1000).contains(&age) {
            let is_since = |term, millis| {
                acked_heartbeats.is_majority_since(&membership, member(1), sent_at(term, millis))
            };
            assert!(is_since(2, 2000 - age), "{voters:?} {contacts:?}");
            assert!(!is_since(2, 2001 - age), "{voters:?} {contacts:?}");
            // Acknowledgements from another term do not count.
            assert!(
                !is_since(1, 1) && !is_since(3, 1),
                "{voters:?} {contacts:?}"
            );
        }
    }

    #[test]
    fn age_follows_most_recent_majority() {
        check(&[1], None, &[], 0);
        check(&[1, 2], None, &[], 1000);
        check(&[1, 2], None, &[(2, 1900)], 100);
        check(&[1, 2, 3], None, &[(2, 1900)], 100);
        check(&[1, 2, 3], None, &[(2, 1900), (3, 1950)], 50);
        check(&[1, 2, 3, 4], None, &[(2, 1900), (3, 1950)], 100);
        check(&[1, 2, 3, 4], None, &[(3, 1950)], 1000);
        check(
            &[1, 2, 3, 4, 5],
            None,
            &[(2, 1900), (3, 1950), (4, 1100)],
            100,
        );
        // A leader that leaves its own group needs a majority of the others.
        check(&[2, 3, 4], None, &[(2, 1900), (3, 1950)], 100);
        check(&[2, 3, 4], None, &[(2, 1900)], 1000);
        check(&[], None, &[], 1000);
    }

    #[test]
    fn joint_membership_needs_both_majorities() {
        let joint = |contacts, age| check(&[1, 2, 3], Some(&[1, 4, 5]), contacts, age);
        joint(&[(2, 1900), (3, 1950)], 1000);
        joint(&[(2, 1900), (4, 1800)], 200);
    }

    #[test]
    fn stale_and_non_voter_contacts_are_ignored() {
        check(&[1, 2, 3], None, &[(2, 900), (3, 10)], 1000);
        check(&[1, 2, 3], None, &[(4, 1900), (5, 1950)], 1000);
        // An older contact is recorded after a newer contact.
        check(&[1, 2, 3], None, &[(2, 1900), (2, 1500)], 100);
    }
}
