//! Tells higher layers which import a group's state descends from.

use std::time::Duration;

use mosaik_base::id::{GroupId, PeerId};
use mosaik_groups::{
    common::error::{GroupError, Unavailable},
    member::{local_member::LocalMember, peers::PeerTable},
};

use super::{
    ask::TIMEOUT,
    client::AskError,
    message::LastImport,
    request::{Order, ReadLastImport},
};
use crate::groups::Groups;

impl Groups {
    /// Identifies the last import of this node's replica, and is 0 if there was none.
    pub(crate) fn last_import(&self, group: GroupId) -> Option<u64> {
        let member = self.peer_table().local_member(&group)?;
        let replica = member.serving().borrow().clone()?;
        Some(replica.import())
    }

    /// Asks a group's leader for its last import. The catalog may still show an earlier import.
    pub(crate) async fn ask_last_import(
        &self,
        (group, leader): (GroupId, PeerId),
        key: Option<&str>,
    ) -> Result<LastImport, GroupError> {
        match self.member_at(group, leader, key).ask(ReadLastImport).await {
            Ok(Some(import)) => Ok(import),
            Err(AskError::Refused(why)) => Err(GroupError::Refused(why)),
            Err(AskError::Busy) => Err(GroupError::Busy),
            answer => {
                tracing::debug!(?answer, "a leader does not name its last import");
                Err(GroupError::Unavailable(Unavailable::NoLeader {
                    cause: None,
                }))
            }
        }
    }
}

impl Order for ReadLastImport {
    fn time_limit(&self) -> Duration {
        TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let replica = member.serving().borrow().clone()?;
        let tag = replica.import();
        replica.time().map(|now| LastImport { tag, now })
    }
}
