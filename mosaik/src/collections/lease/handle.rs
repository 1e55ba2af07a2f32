//! The lease that a program owns, and the task that opens and revokes it.
//!
//! That task outlives the caller's future and the [`Lease`]. So a lease is revoked even if its caller has stopped waiting
//! while the grant was in flight.

use std::{
    fmt,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Instant, lock, watch};
use tokio::sync::{Notify, oneshot};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};
use tracing::debug;

use super::{
    calls::{self, LockRequest, Taken, await_outcome, is_retryable},
    keeper::{Confirmed, Held, KeeperSlot, RENEWED_AFTER, RETRY},
    table::Leases,
};
use crate::{
    collections::state::leased::{LeaseId, Standing},
    groups::{GroupError, facts::LocalGroup, layer::Caller, turns::Grant},
};

/// After this many late renewals, a new lease is returned however little of its term is left.
const MAX_RENEWALS: u32 = 3;
/// The most leases that one call opens, if each ends before it can be returned.
const MAX_ATTEMPTS: u32 = 5;
/// The result of a task that a shutdown has cancelled.
const CLOSED: GroupError = GroupError::Closed {
    may_be_applied: true,
};

/// Keeps keys in a store for as long as this process lives. [`Store::lease`](crate::collections::Store::lease) returns it.
///
/// The lease renews itself in the background after each third of its duration. If the process dies or is cut off, the
/// store ends the lease and removes all its keys in one step. Dropping the value revokes the lease at once. One lease
/// covers up to 4,096 keys, in any maps and sets of its store.
///
/// An outage of the store hardly counts against a lease, and the holder gets up to ten more seconds to reconnect
/// afterwards. Wall clocks play no part.
///
/// # Examples
///
/// This node stays registered, and registers again if it was cut off for too long:
///
/// ```no_run
/// # async fn run(nodes: mosaik::collections::MapWriter<String, String>) -> anyhow::Result<()> {
/// loop {
///     let lease = nodes.lease(std::time::Duration::from_secs(5)).await?;
///     nodes.insert_with(&lease, "pricer-1".into(), "10.0.0.7:9000".into()).await?;
///     lease.ended().await;
/// }
/// # }
/// ```
#[doc(alias("session", "ephemeral", "keepalive"))]
#[must_use = "the lease is revoked when it is dropped"]
pub struct Lease {
    holding: Holding,
    /// Whether the lease was still open when the task revoked it.
    revoked: oneshot::Receiver<Result<bool, GroupError>>,
}

/// Starts the revocation when it is dropped.
struct Holding {
    held: Arc<Held>,
    group: Arc<LocalGroup>,
    signals: Arc<Signals>,
}

/// The part of a lease that its task shares.
#[derive(Default)]
struct Signals {
    /// Tells the task to give the lease up as soon as it is at risk.
    is_guarding: Notify,
    /// From the drop until the task ends, keeps the session open. A shutdown thus waits for the revocation.
    errand: OnceLock<TaskTrackerToken>,
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.signals
            .errand
            .get_or_init(|| self.group.client().errand());
        self.held.ended.cancel();
    }
}

impl Lease {
    /// The lease's id in its store.
    pub fn id(&self) -> LeaseId {
        self.holding.held.id
    }

    /// Whether the lease is certainly still open, unless somebody has revoked it. This is `false` while the lease is
    /// [at risk](Self::at_risk), and becomes `true` again with the next renewal.
    pub fn is_held(&self) -> bool {
        let held = &self.holding.held;
        !held.ended.is_cancelled() && lock(&held.trusted_until).is_none_or(|end| rt::now() < end)
    }

    /// Waits until no renewal has been acknowledged for the lease's whole duration, or the lease has [ended](Self::ended).
    ///
    /// This completes before the store can let the lease expire, so stop any work here that needs its keys to be yours.
    /// Renewals continue, and the lease survives if the cause was an outage of the store.
    ///
    /// The warning relies on monotonic clocks whose rates differ by at most 0.1 %. It comes too late on a suspended
    /// machine, and after a revocation, an import or a forced recovery.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(lease: mosaik::collections::Lease) {
    /// # async fn serve_shard() {}
    /// tokio::select! {
    ///     () = lease.at_risk() => println!("another node may claim the shard soon"),
    ///     () = serve_shard() => {}
    /// }
    /// # }
    /// ```
    pub fn at_risk(&self) -> impl Future<Output = ()> + Send + use<> {
        let held = &self.holding.held;
        at_risk(held.ended.clone(), held.trusted_until.clone()).boxed()
    }

