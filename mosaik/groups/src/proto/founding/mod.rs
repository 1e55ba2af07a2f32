//! The founding protocol, which establishes at most one charter for a group.
//!
//! Raft needs a set of initial voters, and two disjoint sets would form two healthy clusters. So
//! before Raft starts, the members agree on one [`Charter`](charter::Charter):
//!
//! - **Search first.** A member that learns of an established charter joins it. Only listed members
//!   that hold the charter's state announce it, and announcements are never relayed.
//! - **Propose.** Enough eligible members must stay connected for a while, and all awaited sources
//!   must answer. The member with the lowest id then accepts a charter whose founders are the
//!   lowest ids. The proposer's acceptance is the proposal. With several founders, the [`assent`] of
//!   the other writers chooses the proposer, and the members among which it picks.
//! - **Accept** one charter at a time, and notify all its founders. The member is now *bound*.
//! - **Pledge** never to hold an entry of the charter. A founder pledges when acceptances time out,
//!   when it receives another pledge, or immediately if it is bound elsewhere. A founder never
//!   pledges after sealing.
//! - **Seal** when all founders have accepted, and run Raft.
//! - **Release** a member without an entry when the pledges leave no majority (a *blocking set*), or
//!   when no other founder is left. A founder that holds an entry stays, and is subject to the usual
//!   [rules for a lost quorum](super::membership). To those rules, a founder that has pledged is dead.
//!
//! The first committed entry *establishes* the charter. A majority holds that entry, so no blocking
//! set has pledged and a release by pledges is impossible. All founders have accepted, and each
//! accepts one charter at a time. So two established charters share no incarnation, unless a
//! majority of one charter kept its log in memory and is gone. The models in `tests` check this for
//! up to three founders, exhaustively within their stated bounds.
//!
//! Facts about an incarnation are permanent, so messages may be lost, duplicated or delayed. The
//! *round* guarantees this. A member's round only grows, and the member accepts only charters with
//! a higher round. So the member keeps a pledge without remembering its charter.
//!
//! # Why the rules are as they are
//! Without any one of these rules, some run breaks or blocks the group.
//! - *Any entry from a leader, not only a command, stops the last survivor from forgetting.*
//!   Counterexample with two founders: both hold the leader's first entry, which the leader commits
//!   and announces. The leader restarts with an empty log. The follower forgets the charter and
//!   founds a second one with the new incarnation.
//! - *A founder that has pledged joins as a new incarnation.* Counterexample with three founders:
//!   `a` and `c` establish the charter, and `b`, which had pledged, joins as the voter `b`. Then
//!   `a` and `b` acknowledge commands, and `a` restarts. `c` holds only the first entry, and sees
//!   one pledge and one dead incarnation. So `c` believes it is the last founder, and recovers
//!   without the commands.
//! - *A free member still answers a pledge.* Counterexample with three founders: `b` and `c`
//!   pledge, but `b`'s pledge is lost. `b` receives `c`'s pledge, becomes free and sends only
//!   `Free` from then on. `c` stays bound forever.
//! - *A founder that joins another charter pledges, and stays bound until it is a listed member.*
//!   Otherwise, if the other charter's announcers die, the founder could accept a third charter.
//!   Its first acceptance could then still establish the first charter.
//! - *Any member proposes if the lowest member is late.* Otherwise a poorly connected lowest member
//!   blocks the group.
//!
//! One wait remains. If one founder has pledged and another stays silent, a sealed founder keeps
//! waiting, because the silent founder may have sealed too. The wait ends when the silent founder
//! returns. In an in-memory group, it also ends when that founder restarts as a new incarnation, or
//! departs. If a durable founder has lost its disk, an operator recovers at a founder that has sealed, or
//! ends the charter if only founders that have pledged are left.

mod accepted_charter;
pub(crate) mod assent;
pub mod charter;
mod machine;
pub(crate) mod message;
pub(crate) mod status;
pub(crate) mod verdict;

#[cfg(test)]
mod tests;

pub(crate) use machine::Founding;
