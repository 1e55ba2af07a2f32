//! Decides a panic from the answers of the members.

use serde::{Deserialize, Serialize};

use crate::{compact::VecMap, groups::proto::membership::Membership, id::MemberId};

/// One member's knowledge of a panic. The encoding is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The member has no result for the entry yet.
    Behind,
    /// The member has the same panic.
    Panicked,
    /// The member has stored the panic.
    Stored,
    /// A majority of the voters has stored the panic.
    Settled,
    /// The member has applied the entry without the panic.
    Succeeded,
    /// The member's state comes from a later snapshot, and the member knows no such panic.
    Past,
    /// The member's result proves nothing, because its state differs or is in doubt.
    Abstains,
    /// The member runs a version before 0.1.4, which keeps no records.
    Unaware,
}

/// The next step for a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Store the panic, and begin the second round.
    Store,
    Settle,
    /// Copy the state of one of these members.
    Overrule(Vec<MemberId>),
    /// Continue, and leave the decision to the comparison of replicas.
    Defer,
}

/// The answers to one question so far.
#[derive(Debug)]
pub(crate) struct Round<'a> {
    pub(crate) me: MemberId,
    pub(crate) membership: &'a Membership,
    /// Includes the answer of the local member.
    pub(crate) answers: VecMap<MemberId, Answer>,
}

impl Round<'_> {
    /// Returns `None` if the answers do not suffice. `is_complete` says that no further answer is expected.
    pub(crate) fn verdict(&self, is_complete: bool) -> Option<Verdict> {
        if self.has(Answer::Settled) {
            return Some(Verdict::Settle);
        }
        // The last member to answer may be the one that has acknowledged a success.
        if !is_complete {
            return None;
        }
        if self.has(Answer::Succeeded) {
            return Some(self.overrule(Answer::Succeeded));
        }
        if self.is_majority(|answer| answer == Answer::Stored) {
            return Some(Verdict::Settle);
        }
        // An observer may reach only some members, so it must not decide for the group.
        let is_member = self.membership.members().contains(&self.me);
        let is_first_round = self.answers.get(&self.me) != Some(&Answer::Stored);
        let agrees = |answer| matches!(answer, Answer::Panicked | Answer::Stored);
        if is_member && is_first_round && self.is_majority(agrees) {
            return Some(Verdict::Store);
        }
        if self.has(Answer::Past) {
            return Some(self.overrule(Answer::Past));
        }
        let has_result = |answer| answer != Answer::Behind;
        let results = self.answers.values().filter(|answer| has_result(**answer));
        let is_final = match is_member {
            true => self.has(Answer::Unaware) || self.is_majority(has_result),
            false => results.count() > 1,
        };
        // In the second round, a majority has had the panic, and no member objects.
        is_final.then_some(match is_first_round {
            true => Verdict::Defer,
            false => Verdict::Settle,
        })
    }

    fn has(&self, wanted: Answer) -> bool {
        self.answers.values().any(|answer| *answer == wanted)
    }

    fn is_majority(&self, counts: fn(Answer) -> bool) -> bool {
        self.membership
            .is_quorum(|voter| self.answers.get(voter).copied().is_some_and(counts))
    }

    fn overrule(&self, wanted: Answer) -> Verdict {
        let sources = self.answers.iter().filter(|(_, answer)| **answer == wanted);
        Verdict::Overrule(sources.map(|(member, _)| *member).collect())
    }
}
