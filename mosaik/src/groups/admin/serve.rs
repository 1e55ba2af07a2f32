//! The member's side of report requests and admin requests.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tracing::warn;

use super::{
    export, import,
    message::{
        AdminAction, AdminRequest, AdminResponse, MAX_REPORT, MAX_REQUEST, MAX_RESPONSE,
        ReportResponse,
    },
    report::{MemberReport, MemberRole, Place},
    steer, verify,
};
use crate::{
    groups::{
        client::charter_requests::CharterRequest,
        common::{
            error::Refusal,
            status::{GroupStatus, Phase, SICK},
        },
        member::{
            local_member::LocalMember,
            peers::{PeerConnection, PeerTable},
            replica::Replica,
            stopped::Stopped,
        },
        message::peer::Header,
        proto::founding::charter::CharterId,
    },
    id::{GroupId, MemberId},
    tickets::{NotAdmitted, RequiredTickets},
    transport::{CloseCode, Halves, Link, LinkError, refuse, within},
};

/// Maximum number of members in a report.
const MAX_MEMBERS: usize = 64;
/// Maximum number of notes in a report.
const MAX_NOTES: usize = 32;
/// Maximum length of a note, in bytes.
const MAX_NOTE: usize = 512;
/// Time limit for an operator to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a send may wait for the operator to read.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A link to an operator, with a timeout on every operation.
pub(super) struct Operator<R> {
    link: Link<AdminResponse, R>,
}

impl<R: DeserializeOwned> Operator<R> {
    /// Takes over the stream of an earlier link.
    fn resume(halves: Halves) -> Self {
        let link = Link::resume(halves, MAX_RESPONSE);
        Self { link }
    }

    pub(super) async fn next_frame(&mut self, time_limit: Duration) -> Result<R, LinkError> {
        within(time_limit, self.link.rx.answer()).await
    }

    pub(super) async fn respond(&mut self, answer: &AdminResponse) -> Result<(), LinkError> {
        within(STALL_TIMEOUT, self.link.tx.send(answer)).await
    }

    /// Finishes the stream and waits until the operator has received everything.
    pub(super) async fn finish(self) -> Result<(), LinkError> {
        within(STALL_TIMEOUT, self.link.tx.finish()).await
    }
}

/// Serves a stream of an operator. Any node that was admitted to the network may ask for a report.
pub(in crate::groups) fn serve<'a>(
    peer_table: &'a PeerTable,
    conn: Option<&'a PeerConnection>,
    header: Header,
    halves: Halves,
) -> BoxFuture<'a, Result<(), LinkError>> {
    Box::pin(async move {
        match (header, conn) {
            (Header::Report { group }, _)
                if let Some((_, report)) = own_report(peer_table, &group) =>
            {
                let link = Link::<_, ()>::resume(halves, MAX_REPORT);
                link.tx.reply(&ReportResponse::new(&report)?).await
            }
            (Header::Order { group }, Some(conn))
                if let Some(member) = peer_table.local_member(&group) =>
            {
                serve_request(peer_table, &member, conn, halves).await
            }
            (Header::Order { group }, Some(conn))
                if let Some(stopped) = peer_table.stopped(&group) =>
            {
                serve_stopped(&stopped, conn, halves).await
            }
            (Header::Order { group }, Some(_)) if group == GroupId::from_name(steer::NO_GROUP) => {
                serve_without_group(peer_table, halves).await
            }
            _ => refuse(halves, CloseCode::NotFound),
        }
    })
}

/// Executes an admin request if the operator proves that it knows the group's key.
async fn serve_request(
    peer_table: &PeerTable,
    local_member: &Arc<LocalMember>,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let (order, halves) = receive(halves).await?;
    let rules = (local_member.key(), local_member.tickets());
    let answer = if let Some(refusal) = refusal(&order, conn, local_member.group(), rules).await {
        refusal
    } else if let Ok(_permit) = local_member.admin_permits().try_acquire() {
        if order.what == AdminAction::Recover {
            warn!(peer = %conn.connection.peer().short(), "an operator asks to recover");
        }
        match order.what {
            AdminAction::Export | AdminAction::ExportWithFloor => {
                let (operator, with_floor) =
                    (Operator::resume(halves), order.what != AdminAction::Export);
                return export::send(local_member, conn, operator, with_floor).await;
            }
            AdminAction::Import => {
                return import::receive(local_member, conn, Operator::resume(halves)).await;
            }
            what => execute(peer_table, local_member, what).await,
        }
    } else {
        AdminResponse::Busy
    };
    reply(halves, &answer).await
}

