//! Serves only the latest of several streams with the same key, once the earlier streams have
//! ended.

use std::sync::{Arc, Mutex};

use mosaik_base::{compact::VecMap, rt::lock};
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

/// A lock per key, where each new request supersedes all earlier requests.
#[derive(Debug)]
pub(super) struct LatestWins<K> {
    all: Mutex<VecMap<K, Arc<Slot>>>,
}

/// The lock of one key, with at most one holder and one waiter. Earlier waiters are cancelled.
#[derive(Debug, Default)]
struct Slot {
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<CancellationToken>,
}

/// Exclusive access to a key, released on drop.
#[derive(Debug)]
pub(super) struct Turn {
    superseded: CancellationToken,
    _guard: OwnedMutexGuard<()>,
    _slot: Arc<Slot>,
}

impl<K> Default for LatestWins<K> {
    fn default() -> Self {
        let all = Mutex::default();
        Self { all }
    }
}

impl<K: Ord> LatestWins<K> {
    /// Asks the current holder to end its turn, and waits for the turn. Returns `None` if a newer
    /// request arrives first.
    pub(super) async fn take(&self, key: K) -> Option<Turn> {
        let slot = {
            let mut all = lock(&self.all);
            // Remove unused slots.
            all.retain(|_, slot| Arc::strong_count(slot) > 1);
            all.entry(key).or_default().clone()
        };
        let superseded = CancellationToken::new();
        std::mem::replace(&mut *lock(&slot.last), superseded.clone()).cancel();
        tokio::select! {
            biased;
            () = superseded.cancelled() => None,
            guard = slot.turn.clone().lock_owned() => Some(Turn {
                superseded,
                _guard: guard,
                _slot: slot,
            }),
        }
    }
}

impl Turn {
    /// Completes once a newer request waits for the turn.
    pub(super) async fn superseded(&self) {
        self.superseded.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mosaik_base::rt;

    use super::*;

    /// Long enough for all ready tasks to run.
    const SOON: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn latest_request_gets_next_turn() {
        let turns = LatestWins::default();
        let first = turns.take("a").await.unwrap();
        assert!(rt::timeout(SOON, first.superseded()).await.is_err());
        let other = turns.take("b").await.unwrap();
        let waits = turns.take("a");
        let comes = turns.take("a");
        let goes = async {
            first.superseded().await;
            rt::sleep(SOON).await;
            drop(first);
        };
        let (waits, comes, ()) = tokio::join!(waits, comes, goes);
        assert!(waits.is_none());
        assert!(
            rt::timeout(SOON, comes.unwrap().superseded())
                .await
                .is_err()
        );
        assert_eq!(lock(&turns.all).len(), 2);
        drop(other);
        drop(turns.take("c").await);
        assert_eq!(lock(&turns.all).len(), 1);
    }
}
