//! Acquires a lock, on a node with or without a replica.
//!
//! One command grants a lease and queues it for the lock. The guard is that lease, once it holds the lock.

use std::time::Duration;

use super::{LockHolder, guard::LockGuard};
use crate::{
    collections::{
        lease::{Leasing, calls::LockRequest},
        state::leased::Mode,
    },
    groups::GroupError,
};

/// Waits in the queue of the lock whose write command has this `number`.
pub(crate) async fn acquire(
    leasing: Leasing,
    number: u64,
    lease: Duration,
) -> Result<LockGuard, GroupError> {
    let acquired = obtain(&leasing, number, Mode::Acquire, lease).await?;
    // `calls::open` turns any other response into an error.
    Ok(acquired.expect("the store queues a request that waits"))
}

/// Acquires the lock if it is free. The inner error is the current holder.
pub(crate) async fn try_acquire(
    leasing: Leasing,
    number: u64,
    lease: Duration,
) -> Result<Result<LockGuard, LockHolder>, GroupError> {
    obtain(&leasing, number, Mode::TryAcquire, lease).await
}

async fn obtain(
    leasing: &Leasing,
    number: u64,
    mode: Mode,
    duration: Duration,
) -> Result<Result<LockGuard, LockHolder>, GroupError> {
    let request = LockRequest { number, mode };
    loop {
        let lease = match leasing.obtain(duration, Some(request)).await? {
            Ok(lease) => lease,
            Err((peer, token)) => return Ok(Err(LockHolder { peer, token })),
        };
        // There is no guard if the lease has ended just now.
        if let Some(guard) = LockGuard::new(lease) {
            return Ok(Ok(guard));
        }
    }
}
