//! The input of the planner, which decides on changes of the voters, the learners and the leader.
//!
//! The leader describes its group in a `View`: the Raft membership, facts about each member, and
//! the options.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use mosaik_base::{compact::VecMap, id::MemberId};
use serde::{Deserialize, Serialize};

pub(crate) use crate::proto::log_id::LogId;

/// Maximum number of voters. With more, each commit would wait for more copies than fault tolerance
/// warrants.
pub(crate) const MAX_VOTERS: usize = 9;
/// Number of learners kept in addition to the learners that are about to become voters.
pub(crate) const SPARES: usize = 2;
/// Silence never shrinks a group below this number of voters. In a smaller group, all live writers
/// vote.
pub(crate) const FEWEST: usize = 3;
/// Limit on how many entries a learner may lag the commit index and still become a voter. This is
/// one append batch, so the missing entries are already in flight, whatever the load and latency.
pub(crate) const CAUGHT_UP: u64 = 1024;
/// Delay between attempts to transfer leadership to a voter that is better suited.
pub(crate) const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// How long a leaving leader waits for its successor's election before it retries the transfer.
pub(crate) const HAND_OVER_TIME: Duration = Duration::from_millis(200);

/// The effective membership of a Raft group: the last one in the leader's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The entry that holds this membership. Every change is conditional on this id.
    pub log_id: LogId,
    /// Whether that entry is committed.
    pub committed: bool,
    /// The old voters of a joint membership. Both sets must then agree.
    pub leaving: Option<BTreeSet<MemberId>>,
    /// The voters; in a joint membership, the new voters.
    pub voters: BTreeSet<MemberId>,
    /// Members that receive the log but do not vote.
    pub learners: BTreeSet<MemberId>,
}

impl Membership {
    /// The sets of voters that must each agree by majority: one, or two while joint.
    pub fn configs(&self) -> impl Iterator<Item = &BTreeSet<MemberId>> {
        self.leaving.iter().chain([&self.voters])
    }

    /// Whether a member votes in any of the sets.
    pub fn votes(&self, member: &MemberId) -> bool {
        self.configs().any(|config| config.contains(member))
    }

    /// Whether the members that `counts` accepts are a majority of each set.
    pub fn is_quorum(&self, counts: impl Fn(&MemberId) -> bool) -> bool {
        let mut configs = self.configs();
        configs.all(|set| set.iter().filter(|voter| counts(voter)).count() > set.len() / 2)
    }

    /// Whether there is a single voter, which needs no confirmation from other members.
    pub(crate) fn has_single_voter(&self) -> bool {
        self.leaving.is_none() && self.voters.len() == 1
    }

    /// All voters and learners.
    pub fn members(&self) -> BTreeSet<MemberId> {
        let voters = self.configs().flatten();
        voters.chain(&self.learners).copied().collect()
    }
}

/// How a member joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Role {
    /// May become a learner and a voter.
    Writer,
    /// Follows the log from outside the membership, always.
    Observer,
}

/// A member's declared preference for being leader.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Preference {
    /// Leads only if no other voter can.
    Avoid,
    /// No preference.
    #[default]
    Neutral,
    /// Leads whenever it can.
    Prefer,
}

/// Whether a member's program supports the commands used so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Program {
    /// The program supports all used commands.
    Current,
    /// The member has not announced its commands.
    NoResponse,
    /// The program lacks a used command, and stops applying the log at that command.
    Outdated,
}

/// How the voters that a member reaches compare with the voters that the leader reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Reach {
    /// The member lacks a link that the leader has, or does not work.
    Worse,
    /// The member reaches the same voters, but is much farther from a majority.
    Farther,
    #[default]
    Equal,
    /// The member reaches all voters that the leader reaches. For some time it has also reached one
    /// more, or has reached a majority much faster.
    Better,
}

/// The zone and rank of a member that asks for *placement*, which spreads voters and leaders over
/// nodes and zones. A node asks for that with `Builder::spread` or `Builder::zone`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Site {
    /// The nodes of one zone may fail together. A member without a zone is taken to fail alone.
    pub(crate) zone: Option<Arc<str>>,
    /// A hash of the group and the peer. Among equals, the lowest rank votes and leads.
    pub(crate) rank: u64,
}

/// The leader's knowledge about one member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Facts {
    pub(crate) role: Role,
    /// Whether the member has a data directory.
    pub(crate) durable: bool,
    /// The last log index known to be replicated to the member; `None` before the first
    /// acknowledgement.
    pub(crate) matched: Option<u64>,
    /// How long the member has been silent; zero for the leader. Measured by the [failure
    /// detector](super::FailureDetector) inside the membership, and by the peer session outside it.
    pub(crate) silent_for: Duration,
    /// Whether a newer incarnation of the peer was admitted and this member's connection is dead.
    pub(crate) superseded: bool,
    /// Whether the member's signed departure was received. For the leader, whether it is about to
    /// shut down.
    pub(crate) departed: bool,
    /// Whether the member asked to leave the group for good.
    pub(crate) leaving: bool,
    pub(crate) preference: Preference,
    pub(crate) program: Program,
    pub(crate) reach: Reach,
    /// Whether the member's leader task keeps failing, or the member retires or is out of service.
    pub(crate) is_unfit: bool,
    pub(crate) site: Option<Site>,
    /// Whether the member has been live and caught up for [`STEADY_AFTER`](super::STEADY_AFTER).
    pub(crate) is_steady: bool,
    /// Whether the member has all files that the group keeps outside its state, such as the
    /// segments of a durable topic. Always set in a group without files.
    pub(crate) is_complete: bool,
}

