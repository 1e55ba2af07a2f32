//! Lets the conflicting transactions of one node take turns.
//!
//! Of the transactions that read and write one key, only one can be applied for each commit. The others would fill
//! the log with attempts that fail. So a transaction that has lost starts a queue, and later transactions with the
//! same *footprint* join it. The footprint is a hash of the keys that were read. A transaction that changes nothing
//! of what it has read has no footprint, because many of its kind can share one commit.
//!
//! The queue only saves work. The log alone decides which transactions are applied.
//!
//! Gain in `bench transactions`, row "all conflict": 1.9 k/s with the queue, 1.5 k/s without. A transaction takes
//! 3.6 attempts instead of 13.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

/// The longest wait for a turn before an attempt. The program may have stopped polling the transaction that has the turn.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// The queues of one store, by footprint. A queue exists only while a transaction has a place in it.
#[derive(Debug, Default)]
pub(super) struct Contention(Mutex<BTreeMap<u64, Arc<Queue<()>>>>);

/// A transaction's place in a queue.
#[derive(Debug)]
pub(super) struct Place<'a> {
    contention: &'a Contention,
    footprint: u64,
    turn: Option<OwnedMutexGuard<()>>,
    /// `None` after a wait in vain.
    queue: Option<Arc<Queue<()>>>,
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
            turn: queue.clone().try_lock_owned().ok(),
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

    /// Waits for the turn, but not beyond `MAX_WAIT` or the deadline. A wait in vain closes the queue, so that later
    /// transactions do not wait for the same stalled turn.
    pub(super) async fn wait(&mut self, deadline: Instant) {
        let Some(queue) = self.queue.clone() else {
            return;
        };
        let until = deadline.min(rt::now() + MAX_WAIT);
        self.turn = rt::timeout_at(until, queue.clone().lock_owned()).await.ok();
        if self.turn.is_none() {
            self.queue = None;
            self.close_if(|open| Arc::ptr_eq(open, &queue));
        }
    }

    fn close_if(&self, holds: impl FnOnce(&Arc<Queue<()>>) -> bool) {
        let mut queues = lock(&self.contention.0);
        if queues.get(&self.footprint).is_some_and(holds) {
            queues.remove(&self.footprint);
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // Both hold the queue, so they must go before its remaining users are counted.
        self.turn = None;
        self.queue = None;
        self.close_if(|open| Arc::strong_count(open) == 1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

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
