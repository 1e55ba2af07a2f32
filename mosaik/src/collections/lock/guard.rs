//! The lock guard and its task, which renews the lease, detects expiry and releases the lock.
//!
//! The guard detects expiry with the node's monotonic clock alone. The group counts the lease in
//! uptime, which ignores clock steps and never runs faster than real time. The guard starts
//! counting before the group does, so the guard sees the expiry first.

use std::{
    fmt,
    pin::pin,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::oneshot;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::task_tracker::TaskTrackerToken,
};
use tracing::debug;

use super::state::{LockChange, LockState, LockWrite, LockWrote};
use crate::{
    collections::{handle::Handle, map::millis},
    groups::{
        GroupError,
        turns::{Grant, Turn},
    },
};

pub(super) type LockHandle = Handle<LockState, LockChange>;

/// A lease is renewed after `lease / RENEWED_AFTER`.
pub(super) const RENEWED_AFTER: u32 = 3;
/// Shortest time between two renewals.
const PAUSE: Duration = Duration::from_millis(10);
/// Delay before a failed release is retried.
const RETRY: Duration = Duration::from_millis(500);
/// The holder shortens its lease by `lease / MARGIN`, which is twice the allowed clock drift.
const MARGIN: u32 = 500;
/// An extra margin, because the group counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// Whether the lock was still held when it was released.
type Released = Result<bool, GroupError>;

/// Holds a [`Lock`](super::Lock) until it is dropped, or the lease has [ended](Self::lost).
#[must_use = "the lock is released when the guard is dropped"]
pub struct LockGuard {
    releasing: Releasing,
    token: u64,
    lost: CancellationToken,
    /// When the lease ends, if ever.
    end: Arc<Mutex<Option<Instant>>>,
    /// Asks the lease task to release the lock and report the result. Dropping the sender also
    /// releases the lock.
    stop: oneshot::Sender<oneshot::Sender<Released>>,
}

/// From its drop until the lease task ends, keeps the session open. A shutdown thus waits for the release.
struct Releasing {
    handle: LockHandle,
    /// Shared with the lease task.
    errand: Arc<OnceLock<TaskTrackerToken>>,
}

impl Drop for Releasing {
    fn drop(&mut self) {
        let shared = &self.handle.store().group().joined().shared;
        self.errand.get_or_init(|| shared.client().errand());
    }
}

impl LockGuard {
    /// Creates the guard for a lock acquired with `token`, whose lease began at or after `since`.
    pub(super) fn new(handle: LockHandle, token: u64, since: Instant, lease: Duration) -> Self {
        let lost = CancellationToken::new();
        let end = Arc::new(Mutex::new(end_of(since, lease)));
        let (stop, stopped) = oneshot::channel();
        let lease_task = LeaseTask {
            handle: handle.clone(),
            token,
            lease,
            end: end.clone(),
        };
        // The drop guard also signals the loss if a network shutdown cancels the task.
        let notify = lost.clone().drop_guard();
        let tasks = handle.store().group().tasks().clone();
        let errand = Arc::new(OnceLock::new());
        let releasing = Releasing {
            handle,
            errand: errand.clone(),
        };
        tasks.spawn(async move {
            lease_task.run(since, stopped, notify).await;
            drop(errand);
        });
        Self {
            releasing,
            token,
            lost,
            end,
            stop,
        }
    }

    /// Returns the fencing token, which is greater than the token of every earlier holder.
    ///
    /// If the group was founded again after losing its quorum, this guarantee depends on the
    /// group's clock having advanced.
    #[doc(alias = "fencing token")]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lock is still held, as far as this node knows.
    pub fn is_held(&self) -> bool {
        !self.lost.is_cancelled() && lock(&self.end).is_none_or(|end| rt::now() < end)
    }

    /// Waits until the lock is released, or until this node knows or must assume that the lease has
    /// expired.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lost.clone().cancelled_owned()
    }

    pub(super) fn into_turn(self) -> Turn {
        Turn {
            grant: Grant {
                token: self.token,
                ended: self.lost.child_token(),
                lease: self.end.clone(),
                permit: None,
                began: None,
            },
            lost: Box::pin(self.lost()),
            release: Box::pin(async {
                if let Err(error) = self.release().await {
                    debug!(%error, "the lock becomes free when its lease expires");
                }
            }),
        }
    }

    /// Releases the lock, and returns whether it was still held.
    ///
    /// Dropping the guard releases the lock too. Use this method to wait until the release is
    /// committed, which has no deadline, or to learn whether the lease had ended before.
    ///
    /// # Errors
    ///
    /// If this node no longer takes part in the store, returns the reason as a [`GroupError`]. The
    /// lock then becomes free when its lease expires.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. The release starts with the call, and continues in the
    /// background if you drop the future.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(guard: mosaik::collections::LockGuard) -> anyhow::Result<()> {
    /// if !guard.release().await? {
    ///     eprintln!("the lease ended early, so another holder may have overlapped");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn release(self) -> impl Future<Output = Result<bool, GroupError>> + Send + use<> {
        let Self { lost, stop, .. } = self;
        let (notify, released) = oneshot::channel();
        lost.cancel();
        // The send fails only if the network has shut down.
        let _ = stop.send(notify);
        async move {
            released.await.unwrap_or(Err(GroupError::Closed {
                may_be_applied: true,
            }))
        }
    }
}

