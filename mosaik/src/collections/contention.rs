//! Lets the conflicting transactions and updates of one node take turns.
//!
//! Of the transactions that read and write one key, only one can be applied for each commit. The others would fill
//! the log with attempts that fail. So a transaction that has lost starts a queue, and later transactions with the
//! same *footprint* join it. The footprint is a hash of the keys that were read. A transaction that changes nothing
//! of what it has read has no footprint, because many of its kind can share one commit.
//!
//! The calls of `update` for one key queue in the same way. Otherwise each commit would make all of them send again.
//!
//! The queue only saves work. The log alone decides which transactions are applied.
//!
//! Gain in `bench transactions`, row "all conflict": 1.9 k/s with the queue, 1.5 k/s without. A transaction takes
//! 3.6 attempts instead of 13.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::{Mutex as FairMutex, OwnedMutexGuard};

/// The longest wait for a turn before an attempt. The program may have stopped polling the transaction that has the turn.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// An update that has the turn counts as stalled once it has taken this many times as long as the last attempt.
const STALLED_AFTER: u32 = 4;

/// The queues of one store, by footprint. A queue exists only while a transaction has a place in it.
#[derive(Debug, Default)]
pub(super) struct Contention(Mutex<BTreeMap<u64, Arc<Queue>>>);

#[derive(Debug, Default)]
struct Queue {
    turn: Arc<FairMutex<()>>,
    /// Until this time, the queue counts as moving, however long a place has waited. Only updates set it.
    moves_until: Mutex<Option<Instant>>,
}

/// A transaction's place in a queue.
#[derive(Debug)]
pub(super) struct Place<'a> {
    contention: &'a Contention,
    footprint: u64,
    turn: Option<OwnedMutexGuard<()>>,
    /// `None` after a wait in vain.
    queue: Option<Arc<Queue>>,
}

impl Contention {
    /// Joins the queue of a footprint. If there is none, only a transaction that `has_lost` starts it.
    pub(super) fn join(&self, footprint: u64, has_lost: bool) -> Option<Place<'_>> {
        let mut queues = lock(&self.0);
        let queue = match has_lost {
            true => queues.entry(footprint).or_default().clone(),
            false => queues.get(&footprint)?.clone(),
        };
        Some(Place {
            contention: self,
            footprint,
            turn: queue.turn.clone().try_lock_owned().ok(),
            queue: Some(queue),
        })
    }
}

impl Place<'_> {
    /// Whether this place is still in the queue of `footprint`.
    pub(super) fn is_for(&self, footprint: Option<u64>) -> bool {
        self.queue.is_some() && footprint == Some(self.footprint)
    }

    pub(super) fn has_turn(&self) -> bool {
        self.turn.is_some()
    }

    /// Waits for the turn until the deadline, and for at most `MAX_WAIT` unless the queue moves. A wait in vain closes the queue, so that later
    /// transactions do not wait for the same stalled turn.
    pub(super) async fn wait(&mut self, deadline: Instant) {
        let Some(queue) = self.queue.clone() else {
            return;
        };
        let mut until = deadline.min(rt::now() + MAX_WAIT);
        // One future spans all waits, because a new one would go to the end of the queue.
        let mut turn = pin!(queue.turn.clone().lock_owned());
        self.turn = loop {
            if let Ok(turn) = rt::timeout_at(until, &mut turn).await {
                break Some(turn);
            }
            let moves_until = *lock(&queue.moves_until);
            match moves_until.map(|later| later.min(deadline)) {
                Some(later) if later > until => until = later,
                _ => break None,
            }
        };
        if self.turn.is_none() {
            self.queue = None;
            self.close_if(|open| Arc::ptr_eq(open, &queue));
        }
    }

    fn close_if(&self, holds: impl FnOnce(&Arc<Queue>) -> bool) {
        let mut queues = lock(&self.contention.0);
        if queues.get(&self.footprint).is_some_and(holds) {
            queues.remove(&self.footprint);
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // This place must go before the queue's remaining users are counted.
        self.turn = None;
        self.queue = None;
        self.close_if(|open| Arc::strong_count(open) == 1);
    }
}

/// The attempts of one `update`.
#[derive(Debug)]
pub(super) struct Attempts<'a> {
    contention: &'a Contention,
    footprint: u64,
    place: Option<Place<'a>>,
    /// The start of the current attempt.
    began: Instant,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(contention: &'a Contention, footprint: u64) -> Self {
        Self {
            contention,
            footprint,
            place: contention.join(footprint, false),
            began: rt::now(),
        }
    }

    /// Waits until the next attempt may begin. Returns whether it had to wait, so that the value may have changed.
    pub(super) fn begin(&mut self, deadline: Instant) -> BoxFuture<'_, bool> {
        let begin = async move {
            let mut has_waited = false;
            if let Some(place) = &mut self.place
                && !place.has_turn()
            {
                place.wait(deadline).await;
                has_waited = true;
            }
            self.began = rt::now();
            has_waited
        };
        begin.boxed()
    }

    /// Notes the end of an attempt. One that `has_lost` joins the queue, or starts it.
    pub(super) fn end(&mut self, has_lost: bool) {
        let is_queued = self
            .place
            .as_ref()
            .is_some_and(|place| place.queue.is_some());
        if has_lost && !is_queued {
            self.place = self.contention.join(self.footprint, true);
        }
        if let Some(queue) = self.place.as_ref().and_then(|place| place.queue.as_ref()) {
            let patience = MAX_WAIT.max(self.began.elapsed() * STALLED_AFTER);
            *lock(&queue.moves_until) = Some(rt::now() + patience);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn queue_lasts_from_first_loss_to_last_place() {
        let contention = Contention::default();
        assert!(contention.join(1, false).is_none());
        let loser = contention.join(1, true).unwrap();
        let mut newcomer = contention.join(1, false).unwrap();
        assert!(loser.has_turn() && !newcomer.has_turn());
        assert!(contention.join(2, false).is_none());

        let deadline = rt::now() + MAX_WAIT;
        assert!(newcomer.wait(deadline).now_or_never().is_none());
        drop(loser);
        assert!(newcomer.wait(deadline).now_or_never().is_some());
        assert!(newcomer.has_turn());
        drop(newcomer);
        assert!(lock(&contention.0).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_turn_delays_others_once() {
        let contention = Contention::default();
        for (left, expected) in [(MAX_WAIT * 9, MAX_WAIT), (MAX_WAIT / 2, MAX_WAIT / 2)] {
            let _stalled = contention.join(1, true);
            let mut place = contention.join(1, true).unwrap();
            let began = rt::now();
            place.wait(began + left).await;
            assert_eq!((place.has_turn(), began.elapsed()), (false, expected));
            assert!(!place.is_for(Some(1)) && contention.join(1, false).is_none());
        }
    }
}
