//! Takes the deleted data of a group off the disks of its members, on request.

use std::{path::Path, time::Duration};

use super::{
    message::{AdminAction, AdminResponse},
    report::{GroupReport, Part, ReportError},
};
use crate::{
    compact::Order as _,
    groups::{
        api::handle::Groups,
        common::error::Refusal,
        member::{driver::rescue_copies, local_member::LocalMember, peers::PeerTable},
    },
    id::PeerId,
    rt,
};

/// The time in which a member must catch up, write its snapshot, and rewrite its logs.
const WORK_LIMIT: Duration = Duration::from_secs(590);
const ORDER_TIMEOUT: Duration = Duration::from_secs(600);
/// The most rescue copies that a member names.
const MAX_COPIES: usize = 100;
const STOPPED: &str = "its replica does not run; try again";

/// The result of [`Groups::compact`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compacted {
    /// The index of the last entry that had to go.
    pub version: u64,
    /// Each member with the paths of up to 100 rescue copies, which stay. An error says why the member still has the old entries.
    pub members: Vec<(PeerId, Result<Vec<String>, String>)>,
}

impl Compacted {
    /// Whether all members have erased the old entries.
    pub fn is_complete(&self) -> bool {
        self.members.iter().all(|(_, result)| result.is_ok())
    }
}

/// Why a group was not compacted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CompactError {
    /// No node is known to take part in the group.
    #[error(transparent)]
    NotFound(#[from] ReportError),
    /// Without a leader, no member is known to have all deletions.
    #[error("the group has no leader with a quorum; bring its voters back first")]
    NoLeader,
    /// A member refuses the request. Check the group's key and the operator's secret.
    #[error("the request is refused: {0}")]
    Refused(Refusal),
}

impl Groups {
    /// Lets the members of the named group replace their logs with snapshots, and rewrite their files, one after another.
    /// Members also do that by themselves within hours.
    ///
    /// Data that was deleted before this call is then in no log and no freed page. It can remain in rescue copies, in recent
    /// events, and in results that the group keeps for a client's retry.
    ///
    /// # Errors
    /// See [`CompactError`]. A member that fails or is away is no error: see [`Compacted::is_complete`].
    pub async fn compact(
        &self,
        name: impl Into<String>,
        key: Option<&str>,
    ) -> Result<Compacted, CompactError> {
        let report = self.report(name).await?;
        let leader = report.best().filter(|_| report.has_leader_with_quorum());
        let leader = leader.ok_or(CompactError::NoLeader)?;
        let peers = report
            .answers()
            .filter(|member| member.charter == leader.charter);
        let version = peers
            .filter_map(|member| member.version)
            .max()
            .ok_or(CompactError::NoLeader)?;
        let mut members = Vec::new();
        for Part { peer, answer, .. } in &report.parts {
            let result = match answer {
                Ok(member) if member.charter == leader.charter => {
                    self.compact_member(&report, *peer, version, key).await?
                }
                Ok(_) => Err("it does not follow the leader's charter".into()),
                Err(why) => Err(format!("it does not answer: {why}")),
            };
            members.push((*peer, result));
        }
        for place in &leader.members {
            if members.iter().all(|(peer, _)| *peer != place.peer) {
                members.push((place.peer, Err("it is away".into())));
            }
        }
        members.order();
        Ok(Compacted { version, members })
    }

    async fn compact_member(
        &self,
        report: &GroupReport,
        peer: PeerId,
        through: u64,
        key: Option<&str>,
    ) -> Result<Result<Vec<String>, String>, CompactError> {
        let what = AdminAction::Compact { through };
        let answer = self
            .send_order((report.id, peer), what, key, ORDER_TIMEOUT)
            .await;
        Ok(match answer {
            Ok(AdminResponse::Refused(why)) => return Err(CompactError::Refused(why)),
            Ok(AdminResponse::Compacted(result)) => result,
            Ok(AdminResponse::Busy) => Err("it is busy; try again".into()),
            Ok(_) => Err("it sent an unexpected response".into()),
            Err(why) => Err(format!(
                "it does not answer, or runs a version before 0.1.4: {why}"
            )),
        })
    }
}

/// Executes an order to compact, and returns the rescue copies.
pub(super) async fn execute(
    peer_table: &PeerTable,
    member: &LocalMember,
    through: u64,
) -> Result<Vec<String>, String> {
    let replica = member.serving().borrow().clone().ok_or(STOPPED)?;
    let compacted = tokio::select! {
        biased;
        () = member.until_replaced(&replica) => return Err(STOPPED.into()),
        compacted = rt::timeout(WORK_LIMIT, replica.compact_through(through)) => compacted,
    };
    let compacted = compacted.map_err(|_| "it has not finished in time; try again")?;
    compacted.map_err(|why| why.to_string())?;
    // The directory of the snapshots is beside the log.
    let snapshots = replica.store().shared.dir.as_deref();
    let Some(dir) = snapshots.and_then(Path::parent).map(Path::to_path_buf) else {
        let stored = peer_table.own_writers().stored().await;
        return match stored
            .charters
            .iter()
            .any(|(group, _)| *group == member.group())
        {
            true => {
                Err("it runs in memory, and leaves the log of a former member on its disk".into())
            }
            false => Ok(Vec::new()),
        };
    };
    let name = member.shared().name().to_owned();
    let group = member.group();
    let paths = rt::blocking(move || rescue_copies(&dir, &[group], &name, None)).await;
    let paths = paths.map_err(|error| format!("its rescue copies cannot be listed: {error}"))?;
    Ok(paths
        .iter()
        .take(MAX_COPIES)
        .map(|path| path.display().to_string())
        .collect())
}
