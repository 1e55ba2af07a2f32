//! Split-brain rules: which of a group's established charters ends, and which charter a newcomer
//! joins.
//!
//! Charters are never merged. A charter that has acknowledged a command ends only on an admin
//! request. An empty charter ends in favour of a charter with commands, or else of an older
//! charter. Both facts are monotonic, so stale claims are harmless. Two charters never both end,
//! and three never end in a cycle.
//!
//! Groups in development mode have no operator. If two such charters have commands and both logs
//! are in memory, the older charter continues. A forgotten disk therefore never ends a group.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use mosaik_base::id::MemberId;
use serde::{Deserialize, Serialize};

use super::charter::{Charter, CharterId};

/// How long a node stays with a charter that is unreachable or has no leader, after being online
/// under it. A client stays equally long with the charter of the member that served it.
pub(crate) const KEEPS_CHARTER: Duration = Duration::from_secs(60);

/// A member's announcement of the established charter that it holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Claim {
    pub charter: Charter,
    /// Whether a command was ever committed under the charter.
    pub commands: bool,
    /// How long the member has been continuously connected to a quorum; zero if it is not connected
    /// to one.
    pub served: Duration,
}

/// Another established charter, described by the merged claims of its connected announcers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    pub charter: Charter,
    /// Whether a command was ever committed under the charter.
    pub commands: bool,
    /// How long the charter has continuously had a quorum; zero if it has none.
    pub served: Duration,
    /// The members that announce the charter.
    pub members: BTreeSet<MemberId>,
    /// Whether one of these members has a disk. A volatile charter may have got disks later.
    pub(crate) has_disk: bool,
}

impl Rival {
    /// A charter without announcers.
    pub(crate) fn silent(charter: Charter) -> Self {
        Self {
            charter,
            commands: false,
            served: Duration::ZERO,
            members: BTreeSet::new(),
            has_disk: false,
        }
    }

    /// Whether the charter has a quorum.
    pub(crate) fn serves(&self) -> bool {
        !self.served.is_zero()
    }

    /// Returns one announcer and the merged claim.
    pub fn claim(&self) -> Option<(MemberId, Claim)> {
        let claim = Claim {
            charter: self.charter.clone(),
            commands: self.commands,
            served: self.served,
        };
        Some((*self.members.first()?, claim))
    }

    fn rank(&self) -> impl Ord + use<> {
        let id = self.charter.charter_id;
        rank(
            self.members.len(),
            id,
            id.began_in_memory() && !self.has_disk,
        )
    }

    /// Merges one member's claim. `served` is the time with a quorum as of now.
    fn add(&mut self, member: MemberId, commands: bool, served: Duration) {
        self.commands |= commands;
        self.served = self.served.max(served);
        self.members.insert(member);
    }
}

/// Merges claims into one `Rival` per charter. Each claim comes with its charter's `served` time as
/// of now.
pub(crate) fn rivals<'a>(
    claims: impl IntoIterator<Item = (MemberId, &'a Claim, Duration)>,
) -> Vec<Rival> {
    let mut rivals: Vec<Rival> = Vec::new();
    for (member, claim, served) in claims {
        let charter_id = claim.charter.charter_id;
        let known = rivals
            .iter()
            .position(|rival| rival.charter.charter_id == charter_id);
        let at = known.unwrap_or_else(|| {
            rivals.push(Rival::silent(claim.charter.clone()));
            rivals.len() - 1
        });
        rivals[at].add(member, claim.commands, served);
    }
    rivals
}

/// Whether our charter should end in favour of `other`. `commands` is true if our charter holds
/// commands. `unattended` is true in development mode.
pub(crate) fn ends_for(ours: CharterId, commands: bool, other: &Rival, unattended: bool) -> bool {
    let older = other.charter.charter_id < ours;
    other.serves()
        && match (commands, other.commands) {
            (false, true) => true,
            (false, false) => older,
            (true, true) => unattended && older && !other.charter.terms.durable && !other.has_disk,
            (true, false) => false,
        }
}

/// Whether an operator may end a charter in favour of `other`. If `other` is empty, it is about to
/// end by itself, and then both charters would end.
pub(crate) fn may_end_for(other: &Rival) -> bool {
    other.serves() && other.commands
}

/// Whether `other` makes a charter without a quorum wait for an operator before it is refounded.
///
/// An in-memory charter does not wait for an empty rival. The rival would end in favour of the
/// descendant, and the state could be lost before an operator arrives.
pub(crate) fn waits_next_to(other: &Rival, durable: bool) -> bool {
    other.serves() && (other.commands || durable)
}

/// Whether an entry that ends a charter takes effect. If it was proposed for an `empty` charter,
/// any command committed before the entry voids it.
pub(crate) fn takes_effect(empty: bool, commands: bool) -> bool {
    !(empty && commands)
}

/// The key by which clients and newcomers choose a charter; the greatest key wins.
///
/// The charter with the most holders wins. In a tie between on-disk charters the younger wins,
/// because a disk from an earlier installation holds an older charter. In a tie between in-memory
/// charters the older wins, because it continues in development mode. Restarting a group does not
/// change the ranking.
pub(crate) fn rank(
    holders: usize,
    charter: CharterId,
    is_in_memory: bool,
) -> (usize, Option<Reverse<CharterId>>, CharterId) {
    let in_memory = is_in_memory.then_some(Reverse(charter));
    (holders, in_memory, charter)
}

/// Chooses the charter for a node that starts over. The node prefers its previous charter `kept` or
/// a descendant, and then the best charter with a quorum.
pub(crate) fn joins_first(announced: &[Rival], kept: Option<CharterId>) -> Option<&Rival> {
    let order = |rival: &&Rival| {
        let charter = &rival.charter;
        let is_same = kept == Some(charter.charter_id);
        let continues = is_same || kept.is_some_and(|kept| charter.succeeds(kept));
        (continues, rival.serves(), is_same, rival.rank())
    };
    announced.iter().max_by_key(order)
}

/// Returns the charter, if any, that a node outside all memberships should join instead of
/// `joined`.
///
/// A node that was `online` under a charter switches only to a descendant, so that its users see
/// one history. Any other node joins the best charter that has a quorum.
pub(crate) fn joins_instead<'a>(
    joined: &Rival,
    online: bool,
    others: &'a [Rival],
) -> Option<&'a Rival> {
    let continues =
        |other: &Rival| !joined.serves() && other.charter.succeeds(joined.charter.charter_id);
    let others = others.iter().filter(|other| other.serves());
    let others = others.filter(|other| !online || continues(other));
    let best = others.max_by_key(|other| other.rank())?;
    (!joined.serves() || best.rank() > joined.rank()).then_some(best)
}
