//! Moves the lead from this node to another voter.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::{id::PeerId, rt};
use mosaik_groups::{
    client::{local_group::LocalGroup, route::LeaderRoute},
    common::error::TransferError,
};
use tracing::{debug, info};

use super::condition::When;

/// Time limit for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Moves the lead to the next ready voter in the order of ids, so that repeated moves reach each voter.
pub(crate) async fn to_next_voter(shared: Arc<LocalGroup>) {
    let membership = shared.status().borrow().membership.clone();
    let voters = membership
        .iter()
        .flat_map(|membership| &membership.voters)
        .map(|voter| voter.peer);
    let others = voters.filter(|voter| *voter != shared.peer());
    let (later, earlier): (Vec<_>, _) = others.partition(|voter| *voter > shared.peer());
    for to in later.into_iter().chain(earlier) {
        match to_voter(&shared, to).await {
            Ok(()) => return info!(to = %to.short(), "another voter tries the failing task"),
            Err(error) => debug!(%error, "the voter does not take the lead"),
        }
    }
}

/// Implements [`Group::transfer_leadership`](crate::Group::transfer_leadership).
pub(super) async fn to_voter(shared: &Arc<LocalGroup>, to: PeerId) -> Result<(), TransferError> {
    let leader = shared.status().borrow().leader.map(|leader| leader.peer);
    if leader == Some(to) {
        shared.pin(to);
        return Ok(());
    }
    let route = shared.routes().borrow().clone();
    let Ok(Some(LeaderRoute::Local(local))) = route else {
        return Err(TransferError::NotLeader { leader });
    };
    let voter = {
        let status = shared.status().borrow();
        let membership = status.membership.as_ref();
        let voters = membership.map(|membership| membership.voters.clone());
        let voters = voters.unwrap_or_default();
        voters.into_iter().find(|voter| voter.peer == to)
    };
    let voter = voter.ok_or(TransferError::NotVoter(to))?;
    let node = &local.node;
    let missing = shared.status().borrow().problems.why_missing(to).cloned();
    // Only a new entry shows whether the voter's disk works.
    let write = Box::pin(async { local.fence().await.is_ok() });
    let why = match missing {
        Some(why) => Some(why),
        None if node.is_ready(&voter, write).await => None,
        None => Some("it does not answer, or is behind".into()),
    };
    if let Some(why) = why {
        return Err(TransferError::NotReady { peer: to, why });
    }
    node.hand_over(voter)
        .await
        .map_err(|error| TransferError::Unavailable(error.to_string()))?;
    pin_successor(shared, to).await
}

/// Waits until `to` leads, and pins its lead.
async fn pin_successor(shared: &Arc<LocalGroup>, to: PeerId) -> Result<(), TransferError> {
    let pin = move |shared: Arc<LocalGroup>| async move {
        let took_over = When::new(shared.clone(), None).leader_is(to);
        let took_over = rt::timeout(TRANSFER_TIMEOUT, took_over).await;
        took_over.map_err(|_| TransferError::TimedOut)?;
        shared.pin(to);
        Ok(())
    };
    // The transfer cancels a leader task that calls it, so a task of the node pins the lead too.
    // A shutdown cancels that task, so the caller cannot take its result from there.
    shared.tasks().spawn(pin(shared.clone()).map(drop));
    pin(shared.clone()).await
}
