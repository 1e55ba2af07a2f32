//! Who sees to it that what has a time to live ends, where nobody writes.
//!
//! What has come to its end is removed by the next command, whichever that is, as the time of that command says it has.
//! Where none comes, the leader sends one that does nothing else. When that is, it reckons from the time of the last
//! command by its monotonic clock. A leader that is new does not know how old the last command is, so it sends one at
//! once. A store in which nothing ends costs nothing.

use std::{pin::pin, time::Duration};

use tracing::debug;

use super::{replica::EXPIRE, store::Store};
use crate::{groups::number, rt};

/// How often a node that does not lead looks again whether it does, at least and at most.
const WATCH: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];
/// How long a leader waits before it tries again: no command gets through, or the group's time is slower than its clock.
const PAUSE: Duration = Duration::from_secs(1);

/// Sees to it in the background, as long as this node takes part in the store.
pub(super) fn start(store: Store) {
    let tasks = store.group().tasks().clone();
    tasks.spawn(keep(store));
}

async fn keep(store: Store) {
    let mut expiry = store.place().expiry();
    let closed = store.when().closed();
    let keep = async {
        // Whether this node leads, and a command of its own has said what time it is.
        let mut knows_time = false;
        loop {
            expiry.mark_unchanged();
            let left = expiry.borrow().left();
            let Some(left) = left else {
                if expiry.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let [shortest, longest] = WATCH;
            if !store.is_leader() {
                knows_time = false;
                // Something may end sooner.
                let _ = rt::timeout(left.clamp(shortest, longest), expiry.changed()).await;
            } else if knows_time && left > Duration::ZERO {
                let _ = rt::timeout(left, expiry.changed()).await;
            } else {
                let expired = expire(&store).await;
                if expired.is_none() || (knows_time && expired == Some(0)) {
                    rt::sleep(PAUSE).await;
                }
                knows_time = expired.is_some();
            }
        }
    };
    tokio::select! {
        biased;
        _ = pin!(closed) => {}
        () = keep => {}
    }
}

/// Makes time pass; returns how much has ended, if the command got through.
async fn expire(store: &Store) -> Option<u64> {
    let expired = store.group().call_encoded::<u64>(number(EXPIRE), &[]).await;
    expired
        .inspect_err(|error| debug!(store = store.name(), %error, "what is due stays for now"))
        .ok()
}