/// Executes a request that has one response.
pub(super) async fn execute(
    peer_table: &PeerTable,
    local_member: &LocalMember,
    what: AdminAction,
) -> AdminResponse {
    let requests = local_member.shared().charter_requests();
    let decide = |request, charter| requests.give(request, CharterId::from_bytes(charter));
    match what {
        AdminAction::Recover => AdminResponse::Recovered(local_member.shared().recover().await),
        AdminAction::EndCharter(id) => {
            AdminResponse::Charter(decide(CharterRequest::End, id).await)
        }
        AdminAction::ResumeCharter(id) => {
            AdminResponse::Charter(decide(CharterRequest::Resume, id).await)
        }
        AdminAction::Upgrade(order) => AdminResponse::Upgraded(order.execute(local_member).await),
        AdminAction::Steer(order) => {
            AdminResponse::Steered(steer::execute(peer_table, local_member, order).await)
        }
        AdminAction::Verify | AdminAction::Repair(_) => {
            Box::pin(verify::execute(local_member, what)).await
        }
        AdminAction::Export | AdminAction::ExportWithFloor | AdminAction::Import => {
            unreachable!("a transfer has many responses")
        }
    }
}

async fn reply(halves: Halves, answer: &AdminResponse) -> Result<(), LinkError> {
    let link = Link::<_, ()>::resume(halves, MAX_RESPONSE);
    within(STALL_TIMEOUT, link.tx.reply(answer)).await
}

/// Serves an admin request for a stopped member, which can only be exported.
async fn serve_stopped(
    stopped: &Stopped,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let (order, mut halves) = receive(halves).await?;
    let with_floor = order.what == AdminAction::ExportWithFloor;
    if !with_floor && order.what != AdminAction::Export {
        halves.0.reset(CloseCode::NotFound);
        return Ok(());
    }
    let rules = (&stopped.key, &stopped.tickets);
    let answer = if let Some(refusal) = refusal(&order, conn, stopped.shared.id(), rules).await {
        refusal
    } else if let Some(_exporting) = stopped.try_begin_export() {
        return export::send_stopped(stopped, conn, Operator::resume(halves), with_floor).await;
    } else {
        AdminResponse::Busy
    };
    reply(halves, &answer).await
}

/// Serves the end of a drain on a node that runs no member, and therefore has no key to ask for.
async fn serve_without_group(peer_table: &PeerTable, halves: Halves) -> Result<(), LinkError> {
    let (order, halves) = receive(halves).await?;
    if order.what != AdminAction::Steer(steer::Order::Seal) {
        return refuse(halves, CloseCode::NotFound);
    }
    let answer = AdminResponse::Steered(steer::seal_without_key(peer_table).await);
    reply(halves, &answer).await
}

async fn receive(halves: Halves) -> Result<(AdminRequest, Halves), LinkError> {
    let mut link = Link::<AdminResponse, AdminRequest>::resume(halves, MAX_REQUEST);
    let order = within(REQUEST_TIMEOUT, link.rx.answer()).await?;
    Ok((order, link.into_halves()))
}

/// Returns the answer for an operator that lacks the group's key or its tickets.
async fn refusal(
    order: &AdminRequest,
    conn: &PeerConnection,
    group: GroupId,
    (key, tickets): (&[u8; 32], &RequiredTickets),
) -> Option<AdminResponse> {
    if order.proof != conn.proof_as(key, order.what.end(), group) {
        warn!(peer = %conn.connection.peer().short(), "admin request has an invalid key proof");
        return Some(AdminResponse::Refused(Refusal::Key));
    }
    match conn.admissions.admit_soon(group, tickets).await {
        Ok(()) => None,
        Err(NotAdmitted::Unknown) => Some(AdminResponse::Busy),
        Err(NotAdmitted::Denied(denial)) => Some(AdminResponse::Refused(denial.into())),
    }
}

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
    use crate::{groups::common::status::PeerRefusal, id::SecretKey, wire};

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