    /// Waits until the lease is over for good: it has expired, it was revoked or dropped, or this node no longer takes
    /// part in the store. To keep your keys, take a new lease and insert them again.
    ///
    /// A node that is cut off learns of the end only when it reaches the store again, so use [`at_risk`](Self::at_risk)
    /// to stop in time.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.holding.held.ended.clone().cancelled_owned()
    }

    /// Ends the lease, which removes its keys, and returns whether it was still open.
    ///
    /// Dropping the lease revokes it too. Use this method to wait until that is committed, which has no deadline.
    ///
    /// # Errors
    ///
    /// If this node no longer takes part in the store, returns the reason. The lease then expires by itself.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. The revocation starts with the call, and continues if you drop the future.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(lease: mosaik::collections::Lease) -> anyhow::Result<()> {
    /// // Leave the registry before the server stops.
    /// lease.revoke().await?;
    /// # Ok(()) }
    /// ```
    pub fn revoke(self) -> impl Future<Output = Result<bool, GroupError>> + Send + use<> {
        let Self { holding, revoked } = self;
        let had_ended = holding.held.ended.is_cancelled();
        drop(holding);
        async move {
            let was_open = revoked.await.unwrap_or(Err(CLOSED))?;
            Ok(was_open && !had_ended)
        }
    }

    /// Makes the lease end as soon as it is at risk, as the guard of a lock needs. Returns the fencing token, unless
    /// the lease holds no lock.
    pub(in crate::collections) fn guard(&self) -> Option<u64> {
        self.holding.signals.is_guarding.notify_one();
        match self.holding.held.standing() {
            Standing::Holds(token) => Some(token),
            _ => None,
        }
    }

    /// Describes the turn of a task that runs under this lease's lock.
    pub(in crate::collections) fn grant(&self, token: u64) -> Grant {
        Grant {
            token,
            ended: self.holding.held.ended.child_token(),
            lease: self.holding.held.trusted_until.clone(),
            permit: None,
            began: None,
        }
    }

    /// Waits until the lease has left its queue, if any, and has most of its term left.
    ///
    /// The holder counts from before a command was sent, and that can be long ago: the store may not have been founded
    /// yet, or may have lost its leader.
    async fn ready(&self) -> Readiness {
        let held = &self.holding.held;
        let mut confirmed = held.confirmed.subscribe();
        let mut failure = Readiness::TooSlow;
        let mut renewals = 0;
        loop {
            let Confirmed { standing, asked } = *confirmed.borrow_and_update();
            match standing {
                Standing::Ended => return failure,
                Standing::Waiting => failure = Readiness::LostPlace,
                Standing::Open(_) | Standing::Holds(_) => {
                    failure = Readiness::TooSlow;
                    let is_fresh = asked.elapsed() < held.duration / RENEWED_AFTER;
                    if is_fresh || renewals == MAX_RENEWALS {
                        return if self.is_held() {
                            Readiness::Ready
                        } else {
                            failure
                        };
                    }
                    renewals += 1;
                }
            }
            tokio::select! {
                biased;
                () = held.ended.cancelled() => return failure,
                _ = confirmed.changed() => {}
            }
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("store", &self.holding.group.name())
            .field("id", &format_args!("{}", self.id()))
            .field("is_held", &self.is_held())
            .finish_non_exhaustive()
    }
}

enum Readiness {
    Ready,
    /// The lease has ended in the queue of a lock, because this node was cut off.
    LostPlace,
    /// The store has responded too slowly for a lease of this duration.
    TooSlow,
}

async fn at_risk(ended: CancellationToken, trusted_until: Arc<Mutex<Option<Instant>>>) {
    loop {
        let Some(end) = *lock(&trusted_until) else {
            break;
        };
        if rt::now() >= end || rt::timeout_at(end, ended.cancelled()).await.is_ok() {
            return;
        }
    }
    ended.cancelled().await;
}

