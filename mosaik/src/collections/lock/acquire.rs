//! Acquiring a lock: a guard is handed out with most of its lease left.
//!
//! The holder cannot know when the group applied its write, so it counts the lease from before the write was sent. Much
//! may happen in between: the store may not be founded yet, or may have lost its leader. If the answer comes late, the
//! lease is renewed before anybody gets the guard.

use std::time::Duration;

use super::{
    LockHolder,
    guard::{LockGuard, LockHandle, RENEWED_AFTER, settled, was},
    state::{Holder, LockWrite, LockWrote},
};
use crate::{
    collections::map::millis,
    groups::GroupError,
    rt::{self, Instant},
};

/// Renewals after which a guard is handed out with what is left of its lease.
const MAX_RENEWALS: u32 = 3;
/// How often the lock is acquired again because the lease has ended before the guard was handed out.
const MAX_ATTEMPTS: u32 = 5;

/// Acquires the lock if nobody else holds it; the inner error says who does.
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
                guard.release().await?;
            }
            Ok(None) => {}
            Err(error) => {
                // Gives the lock up in the background.
                drop(guard(asked));
                return Err(error);
            }
        }
    }
    Err(GroupError::Busy)
}

/// Takes the lock if it is free. Returns who holds it then, and whether that is by this write.
async fn take(handle: &LockHandle, lease: Duration) -> Result<(Holder, bool), GroupError> {
    let write = LockWrite::Acquire {
        peer: handle.store().group().peer(),
        lease: millis(lease),
    };
    let taken = handle.write(&write, |answer| match answer {
        LockWrote::Held(holder, is_own) => Some((holder, is_own)),
        LockWrote::Was(_) => None,
    });
    settled(taken).await
}

/// Renews a lease that began at `since` or later until most of it is left, a few times at most. Returns since when it
/// lasts, or `None` if it has ended.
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
        if !settled(handle.write(&renew, was)).await? {
            return Ok(None);
        }
        since = asked;
    }
    Ok(Some(since))
}
