//! The operator's side of report requests and admin requests.

use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;

use super::{
    message::{
        AdminAction, AdminRequest, AdminResponse, MAX_REPORT, MAX_REQUEST, MAX_RESPONSE,
        ReportResponse,
    },
    report::{GroupReport, MemberReport, Part, ReportError},
    serve,
};
use crate::{
    groups::{
        Groups,
        member::peers::{OpenError, PeerConnection, PeerTable},
        message::peer::Header,
    },
    id::{GroupId, PeerId},
    rt,
    transport::{CloseCode, Link, LinkError},
};

/// Time limit for a node's response, including the time to connect.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of nodes that are asked for one group report.
const MAX_ASKED: usize = 64;

/// Why a node gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unanswered {
    /// The peer is not in the catalog. Check its id, or wait until discovery has found it.
    #[error("no such peer is known")]
    Unknown,
    /// The connection to the peer failed; the text has the cause.
    #[error("it cannot be reached: {0}")]
    Unreachable(String),
    /// The peer is overloaded or gone. Try again.
    #[error("no answer within {} s", TIMEOUT.as_secs())]
    TimedOut,
    /// The peer has left the group, has not joined it yet, or runs a version that does not answer
    /// such requests.
    #[error("it takes no part in the group, or is of a version that does not answer")]
    NoPart,
    /// The peer was skipped because the group has more nodes than one report asks.
    #[error("not asked: {MAX_ASKED} others were")]
    NotAsked,
    /// The two nodes run different versions. Update the older one.
    #[error("it answers in format {found}, which this version does not know")]
    Format {
        /// The format number of the response.
        found: u16,
    },
    /// The peer is faulty: its response is invalid.
    #[error("it answers what cannot be read: {0}")]
    Malformed(String),
}

impl Unanswered {
    pub(super) fn link(error: &LinkError) -> Self {
        match error {
            LinkError::Stream(CloseCode::NotFound | CloseCode::Malformed)
            | LinkError::Truncated => Self::NoPart,
            LinkError::Decode(error) => Self::Malformed(error.to_string()),
            error => Self::Unreachable(error.to_string()),
        }
    }
}

impl From<OpenError> for Unanswered {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Unknown => Self::Unknown,
            OpenError::Connect(error) => Self::Unreachable(error.to_string()),
            OpenError::Link(error) => Self::link(&error),
        }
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
        let name = name.into();
        let id = GroupId::from_name(&name);
        let peer_table = self.peer_table();
        let catalog = peer_table.catalog();
        let mut found: Vec<_> = catalog
            .iter()
            .filter_map(|entry| {
                let info = entry.group(id)?;
                Some((info.charter.is_none(), entry.peer(), info.writer))
            })
            .collect();
        // Nodes that hold the state come first.
        found.sort_unstable();
        let asking = found
            .iter()
            .enumerate()
            .map(async |(n, (_, peer, writer))| {
                let answer = match n < MAX_ASKED {
                    true => ask(peer_table, *peer, id).await,
                    false => Err(Unanswered::NotAsked),
                };
                Part {
                    peer: *peer,
                    writer: *writer,
                    answer,
                }
            });
        let mut parts = join_all(asking).await;
        parts.extend(
            serve::own_report(peer_table, &id).map(|(writer, report)| Part {
                peer: report.peer,
                writer,
                answer: Ok(report.printable()),
            }),
        );
        parts.sort_by_key(|part| part.peer);
        if parts.is_empty() {
            return Err(ReportError::NotFound { name });
        }
        Ok(GroupReport { name, id, parts })
    }
}

async fn ask(
    peer_table: &PeerTable,
    peer: PeerId,
    group: GroupId,
) -> Result<MemberReport, Unanswered> {
    let asking = async {
        let (_connection, halves) = peer_table.open_to(peer, &Header::Report { group }).await?;
        let mut link = Link::<(), ReportResponse>::resume(halves, MAX_REPORT);
        let reported = link.rx.recv().await;
        let reported = reported.map_err(|error| Unanswered::link(&error))?;
        let report = reported.ok_or(Unanswered::NoPart)?.read()?;
        if report.peer == peer {
            Ok(report)
        } else {
            Err(Unanswered::Malformed("it says that it is another".into()))
        }
    };
    let asked = rt::timeout(TIMEOUT, asking).await;
    asked.unwrap_or(Err(Unanswered::TimedOut))
}

/// Receives the next response, or fails after the given timeout.
pub(super) async fn answer<S: Serialize>(
    link: &mut Link<S, AdminResponse>,
    time_limit: Duration,
) -> Result<AdminResponse, Unanswered> {
    let answer = rt::timeout(time_limit, link.rx.recv()).await;
    let answer = answer.map_err(|_| Unanswered::TimedOut)?;
    let answer = answer.map_err(|error| Unanswered::link(&error))?;
    answer.ok_or(Unanswered::NoPart)
}

/// Sends an admin request to a node.
///
/// Returns the connection, which is needed to verify the node's key proof, and the link for the
/// responses.
pub(super) async fn order(
    peer_table: &PeerTable,
    peer: PeerId,
    what: AdminAction,
    key: &[u8; 32],
    group: GroupId,
) -> Result<(PeerConnection, Link<(), AdminResponse>), Unanswered> {
    let (peer_connection, halves) = peer_table.open_to(peer, &Header::Order { group }).await?;
    let mut link = Link::<AdminRequest, ()>::resume(halves, MAX_REQUEST);
    let order = AdminRequest::new(what, &peer_connection, key, group);
    let sent = link.tx.send(&order).await;
    sent.map_err(|error| Unanswered::link(&error))?;
    Ok((
        peer_connection,
        Link::resume(link.into_halves(), MAX_RESPONSE),
    ))
}
