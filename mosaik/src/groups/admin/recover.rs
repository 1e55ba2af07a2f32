//! The admin request that makes a member recover from a lost quorum.

use std::time::Duration;

use mosaik_base::id::{GroupId, PeerId};
use mosaik_groups::{
    client::charter_requests::RECOVERY,
    common::error::{RecoverError, Refusal},
    member::{local_member::LocalMember, peers::PeerTable},
};

use super::{
    ask::{TIMEOUT, Unanswered},
    client::AskError,
    request::{Order, Recover},
};
use crate::groups::Groups;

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
    #[error("the member is busy with other operator requests; try again in a moment")]
    Busy,
    /// The member could not found a descendant charter.
    #[error(transparent)]
    Failed(#[from] RecoverError),
}

impl From<AskError> for RecoverAtError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused(why) => Self::Refused(why),
            AskError::Busy => Self::Busy,
            AskError::Unanswered(why) => Self::Unanswered(why),
        }
    }
}

impl Groups {
    /// Runs [`Group::recover`](crate::Group::recover) for the named group on the node `at`.
    ///
    /// After the quorum is lost, that node founds the group again from its replica. If the group
    /// has a key, this node proves that it knows the key.
    ///
    /// **A majority that is only unreachable keeps running. You must then end one of the two clusters,
    /// and lose the commands that only it has.** Make sure that the majority is gone.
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
        Ok(self.member_at(group, at, key).ask(Recover).await??)
    }
}

impl Order for Recover {
    fn time_limit(&self) -> Duration {
        RECOVERY + TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        member.shared().recover().await
    }
}