/// Opens leases in one store. Clones share their renewals.
#[derive(Clone)]
pub(crate) struct Leasing {
    caller: Caller,
    /// The leases of the local replica. A client has none, and asks a member.
    replica: Option<watch::Receiver<Leases>>,
    keeper: KeeperSlot,
}

type Opened = Result<Result<Lease, Taken>, GroupError>;

impl Leasing {
    /// For a node without a replica.
    pub(crate) fn remote(caller: Caller) -> Self {
        Self {
            caller,
            replica: None,
            keeper: KeeperSlot::default(),
        }
    }

    pub(in crate::collections) fn local(
        caller: Caller,
        replica: watch::Receiver<Leases>,
        keeper: KeeperSlot,
    ) -> Self {
        Self {
            caller,
            replica: Some(replica),
            keeper,
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// See [`Store::lease`](crate::collections::Store::lease).
    pub(crate) fn lease(
        &self,
        duration: Duration,
    ) -> BoxFuture<'static, Result<Lease, GroupError>> {
        let this = self.clone();
        let lease = async move {
            let obtained = this.obtain(duration, None).await?;
            Ok(obtained.expect("only a request for a lock meets a holder"))
        };
        lease.boxed()
    }

    /// Returns a lease that has most of its term left, and that holds the lock of `request`.
    pub(in crate::collections) async fn obtain(
        &self,
        duration: Duration,
        request: Option<LockRequest>,
    ) -> Opened {
        let mut attempts = 0;
        while attempts < MAX_ATTEMPTS {
            let (reply, opened) = oneshot::channel();
            let task = self.clone().run(duration, request, reply);
            self.caller.shared.tasks().spawn(task);
            let lease = match opened.await.unwrap_or(Err(CLOSED))? {
                Ok(lease) => lease,
                Err(taken) => return Ok(Err(taken)),
            };
            match lease.ready().await {
                Readiness::Ready => return Ok(Ok(lease)),
                Readiness::LostPlace => {}
                Readiness::TooSlow => attempts += 1,
            }
            // The next attempt must not find the lock held by this one.
            lease.revoke().await.map_err(GroupError::in_flight)?;
        }
        Err(GroupError::Busy)
    }

    /// The task of one lease, from its grant to its revocation.
    async fn run(
        self,
        duration: Duration,
        request: Option<LockRequest>,
        reply: oneshot::Sender<Opened>,
    ) {
        let asked = rt::now();
        // A send fails if the caller has stopped waiting.
        let (id, standing) = match calls::open(&self.caller, duration, request).await {
            Ok(Ok(granted)) => granted,
            Ok(Err(taken)) => return drop(reply.send(Ok(Err(taken)))),
            Err(error) => return drop(reply.send(Err(error))),
        };
        let granted = Confirmed { standing, asked };
        let kept = self
            .keeper
            .keep(&self.caller, self.replica.as_ref(), (id, duration), granted);
        let held = kept.held.clone();
        let signals = Arc::new(Signals::default());
        let (report, revoked) = oneshot::channel();
        let holding = Holding {
            held: held.clone(),
            group: self.caller.shared.clone(),
            signals: signals.clone(),
        };
        // If the caller is gone, this drops the lease, which ends the wait below.
        drop(reply.send(Ok(Ok(Lease { holding, revoked }))));

        tokio::select! {
            biased;
            () = held.ended.cancelled() => {}
            () = signals.is_guarding.notified() => at_risk(held.ended.clone(), held.trusted_until.clone()).await,
        }
        held.ended.cancel();
        drop(kept);
        let was_open = match held.standing() {
            Standing::Ended => Ok(false),
            // Even a lease at risk needs this, because grace or a renewal in flight would keep its lock from the others.
            _ => self.revoke(id).await,
        };
        drop(report.send(was_open));
    }

    /// Retries without a deadline.
    async fn revoke(&self, id: LeaseId) -> Result<bool, GroupError> {
        loop {
            match await_outcome(calls::revoke(&self.caller, id).await).await {
                Err(error) if is_retryable(&error) => {
                    debug!(%error, "failed to revoke a lease, retrying")
                }
                revoked => return revoked,
            }
            self.caller.back_off(RETRY).await;
        }
    }
}

impl fmt::Debug for Leasing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.caller.fmt(f)
    }
}
