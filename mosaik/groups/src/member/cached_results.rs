//! Takes the results that a group caches for retries out of its state. The result of a removal holds the removed value.
//!
//! A client acknowledges its results with its next command. Without one, they stay until the session ends.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use mosaik_base::{id::GroupId, rt};

use super::expiry::Kept;
use crate::{
    message::result::SubmitResult,
    proto::session::SessionId,
    raft::{Node, Role},
};

/// The interval at which the leader of a quiet group lets its sessions expire.
const QUIET: Duration = Duration::from_secs(30 * 60);
/// A client that has sent nothing for this time has received its results, unless it is cut off.
const IDLE: Duration = Duration::from_secs(2);
/// The number of sessions that are closed at a time.
const MAX_CLOSING: usize = 256;

/// Proposes to close a session, if the replica leads.
pub(super) type Close<'a> = &'a (dyn Fn(SessionId) -> BoxFuture<'a, SubmitResult> + Sync);

/// Sessions expire only with an entry. So the leader of a quiet group proposes an empty entry while a session caches values.
pub(super) async fn keep_expiring(group: GroupId, node: &Node, close: Close<'_>) {
    // A host starts all its keys together, and must not wake them together.
    rt::sleep(QUIET * u32::from(group.as_bytes()[0]) / 256).await;
    let status = node.status();
    loop {
        let last = status.borrow().last;
        rt::sleep(QUIET).await;
        let is_quiet_leader = {
            let status = status.borrow();
            status.role == Role::Leader && status.last == last
        };
        if is_quiet_leader
            && node
                .holders()
                .await
                .is_ok_and(|holders| !holders.is_empty())
            && let Err(error) = close(SessionId::UNUSED).await
        {
            tracing::debug!(?error, "the sessions of a quiet group expire later");
        }
    }
}

/// Closes the idle sessions that cache values. Their clients open new sessions.
///
/// A client that still waits for a result learns that its session has expired. Its command is never applied twice.
pub(super) async fn close_idle(node: &Node, close: Close<'_>) -> Result<(), Kept> {
    let earlier = node.holders().await.map_err(|_| Kept::Results)?;
    if earlier.is_empty() {
        return Ok(());
    }
    rt::sleep(IDLE).await;
    let mut idle = node.holders().await.map_err(|_| Kept::Results)?;
    idle.retain(|holder| earlier.binary_search(holder).is_ok());
    for holders in idle.chunks(MAX_CLOSING) {
        let closed = try_join_all(holders.iter().map(|(session, _)| close(*session))).await;
        closed.map_err(|_| Kept::Results)?;
    }
    Ok(())
}
