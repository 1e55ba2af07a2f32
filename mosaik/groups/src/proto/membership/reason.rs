//! The reasons why the planner does not make a membership change.
//!
//! The planner is the leader's choice of the next change, in `plan.rs`. The *files* in some reasons are those that a group keeps
//! outside its state, such as the segments of a durable topic.

use std::time::Duration;

use mosaik_base::id::MemberId;

use super::{quorum::Quorum, view::LogId};

/// Why a change is not made, or not yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum Reason {
    /// No majority has confirmed this leader recently, so the leader itself may be isolated.
    #[error("no majority has confirmed the leader lately")]
    NotConfirmed,
    /// The last change is not committed yet; the next waits for it.
    #[error("the change at {0} is not committed yet")]
    InFlight(LogId),
    /// The live voters are not a quorum, so nothing can be committed.
    #[error("nothing can be committed: {0}")]
    NoQuorum(Quorum),
    /// A learner lacks too much of the log to vote.
    #[error("{member} is not caught up: {entries} entries behind")]
    Behind {
        member: MemberId,
        /// Number of entries by which the learner lags the commit index.
        entries: u64,
    },
    /// Nothing has been replicated to a learner yet.
    #[error("{0} is not caught up: nothing replicated yet")]
    NothingReplicated(MemberId),
    /// A learner lacks files, and no voter is gone.
    #[error("{0} stays a learner until it has fetched the group's files")]
    IncompleteLearner(MemberId),
    /// There are too many voters, but one that would stay lacks files.
    #[error("no voter is removed until {0} has fetched the group's files")]
    IncompleteVoter(MemberId),
    /// A learner has not responded recently.
    #[error("{member} has not answered for {} s", silent_for.as_secs())]
    NoResponse {
        member: MemberId,
        silent_for: Duration,
    },
    /// A writer without a data directory stays a learner in a durable group.
    #[error("{0} stays a learner: it has no data directory")]
    NoDataDir(MemberId),
    /// A voter has no disk, and too few writers with disks are ready to take all votes.
    #[error(
        "the votes move to the writers with data directories once {needed} have caught up; {ready} have"
    )]
    TooFewDisks { ready: usize, needed: usize },
    /// A learner's binary lacks a command that the group has used. The learner stops at that command, so it is not promoted.
    #[error("{0} gets no vote: it does not know a command that was used; update it")]
    OutdatedProgram(MemberId),
    /// A learner has not announced which commands it supports.
    #[error("{0} has not reported its commands yet")]
    UnknownProgram(MemberId),
    /// Another incarnation of the same peer is still in the membership and not known to be dead.
    #[error(
        "{member} waits: incarnation {boot} of the same peer is a member and not known to be dead"
    )]
    OtherBoot {
        /// The member that waits.
        member: MemberId,
        /// The other incarnation.
        boot: u64,
    },
    /// A voter is silent, but not yet for long enough to be replaced.
    #[error(
        "{member} has been silent for {} s, and may be replaced in {}",
        silent_for.as_secs(),
        rounded_up(*evict_in)
    )]
    Quiet {
        member: MemberId,
        silent_for: Duration,
        /// Time until the voter may be replaced.
        evict_in: Duration,
    },
    /// A durable voter has shut down. Only a ready learner may replace it, and not before
    /// `evict_after`.
    #[error("{0} has shut down with its data and keeps its vote")]
    ShutDown(MemberId),
    /// A voter is silent, but another voter was evicted for silence too recently.
    #[error("one voter was removed {} s ago, the next in {}", ago.as_secs(), rounded_up(*next_in))]
    Paced {
        /// Time since the last eviction.
        ago: Duration,
        /// Time until the next eviction is allowed.
        next_in: Duration,
    },
    /// A voter is gone, no learner is ready to replace it, and the voter count may not shrink.
    #[error(
        "{member} is gone, but no learner is ready to replace it, and {voters} voters may shrink only \
         to an odd number of at least {fewest}"
    )]
    NoReplacement {
        member: MemberId,
        /// Current number of voters.
        voters: usize,
        /// Minimum number of voters after a removal without replacement.
        fewest: usize,
    },
    /// A voter is leaving, but its removal would take the voter count below `View::floor`.
    #[error("{member} is leaving, but {floor} voters are needed and no learner is ready yet")]
    BelowFloor {
        member: MemberId,
        /// Minimum number of voters.
        floor: usize,
    },
    /// A learner is ready, but an even number of voters tolerates no more failures than one voter
    /// fewer.
    #[error(
        "{member} stays a learner: {voters} voters plus one tolerate no more failures, so it waits for a second \
         learner"
    )]
    WaitsForPair {
        member: MemberId,
        /// Current number of voters.
        voters: usize,
    },
    /// The change would leave the voters without a live majority.
    #[error("the voters would be left without a quorum: {0}")]
    WouldLoseQuorum(Quorum),
    /// The leader is leaving, but no other voter is live and caught up.
    #[error("the leader is leaving, but no other voter is live and caught up")]
    NoSuccessor,
    /// Another voter should lead, but a leadership transfer was attempted recently.
    #[error("{to} should lead; handing over is tried again in {}", rounded_up(*next_in))]
    HandOverPaused {
        to: MemberId,
        /// Time until the next attempt.
        next_in: Duration,
    },
    /// A vote or the lead should move, but a member has not worked for long enough.
    #[error("a better placement waits until {0} has been caught up for a minute")]
    NotSteady(MemberId),
    /// All voter and learner slots are taken, so some writers follow from outside the membership.
    #[error("writers that act as observers, because all seats are taken: {writers}")]
    NoSlot { writers: usize },
}

/// Remaining time in whole seconds, rounded up.
pub(super) fn rounded_up(time: Duration) -> String {
    let up = u64::from(time.subsec_nanos() > 0);
    format!("{} s", time.as_secs().saturating_add(up))
}
