//! The task that renews all leases that one node holds in one store, and follows their standings.
//!
//! Only the result of a grant or a renewal makes a holder trust its lease. The holder cannot know when the store applied
//! that command, so it counts from before it has sent the command, on its monotonic clock.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock, watch};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::{
    calls::{is_retryable, renew_all},
    standings::{self, Known, STANDINGS},
    table::{Leases, waiting_term},
};
use crate::{
    collections::state::{
        leased::{LeaseId, Standing},
        ttl::millis,
    },
    groups::{GroupError, When, decode_all, layer::Caller},
};

/// A lease is renewed after its term divided by this number.
pub(super) const RENEWED_AFTER: u32 = 3;
/// The shortest time between two regular renewals of a lease.
const MIN_PERIOD: Duration = Duration::from_millis(10);
/// The longest such time, which keeps a lease without a practical end from overflowing the clock.
const MAX_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// The most leases in one renewal.
const MAX_RENEWED: usize = 16_384;
/// The delay before a failed call is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// The holder shortens its lease by its duration divided by this number, which is twice the allowed clock drift.
const MARGIN: u32 = 500;
/// An extra margin, because the group counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// The holder's knowledge of one lease.
pub(super) struct Held {
    pub(super) id: LeaseId,
    pub(super) duration: Duration,
    /// Cancelled once the lease has ended, or this node has given it up.
    pub(super) ended: CancellationToken,
    /// The store cannot end the lease before this time. `None` means never.
    pub(super) trusted_until: Arc<Mutex<Option<Instant>>>,
    pub(super) confirmed: watch::Sender<Confirmed>,
}

/// The result of the last grant or renewal.
#[derive(Clone, Copy)]
pub(super) struct Confirmed {
    pub(super) standing: Standing,
    /// When the command was sent.
    pub(super) asked: Instant,
}

impl Held {
    pub(super) fn standing(&self) -> Standing {
        self.confirmed.borrow().standing
    }

    fn confirm(&self, confirmed: Confirmed) {
        if matches!(confirmed.standing, Standing::Open(_) | Standing::Holds(_)) {
            *lock(&self.trusted_until) = trusted_until(confirmed.asked, self.duration);
        }
        let before = self.confirmed.send_replace(confirmed).standing;
        // An import can give the holder of a lock another token.
        let has_lost_token = matches!(before, Standing::Holds(_)) && confirmed.standing != before;
        if confirmed.standing == Standing::Ended || has_lost_token {
            self.ended.cancel();
        }
    }

    /// The time between two regular renewals.
    fn period(&self) -> Duration {
        let term = match self.standing() {
            Standing::Waiting => Duration::from_millis(waiting_term(millis(self.duration))),
            _ => self.duration,
        };
        (term / RENEWED_AFTER).clamp(MIN_PERIOD, MAX_PERIOD)
    }
}

/// The holder's deadline for a term that began at or after `asked`, or `None` on overflow.
fn trusted_until(asked: Instant, duration: Duration) -> Option<Instant> {
    asked.checked_add(duration.saturating_sub(duration / MARGIN + ROUNDING))
}

/// Finds the keeper of a store while it has leases. Clones find the same keeper.
#[derive(Clone, Default)]
pub(crate) struct KeeperSlot(Arc<Mutex<Weak<Keeper>>>);

/// Keeps the task running.
struct Keeper {
    task: Arc<Task>,
    _stop: DropGuard,
}

/// Has a lease renewed until it is dropped.
pub(super) struct Kept {
    keeper: Arc<Keeper>,
    pub(super) held: Arc<Held>,
}

impl KeeperSlot {
    /// Takes over a lease that has just been granted. `replica` has the local leases, unless this node is a client.
    pub(super) fn keep(
        &self,
        caller: &Caller,
        replica: Option<&watch::Receiver<Leases>>,
        (id, duration): (LeaseId, Duration),
        granted: Confirmed,
    ) -> Kept {
        let mut slot = lock(&self.0);
        let running = slot
            .upgrade()
            .filter(|keeper| !keeper.task.stopped.is_cancelled());
        let is_new = running.is_none();
        let keeper = running.unwrap_or_else(|| Keeper::new(caller.clone(), replica.cloned()));
        *slot = Arc::downgrade(&keeper);
        drop(slot);

        let held = Arc::new(Held {
            id,
            duration,
            ended: keeper.task.stopped.child_token(),
            trusted_until: Arc::new(Mutex::new(Some(granted.asked))),
            confirmed: watch::Sender::new(granted),
        });
        held.confirm(granted);
        keeper.task.add(&held, granted);
        if is_new {
            let task = keeper.task.clone();
            // This guard also ends the leases if a shutdown cancels the task.
            let stop = task.stopped.clone().drop_guard();
            caller.shared.tasks().spawn(async move {
                task.run().await;
                drop(stop);
            });
        }
        Kept { keeper, held }
    }
}

impl Keeper {
    fn new(caller: Caller, replica: Option<watch::Receiver<Leases>>) -> Arc<Self> {
        let task = Arc::new(Task {
            caller,
            replica,
            leases: Mutex::default(),
            has_new_due: Notify::new(),
            has_new_lease: Notify::new(),
            stopped: CancellationToken::new(),
        });
        let _stop = task.stopped.clone().drop_guard();
        Arc::new(Self { task, _stop })
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        lock(&self.keeper.task.leases).remove(&self.held.id);
    }
}