/// Returns the holder's conservative deadline for a lease that began at or after `since`, or `None`
/// on overflow.
fn end_of(since: Instant, lease: Duration) -> Option<Instant> {
    since.checked_add(lease.saturating_sub(lease / MARGIN + ROUNDING))
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("lock", &self.releasing.handle)
            .field("token", &self.token)
            .field("is_held", &self.is_held())
            .finish_non_exhaustive()
    }
}

/// Extracts from a write's result whether the lock was held with the write's token.
pub(super) fn was_held(answer: LockWrote) -> Option<bool> {
    match answer {
        LockWrote::Was(was_held) => Some(was_held),
        LockWrote::Held(..) => None,
    }
}

/// Returns the outcome of a write, even if the call has timed out before.
pub(super) async fn await_outcome<T: Send + 'static>(
    written: impl Future<Output = Result<T, GroupError>>,
) -> Result<T, GroupError> {
    match written.await {
        Err(GroupError::Timeout(pending)) => pending.outcome().await,
        written => written,
    }
}

/// The reason why the lease is no longer renewed.
enum LeaseEnd {
    /// The lock is no longer held with this token, or this node can no longer observe the lock.
    Taken,
    /// The holder's deadline for the lease has passed.
    Expired,
    /// The guard was released or dropped. The sender, if any, takes the result of the release.
    Stopped(Option<oneshot::Sender<Released>>),
}

/// The background task that renews a lease and releases the lock.
struct LeaseTask {
    handle: LockHandle,
    token: u64,
    lease: Duration,
    /// A lower bound on the end of the lease. `None` means that the lease never ends.
    end: Arc<Mutex<Option<Instant>>>,
}

impl LeaseTask {
    /// Holds the lock until the lease ends or the guard is released.
    async fn run(
        self,
        since: Instant,
        mut stopped: oneshot::Receiver<oneshot::Sender<Released>>,
        lost: DropGuard,
    ) {
        let end = self.keep(since, &mut stopped).await;
        drop(lost);
        match end {
            LeaseEnd::Taken => {}
            // A renewal in flight could extend the lease unnoticed, so release the lock.
            LeaseEnd::Expired => drop(self.release().await),
            LeaseEnd::Stopped(waiting) => {
                let released = self.release().await;
                if let Some(waiting) = waiting {
                    // The caller may have stopped waiting.
                    drop(waiting.send(released));
                }
                return;
            }
        }
        if let Ok(waiting) = stopped.await {
            drop(waiting.send(Ok(false)));
        }
    }

    /// Keeps renewing the lease that began at `since`, until it ends for any reason.
    async fn keep(
        &self,
        mut since: Instant,
        stopped: &mut oneshot::Receiver<oneshot::Sender<Released>>,
    ) -> LeaseEnd {
        let is_other = || {
            let held = |state: &LockState| state.holder().map(|holder| holder.token);
            (self.handle.look(held) != Some(self.token)).then_some(())
        };
        // Also completes if the store closes, because this node then cannot know the holder.
        let mut taken = pin!(self.handle.store().until(is_other));
        loop {
            let end = *lock(&self.end);
            let ended = async {
                match end {
                    Some(end) => rt::sleep_until(end).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                waiting = &mut *stopped => return LeaseEnd::Stopped(waiting.ok()),
                _ = &mut taken => return LeaseEnd::Taken,
                () = ended => return LeaseEnd::Expired,
                renewed = self.renewed(since) => match renewed {
                    Some(renewed) => {
                        since = renewed;
                        *lock(&self.end) = end_of(since, self.lease);
                    }
                    None => return LeaseEnd::Taken,
                },
            }
        }
    }

    /// Renews the lease once a third of it is over, and retries until the group responds.
    /// Returns the start of the renewed lease, or `None` if the lease had ended.
    async fn renewed(&self, since: Instant) -> Option<Instant> {
        let age = rt::now().duration_since(since);
        rt::sleep((self.lease / RENEWED_AFTER).saturating_sub(age).max(PAUSE)).await;
        loop {
            let since = rt::now();
            let renew = LockWrite::Renew {
                token: self.token,
                lease: millis(self.lease),
            };
            match self.handle.write(&renew, was_held).await {
                Ok(is_held) => return is_held.then_some(since),
                Err(error) => {
                    debug!(lock = ?self.handle, %error, "failed to renew lease, retrying")
                }
            }
            rt::sleep((self.lease / RENEWED_AFTER / RENEWED_AFTER).max(PAUSE)).await;
        }
    }

    /// Releases the lock, retrying without a deadline. Returns whether the lock was still held.
    async fn release(&self) -> Released {
        let release = LockWrite::Release { token: self.token };
        loop {
            match await_outcome(self.handle.write(&release, was_held)).await {
                Err(error) if is_retryable(&error) => {
                    debug!(lock = ?self.handle, %error, "failed to release lock, retrying");
                    rt::sleep(RETRY).await;
                }
                released => return released,
            }
        }
    }
}

fn is_retryable(error: &GroupError) -> bool {
    !matches!(
        error,
        GroupError::Closed { .. }
            | GroupError::Stopped { .. }
            | GroupError::Refused(_)
            | GroupError::Superseded { .. }
            | GroupError::Unsupported(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_deadline_precedes_group_deadline() {
        let now = rt::now();
        let left = |lease| end_of(now, lease).map(|end| end.duration_since(now));
        let lease = Duration::from_secs(10);
        assert_eq!(left(lease), Some(lease - Duration::from_millis(22)));
        assert_eq!(left(Duration::from_millis(1)), Some(Duration::ZERO));
        assert_eq!(left(Duration::MAX), None);
    }
}
