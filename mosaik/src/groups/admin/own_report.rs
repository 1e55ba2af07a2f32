//! This node's part of a group's report.

use mosaik_base::{
    id::{GroupId, MemberId, PeerNames},
    status::suggestion::shorten,
};
use mosaik_groups::{
    common::{
        problem::{GroupProblem, Incomplete},
        status::{GroupStatus, Phase, TAKES_RESTORE},
    },
    member::peers::PeerTable,
    supervisor::facts::{GroupFacts, lag},
};

use super::report::{Conditions, MemberReport, MemberRole, Place};

/// Maximum number of members in a report.
const MAX_MEMBERS: usize = 64;
/// Maximum number of notes in a report.
const MAX_NOTES: usize = 32;
/// Maximum length of a note, in bytes.
const MAX_NOTE: usize = 512;

/// Returns whether this node may vote in a group, and its report. Returns `None` if it takes no part.
pub(super) fn own_report(peer_table: &PeerTable, group: &GroupId) -> Option<(bool, MemberReport)> {
    if let Some(local_member) = peer_table.local_member(group) {
        let facts = GroupFacts::of_member(&local_member);
        let me = facts.status.me.unwrap_or_else(|| local_member.me());
        return Some((local_member.writer(), render(me, &facts)));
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
        notes: vec![GroupProblem::Sick(sickness.reason().into()).describe().text],
        conditions: Conditions {
            sickness: Some(sickness.reason().into()),
            ..Conditions::default()
        },
    };
    Some((sickness.writer, report))
}

fn render(me: MemberId, facts: &GroupFacts) -> MemberReport {
    let status = &facts.status;
    let version = facts.version;
    MemberReport {
        peer: me.peer,
        boot: me.boot,
        role: role(&status.phase),
        online: status.online,
        leader: status.leader.map(|leader| leader.peer),
        term: status.term,
        charter: facts
            .replica
            .as_ref()
            .map(|replica| replica.charter)
            .or(status.founding.held)
            .or(status.founding.abandoned)
            .map(|charter| *charter.as_bytes()),
        version,
        behind: match facts.position().and_then(|position| position.committed) {
            Some(committed) => lag(committed, version),
            None => status.behind(),
        },
        durable: status.durable,
        development: status.founders == 1,
        resting: status.replica.is_some_and(|replica| replica.resting),
        members: places(facts),
        notes: notes(status),
        conditions: conditions(status),
    }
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

fn places(facts: &GroupFacts) -> Vec<Place> {
    let Some(membership) = &facts.status.membership else {
        return Vec::new();
    };
    let place = |member: MemberId| Place {
        peer: member.peer,
        boot: member.boot,
        voter: membership.votes(&member),
        behind: behind(facts, &member),
    };
    let members = membership.members().into_iter();
    members.map(place).take(MAX_MEMBERS).collect()
}

/// On the leader, the number of committed entries that a member is not known to have.
fn behind(facts: &GroupFacts, member: &MemberId) -> Option<u64> {
    let position = facts.position().filter(|position| position.leads)?;
    Some(lag(position.committed?, *position.matched.get(member)?))
}

fn conditions(status: &GroupStatus) -> Conditions {
    let mut conditions = Conditions {
        awaits_restore: status.awaits_restore() && status.works(),
        repaired: status.incidents.repaired.clone(),
        changed_by_restart: status.problems.open_difference().cloned(),
        incomplete: status.problems.incomplete().map(Incomplete::note),
        sickness: status.problems.sickness().cloned(),
    };
    for text in conditions.texts() {
        shorten(text, MAX_NOTE);
    }
    conditions
}

/// Describes the member's faults and waits.
fn notes(status: &GroupStatus) -> Vec<String> {
    let mut notes = Vec::new();
    match &status.phase {
        Phase::Founding(waits) => notes.push(format!("founding: {waits}")),
        Phase::Ended(why) => notes.push(format!("ended: {why}")),
        _ => {}
    }
    let unavailable = status
        .unavailable
        .as_ref()
        .map(|why| status.describe(why).text);
    notes.extend(unavailable.map(|why| format!("not available: {why}")));
    if status.awaits_restore() && status.works() {
        notes.push(TAKES_RESTORE.into());
    }
    // The reader of a report adds the names of the peers.
    notes.extend(status.notes(&PeerNames::default()));
    let more = notes.len().saturating_sub(MAX_NOTES - 1);
    if more > 1 {
        notes.truncate(MAX_NOTES - 1);
        notes.push(format!("and {more} more"));
    }
    for note in &mut notes {
        shorten(note, MAX_NOTE);
    }
    notes
}

#[cfg(test)]
mod tests {
    use mosaik_base::{id::SecretKey, wire};
    use mosaik_groups::common::{error::Refusal, status::PeerRefusal};

    use super::*;
    use crate::groups::admin::message::MAX_REPORT;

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
    fn condition_is_reported_although_its_note_is_cut_off() {
        let repaired = "repaired since its start".to_owned();
        let mut status = GroupStatus {
            membership_notes: vec!["sick: only a text".into(); MAX_NOTES],
            ..GroupStatus::default()
        };
        status.incidents.repaired = Some(repaired.clone());
        status.membership_notes.push(repaired.clone());
        assert!(!notes(&status).contains(&repaired));
        let expected = Conditions {
            repaired: Some(repaired),
            ..Conditions::default()
        };
        assert_eq!(conditions(&status), expected);
    }
}