/// The group options that affect membership.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Options {
    /// Target number of voters: odd, up to [`MAX_VOTERS`]. Default 5.
    pub(crate) voters: usize,
    /// Number of founders. Silence never shrinks the voter count below this. Default 1.
    pub(crate) founders: usize,
    /// Whether all voters keep their logs on disk. Only such writers may then get a vote. Default `false`.
    pub(crate) durable: bool,
    /// Silence after which a voter may be replaced and a learner is dropped. Default 30 s.
    pub(crate) evict_after: Duration,
    /// Silence up to which a member counts as live: a few heartbeats. Default 2 s.
    pub(crate) live_within: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            voters: 5,
            founders: 1,
            durable: false,
            evict_after: Duration::from_secs(30),
            live_within: Duration::from_secs(2),
        }
    }
}

impl Options {
    pub(crate) fn check(&self) -> Result<(), OptionsError> {
        if self.voters > MAX_VOTERS || self.voters.is_multiple_of(2) {
            return Err(OptionsError::Voters(self.voters));
        }
        if self.founders == 0 || self.founders > MAX_VOTERS {
            return Err(OptionsError::Founders(self.founders));
        }
        if self.evict_after <= self.live_within {
            return Err(OptionsError::EvictAfter(self.live_within));
        }
        Ok(())
    }

    /// The effective target number of voters: odd, and at least the number of founders.
    pub(crate) fn target(&self) -> usize {
        self.voters.max(self.founders) | 1
    }

    /// Minimum voter count when silent or superseded voters are removed without replacement.
    pub(crate) fn fewest(&self) -> usize {
        self.founders.max(FEWEST)
    }
}

/// Why options are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum OptionsError {
    /// Give an odd number of voters, at most [`MAX_VOTERS`].
    #[error("`voters = {0}` is not an odd number up to {MAX_VOTERS}")]
    Voters(usize),
    /// Give at least one founder, at most [`MAX_VOTERS`].
    #[error("`founders = {0}` is not between 1 and {MAX_VOTERS}")]
    Founders(usize),
    /// Give a longer `evict_after`: a member that is still counted as live must not be evicted.
    #[error("`evict_after` must be longer than {0:?}, for which a member counts as live")]
    EvictAfter(Duration),
}

/// The leader's assessment of a member, ordered from live to certainly gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum MemberHealth {
    /// Responded recently.
    Live,
    /// Has not responded recently, or shut down with its data. Not yet removable.
    Quiet,
    /// Silent for `evict_after`.
    Silent,
    /// Left for good, became an observer, or departed without a durable log.
    Left,
    /// Replaced by a newer incarnation of the same peer. The member's log is lost.
    Superseded,
}

/// The leader's knowledge at one instant. Only the leader of a term builds a view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct View {
    /// Milliseconds on a clock that is monotonic throughout this leadership.
    pub(crate) now: u64,
    pub(crate) leader: MemberId,
    /// Whether a majority confirmed the leader recently: see
    /// [`FailureDetector::confirmed`](super::FailureDetector).
    pub(crate) confirmed: bool,
    /// The commit index.
    pub(crate) commit: u64,
    /// The effective membership.
    pub(crate) membership: Membership,
    /// Facts about each member of the membership, and each connected member outside it.
    pub(crate) facts: VecMap<MemberId, Facts>,
    /// When this leader last proposed a change that [evicts](super::Change::evicts); `None` if it
    /// has not since its election.
    pub(crate) last_eviction: Option<u64>,
    /// When this leader last attempted a leadership transfer; `None` if it has not since its
    /// election.
    pub(crate) last_hand_over: Option<u64>,
    /// Whether an explicit transfer has chosen this leader.
    pub(crate) is_pinned: bool,
    pub(crate) options: Options,
}

impl View {
    pub(crate) fn health(&self, member: &MemberId) -> MemberHealth {
        let Some(facts) = self.facts.get(member) else {
            return MemberHealth::Quiet;
        };
        let volatile = !(self.options.durable && facts.durable);
        let leaving = facts.leaving || facts.role == Role::Observer;
        if facts.superseded {
            MemberHealth::Superseded
        } else if leaving || (facts.departed && volatile) {
            MemberHealth::Left
        } else if *member == self.leader {
            MemberHealth::Live
        } else if facts.silent_for >= self.options.evict_after {
            MemberHealth::Silent
        } else if facts.departed || facts.silent_for >= self.options.live_within {
            MemberHealth::Quiet
        } else {
            MemberHealth::Live
        }
    }

