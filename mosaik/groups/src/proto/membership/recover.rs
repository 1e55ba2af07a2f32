//! Recovery from a permanently lost quorum: whether to found a descendant charter, and on which
//! member.
//!
//! The descendant starts from the whole log of the replica with the greatest last log id. Recovery
//! has three possible causes:
//!
//! - **Proof** (volatile charters). No majority of the membership can ever exist again, *and* no
//!   later membership unknown to the survivors can exist. Dead voters prove only the first part.
//!   Before they died, they may have promoted other voters, which may still acknowledge commands
//!   behind a partition. So enough voters must *attest* that this membership is the last in their
//!   logs that the remaining voters are no majority. Survivors attest, and are bound to the
//!   recovery from then on. Departed members attest if their departure message names their last
//!   membership.
//! - **A timeout**, only if `recover_after` is declared. Silence is no proof.
//! - **An admin request.** Neither this nor a timeout can fence an unreachable old majority. The
//!   caller reports that risk ([`Descendant::unfenced`]).
//!
//! Every survivor may compute the decision, but only the chosen founder acts on it. Members that
//! see different survivors may choose different founders. The founding protocol and the precedence
//! between charters then resolve the conflict.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::MemberId,
};

use super::{
    plan::useful,
    quorum::{Death, Quorum, majority, provably_dead, quorum},
    reason::rounded_up,
    view::{LogId, Membership, Options},
};

/// The report of a survivor: a reachable member that holds the charter's state and has promised to
/// stop running the charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Replica {
    /// The last entry in the survivor's log.
    pub(crate) last: LogId,
    /// The last membership entry in the survivor's log.
    pub(crate) membership: LogId,
    /// Whether the log survives a restart.
    pub(crate) durable: bool,
    /// Whether the survivor may vote; false for an observer.
    pub(crate) writer: bool,
}

/// One member's view of a charter that has lost its quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// The last membership in the log of any survivor.
    pub(crate) membership: Membership,
    /// The members that are reachable and hold the state.
    pub(crate) survivors: VecMap<MemberId, Replica>,
    /// The members known to be dead, whose logs are lost.
    pub(crate) evidence: VecMap<MemberId, Death>,
    /// The last membership in each departed member's log, if its signed departure names one.
    pub(crate) last_memberships: VecMap<MemberId, LogId>,
    /// Reachable writers without the state that may also be founders: newer incarnations and future
    /// learners.
    pub(crate) newcomers: BTreeSet<MemberId>,
    /// How long the quorum has been continuously lost.
    pub(crate) lost_for: Duration,
    /// The declared time without a quorum after which the group re-forms.
    pub(crate) recover_after: Option<Duration>,
    /// Whether an operator requested the recovery.
    pub(crate) operator: bool,
    pub(crate) options: Options,
}

/// The justification for founding a descendant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Cause {
    /// No majority can exist, now or ever.
    Proof,
    /// The quorum has been lost for the declared `recover_after`.
    Declared,
    /// An operator requested the recovery.
    Operator,
}

/// A descendant charter to be founded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Descendant {
    /// The member that founds the descendant, after applying all of its own log.
    pub(crate) founder: MemberId,
    /// All founders, including `founder`.
    pub(crate) founders: BTreeSet<MemberId>,
    /// The last entry in the log of `founder`.
    pub(crate) last: LogId,
    pub(crate) cause: Cause,
    /// Voters that are neither reachable nor known to be dead. If they are a majority of the old
    /// charter, or have promoted other voters, they can still acknowledge commands.
    pub(crate) unfenced: BTreeSet<MemberId>,
}

