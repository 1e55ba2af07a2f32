//! The replicated lock.

mod acquire;
mod client;
mod guard;
mod hold;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::id::PeerId;
use serde::Deserialize;

pub use self::guard::LockGuard;
use super::{
    Builder, CollectionClient,
    handle::{Handle, collection},
};
use crate::groups::GroupError;
use state::{Holder, LockState, LockWrite, LockWrote};
use transaction::LockTransaction;

/// A replicated lock with one holder at a time across all nodes, similar to
/// [`Mutex`](std::sync::Mutex).
///
/// The holder has a *lease*, which is renewed in the background while the [guard](LockGuard) lives.
/// Dropping the guard releases the lock. If the holder's node dies or is cut off for longer than
/// the lease, the lock becomes free.
///
/// # What is promised
/// Within the store's log, the lock has at most one holder at a time, because all replicas apply
/// the log in the same order. Outside the log, no lease-based lock can guarantee this. A paused
/// process can resume without noticing that its lease has expired, and its messages can arrive even
/// later. There are two defences:
///
/// - [`LockGuard::token`] is a *fencing token*, greater than the tokens of all earlier holders. The
///   guarded resource should reject any token that is smaller than the greatest it has seen. To
///   guard a collection in the same store, check in a transaction that the lock [is held
///   by](LockTransaction::is_held_by) the token. The transaction is then applied only while that
///   token holds the lock.
/// - [`LockGuard::lost`] completes as soon as the node knows or must assume that the lease has
///   expired. This happens before another caller can acquire the lock. No wall clock is involved,
///   only the monotonic clocks of the holder and the leaders, whose rates may differ by 0.1%.
///   However, a machine does not count the time during which it is suspended. Founding the group
///   again or revoking the lock does not wait for the holder either.
///
/// An outage of the store hardly counts against a [lease](super::Lease), because the holder cannot renew it then.
/// Choose a lease of at least several seconds. The lease is renewed after each third of its
/// duration, and must outlast any delay of that command.
///
/// The lock is fair: waiters get it in the order in which the store has received their requests. A
/// waiter whose node dies leaves the queue within five seconds, however many die together.
///
/// # Example
/// ```no_run
/// use std::time::Duration;
///
/// use mosaik::collections::Lock;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let settlement = Lock::writer(&network, "settlement");
/// let guard = settlement.acquire(Duration::from_secs(10)).await?;
/// tokio::select! {
///     () = guard.lost() => println!("somebody else may hold it by now"),
///     () = settle(guard.token()) => println!("done"),
/// }
/// guard.release().await?;
/// # Ok(())
/// # }
/// # async fn settle(token: u64) {}
/// ```
#[doc(alias("lease", "mutex", "distributed lock"))]
#[derive(Debug)]
pub struct Lock(());

/// A handle that acquires a [`Lock`]. Dereferences to [`LockReader`]. Clones refer to the same
/// lock.
pub struct LockWriter(LockReader);

/// A handle that observes the holder of a [`Lock`]. Clones refer to the same lock.
pub struct LockReader(Handle<LockState, state::LockChange>);

/// A snapshot of a [`Lock`], unaffected by later writes. Cloning is cheap.
#[derive(Debug)]
pub struct LockView(Arc<LockState>);

/// The holder of a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct LockHolder {
    /// The node that acquired the lock.
    pub peer: PeerId,
    /// The fencing token, which is [greater](LockGuard::token) than all earlier tokens.
    pub token: u64,
}

impl LockHolder {
    pub(super) fn of(holder: &Holder) -> Self {
        let Holder { peer, token, .. } = *holder;
        Self { peer, token }
    }
}

/// A change to a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockChange {
    /// The current holder, which replaces any earlier state. A feed starts with this change unless
    /// it resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(Option<LockHolder>),
    /// The lock was acquired.
    Acquired(LockHolder),
    /// The holder renewed its lease.
    Renewed(LockHolder),
    /// The lock was released.
    Released(LockHolder),
    /// The holder's lease expired.
    Expired(LockHolder),
}

impl LockChange {
    fn of(change: state::LockChange) -> Self {
        match change {
            state::LockChange::Acquired(holder) => Self::Acquired(LockHolder::of(&holder)),
            state::LockChange::Renewed(holder) => Self::Renewed(LockHolder::of(&holder)),
            state::LockChange::Released(holder) => Self::Released(LockHolder::of(&holder)),
            state::LockChange::Expired(holder) => Self::Expired(LockHolder::of(&holder)),
        }
    }

    fn reset(view: LockView) -> Self {
        Self::Reset(view.holder())
    }
}