struct Task {
    caller: Caller,
    replica: Option<watch::Receiver<Leases>>,
    leases: Mutex<BTreeMap<LeaseId, Entry>>,
    /// Wakes the renewals.
    has_new_due: Notify,
    /// Restarts the wait for a standing.
    has_new_lease: Notify,
    /// The parent of each lease's `ended`.
    stopped: CancellationToken,
}

struct Entry {
    held: Arc<Held>,
    /// The time of the next renewal.
    due: Instant,
    /// The standing that a replica has last shown.
    seen: Standing,
}

impl Task {
    fn add(&self, held: &Arc<Held>, granted: Confirmed) {
        let entry = Entry {
            held: held.clone(),
            due: granted.asked + held.period(),
            seen: granted.standing,
        };
        lock(&self.leases).insert(held.id, entry);
        self.has_new_due.notify_one();
        // An abandoned query stays with its member for a while. So a client starts another only for a waiter.
        if self.replica.is_some() || granted.standing == Standing::Waiting {
            self.has_new_lease.notify_one();
        }
    }

    async fn run(&self) {
        let closed = When::new(self.caller.shared.clone(), None).ended();
        tokio::select! {
            biased;
            () = self.stopped.cancelled() => {}
            () = closed => {}
            () = self.follow() => {}
            error = self.renew() => debug!(%error, "the leases can no longer be renewed"),
        }
    }

    /// Renews the leases when they are due, until an error is final.
    async fn renew(&self) -> GroupError {
        loop {
            let next = lock(&self.leases).values().map(|entry| entry.due).min();
            let asked = rt::now();
            if next.is_none_or(|due| due > asked) {
                let until = next.unwrap_or(asked + MAX_PERIOD);
                // Both outcomes lead to another look at the leases.
                let _ = rt::timeout_at(until, self.has_new_due.notified()).await;
                continue;
            }
            let batch = self.take_due(asked);
            match renew_all(&self.caller, batch.iter().map(|held| held.id).collect()).await {
                Ok(standings) => {
                    for (held, standing) in batch.iter().zip(standings) {
                        held.confirm(Confirmed { standing, asked });
                        self.renew_by(held.id, asked + held.period());
                    }
                }
                Err(error) if is_retryable(&error) => {
                    debug!(%error, "failed to renew leases, retrying");
                    for held in &batch {
                        self.renew_by(held.id, asked);
                    }
                    self.caller.back_off(RETRY).await;
                }
                Err(error) => return error,
            }
        }
    }

    /// Takes the leases that are due, and those that soon are. So leases of one duration come to share their renewals.
    fn take_due(&self, now: Instant) -> Vec<Arc<Held>> {
        let mut leases = lock(&self.leases);
        let mut batch = Vec::new();
        for entry in leases.values_mut() {
            let period = entry.held.period();
            if entry.due <= now + period / 2 && batch.len() < MAX_RENEWED {
                entry.due = now + period;
                batch.push(entry.held.clone());
            }
        }
        batch
    }

    /// Never delays a renewal, because the lock may have passed to the lease while the last one was in flight.
    fn renew_by(&self, id: LeaseId, due: Instant) {
        if let Some(entry) = lock(&self.leases).get_mut(&id) {
            entry.due = entry.due.min(due);
        }
    }

    /// Acts on each standing that changes between two renewals. Never returns.
    async fn follow(&self) {
        loop {
            let known = self.known();
            let standings = tokio::select! {
                biased;
                standings = self.changed(&known) => standings,
                () = self.has_new_lease.notified() => continue,
            };
            match standings {
                Ok(standings) => {
                    for ((id, before), standing) in known.iter().zip(standings) {
                        if standing != *before {
                            self.note(*id, standing);
                        }
                    }
                }
                Err(error) => {
                    debug!(%error, "failed to ask for the standings of leases, retrying");
                    self.caller.back_off(RETRY).await;
                }
            }
        }
    }

    fn known(&self) -> Known {
        let leases = lock(&self.leases);
        leases.iter().map(|(id, entry)| (*id, entry.seen)).collect()
    }

    async fn changed(&self, known: &Known) -> Result<Vec<Standing>, GroupError> {
        if let Some(replica) = &self.replica {
            return Ok(standings::changed(replica.clone(), known).await);
        }
        let query = self.caller.encode_call(STANDINGS, known)?;
        decode_all(&self.caller.held_query(query).await?)
    }

    fn note(&self, id: LeaseId, standing: Standing) {
        let mut leases = lock(&self.leases);
        let Some(entry) = leases.get_mut(&id) else {
            return;
        };
        entry.seen = standing;
        let asked = rt::now();
        if standing == Standing::Ended && self.replica.is_some() {
            // The local replica has applied the grant, so it has also applied the end.
            entry.held.confirm(Confirmed { standing, asked });
        } else if standing != entry.held.standing() {
            // A waiter needs its full term now, and a client's member may merely lag behind. A renewal settles both.
            entry.due = asked;
            self.has_new_due.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_deadline_precedes_group_deadline() {
        let now = rt::now();
        let left = |lease| trusted_until(now, lease).map(|end| end.duration_since(now));
        let lease = Duration::from_secs(10);
        assert_eq!(left(lease), Some(lease - Duration::from_millis(22)));
        assert_eq!(left(Duration::from_millis(1)), Some(Duration::ZERO));
        assert_eq!(left(Duration::MAX), None);
    }
}
