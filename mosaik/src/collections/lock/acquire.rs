//! Acquiring a lock: a guard is handed out with most of its lease left.
//!
//! The holder cannot know when the group applied its write, so it counts the lease from before the
//! write was sent. The delay can be long: the store may not be founded yet, or may have lost its
//! leader. If the response is late, the lease is renewed before the caller gets the guard.

use std::time::Duration;

use mosaik_base::rt::{self, Instant};

use super::{
    LockHolder,
    guard::{LockGuard, LockHandle, RENEWED_AFTER, await_outcome, was_held},
    state::{Holder, LockWrite, LockWrote},
};
use crate::{collections::map::millis, groups::GroupError};

/// After this many renewals, the guard is returned regardless of how much of the lease is left.
const MAX_RENEWALS: u32 = 3;
/// Maximum number of attempts if the lease keeps expiring before the guard is returned.
const MAX_ATTEMPTS: u32 = 5;

/// Acquires the lock if it is free. The inner error is the current holder.
pub(super) async fn acquire(
    handle: &LockHandle,
    lease: Duration,
) -> Result<Result<LockGuard, LockHolder>, GroupError> {
    for _ in 0..MAX_ATTEMPTS {
        let asked = rt::now();
        let (holder, is_own) = take(handle, lease).await?;
        if !is_own {
            return Ok(Err(LockHolder::of(&holder)));
        }
        let guard = |since| LockGuard::new(handle.clone(), holder.token, since, lease);
        match with_most_left(handle, holder.token, asked, lease).await {
            Ok(Some(since)) => {
                let guard = guard(since);
                if guard.is_held() {
                    return Ok(Ok(guard));
                }
                guard.release().await.map_err(GroupError::in_flight)?;
            }
            Ok(None) => {}
            Err(error) => {
                // Dropping the guard releases the lock in the background, unless this member has ended.
                drop(guard(asked));
                return Err(error.in_flight());
            }
        }
    }
    Err(GroupError::Busy)
}

/// Takes the lock if it is free. Returns the holder and whether this write acquired the lock.
async fn take(handle: &LockHandle, lease: Duration) -> Result<(Holder, bool), GroupError> {
    let write = LockWrite::Acquire {
        peer: handle.store().group().peer(),
        lease: millis(lease),
    };
    let taken = handle.write(&write, |answer| match answer {
        LockWrote::Held(holder, is_own) => Some((holder, is_own)),
        LockWrote::Was(_) => None,
    });
    await_outcome(taken).await
}

/// Renews a lease that began at or after `since` until most of it is left, at most `MAX_RENEWALS`
/// times. Returns the start of the lease, or `None` if it has expired.
async fn with_most_left(
    handle: &LockHandle,
    token: u64,
    mut since: Instant,
    lease: Duration,
) -> Result<Option<Instant>, GroupError> {
    for _ in 0..MAX_RENEWALS {
        let asked = rt::now();
        if asked.duration_since(since) < lease / RENEWED_AFTER {
            break;
        }
        let renew = LockWrite::Renew {
            token,
            lease: millis(lease),
        };
        if !await_outcome(handle.write(&renew, was_held)).await? {
            return Ok(None);
        }
        since = asked;
    }
    Ok(Some(since))
}
