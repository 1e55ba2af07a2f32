//! The admin request that makes a member recover from a lost quorum.

use super::{
    ask::{self, Unanswered},
    message::{AdminAction, AdminResponse},
};
use crate::{
    groups::{
        Groups,
        client::charter_requests::RECOVERY,
        common::{
            error::{RecoverError, Refusal},
            options,
        },
    },
    id::{GroupId, PeerId},
    rt,
};

/// Why a request to recover failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverAtError {
    /// The member did not answer. After a timeout it may still recover, so check the group before
    /// retrying.
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    /// The request was refused. Pass the key that the members use.
    #[error("the member refuses: {0}")]
    Refused(Refusal),
    /// The member is at its limit of concurrent admin requests. Try again in a moment.
    #[error("the member carries out as many orders as it may at once; try again in a moment")]
    Busy,
    /// The member could not found a descendant charter.
    #[error(transparent)]
    Failed(#[from] RecoverError),
}

impl Groups {
    /// Runs [`Group::recover`](crate::Group::recover) for the named group on the node `at`.
    ///
    /// After the quorum is lost, that node founds the group again from its replica. If the group
    /// has a key, this node proves that it knows the key.
    ///
    /// **A majority that is only unreachable may keep running, and loses every command that it
    /// acknowledges from then on.** Make sure that the majority is gone.
    ///
    /// # Errors
    /// See [`RecoverAtError`].
    pub async fn recover_at(
        &self,
        name: impl Into<String>,
        at: PeerId,
        key: Option<&str>,
    ) -> Result<(), RecoverAtError> {
        let group = GroupId::from_name(&name.into());
        let (peer_table, key) = (self.peer_table(), options::derived(key));
        if let Some(local_member) = peer_table
            .local_member(&group)
            .filter(|local_member| local_member.me().peer == at)
        {
            if *local_member.key() != key {
                return Err(RecoverAtError::Refused(Refusal::Key));
            }
            return Ok(local_member.shared().recover().await?);
        }
        let asking = async {
            let (_connection, mut link) =
                ask::order(peer_table, at, AdminAction::Recover, &key, group).await?;
            let answer = link.rx.recv().await;
            answer.map_err(|error| Unanswered::link(&error))
        };
        let asked = rt::timeout(RECOVERY + ask::TIMEOUT, asking).await;
        match asked.unwrap_or(Err(Unanswered::TimedOut))? {
            Some(AdminResponse::Recovered(recovered)) => Ok(recovered?),
            Some(AdminResponse::Refused(why)) => Err(RecoverAtError::Refused(why)),
            Some(AdminResponse::Busy) => Err(RecoverAtError::Busy),
            Some(_) => Err(Unanswered::Malformed("it answers something else".into()).into()),
            None => Err(Unanswered::NoPart.into()),
        }
    }
}
