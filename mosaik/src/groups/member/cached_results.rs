//! Takes the results that a group caches for retries out of its state. The result of a removal holds the removed value.
//!
//! A client acknowledges its results with its next command. Without one, they stay until the session ends.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};

use crate::{
    groups::{
        machine::Item,
        message::result::SubmitResult,
        proto::session::Holder,
        raft::{Node, Role},
    },
    rt,
};

/// The interval at which the leader of a quiet group lets its sessions expire.
const QUIET: Duration = Duration::from_secs(30 * 60);
/// A client that has sent nothing for this time has received its results, unless it is cut off.
const IDLE: Duration = Duration::from_secs(2);

/// Proposes an item, if the replica leads.
pub(super) type Submit<'a> = &'a (dyn Fn(Item) -> BoxFuture<'a, SubmitResult> + Sync);

/// Sessions expire only with an entry. So the leader of a quiet group proposes the item `nothing` while a session caches values.
pub(super) async fn keep_expiring(node: &Node, submit: Submit<'_>, nothing: Item) {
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
            && let Err(error) = submit(nothing.clone()).await
        {
            tracing::debug!(?error, "the sessions of a quiet group expire later");
        }
    }
}

/// Closes the idle sessions that cache values. Their clients open new sessions.
///
/// A client that still waits for a result learns that its session has expired. Its command is never applied twice.
pub(super) async fn close_idle(node: &Node, submit: Submit<'_>) -> Result<(), &'static str> {
    let holders = async || node.holders().await.map_err(|_| "its replica has stopped");
    let earlier: Vec<Holder> = holders().await?;
    if earlier.is_empty() {
        return Ok(());
    }
    rt::sleep(IDLE).await;
    let mut idle = holders().await?;
    idle.retain(|holder| earlier.binary_search(holder).is_ok());
    let closings = idle
        .into_iter()
        .map(|(session, _)| submit(Item::Close { session }));
    let closed = try_join_all(closings).await;
    closed
        .map(drop)
        .map_err(|_| "it has lost the lead; try again")
}
