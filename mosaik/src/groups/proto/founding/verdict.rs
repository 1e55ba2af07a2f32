//! Several established charters of one group: which of them ends, and which one a newcomer joins.
//!
//! Charters are never merged, and a charter whose members have acknowledged a command ends only on an operator's order.
//! An empty charter ends for one that holds commands, else for an older one. Both facts only ever change one way, so an
//! old claim misleads nobody: of two charters never both end, and of three no circle does.
//!
//! Groups in development mode have no operator. There the older of two charters with commands goes on, if both have their
//! log in memory: a forgotten disk ends no group.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::charter::{Charter, CharterId};
use crate::id::MemberId;

/// How long a node keeps to the charter under which it was online, and a client to that of the member that served it,
/// while it cannot be reached or has no leader.
pub(crate) const KEEPS_CHARTER: Duration = Duration::from_secs(60);

/// What a member says of the established charter that it holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The charter.
    pub(crate) charter: Charter,
    /// Whether a command was ever committed under it.
    pub(crate) commands: bool,
    /// How long the member has been connected to a quorum of it without a break; zero if it is not.
    pub(crate) served: Duration,
}

/// Another established charter, as the connected members that announce it describe it together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rival {
    /// The charter.
    pub(crate) charter: Charter,
    /// Whether a command was ever committed under it.
    pub(crate) commands: bool,
    /// How long it has had a quorum without a break; zero if it has none.
    pub(crate) served: Duration,
    /// The members that announce it.
    pub(crate) members: BTreeSet<MemberId>,
}

impl Rival {
    /// A charter that nobody announces.
    pub(crate) fn silent(charter: Charter) -> Self {
        Self {
            charter,
            commands: false,
            served: Duration::ZERO,
            members: BTreeSet::new(),
        }
    }

    /// Whether it has a quorum.
    pub(crate) fn serves(&self) -> bool {
        !self.served.is_zero()
    }

    /// A member that announces it, and what all of them claim.
    pub(crate) fn claim(&self) -> Option<(MemberId, Claim)> {
        let claim = Claim {
            charter: self.charter.clone(),
            commands: self.commands,
            served: self.served,
        };
        Some((*self.members.first()?, claim))
    }

    /// How clients and newcomers rank it.
    fn rank(&self) -> impl Ord + use<> {
        rank(self.members.len(), self.charter.charter_id)
    }

    /// Adds what a member claims that has held it for `served` by now.
    fn add(&mut self, member: MemberId, commands: bool, served: Duration) {
        self.commands |= commands;
        self.served = self.served.max(served);
        self.members.insert(member);
    }
}

/// The charters that members claim, each once. With every claim comes for how long its charter has served by now.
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

/// Whether a charter is to end for `other`. `commands` says whether it holds any; `unattended`, whether the group is in
/// development mode.
pub(crate) fn ends_for(ours: CharterId, commands: bool, other: &Rival, unattended: bool) -> bool {
    let older = other.charter.charter_id < ours;
    other.serves()
        && match (commands, other.commands) {
            (false, true) => true,
            (false, false) => older,
            (true, true) => unattended && older && !other.charter.terms.durable,
            (true, false) => false,
        }
}

/// Whether an operator may have a charter end for `other`. An empty one is about to end by itself, and then both would.
pub(crate) fn may_end_for(other: &Rival) -> bool {
    other.serves() && other.commands
}

/// Whether a charter without a quorum is not founded anew next to `other`, unless an operator says so. An empty one would
/// end for what is founded, and what is in memory may be gone before an operator comes.
pub(crate) fn waits_next_to(other: &Rival, durable: bool) -> bool {
    other.serves() && (other.commands || durable)
}

/// Whether the entry that ends a charter has any effect. One that was proposed for an `empty` charter has none if a
/// command was committed before it.
pub(crate) fn takes_effect(empty: bool, commands: bool) -> bool {
    !(empty && commands)
}

/// How clients and newcomers rank a charter that so many nodes hold: the greatest comes first.
///
/// It is the charter that most nodes hold. Of two on disk it is the younger one, since the disk of an earlier installation
/// holds an older one. Of two in memory it is the older one, which goes on in development mode. None of this changes when
/// a group is restarted.
pub(crate) fn rank(
    holders: usize,
    charter: CharterId,
) -> (usize, Option<Reverse<CharterId>>, CharterId) {
    let in_memory = charter.is_in_memory().then_some(Reverse(charter));
    (holders, in_memory, charter)
}

/// The charter that a node joins which begins anew: the one that it `kept` to, or a descendant of that; else the best one
/// that has a quorum.
pub(crate) fn joins_first(announced: &[Rival], kept: Option<CharterId>) -> Option<&Rival> {
    let order = |rival: &&Rival| {
        let charter = &rival.charter;
        let is_same = kept == Some(charter.charter_id);
        let continues = is_same || kept.is_some_and(|kept| charter.succeeds(kept));
        (continues, rival.serves(), is_same, rival.rank())
    };
    announced.iter().max_by_key(order)
}

/// The charter that a node outside all memberships is to join instead of `joined`, if any.
///
/// A node that was `online` under a charter keeps to it, so that its users see one history; it goes on only to a
/// descendant. Any other node joins the best charter that has a quorum.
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
