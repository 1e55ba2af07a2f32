//! The guard of a lock: a lease that holds the lock, and that is given up as soon as it is at risk.

use std::fmt;

use tracing::debug;

use crate::{
    collections::lease::Lease,
    groups::{GroupError, turns::Turn},
};

/// Holds a [`Lock`](super::Lock) until it is dropped, or the lock is [lost](Self::lost).
#[must_use = "the lock is released when the guard is dropped"]
pub struct LockGuard {
    lease: Lease,
    token: u64,
}

impl LockGuard {
    /// Returns `None` unless the lease holds a lock.
    pub(super) fn new(lease: Lease) -> Option<Self> {
        let token = lease.guard()?;
        Some(Self { lease, token })
    }

    /// Returns the fencing token, which is greater than the token of every earlier holder.
    ///
    /// If the group was founded again after losing its quorum, this guarantee depends on the
    /// group's clock having advanced.
    #[doc(alias = "fencing token")]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the lease by which this guard holds the lock. Keys that you insert with it vanish in the same step in which
    /// the lock is released or lost.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use mosaik::collections::{LockWriter, MapWriter};
    /// # async fn run(settlement: LockWriter, leaders: MapWriter<String, String>) -> anyhow::Result<()> {
    /// // Both collections are in one store.
    /// let guard = settlement.acquire(std::time::Duration::from_secs(10)).await?;
    /// leaders.insert_with(guard.lease(), "settlement".into(), "10.0.0.7:9000".into()).await?;
    /// # Ok(()) }
    /// ```
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Whether the lock is still held, as far as this node knows.
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until the lock is released, or until this node knows or must assume that the lease has
    /// expired.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.ended()
    }

    pub(super) fn into_turn(self) -> Turn {
        Turn {
            grant: self.lease.grant(self.token),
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
        self.lease.revoke()
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("token", &self.token)
            .field("lease", &self.lease)
            .finish()
    }
}
