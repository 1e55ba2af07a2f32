//! Carries the requests of a deletion, on connections that prove the operator's secret. A higher layer gives them their meaning.

use std::time::Duration;

use bytes::Bytes;
use mosaik_base::{
    id::{GroupId, PeerId},
    rt,
};

use super::{ask::Unanswered, client::AskError, request::Delete, steer::NO_GROUP};
use crate::groups::Groups;

/// The time that a node has to read or erase its logs, and to send its response.
pub(super) const WORK: Duration = Duration::from_secs(120);

impl Groups {
    /// Sends a request to the deleter of another node.
    pub(crate) async fn ask_deleter(&self, peer: PeerId, request: Bytes) -> anyhow::Result<Bytes> {
        let node = self.member_at(GroupId::from_name(NO_GROUP), peer, None);
        let deadline = rt::now() + WORK;
        match node.ask_remote(Delete(request), WORK).await {
            // The error's own text names the time to connect. After this longer time, the node may have erased its logs.
            Err(AskError::Unanswered(Unanswered::TimedOut)) if rt::now() >= deadline => {
                anyhow::bail!("no answer within {} s", WORK.as_secs())
            }
            // The caller decides by this type whether it needs the node.
            Err(AskError::Unanswered(why)) => Err(why.into()),
            answer => Ok(answer?),
        }
    }
}
