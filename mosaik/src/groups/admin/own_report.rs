//! This node's part of a group's report.

use std::collections::BTreeMap;

use super::report::{MemberReport, MemberRole, Place};
use crate::{
    groups::{
        common::status::{GroupStatus, Phase, SICK},
        member::{local_member::LocalMember, peers::PeerTable, replica::Replica},
    },
    id::{GroupId, MemberId},
};

/// Maximum number of members in a report.
const MAX_MEMBERS: usize = 64;
/// Maximum number of notes in a report.
const MAX_NOTES: usize = 32;
/// Maximum length of a note, in bytes.
const MAX_NOTE: usize = 512;

/// Returns whether this node may vote in a group, and its report. Returns `None` if it takes no part.
pub(super) fn own_report(peer_table: &PeerTable, group: &GroupId) -> Option<(bool, MemberReport)> {
    if let Some(local_member) = peer_table.local_member(group) {
        return Some((local_member.writer(), of(&local_member)));
    }
    let sickness = peer_table.sickness(group)?;
    let report = MemberReport {
        peer: peer_table.discovery().me().peer(),
        boot: sickness.boot.unwrap_or(0),
        role: match sickness.is_final {
            true => MemberRole::Ended,
            false => MemberRole::Opening,
        },
        online: false,
        leader: None,
        term: None,
        charter: None,
        version: None,
        behind: 0,
        durable: sickness.durable,
        development: false,
        resting: false,
        members: Vec::new(),
        notes: vec![format!("{SICK}{}", sickness.reason())],
    };
    Some((sickness.writer, report))
}

pub(super) fn of(local_member: &LocalMember) -> MemberReport {
    let status = local_member.shared().status().borrow().clone();
    let replica = local_member.serving().borrow().clone();
    let me = status.me.unwrap_or_else(|| local_member.me());
    let version = local_member.shared().progress().get();
    let position = replica.as_deref().and_then(LogPosition::of);
    let position = position.unwrap_or_default();
    MemberReport {
        peer: me.peer,
        boot: me.boot,
        role: role(&status.phase),
        online: status.online,
        leader: status.leader.map(|leader| leader.peer),
        term: status.term,
        charter: replica.map(|replica| *replica.charter_id().as_bytes()),
        version,
        behind: match position.committed {
            Some(committed) => lag(committed, version),
            None => status.behind,
        },
        durable: status.durable,
        development: status.development,
        resting: status.resting,
        members: places(&status, &position),
        notes: notes(&status),
    }
}

/// Raft's view of the replication progress.
#[derive(Debug, Default)]
struct LogPosition {
    committed: Option<u64>,
    /// The match index of each other member. Only the leader has this.
    matched: Option<BTreeMap<MemberId, Option<u64>>>,
}

impl LogPosition {
    fn of(replica: &Replica) -> Option<Self> {
        let status = replica.node()?.status();
        let status = status.borrow();
        let leads = status.leader == Some(replica.me());
        Some(Self {
            committed: status.committed.map(|at| at.index),
            matched: leads.then(|| status.replication.clone()),
        })
    }

    /// The number of committed entries that a member is not known to have.
    fn behind(&self, member: &MemberId) -> Option<u64> {
        let matched = *self.matched.as_ref()?.get(member)?;
        Some(lag(self.committed?, matched))
    }
}

/// The number of entries after index `held`, up to and including index `upto`.
fn lag(upto: u64, held: Option<u64>) -> u64 {
    let next = |index: u64| index.saturating_add(1);
    next(upto).saturating_sub(held.map_or(0, next))
}

fn role(phase: &Phase) -> MemberRole {
    match phase {
        Phase::Opening => MemberRole::Opening,
        // Clients hold no replica, so they are never asked for a report.
        Phase::Founding(_) | Phase::Connecting | Phase::Client(_) => MemberRole::Founding,
        Phase::Following { .. } => MemberRole::Follower,
        Phase::Voter => MemberRole::Voter,
        Phase::Learner => MemberRole::Learner,
        Phase::RolledBack => MemberRole::RolledBack,
        Phase::Superseded => MemberRole::Superseded,
        Phase::Ended(_) => MemberRole::Ended,
    }
}

fn places(status: &GroupStatus, position: &LogPosition) -> Vec<Place> {
    let Some(membership) = &status.membership else {
        return Vec::new();
    };
    let place = |member: MemberId| Place {
        peer: member.peer,
        boot: member.boot,
        voter: membership.votes(&member),
        behind: position.behind(&member),
    };
    let members = membership.members().into_iter();
    members.map(place).take(MAX_MEMBERS).collect()
}

/// Describes the member's faults and waits.
fn notes(status: &GroupStatus) -> Vec<String> {
    let mut notes = Vec::new();
    match &status.phase {
        Phase::Founding(waits) => notes.push(format!("founding: {waits}")),
        Phase::Ended(why) => notes.push(format!("ended: {why}")),
        _ => {}
    }
    notes.extend(status.sickness.iter().map(|why| format!("{SICK}{why}")));
    let unavailable = status.unavailable.as_ref().map(|why| status.describe(why));
    notes.extend(unavailable.map(|why| format!("not available: {why}")));
    notes.extend(
        status
            .recovery
            .as_ref()
            .map(|waits| format!("recovery: {waits}")),
    );
    notes.extend(status.clock.clone());
    notes.extend(status.full.clone());
    notes.extend(status.membership_notes.iter().cloned());
    let missing = status.missing.iter();
    notes.extend(missing.map(|(peer, why)| format!("voter {}: {why}", peer.short())));
    notes.extend(status.conflicts.iter().map(ToString::to_string));
    if status.rebuilds > 0 {
        notes.push(format!("rebuilt from its log {} times", status.rebuilds));
    }
    let refused = status.refusals.iter();
    notes.extend(refused.map(|(peer, refusal)| refusal.describe(peer)));
    let more = notes.len().saturating_sub(MAX_NOTES - 1);
    if more > 1 {
        notes.truncate(MAX_NOTES - 1);
        notes.push(format!("and {more} more"));
    }
    for note in &mut notes {
        note.truncate(note.floor_char_boundary(MAX_NOTE));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        groups::{
            admin::message::MAX_REPORT,
            common::{error::Refusal, status::PeerRefusal},
        },
        id::SecretKey,
        wire,
    };

    #[test]
    fn report_notes_are_bounded() {
        let refused = |_| {
            let why = Refusal::BadOptions("ü".repeat(2000));
            (SecretKey::generate().peer(), PeerRefusal::Sent(why))
        };
        let mut status = GroupStatus {
            refusals: (0..500).map(refused).collect(),
            ..GroupStatus::default()
        };
        let lines = notes(&status);
        assert_eq!(lines.len(), MAX_NOTES);
        assert!(lines.iter().all(|conn| conn.len() <= MAX_NOTE));
        assert_eq!(lines[MAX_NOTES - 1], "and 469 more");
        assert!(wire::encode(&lines).unwrap().len() < MAX_REPORT / 2);
        status.refusals.truncate(MAX_NOTES);
        assert_eq!(notes(&status).len(), MAX_NOTES);
    }

    #[test]
    fn lag_counts_entries() {
        for (upto, held, expected) in [
            (0, None, 1),
            (4, None, 5),
            (4, Some(0), 4),
            (4, Some(4), 0),
            (4, Some(9), 0),
            (u64::MAX, Some(u64::MAX), 0),
        ] {
            assert_eq!(lag(upto, held), expected, "{upto} {held:?}");
        }
    }
}
