//! Collects the reports of members, and connects to a node for any other request.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    compact::Order as _,
    id::{GroupId, PeerId},
    rt::{self, join_all},
};
use mosaik_groups::{
    member::{
        local_member::LocalMember,
        peers::{PeerConnection, PeerTable},
    },
    message::peer::Header,
};
use mosaik_net::transport::{CloseCode, ConnectError, Link, LinkError};

use super::{
    message::MAX_REPORT,
    own_report::own_report,
    report::{GroupReport, MemberReport, Part, ReportError},
};
use crate::groups::Groups;

/// Time limit for a node's response, including the time to connect.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of nodes that are asked for one group report.
const MAX_ASKED: usize = 64;

/// Why a node gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unanswered {
    /// The peer is not in the catalog. Check its id, or wait until discovery has found it.
    #[error("no such peer is known; it has stopped or is not found yet, or the id is wrong")]
    Unknown,
    /// The connection to the peer failed; the text has the cause.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// The peer is overloaded or gone. Try again.
    #[error("no answer within {} s", TIMEOUT.as_secs())]
    TimedOut,
    /// The peer has left the group, is stopping, or has not joined the group yet. A member also gives this answer while
    /// it reopens its files after a disk error.
    #[error("it is not in the group, is stopping, or waits for its disk")]
    NoPart,
    /// The peer's binary was built without the feature `groups`.
    #[error("its binary lacks the feature `groups`")]
    NoGroups,
    /// The peer was skipped because the group has more nodes than one report asks.
    #[error("not asked: a report covers at most {MAX_ASKED} nodes")]
    NotAsked,
    /// The peer is faulty: its response is invalid.
    #[error("its response cannot be decoded: {0}")]
    Malformed(String),
}

impl Unanswered {
    pub(super) fn link(error: LinkError) -> Self {
        match error {
            LinkError::Stream(CloseCode::NotFound | CloseCode::Malformed)
            | LinkError::Truncated => Self::NoPart,
            LinkError::TIMED_OUT => Self::TimedOut,
            LinkError::Decode(error) => Self::Malformed(error.to_string()),
            error => Self::Unreachable(error.to_string()),
        }
    }

    /// The response does not belong to the request.
    pub(super) fn unexpected() -> Self {
        Self::Malformed("it sent an unexpected response".into())
    }
}

impl Groups {
    /// Collects a status report from each member of the named group.
    ///
    /// This node need not take part in the group. No key is needed, because only nodes that were
    /// admitted to the network can ask.
    ///
    /// Asks up to 64 of the nodes that the catalog lists for the group, concurrently, and waits at
    /// most 5 s. Nodes that do not answer are listed in the report too.
    ///
    /// # Errors
    /// If no node is known to take part in the group.
    pub async fn report(&self, name: impl Into<String>) -> Result<GroupReport, ReportError> {
        report(self.peer_table(), name.into()).await
    }

    /// The group's time in milliseconds since 1970, if this node runs a member.
    pub(crate) fn time_of(&self, group: GroupId) -> Option<u64> {
        let member = self.peer_table().local_member(&group)?;
        let replica = member.serving().borrow().clone()?;
        replica.time()
    }

    /// The time of day on this node, checked against the clocks of a group's voters.
    pub(crate) fn time_of_day_in(&self, group: GroupId) -> Option<u64> {
        let member = self.peer_table().local_member(&group)?;
        let replica = member.serving().borrow().clone()?;
        replica.time_of_day()
    }

    /// The latest time that the clock of each holder of a group can show now. A silent holder without an earlier reading is left out.
    pub(crate) async fn clocks_of(&self, group: GroupId) -> Vec<u64> {
        let peers = self.peer_table();
        let holders = Vec::from_iter(peers.catalog().holders(group));
        peers.measure_clocks(&holders).await;
        let now = rt::unix_millis();
        let offsets = peers.clocks().offsets(holders, now);
        let measured = offsets.into_iter().flatten();
        let mut clocks =
            Vec::from_iter(measured.map(|offset| now.saturating_add_signed(offset.most)));
        clocks.extend(peers.local_member(&group).map(|_| now));
        clocks
    }

    /// This node's member of the group, if this node is `peer`.
    pub(super) fn own_member(&self, group: GroupId, peer: PeerId) -> Option<Arc<LocalMember>> {
        let member = self.peer_table().local_member(&group);
        member.filter(|member| member.me().peer == peer)
    }
}

/// Whether the named group has a leader with a quorum.
pub(in crate::groups) fn is_led(peer_table: &PeerTable, name: String) -> BoxFuture<'_, bool> {
    let report = report(peer_table, name);
    Box::pin(report.map(|asked| asked.is_ok_and(|report| report.has_leader_with_quorum())))
}

pub(super) async fn report(
    peer_table: &PeerTable,
    name: String,
) -> Result<GroupReport, ReportError> {
    let id = GroupId::from_name(&name);
    let catalog = peer_table.catalog();
    let mut found: Vec<_> = catalog
        .iter()
        .filter_map(|entry| {
            let info = entry.group(id)?;
            Some((info.charter.is_none(), entry.peer(), info.writer))
        })
        .collect();
    // Nodes that hold the state come first.
    found.order();
    let asking = found
        .iter()
        .enumerate()
        .map(async |(n, (_, peer, writer))| {
            let answer = match n < MAX_ASKED {
                true => report_of(peer_table, *peer, id).await,
                false => Err(Unanswered::NotAsked),
            };
            Part {
                peer: *peer,
                writer: *writer,
                answer,
            }
        });
    let mut parts = join_all(asking).await;
    parts.extend(own_report(peer_table, &id).map(|(writer, report)| Part {
        peer: report.peer,
        writer,
        answer: Ok(report.printable()),
    }));
    parts.order_by_key(|part| part.peer);
    if parts.is_empty() {
        return Err(ReportError::NotFound { name });
    }
    Ok(GroupReport { name, id, parts })
}

pub(super) async fn report_of(
    peer_table: &PeerTable,
    peer: PeerId,
    group: GroupId,
) -> Result<MemberReport, Unanswered> {
    if peer == peer_table.mesh().me {
        let (_, report) = own_report(peer_table, &group).ok_or(Unanswered::NoPart)?;
        return Ok(report.printable());
    }
    let asked = ask(peer_table, peer, TIMEOUT, async |conn| {
        let halves = Header::Report { group }.open(&conn.connection).await?;
        let mut link = Link::<(), MemberReport>::resume(halves, MAX_REPORT);
        link.rx.answer().await
    });
    let report = asked.await?;
    if report.peer != peer {
        return Err(Unanswered::Malformed("it reports another peer id".into()));
    }
    Ok(report.printable())
}

/// Connects to a peer and runs `steps`, both within the time limit.
pub(super) async fn ask<T, F: Future<Output = Result<T, LinkError>>>(
    peer_table: &PeerTable,
    peer: PeerId,
    time_limit: Duration,
    steps: impl FnOnce(PeerConnection) -> F,
) -> Result<T, Unanswered> {
    peer_table.mesh().entry(&peer).ok_or(Unanswered::Unknown)?;
    let asked = rt::timeout(time_limit, async {
        let conn = peer_table.connect(peer).await;
        let conn = conn.map_err(|error| match error {
            ConnectError::Refused {
                code: CloseCode::NotServed,
                ..
            } => Unanswered::NoGroups,
            error => Unanswered::Unreachable(error.to_string()),
        })?;
        steps(conn.clone()).await.map_err(Unanswered::link)
    });
    asked.await.unwrap_or(Err(Unanswered::TimedOut))
}
