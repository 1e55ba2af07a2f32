//! Ends one of several charters of a group, or has one go on that had ended, as an operator.

use super::{
    ask::{self, Unanswered},
    message::{AdminAction, AdminResponse},
    report::{GroupReport, MemberReport, MemberRole, ReportError},
    serve,
};
use crate::{
    groups::{
        Groups,
        api::{
            error::{CharterError, Refusal},
            options,
        },
        client::group_inner::RECOVERY,
        member::charter_requests::CharterRequest,
    },
    id::{GroupId, PeerId},
    rt,
};

/// Why an order about a charter was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CharterOrderError {
    /// Look at the group's name, or wait until discovery has found a member.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// Take the id of a charter that `report` lists.
    #[error("no member of that charter answers")]
    NoMember,
    /// See to what the text says. After a timeout the order may be carried out all the same: look before giving it again.
    #[error("{}: {why}", .peer.short())]
    Unanswered {
        /// The member.
        peer: PeerId,
        /// What went wrong.
        why: Unanswered,
    },
    /// Give the key that the members were given.
    #[error("{} refuses: {why}", .peer.short())]
    Refused {
        /// The member.
        peer: PeerId,
        /// Why.
        why: Refusal,
    },
    /// Try again in a moment.
    #[error("{} carries out as many orders as it may at once; try again in a moment", .0.short())]
    Busy(PeerId),
    /// The member says why the charter did not end, or does not go on.
    #[error("{}: {why}", .peer.short())]
    Failed {
        /// The member.
        peer: PeerId,
        /// Why.
        why: CharterError,
    },
}

impl Groups {
    /// Ends a charter of the group of this name. [`report`](Self::report) lists the charters: more than one where a node
    /// started on the disk of an earlier installation, or two parts of a network founded the group without seeing each
    /// other.
    ///
    /// A charter that has a quorum ends by an entry of its log, and only if another one that has a quorum and commands is
    /// connected. Its members keep its state, which can be read and exported, and take no more commands. Nothing changes
    /// where it has ended before.
    ///
    /// **Where a charter has no quorum, every member of it that answers erases its replica**, and joins another charter,
    /// or founds the group anew if there is none. They refuse for the first seconds without one. [Export](Self::export) the state before if it is wanted.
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
        self.order_charter(name.into(), order, charter, key).await
    }

    /// Has a charter go on that had ended, with all that it acknowledged until then. In development mode it does not while
    /// an older one is connected that has a quorum.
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
        self.order_charter(name.into(), order, charter, key).await
    }

    /// Gives an order to the members whom it concerns, one after the other.
    async fn order_charter(
        &self,
        name: String,
        order: CharterRequest,
        charter: [u8; 16],
        key: Option<&str>,
    ) -> Result<(), CharterOrderError> {
        let report = self.report(name.as_str()).await?;
        let told = told(order, members(&report, charter));
        if told.is_empty() {
            return Err(CharterOrderError::NoMember);
        }
        let (group, key) = (GroupId::from_name(&name), options::derived(key));
        for peer in told.into_iter().map(|said| said.peer) {
            let answer = self.order_at(group, peer, order, charter, &key).await;
            match answer.map_err(|why| CharterOrderError::Unanswered { peer, why })? {
                AdminResponse::Charter(Ok(())) => {}
                AdminResponse::Charter(Err(why)) => {
                    return Err(CharterOrderError::Failed { peer, why });
                }
                AdminResponse::Refused(why) => {
                    return Err(CharterOrderError::Refused { peer, why });
                }
                AdminResponse::Busy => return Err(CharterOrderError::Busy(peer)),
                _ => {
                    let why = Unanswered::Malformed("it answers something else".into());
                    return Err(CharterOrderError::Unanswered { peer, why });
                }
            }
        }
        Ok(())
    }

    async fn order_at(
        &self,
        group: GroupId,
        at: PeerId,
        order: CharterRequest,
        charter: [u8; 16],
        key: &[u8; 32],
    ) -> Result<AdminResponse, Unanswered> {
        let peer_table = self.peer_table();
        if let Some(local_member) = peer_table
            .local_member(&group)
            .filter(|local_member| local_member.me().peer == at)
        {
            if local_member.key() != key {
                return Ok(AdminResponse::Refused(Refusal::Key));
            }
            let outcome = serve::decide(&local_member, order, charter).await;
            return Ok(AdminResponse::Charter(outcome));
        }
        let what = match order {
            CharterRequest::End => AdminAction::EndCharter(charter),
            CharterRequest::Resume => AdminAction::ResumeCharter(charter),
        };
        let asking = async {
            let (_line, mut link) = ask::order(peer_table, at, what, key, group).await?;
            ask::answer(&mut link, RECOVERY + ask::TIMEOUT).await
        };
        let asked = rt::timeout(RECOVERY + ask::TIMEOUT, asking).await;
        asked.unwrap_or(Err(Unanswered::TimedOut))
    }
}

/// The members who are told: the leader, if there is one. Without an online one a charter ends at each member.
fn told(order: CharterRequest, members: Vec<&MemberReport>) -> Vec<&MemberReport> {
    let ends = order == CharterRequest::End;
    let mut leaders = members.iter().filter(|said| said.leads());
    match leaders.find(|said| said.online || !ends) {
        Some(leader) => vec![*leader],
        None if ends => members,
        None => members.into_iter().take(1).collect(),
    }
}

/// The members of a charter that answer.
fn members(report: &GroupReport, charter: [u8; 16]) -> Vec<&MemberReport> {
    use MemberRole::{Learner, Superseded, Voter};
    let members = report.answers().filter(|said| {
        said.charter == Some(charter) && matches!(said.role, Voter | Learner | Superseded)
    });
    members.collect()
}
