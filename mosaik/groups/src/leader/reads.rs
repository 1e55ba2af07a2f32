//! Batches requests for the read index, which a replica must apply before it answers a linearizable
//! query.
//!
//! The leader knows the read index once a majority has confirmed its leadership. One such round
//! serves all queries that arrived before the round started. A later query must not join the round,
//! because it could miss commands that were acknowledged in between.

use std::{
    future::Future,
    sync::{Arc, Mutex},
};

use mosaik_base::rt::{Tasks, lock};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::message::result::{ReadIndexResult, SubmitError};

/// Maximum number of queries that wait for a round.
const MAX_WAITING: usize = 65_536;

/// Gathers queries into rounds. Clones share it. The default runs no rounds.
#[derive(Clone, Debug, Default)]
pub struct Reads {
    inner: Arc<Inner>,
    /// Ends the task with the last clone, because a node outlives many of its members.
    _task: Option<Arc<DropGuard>>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Vec<oneshot::Sender<ReadIndexResult>>>,
    asked: Notify,
}

impl Reads {
    /// Starts a task that calls `round` for the waiting queries, one round at a time.
    pub(crate) fn start<F: Future<Output = ReadIndexResult> + Send + 'static>(
        round: impl Fn() -> F + Send + 'static,
        tasks: &Tasks,
    ) -> Self {
        let inner = Arc::new(Inner::default());
        let stop = CancellationToken::new();
        let reads = Self {
            inner: inner.clone(),
            _task: Some(Arc::new(stop.clone().drop_guard())),
        };
        let rounds = async move {
            loop {
                inner.asked.notified().await;
                let waiting = std::mem::take(&mut *lock(&inner.waiting));
                if waiting.is_empty() {
                    continue;
                }
                let found = round().await;
                for query in waiting {
                    // The caller may have stopped waiting.
                    drop(query.send(found.clone()));
                }
            }
        };
        tasks.spawn(async move {
            stop.run_until_cancelled(rounds).await;
        });
        reads
    }

    /// Waits for the next round and returns its read index.
    pub async fn index(&self) -> ReadIndexResult {
        let (found, receiver) = oneshot::channel();
        {
            let mut waiting = lock(&self.inner.waiting);
            if waiting.len() >= MAX_WAITING {
                return Err(SubmitError::Busy);
            }
            waiting.push(found);
        }
        self.inner.asked.notify_one();
        receiver.await.unwrap_or(Err(SubmitError::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::{FutureExt as _, future::join_all};
    use tokio::sync::Semaphore;

    use super::*;

    /// A query never joins a round that started before the query arrived.
    #[tokio::test]
    async fn round_serves_only_earlier_queries() {
        let tasks = Tasks::new(tracing::Span::none());
        let rounds = Arc::new(AtomicU64::new(0));
        let go = Arc::new(Semaphore::new(0));
        let counted = rounds.clone();
        let gate = go.clone();
        let reads = Reads::start(
            move || {
                let round = counted.fetch_add(1, Ordering::SeqCst);
                let gate = gate.clone();
                async move {
                    gate.acquire().await.unwrap().forget();
                    Ok(Some(round))
                }
            },
            &tasks,
        );
        let mut first = Box::pin(reads.index());
        assert!(first.as_mut().now_or_never().is_none());
        while rounds.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        // The first round is in flight, so these queries share the second round.
        let mut later: Vec<_> = (0..100).map(|_| Box::pin(reads.index())).collect();
        for query in &mut later {
            assert!(query.as_mut().now_or_never().is_none());
        }
        go.add_permits(2);
        assert_eq!(first.await, Ok(Some(0)));
        assert!(
            join_all(later)
                .await
                .iter()
                .all(|found| *found == Ok(Some(1)))
        );
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn stopped_replica_fails_pending_read() {
        let tasks = Tasks::new(tracing::Span::none());
        let reads = Reads::start(std::future::pending, &tasks);
        let mut asked = Box::pin(reads.index());
        assert!(asked.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        tasks.cancel();
        tasks.wait().await;
        assert_eq!(asked.await, Err(SubmitError::Stopped));
    }
}
