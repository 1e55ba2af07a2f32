//! The background task that expires values and leases in an idle store.
//!
//! Every command removes the values that have expired by the command's time. If no command arrives,
//! the leader sends an `EXPIRE` command, which does nothing else. The leader schedules that command
//! with its monotonic clock, counting from the last command. A new leader does not know the age of
//! the last command, so it sends `EXPIRE` immediately. If nothing in the store expires, the task
//! costs nothing.

use std::{pin::pin, time::Duration};

use mosaik_base::rt;
use tracing::debug;

use super::{replica::EXPIRE, store::Store};
use crate::groups::number;

/// Minimum and maximum interval at which a follower checks whether it has become the leader.
const LEADER_POLL: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];
/// The leader's retry delay if the command failed or the group's clock lags behind the leader's
/// clock.
const PAUSE: Duration = Duration::from_secs(1);

/// Spawns the task, which runs while this node takes part in the store.
/// Does nothing if the task was spawned before.
pub(super) fn start(store: &Store) {
    if store.published().keep() {
        store.group().tasks().spawn(run(store.clone()));
    }
}

async fn run(store: Store) {
    let mut expiry = store.published().expiry();
    let closed = store.when().closed();
    let run = async {
        // Whether this node is the leader and has learned the group's time from its own command.
        let mut knows_time = false;
        loop {
            expiry.mark_unchanged();
            let next = *expiry.borrow();
            knows_time &= !next.lacks_time();
            let Some(left) = next.left() else {
                if expiry.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let [shortest, longest] = LEADER_POLL;
            if !store.is_leader() {
                knows_time = false;
                // Wake up early if the next expiry changes.
                let _ = rt::timeout(left.clamp(shortest, longest), expiry.changed()).await;
            } else if knows_time && left > Duration::ZERO {
                let _ = rt::timeout(left, expiry.changed()).await;
            } else {
                let expired = expire(&store).await;
                let has_learned_time = expired.is_some() && !expiry.borrow().lacks_time();
                let was_in_vain = knows_time && expired == Some(0);
                if !has_learned_time || was_in_vain {
                    // Without progress, the next round would send the same command at once.
                    rt::sleep(PAUSE).await;
                }
                knows_time = has_learned_time;
            }
        }
    };
    tokio::select! {
        biased;
        _ = pin!(closed) => {}
        () = run => {}
    }
}

/// Sends an `EXPIRE` command. Returns the number of expired values, or `None` if the command
/// failed.
async fn expire(store: &Store) -> Option<u64> {
    let expired = store.group().call_encoded::<u64>(number(EXPIRE), &[]).await;
    expired
        .inspect_err(|error| debug!(store = store.name(), %error, "expire command failed"))
        .ok()
}
