//! Compares the members of a group on request, and repairs them from one member.

use std::time::Duration;

use mosaik_base::{
    compact::Order as _,
    error_text::ErrorText,
    id::{GroupId, PeerId},
    rt,
};
use mosaik_groups::{
    common::error::Refusal,
    member::{local_member::LocalMember, peers::PeerTable},
};

use super::{
    report::{MemberRole, ReportError},
    request::{Order, Repair, Verify},
};
use crate::groups::api::handle::Groups;

/// Time limit for one member to compare the states, or to copy a state.
const ORDER_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a comparison waits for the local replica to start again.
const RESTART: Duration = Duration::from_secs(10);
const STOPPED: &str = "its replica does not run; try again";

/// The result of [`Groups::verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verification {
    /// The index of the entry after which the members were compared.
    pub version: u64,
    /// Whether the digests cover the states. If the state has no stable encoding, they cover only the
    /// results of the commands.
    pub has_states: bool,
    /// The voters and all connected members, each with its digest or with the reason why it has none.
    pub members: Vec<(PeerId, Result<u64, String>)>,
    /// The members that could not be compared because they run another release, which is normal during a deployment.
    pub(crate) other_releases: Vec<PeerId>,
}

impl Verification {
    /// Whether all members have sent a digest, and all digests are equal.
    pub fn is_equal(&self) -> bool {
        let first = self.members.first().map(|(_, digest)| digest);
        let mut digests = self.members.iter().map(|(_, digest)| digest);
        digests.all(|digest| digest.is_ok() && Some(digest) == first)
    }
}

/// Why the members of a group were not compared or repaired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// No node is known to take part in the group.
    #[error(transparent)]
    NotFound(#[from] ReportError),
    /// The chosen member, or every member, has no state or does not answer.
    #[error("no such member with a state answers; choose a voter or learner that runs")]
    NoMember,
    /// A member refuses the request. Check the group's key.
    #[error("the request is refused: {0}")]
    Refused(Refusal),
    /// A member has failed. Earlier members may have been repaired, and the call can be repeated.
    #[error("{} failed: {why}", peer.short())]
    Failed {
        /// The member that has failed.
        peer: PeerId,
        /// The cause.
        why: String,
    },
}

impl Groups {
    /// Compares the states and the results of all members of the named group, at one entry. The group
    /// continues to serve meanwhile.
    ///
    /// Members also compare themselves with the leader without this call. If the call finds a difference, the leader
    /// starts such a comparison, and each member whose state differs then copies the leader's.
    ///
    /// # Errors
    /// See [`RepairError`]. A difference is no error: see [`Verification::is_equal`].
    pub async fn verify(
        &self,
        name: impl Into<String>,
        key: Option<&str>,
    ) -> Result<Verification, RepairError> {
        let report = self.report(name).await?;
        let best = report.best().ok_or(RepairError::NoMember)?;
        let verified = self.order_member(report.id, best.peer, Verify, key).await?;
        let mut members = verified.members;
        for place in best.members.iter().filter(|place| place.voter) {
            if members.iter().all(|(peer, _)| *peer != place.peer) {
                members.push((place.peer, Err("is not connected".into())));
            }
        }
        members.order();
        Ok(Verification {
            version: verified.index,
            has_states: verified.has_states,
            members: members
                .into_iter()
                .map(|(peer, digest)| (peer, digest.map_err(String::from)))
                .collect(),
            other_releases: verified.other_releases,
        })
    }

    /// Accepts the state of the member `from` as right, and copies it to the other members, one after
    /// another. Returns the members that have copied it.
    ///
    /// Use this if no member can reproduce an entry, and the build that has sealed it is gone. `from` then runs the
    /// calls since its snapshot again, so **results that callers have received can change**. Each other durable member
    /// first saves its own state as an export. A member that is away is compared when it returns.
    ///
    /// # Errors
    /// See [`RepairError`]. The member `from` refuses if its outboxes may hold finished effects under new keys: see
    /// [`repair_and_run_effects`](Self::repair_and_run_effects).
    pub async fn repair(
        &self,
        name: impl Into<String>,
        from: PeerId,
        key: Option<&str>,
    ) -> Result<Vec<PeerId>, RepairError> {
        self.repair_all(name.into(), from, key, false).await
    }

    /// Like [`repair`](Self::repair), for a state whose replay does not fit the finished effects.
    ///
    /// All effects in the outboxes of `from` then run, possibly under new keys, so an effect that has
    /// finished may happen again. Starting the build that has sealed the entries avoids that.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair_and_run_effects(
        &self,
        name: impl Into<String>,
        from: PeerId,
        key: Option<&str>,
    ) -> Result<Vec<PeerId>, RepairError> {
        self.repair_all(name.into(), from, key, true).await
    }

    async fn repair_all(
        &self,
        name: String,
        from: PeerId,
        key: Option<&str>,
        runs_effects: bool,
    ) -> Result<Vec<PeerId>, RepairError> {
        let report = self.report(name).await?;
        let answers = report
            .parts
            .iter()
            .filter_map(|part| part.answer.as_ref().ok());
        let members: Vec<_> = answers
            .filter(|answer| answer.role != MemberRole::Ended)
            .collect();
        let source = members.iter().find(|member| member.peer == from);
        let charter = source.and_then(|source| source.charter);
        let charter = charter.ok_or(RepairError::NoMember)?;
        let others = members
            .iter()
            .filter(|answer| answer.charter == Some(charter));
        let others: Vec<_> = others
            .map(|answer| answer.peer)
            .filter(|peer| *peer != from)
            .collect();
        let repair = Repair::TakeFrom(from);
        let accept = match runs_effects {
            true => Repair::AcceptWithEffects,
            false => repair,
        };
        self.order_member(report.id, from, accept, key).await?;
        for peer in &others {
            self.order_member(report.id, *peer, repair, key).await?;
        }
        Ok(others)
    }

    async fn order_member<T>(
        &self,
        group: GroupId,
        peer: PeerId,
        order: impl Order<Response = Result<T, ErrorText>>,
        key: Option<&str>,
    ) -> Result<T, RepairError> {
        let result = self.member_at(group, peer, key).ask_or_explain(order).await;
        let result = result.map_err(RepairError::Refused)?;
        result.map_err(|why| RepairError::Failed {
            peer,
            why: why.into(),
        })
    }
}

impl Order for Verify {
    fn time_limit(&self) -> Duration {
        ORDER_TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let mut serving = member.serving().subscribe();
        // The comparison itself may cause a repair, which replaces the local replica.
        for patience in [Duration::ZERO, RESTART] {
            let next = async { serving.wait_for(Option::is_some).await.ok()?.clone() };
            let Ok(Some(replica)) = rt::timeout(patience, next).await else {
                break;
            };
            tokio::select! {
                biased;
                () = member.until_replaced(&replica) => {}
                verified = replica.comparison().verify() => return Ok(verified),
            }
        }
        Err(STOPPED.into())
    }
}

impl Order for Repair {
    fn time_limit(&self) -> Duration {
        ORDER_TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let replica = member.serving().borrow().clone().ok_or(STOPPED)?;
        let result = match self {
            Self::TakeFrom(from) => replica.comparison().repair(from),
            Self::AcceptWithEffects => replica.comparison().accept(true),
        };
        // The order must fail if the replica stops, so this task must not keep the replica alive.
        drop(replica);
        result.await.map_err(|_| STOPPED)?
    }
}
