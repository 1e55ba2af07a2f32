//! Takes the deleted data of a group off the disks of its members, on request.

use mosaik_base::{compact::Order as _, id::PeerId};
use mosaik_groups::common::error::Refusal;

use super::{
    report::{GroupReport, MemberReport, Part, ReportError},
    request::{Compact, DropResults},
};
use crate::groups::api::handle::Groups;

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
    ///
    /// Members also do that by themselves, normally within four hours. A member waits an hour before the snapshot that
    /// drops deleted data, or about 17 minutes for each second that its last snapshot took, if that is longer. For example, after
    /// a snapshot of 10 seconds the wait is almost three hours, so allow seven in all.
    ///
    /// Data that was deleted before this call is then in no log, no snapshot and no freed page. It can remain in rescue copies.
    ///
    /// The results that the group caches for idle clients go too, and so do the saved events. A call that has been cut off from
    /// its result for 2 s then fails with [`SessionExpired`](crate::groups::GroupError::SessionExpired). An event follower
    /// that still needs the saved events gets a reset once all members have restarted.
    ///
    /// # Errors
    /// See [`CompactError`]. A member that fails or is away is no error: see [`Compacted::is_complete`]. A member also fails if
    /// an export holds it up for ten minutes.
    pub async fn compact(
        &self,
        name: impl Into<String>,
        key: Option<&str>,
    ) -> Result<Compacted, CompactError> {
        let earlier = self.report(name).await?;
        let first_leader = leader_in(&earlier)?.peer;
        let leader = self.member_at(earlier.id, first_leader, key);
        let results = leader.ask_or_explain(DropResults).await;
        let results = results.map_err(CompactError::Refused)?;
        // The snapshots must cover the entries that have dropped the results.
        let report = self.report(earlier.name.clone()).await?;
        let leader = leader_in(&report)?;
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
                    let member = self.member_at(report.id, *peer, key);
                    // One member's failure does not keep the others from compacting.
                    let result = member.ask_or_explain(Compact { through: version }).await;
                    result.map_err(CompactError::Refused)?.map_err(String::from)
                }
                Ok(_) => Err("it does not follow the leader's charter".into()),
                Err(why) => Err(format!("it does not answer: {why}")),
            };
            members.push((*peer, result));
        }
        for place in &leader.members {
            if members.iter().all(|(peer, _)| *peer != place.peer) {
                let why = "it is away; try again once it is back, or the group has removed it";
                members.push((place.peer, Err(why.into())));
            }
        }
        if let Err(why) = results {
            members.retain(|(peer, _)| *peer != first_leader);
            members.push((first_leader, Err(why.into())));
        }
        members.order();
        Ok(Compacted { version, members })
    }
}

fn leader_in(report: &GroupReport) -> Result<&MemberReport, CompactError> {
    let leader = report.best().filter(|_| report.has_leader_with_quorum());
    leader.ok_or(CompactError::NoLeader)
}