    /// Whether a member answers now, though it may be about to leave.
    pub(crate) fn answers(&self, member: &MemberId) -> bool {
        self.facts.get(member).is_some_and(|facts| {
            let is_recent = facts.silent_for < self.options.live_within;
            *member == self.leader || (is_recent && !facts.superseded && !facts.departed)
        })
    }

    /// Whether a member could ever vote: a writer, whose log is as durable as the voters' logs.
    pub(crate) fn electable(&self, member: &MemberId) -> bool {
        self.facts.get(member).is_some_and(|facts| {
            facts.role == Role::Writer && (facts.durable || !self.options.durable)
        })
    }

    pub(crate) fn has_disk(&self, member: &MemberId) -> bool {
        self.facts.get(member).is_some_and(|facts| facts.durable)
    }

    pub(crate) fn program(&self, member: &MemberId) -> Program {
        let facts = self.facts.get(member);
        facts.map_or(Program::NoResponse, |facts| facts.program)
    }

    /// Number of entries by which a member lags the commit index; `None` before its first
    /// acknowledgement.
    pub(crate) fn lag(&self, member: &MemberId) -> Option<u64> {
        let matched = self.facts.get(member)?.matched?;
        Some(self.commit.saturating_sub(matched))
    }

    /// Whether a member holds nearly the whole log.
    pub(crate) fn caught_up(&self, member: &MemberId) -> bool {
        *member == self.leader || self.lag(member).is_some_and(|lag| lag < CAUGHT_UP)
    }

    pub(crate) fn is_complete(&self, member: &MemberId) -> bool {
        self.facts.get(member).is_none_or(|facts| facts.is_complete)
    }

    /// Returns one of `voters` that answers, but lacks files. Such a voter matters when another
    /// member leaves, because that member may have the last copy of the files.
    pub(crate) fn incomplete_among(&self, voters: &BTreeSet<MemberId>) -> Option<MemberId> {
        (voters.iter().copied()).find(|voter| self.answers(voter) && !self.is_complete(voter))
    }

    /// A member's preference for leading. An unfit member gets `None`, which sorts below `Avoid`.
    pub(crate) fn preference(&self, member: &MemberId) -> Option<Preference> {
        let facts = self.facts.get(member).filter(|facts| !facts.is_unfit);
        facts.map(|facts| facts.preference)
    }

    /// How well a member is suited to lead; greater is better. Its connections to the voters count
    /// before its preference.
    pub(crate) fn fitness(&self, member: &MemberId) -> (Reach, Option<Preference>) {
        let reach = self.facts.get(member).map(|facts| facts.reach);
        (reach.unwrap_or_default(), self.preference(member))
    }

    /// A key that sorts members by their suitability as the next leader, best first.
    pub(crate) fn succession(&self, member: &MemberId) -> impl Ord + use<> {
        let site = self.site(member).filter(|_| self.is_placed());
        (
            Reverse(self.fitness(member)),
            site.map(|site| site.rank),
            *member,
        )
    }

    /// Whether all writers ask for placement, except for the writers that are gone.
    pub(crate) fn is_placed(&self) -> bool {
        let is_gone = |member| self.health(member) >= MemberHealth::Silent;
        self.site(&self.leader).is_some()
            && (self.facts.iter()).all(|(member, facts)| facts.site.is_some() || is_gone(member))
    }

    pub(crate) fn site(&self, member: &MemberId) -> Option<&Site> {
        self.facts.get(member)?.site.as_ref()
    }

    pub(crate) fn is_steady(&self, member: &MemberId) -> bool {
        self.caught_up(member) && self.facts.get(member).is_some_and(|facts| facts.is_steady)
    }

    /// The number of voters to aim for. With `voters = 1`, a leader that leaves needs a second voter as its successor.
    pub(crate) fn target(&self) -> usize {
        let leaves = self
            .facts
            .get(&self.leader)
            .is_some_and(|facts| facts.leaving);
        self.options.target().max(if leaves { 2 } else { 1 })
    }

    /// The minimum voter count at any time: the smallest of three, the target, and the number of
    /// live writers that can vote.
    ///
    /// A volatile voter that leaves stops within seconds. If the quorum would end with that stop, the removal cannot
    /// wait for a new writer to catch up, so only the voters count.
    pub(crate) fn floor(&self) -> usize {
        let most = FEWEST.min(self.options.target());
        let stays = |m: &MemberId| self.health(m) != MemberHealth::Left;
        let can_wait = self.options.durable || self.membership.is_quorum(stays);
        let able = |m: &MemberId| {
            self.membership.votes(m) || (can_wait && self.program(m) != Program::Outdated)
        };
        let live =
            |m: &&MemberId| self.health(m) == MemberHealth::Live && self.electable(m) && able(m);
        self.facts.keys().filter(live).take(most).count()
    }

    pub(crate) fn since(&self, moment: u64) -> Duration {
        Duration::from_millis(self.now.saturating_sub(moment))
    }
}