/// Why no descendant is founded, or not yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum RecoveryBlocked {
    /// No reachable member holds the state.
    #[error("no member that holds the state is reachable")]
    NoReplica,
    /// A quorum is reachable: there is nothing to recover from.
    #[error(
        "nothing to recover from: {} voters are reachable, {} are a quorum",
        .0.have,
        .0.need
    )]
    QuorumReachable(Quorum),
    /// A survivor knows a later membership, on which the decision must be based.
    #[error("{member} knows of a later membership, at {log_id}")]
    LaterMembership {
        member: MemberId,
        /// The entry of the later membership.
        log_id: LogId,
    },
    /// A durable charter waits for its members, unless declared otherwise.
    #[error(
        "a durable group waits for its members to come back: {}",
        listed(missing)
    )]
    Durable {
        /// The voters that are not reachable.
        missing: BTreeSet<MemberId>,
    },
    /// Too few voters are proven dead, and the missing voters may still return.
    #[error(
        "too few voters are proven dead; these may come back: {}",
        listed(missing)
    )]
    MayReturn {
        /// The voters that are neither reachable nor known to be dead.
        missing: BTreeSet<MemberId>,
    },
    /// The dead voters were numerous enough to have changed the membership without the survivors'
    /// knowledge.
    #[error(
        "the lost voters may have changed the membership before they died: {need} members must attest that they did \
         not, {attested} do"
    )]
    MayHaveMovedOn {
        /// Number of members that attest that there is no later membership.
        attested: usize,
        /// Number of attestations required.
        need: usize,
    },
    /// A change of the membership was not committed, and the survivors can elect a leader without it.
    #[error("{member} has a later log without the change at {change}, and may yet be elected")]
    Undecided {
        /// The survivor with the later log.
        member: MemberId,
        /// The entry of the change.
        change: LogId,
    },
    /// The group re-forms by itself, later.
    #[error("the group is founded again automatically in {}, as declared", rounded_up(*next_in))]
    After {
        /// Time until the group re-forms.
        next_in: Duration,
    },
}

impl RecoveryBlocked {
    /// Whether a volatile charter only lacks the proof that its missing voters are gone.
    pub(crate) fn lacks_proof(&self) -> bool {
        matches!(self, Self::MayReturn { .. } | Self::MayHaveMovedOn { .. })
    }
}

impl Loss {
    /// Voters that are neither reachable nor known to be dead.
    pub(crate) fn unfenced(&self) -> BTreeSet<MemberId> {
        let voters = self.membership.configs().flatten().copied();
        voters
            .filter(|m| !self.survivors.contains_key(m) && !self.evidence.contains_key(m))
            .collect()
    }

    /// Whether the group re-forms by itself after a timeout.
    pub(crate) fn ends_in_time(&self) -> bool {
        self.recover_after.is_some()
    }

    /// Whether the recovery timeout has expired.
    pub(crate) fn is_timed_out(&self) -> bool {
        self.recover_after
            .is_some_and(|after| self.lost_for >= after)
    }
}

/// Returns the descendant to found now, or the reason to wait.
pub(crate) fn refound(loss: &Loss) -> Result<Descendant, RecoveryBlocked> {
    let (founder, replica) = best(&loss.survivors).ok_or(RecoveryBlocked::NoReplica)?;
    let known = loss.membership.log_id;
    if let Some((&member, replica)) = loss.survivors.iter().find(|(_, r)| r.membership > known) {
        let log_id = replica.membership;
        return Err(RecoveryBlocked::LaterMembership { member, log_id });
    }
    let reachable = loss.survivors.keys().copied().collect();
    let left = quorum(&loss.membership, &reachable);
    if left.reached() {
        return Err(RecoveryBlocked::QuorumReachable(left));
    }
    let cause = cause(loss)?;
    debug_assert!(
        cause != Cause::Proof || !loss.options.durable,
        "a durable voter can always return"
    );
    debug_assert!(
        loss.survivors
            .values()
            .all(|other| other.last <= replica.last),
        "a descendant starts from the latest log"
    );
    Ok(Descendant {
        founder,
        founders: founders(loss, founder),
        last: replica.last,
        cause,
        unfenced: loss.unfenced(),
    })
}