collection!(
    Lock,
    LockState,
    LockWriter,
    LockReader,
    LockView,
    LockTransaction,
    LockChange,
    "the lock"
);

impl LockReader {
    /// Returns the current holder, as far as this node knows.
    #[track_caller]
    pub fn holder(&self) -> Option<LockHolder> {
        self.0.look(|lock| lock.holder().map(LockHolder::of))
    }
}

impl LockView {
    /// Returns the holder at the time of the view.
    pub fn holder(&self) -> Option<LockHolder> {
        self.0.holder().map(LockHolder::of)
    }
}

/// Generates the writes that a writer and a client share.
macro_rules! writes {
    ($Handle:ty) => {
        impl $Handle {
            /// Joins the lock's queue, and waits until all earlier callers have had their turn.
            ///
            /// `Ok` means that the store has committed this node as the holder. The guard renews the lease
            /// in the background, but if the node is cut off for longer than `lease`, the lock becomes
            /// free, so watch [`LockGuard::lost`]. For a task that should always run on some node, prefer
            /// [`hold`](Self::hold), which does that for you.
            ///
            /// This method waits without a deadline, both for other holders and for a command in flight.
            /// On return, two thirds of the lease are left, even after a long wait such as for the store to
            /// be founded. Less is left only if every response of the group takes more than a third of the
            /// lease. If this node is cut off for some seconds while it waits, it loses its place, and joins the
            /// queue again at the end.
            ///
            /// # Errors
            ///
            /// See [`GroupError`]. Never returns [`GroupError::Timeout`], but returns
            /// [`GroupError::Unavailable`] if there is no leader. If the group takes longer to respond than
            /// the lease lasts, returns [`GroupError::Busy`]: choose a longer lease.
            ///
            /// # Cancel safety
            ///
            /// This method is cancel safe. Dropping the future leaves the queue, and releases the lock if it
            /// has just been granted.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(lock: mosaik::collections::LockWriter) -> anyhow::Result<()> {
            /// # async fn settle(token: u64) {}
            /// let guard = lock.acquire(std::time::Duration::from_secs(10)).await?;
            /// tokio::select! {
            ///     () = guard.lost() => anyhow::bail!("lost the lock"),
            ///     () = settle(guard.token()) => {}
            /// }
            /// # Ok(()) }
            /// ```
            pub fn acquire(
                &self,
                lease: Duration,
            ) -> BoxFuture<'static, Result<LockGuard, GroupError>> {
                acquire::acquire(self.leasing(), self.writes().number, lease).boxed()
            }

            /// Like [`acquire`](Self::acquire), but never joins the queue. The inner
            /// error is the current holder. This method still waits for the result of its command without a
            /// deadline.
            ///
            /// # Errors
            ///
            /// Same as [`acquire`](Self::acquire).
            ///
            /// # Cancel safety
            ///
            /// This method is cancel safe. If the command still acquires the lock, the lock is released
            /// again.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(lock: mosaik::collections::LockWriter) -> anyhow::Result<()> {
            /// match lock.try_acquire(std::time::Duration::from_secs(10)).await? {
            ///     Ok(guard) => println!("acquired with token {}", guard.token()),
            ///     Err(holder) => println!("held by {}", holder.peer),
            /// }
            /// # Ok(()) }
            /// ```
            pub fn try_acquire(
                &self,
                lease: Duration,
            ) -> BoxFuture<'static, Result<Result<LockGuard, LockHolder>, GroupError>> {
                acquire::try_acquire(self.leasing(), self.writes().number, lease).boxed()
            }

            /// Releases the lock on behalf of the holder with this token. Returns whether the lock was held
            /// with the token. The holder's lease ends too, and the next waiter gets the lock.
            ///
            /// An operator can use this when the holder is known to be gone permanently. A live holder sees
            /// the lock as [lost](LockGuard::lost) once its node applies the revocation.
            ///
            /// # Errors
            /// See [`GroupError`]. After [`GroupError::Timeout`] the write is still in flight.
            pub fn revoke(
                &self,
                token: u64,
            ) -> impl Future<Output = Result<bool, GroupError>> + Send + use<> {
                self.writes().send(&LockWrite::Release { token }, was_held)
            }
        }
    };
}

writes!(LockWriter);
writes!(CollectionClient<Lock>);

/// Extracts from a write's result whether the lock was held with the write's token.
fn was_held(answer: LockWrote) -> Option<bool> {
    match answer {
        LockWrote::Was(was_held) => Some(was_held),
        LockWrote::Held(..) => None,
    }
}
