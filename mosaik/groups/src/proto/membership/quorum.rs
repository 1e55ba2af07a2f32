//! Quorum arithmetic, and the proof that a quorum is lost for good.

use std::{collections::BTreeSet, fmt};

use mosaik_base::{compact::VecMap, id::MemberId};

use super::view::Membership;

/// How far a membership is from a quorum. For a joint membership, describes the voter set with the
/// larger shortfall.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Quorum {
    /// Number of live voters.
    pub(crate) have: usize,
    /// Number of live voters required.
    pub(crate) need: usize,
    /// Voters that are not live.
    pub missing: BTreeSet<MemberId>,
}

impl Quorum {
    pub fn reached(&self) -> bool {
        self.have >= self.need
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { have, need, .. } = self;
        write!(f, "{have} of the {need} voters needed are live")?;
        for (i, member) in self.missing.iter().enumerate() {
            let before = if i == 0 { "; missing: " } else { ", " };
            write!(f, "{before}{member}")?;
        }
        Ok(())
    }
}

pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// How far a membership is from a quorum of live voters.
pub(crate) fn quorum(membership: &Membership, live: &BTreeSet<MemberId>) -> Quorum {
    let of = |config: &BTreeSet<MemberId>| Quorum {
        have: config.intersection(live).count(),
        need: majority(config.len()),
        missing: config.difference(live).copied().collect(),
    };
    let shortfall = |quorum: &Quorum| quorum.need.saturating_sub(quorum.have);
    // In a joint membership, `leaving` is the old voter set, and a quorum needs a majority of both sets.
    let target = of(&membership.voters);
    match membership.leaving.as_ref().map(of) {
        Some(left) if shortfall(&left) > shortfall(&target) => left,
        _ => target,
    }
}

/// Evidence that a member is dead and its volatile log lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Death {
    /// A newer signed incarnation of the member's peer was admitted.
    Superseded,
    /// The member signed its departure, or its node on this machine has released its rendezvous file.
    Departed,
}

/// Whether enough voters of a volatile charter are proven dead that this membership can never have
/// a quorum again.
///
/// In a joint membership, one dead voter set suffices only if a majority of the other set is
/// reachable. Otherwise the missing members may hold decisions that the other set made alone.
///
/// This proves nothing about later memberships: see [`refound`](super::refound).
pub(crate) fn provably_dead(
    volatile: bool,
    membership: &Membership,
    reachable: &BTreeSet<MemberId>,
    evidence: &VecMap<MemberId, Death>,
) -> bool {
    let has_lost_quorum = |config: &BTreeSet<MemberId>| {
        let left = config.iter().filter(|voter| !evidence.contains_key(voter));
        left.count() < majority(config.len())
    };
    let reached = |config: &BTreeSet<MemberId>| {
        config.intersection(reachable).count() >= majority(config.len())
    };
    let mut configs = membership.configs();
    volatile
        && membership.configs().any(has_lost_quorum)
        && configs.all(|config| has_lost_quorum(config) || reached(config))
}