/// The most up-to-date replica: greatest last log id, then a disk, then lowest id.
fn best(survivors: &VecMap<MemberId, Replica>) -> Option<(MemberId, Replica)> {
    let replicas = survivors
        .iter()
        .map(|(member, replica)| (*member, *replica));
    replicas.min_by_key(|(member, replica)| (Reverse(replica.last), !replica.durable, *member))
}

/// Returns the justification for founding a descendant now, or the reason to wait.
fn cause(loss: &Loss) -> Result<Cause, RecoveryBlocked> {
    if loss.operator {
        return Ok(Cause::Operator);
    }
    let unproven = match proven(loss) {
        Ok(()) => return Ok(Cause::Proof),
        Err(unproven) => unproven,
    };
    match loss.recover_after {
        None => Err(unproven),
        Some(after) if loss.lost_for >= after => Ok(Cause::Declared),
        Some(after) => Err(RecoveryBlocked::After {
            next_in: after - loss.lost_for,
        }),
    }
}

/// Checks that no majority of this or any later membership can exist apart from the survivors.
fn proven(loss: &Loss) -> Result<(), RecoveryBlocked> {
    let missing = loss.unfenced();
    let known = loss.membership.log_id;
    if loss.options.durable {
        return Err(RecoveryBlocked::Durable { missing });
    }
    let reachable = loss.survivors.keys().copied().collect();
    if !provably_dead(true, &loss.membership, &reachable, &loss.evidence) {
        return Err(RecoveryBlocked::MayReturn { missing });
    }
    let unaware = best(&loss.survivors).filter(|(_, replica)| replica.membership < known);
    let left = loss.membership.leaving.as_ref();
    if let (Some((member, _)), Some(left)) = (unaware, left)
        && left.intersection(&reachable).count() >= majority(left.len())
    {
        let change = known;
        return Err(RecoveryBlocked::Undecided { member, change });
    }
    // A member attests if its log never had a membership later than this one, and never will.
    let attests = |member: &&MemberId| {
        let is_dead = loss.evidence.contains_key(member);
        let last_membership = loss
            .last_memberships
            .get(member)
            .filter(|_| is_dead)
            .copied();
        let survivor = loss.survivors.get(member).map(|replica| replica.membership);
        last_membership
            .or(survivor)
            .is_some_and(|last| last <= known)
    };
    // Committing a later membership requires a majority of this membership. In a joint membership,
    // the survivors may not know whether the old or the new set decides alone. So in each set, the
    // voters that do not attest must be fewer than a majority.
    for config in loss.membership.configs() {
        let attested = config.iter().filter(attests).count();
        let need = config.len() + 1 - majority(config.len());
        if attested < need {
            return Err(RecoveryBlocked::MayHaveMovedOn { attested, need });
        }
    }
    Ok(())
}

/// Chooses the founders: `founder`, surviving voters, surviving learners, then newcomers. Each peer
/// has at most one incarnation, and the count is odd or two.
fn founders(loss: &Loss, founder: MemberId) -> BTreeSet<MemberId> {
    let fit = |replica: &Replica| replica.writer && (replica.durable || !loss.options.durable);
    let mut others = loss.survivors.iter();
    let mut others = others
        .by_ref()
        .filter(|(member, replica)| **member != founder && fit(replica))
        .map(|(member, _)| (!loss.membership.votes(member), *member))
        .collect::<Vec<_>>();
    others.order();
    let others = others.into_iter().map(|(_, member)| member);
    let mut peers = BTreeSet::new();
    let all = [founder]
        .into_iter()
        .chain(others)
        .chain(loss.newcomers.iter().copied())
        .filter(|member| peers.insert(member.peer))
        .collect::<Vec<_>>();
    let count = useful(all.len(), loss.options.target());
    all.into_iter().take(count).collect()
}

fn listed(members: &BTreeSet<MemberId>) -> String {
    let ids: Vec<_> = members.iter().map(MemberId::to_string).collect();
    ids.join(", ")
}
