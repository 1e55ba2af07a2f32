//! Shares this member's standing. On the leader, also gathers the facts for placement, and guards its moves.

use std::{collections::BTreeSet, future::ready, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::{
    compact::VecMap,
    id::{GroupId, MemberId, PeerId},
    rt::{self, Instant, join_all},
};

use super::{host::Host, types::versions::Change};
use crate::{
    member::replica::Replica,
    message::peer::Standing,
    proto::membership::{Preference, Reach, Reason, STEADY_AFTER, Site, Step, View},
    raft::ChangeError,
};

/// How long a transfer may keep the node's other groups from moving their leads.
const TRANSFER: Duration = Duration::from_secs(2);

/// Sends this member's standing to its peers if the standing has changed. Returns whether it has.
pub(super) fn share_standing(host: &Host) -> bool {
    let member = host.member();
    let spreading = host.peer_table().spreading();
    let mut wishes = *host.shared().wishes().borrow();
    if let Some(replica) = host.replica() {
        wishes.is_failing |= replica.comparison().finding().borrow().avoids_lead;
    }
    let standing = Standing {
        is_retiring: member.is_retiring(),
        spreads: spreading.is_enabled(),
        zone: spreading.zone(),
        ..Standing::new(host.resolved(), wishes)
    };
    let before = member.replace_standing(standing.clone());
    if before != standing {
        host.peer_table().send_profile(member);
    }
    before != standing
}

/// The state of placement in one term of a leader.
#[derive(Default)]
pub(super) struct Placement {
    /// The members that work, each since when.
    working: VecMap<MemberId, (Stint, Instant)>,
    /// Stays set, because the member that has made the transfer forgets it in a restart.
    is_pinned: bool,
    /// When the member that a move waits for becomes steady.
    due: Option<Instant>,
}

/// A member's session and preference. If either changes, the member must prove itself again.
type Stint = (Option<u64>, Option<Preference>);

impl Placement {
    /// Adds the members' standings to a view, and which members are steady.
    pub(super) fn complete(&mut self, host: &Host, term: u64, view: &mut View) {
        for (member, facts) in &mut view.facts {
            let Some(standing) = host.member().standing_of(&member.peer) else {
                continue;
            };
            facts.preference = standing.preference;
            // A leader whose retirement is refused keeps the lead.
            facts.is_unfit |=
                standing.is_failing || (standing.is_retiring && *member != view.leader);
            facts.site = standing.spreads.then(|| Site {
                zone: standing.zone,
                rank: rank(host.group(), member.peer),
            });
        }
        self.is_pinned |= host.member().is_pinned(term);
        view.is_pinned = self.is_pinned;
        let before = std::mem::take(&mut self.working);
        if !host.peer_table().spreading().is_enabled() {
            return;
        }
        for member in view.membership.members() {
            if !view.answers(&member)
                || !view.caught_up(&member)
                || !view.is_complete(&member)
                || view.fitness(&member).0 < Reach::Equal
            {
                continue;
            }
            let session = host.member().peer_session(&member);
            let stint = (
                session.map(|session| session.serial),
                view.preference(&member),
            );
            let known = before.get(&member).filter(|(known, _)| *known == stint);
            let since = known.map_or_else(rt::now, |(_, since)| *since);
            self.working.insert(member, (stint, since));
            (view.facts.entry(member))
                .and_modify(|facts| facts.is_steady = since.elapsed() >= STEADY_AFTER);
        }
    }

    /// Notes when the planner's wait ends, so that the group can quiesce meanwhile.
    pub(super) fn schedule(&mut self, reasons: &[Reason]) {
        let awaited = reasons.iter().find_map(|reason| match reason {
            Reason::NotSteady(member) => self.working.get(member),
            _ => None,
        });
        self.due = awaited.map(|(_, since)| *since + STEADY_AFTER);
    }

    /// Returns once that the wait has ended.
    pub(super) fn take_due(&mut self) -> bool {
        self.due.take_if(|due| *due <= rt::now()).is_some()
    }

    /// Delays all moves after a failure.
    pub(super) fn back_off(&mut self) {
        self.working.clear();
    }
}

/// Adds the precautions of a move to `change`, which executes `step`. Returns `None` while another group has the turn.
pub(super) fn guard(
    host: &Host,
    view: &View,
    step: &Step,
    replica: Arc<Replica>,
    change: Change,
) -> Option<Change> {
    let mut needed = &view.membership.voters - &BTreeSet::from([view.leader]);
    let turn = match step {
        Step::MoveLead(_) => Some(host.peer_table().spreading().try_turn()?),
        Step::Swap { promote, .. } => {
            needed.insert(*promote);
            None
        }
        Step::MoveToDisks(voters) => {
            needed = voters - &BTreeSet::from([view.leader]);
            None
        }
        _ => return Some(change),
    };
    let guarded = async move {
        let node = replica.node().ok_or(ChangeError::Stopped)?;
        let handed_over = node.leads_no_longer();
        // The failure detector takes seconds to notice a crash, and only a new entry shows whether a disk works.
        let fenced = rt::timeout(TRANSFER, replica.fence()).await;
        fenced.map_err(|_| ChangeError::Outdated)??;
        let stored = join_all(
            needed
                .iter()
                .map(|member| node.is_ready(member, ready(true))),
        )
        .await;
        if stored.contains(&false) {
            return Err(ChangeError::Outdated);
        }
        change.await?;
        match turn {
            Some(_turn) => {
                (rt::timeout(TRANSFER, handed_over).await).map_err(|_| ChangeError::Outdated)
            }
            None => Ok(()),
        }
    };
    Some(guarded.boxed())
}

/// All members must compute the same rank, or their leaders would undo each other's moves.
fn rank(group: GroupId, peer: PeerId) -> u64 {
    let mut hasher = blake3::Hasher::new();
    let mut bytes = [0; 8];
    hasher.update(group.as_bytes()).update(peer.as_bytes());
    hasher.finalize_xof().fill(&mut bytes);
    u64::from_le_bytes(bytes)
}
