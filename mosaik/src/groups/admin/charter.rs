//! Admin requests that end one of a group's charters, or resume an ended charter.

use std::time::Duration;

use mosaik_base::id::PeerId;
use mosaik_groups::{
    client::charter_requests::{CharterRequest, RECOVERY},
    common::error::{CharterError, Refusal},
    member::{local_member::LocalMember, peers::PeerTable},
    proto::founding::charter::CharterId,
};

use super::{
    ask::{TIMEOUT, Unanswered},
    client::AskError,
    report::{GroupReport, MemberReport, MemberRole, ReportError},
    request::{ChangeCharter, Order},
};
use crate::groups::Groups;

/// Why a request to end or resume a charter failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CharterOrderError {
    /// No member is known. Check the group's name, or wait until discovery has found a member.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// No member of the charter answered. Use a charter id that `report` lists.
    #[error("no member of that charter answers")]
    NoMember,
    /// A member did not answer. After a timeout the request may still take effect, so check the
    /// group before retrying.
    #[error("{}: {why}", .peer.short())]
    Unanswered {
        /// The member that was asked.
        peer: PeerId,
        /// The cause of the failure.
        why: Unanswered,
    },
    /// A member refused the request. Pass the key that the members use.
    #[error("{} refuses: {why}", .peer.short())]
    Refused {
        /// The member that refused.
        peer: PeerId,
        /// The reason for the refusal.
        why: Refusal,
    },
    /// The member is at its limit of concurrent admin requests. Try again in a moment.
    #[error("{} is busy with other operator requests; try again in a moment", .0.short())]
    Busy(PeerId),
    /// The member could not end or resume the charter.
    #[error("{}: {why}", .peer.short())]
    Failed {
        /// The member that was asked.
        peer: PeerId,
        /// The error that the member reported.
        why: CharterError,
    },
}

impl CharterOrderError {
    fn at(peer: PeerId, error: AskError) -> Self {
        match error {
            AskError::Refused(why) => Self::Refused { peer, why },
            AskError::Busy => Self::Busy(peer),
            AskError::Unanswered(why) => Self::Unanswered { peer, why },
        }
    }
}

impl Groups {
    /// Ends a charter of the named group.
    ///
    /// [`report`](Self::report) lists the charters. A group has several if a node started on the
    /// disk of an earlier installation, or if two network partitions each founded the group.
    ///
    /// A charter with a quorum ends through an entry in its log. This requires another connected
    /// charter that has a quorum and has applied commands. The members of the ended charter accept
    /// no more commands, but keep its state for reads and exports. If the charter has already
    /// ended, nothing changes.
    ///
    /// **If the charter has no quorum, each of its members that answers erases its replica.** The
    /// member then joins another charter, or founds the group again if there is none. Members
    /// refuse the request during the first seconds after the quorum is lost. If you need the state,
    /// [export](Self::export) it first. The other writers that answer forget the charter too.
    ///
    /// # Errors
    /// See [`CharterOrderError`].
    pub async fn end_charter(
        &self,
        name: impl Into<String>,
        charter: [u8; 16],
        key: Option<&str>,
    ) -> Result<(), CharterOrderError> {
        let order = CharterRequest::End;
        self.request_charter_change(name.into(), order, charter, key)
            .await
    }

    /// Resumes an ended charter, with all commands that it had acknowledged.
    ///
    /// In development mode, this fails while an older charter with a quorum is connected.
    ///
    /// # Errors
    /// See [`CharterOrderError`].
    pub async fn resume_charter(
        &self,
        name: impl Into<String>,
        charter: [u8; 16],
        key: Option<&str>,
    ) -> Result<(), CharterOrderError> {
        let order = CharterRequest::Resume;
        self.request_charter_change(name.into(), order, charter, key)
            .await
    }

    /// Sends a charter request to each of its recipients in turn.
    async fn request_charter_change(
        &self,
        name: String,
        order: CharterRequest,
        charter: [u8; 16],
        key: Option<&str>,
    ) -> Result<(), CharterOrderError> {
        let report = self.report(name).await?;
        let mut recipients = recipients(order, members(&report, charter));
        let is_lost =
            |answer: &&MemberReport| !answer.works() && answer.role != MemberRole::Superseded;
        if order == CharterRequest::End && recipients.iter().all(is_lost) {
            recipients.extend(
                report
                    .answers()
                    .filter(|answer| answer.charter == Some(charter) && is_outside(answer)),
            );
        }
        let mut result = Err(CharterOrderError::NoMember);
        for view in recipients {
            let peer = view.peer;
            let request = ChangeCharter {
                change: order,
                charter,
            };
            let answer = self.member_at(report.id, peer, key).ask(request).await;
            match answer.map_err(|error| CharterOrderError::at(peer, error))? {
                Ok(()) => result = Ok(()),
                // An observer remembers no charter.
                Err(CharterError::NotMember) if is_outside(view) => {}
                Err(why) => return Err(CharterOrderError::Failed { peer, why }),
            }
        }
        result
    }
}

impl Order for ChangeCharter {
    fn time_limit(&self) -> Duration {
        RECOVERY + TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let requests = member.shared().charter_requests();
        requests
            .give(self.change, CharterId::from_bytes(self.charter))
            .await
    }
}

/// Selects the recipients of a request: the leader, if there is one. If no leader is online, a
/// request to end the charter goes to every member.
fn recipients(order: CharterRequest, members: Vec<&MemberReport>) -> Vec<&MemberReport> {
    let ends = order == CharterRequest::End;
    let mut leaders = members.iter().filter(|view| view.leads());
    match leaders.find(|view| view.works() || !ends) {
        Some(leader) => vec![*leader],
        None if ends => members,
        None => members.into_iter().take(1).collect(),
    }
}

/// The members of a charter that answer.
fn members(report: &GroupReport, charter: [u8; 16]) -> Vec<&MemberReport> {
    use MemberRole::{Learner, Superseded, Voter};
    let members = report.answers().filter(|view| {
        view.charter == Some(charter) && matches!(view.role, Voter | Learner | Superseded)
    });
    members.collect()
}

/// Whether a node is neither voter nor learner.
fn is_outside(view: &MemberReport) -> bool {
    matches!(view.role, MemberRole::Follower | MemberRole::Founding)
}
