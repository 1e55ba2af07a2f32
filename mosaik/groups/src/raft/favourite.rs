//! Avoids split votes by granting pre-votes to one candidate at a time.
//!
//! Before a member campaigns, it asks the other members whether they would vote for it (a
//! pre-vote). openraft answers each pre-vote independently. If two members time out together, both
//! pass the pre-vote and vote for themselves, so neither wins. This affects one election in twenty
//! after a leader is lost.
//!
//! Here, a member favours one candidate at a time, and does not campaign meanwhile. If two members
//! ask each other, the better candidate gets the pre-vote.
//!
//! This only affects speed. A favourite expires after about one round trip, so a candidate that
//! cannot receive messages does not block other candidates.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{Instant, lock},
};

use crate::storage::LogId;

/// A member that requests a pre-vote. A greater value is a better candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// The term that the candidate would campaign in.
    pub(super) term: u64,
    /// The last entry of the candidate's log.
    pub(super) last: Option<LogId>,
    /// Breaks ties, so that all members favour the same candidate.
    pub(super) member: MemberId,
}

/// The currently favoured candidate, if any.
#[derive(Debug, Default)]
pub(super) struct Favourite(Mutex<Option<Favoured>>);

#[derive(Clone, Copy, Debug)]
struct Favoured {
    candidate: Candidate,
    is_me: bool,
    since: Instant,
}

impl Favourite {
    /// Makes this member the favourite. Returns false if another candidate was granted a pre-vote
    /// within `window`.
    pub(super) fn campaign(&self, me: Candidate, now: Instant, window: Duration) -> bool {
        self.change(me, true, now, window, |held| held.is_me)
    }

    /// Makes `other` the favourite. Returns false if, within `window`, a third member was granted a
    /// pre-vote or this member campaigned as the better candidate.
    pub(super) fn grant(&self, other: Candidate, now: Instant, window: Duration) -> bool {
        self.change(other, false, now, window, |held| match held.is_me {
            true => held.candidate < other,
            false => held.candidate.member == other.member,
        })
    }

    /// Makes `candidate` the favourite if there is no recent favourite, or if `yields` returns true
    /// for that favourite.
    fn change(
        &self,
        candidate: Candidate,
        is_me: bool,
        now: Instant,
        window: Duration,
        yields: impl FnOnce(Favoured) -> bool,
    ) -> bool {
        let mut held = lock(&self.0);
        let recent = held.filter(|held| now.duration_since(held.since) < window);
        let changes = recent.is_none_or(yields);
        if changes {
            *held = Some(Favoured {
                candidate,
                is_me,
                since: now,
            });
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::{id::PeerId, rt};

    use super::*;

    fn candidate(term: u64, index: u64, peer: u8) -> Candidate {
        Candidate {
            term,
            last: Some(LogId { term: 1, index }),
            member: MemberId {
                peer: PeerId::from_bytes([peer; 32]),
                boot: 1,
            },
        }
    }

    const WINDOW: Duration = Duration::from_millis(20);

    #[test]
    fn one_candidate_is_granted_at_a_time() {
        let began = rt::now();
        let favourite = Favourite::default();
        let at = |millis| began + Duration::from_millis(millis);
        let asks = |millis, candidate| favourite.grant(candidate, at(millis), WINDOW);
        let campaigns = |millis, me| favourite.campaign(me, at(millis), WINDOW);
        let first = candidate(2, 5, 1);
        let second = candidate(3, 6, 2);
        let me = candidate(2, 5, 3);
        assert!(asks(0, first));
        assert!(!asks(1, second) && !campaigns(1, me));
        // The same member asks again, in a later term.
        assert!(asks(10, candidate(3, 5, 1)));
        assert!(!asks(29, second) && !campaigns(29, me));
        assert!(asks(30, second));
        assert!(campaigns(50, me) && campaigns(51, me));
    }

    #[test]
    fn mutual_pre_votes_favour_better_candidate() {
        // The better candidate wins by id, by log and by term, respectively.
        for (worse, better) in [
            (candidate(2, 5, 1), candidate(2, 5, 2)),
            (candidate(2, 5, 2), candidate(2, 6, 1)),
            (candidate(2, 6, 2), candidate(3, 5, 1)),
        ] {
            for (me, other, granted) in [(worse, better, true), (better, worse, false)] {
                let now = rt::now();
                let favourite = Favourite::default();
                assert!(favourite.campaign(me, now, WINDOW));
                assert_eq!(favourite.grant(other, now, WINDOW), granted);
                assert_eq!(favourite.campaign(me, now, WINDOW), !granted);
            }
        }
    }
}
