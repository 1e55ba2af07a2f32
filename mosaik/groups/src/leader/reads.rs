//! Batches requests for the read index, which a replica must apply before it answers a linearizable
//! query.
//!
//! The leader knows the read index once a majority has confirmed its leadership. One such round
//! serves all queries that arrived before the round started. A later query must not join the round,
//! because it could miss commands that were acknowledged in between.
//!
//! A lone query runs its round in its caller's task. Further queries are collected until the rounds in flight end, but
//! for at most [`PATIENCE`]. So a fast network has few rounds, and on a slow one no query waits for two round trips.

use std::{fmt, future::poll_fn, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, Tasks};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::future_set::FutureSet;
use crate::message::result::{ReadIndexResult, SubmitError};

/// Maximum number of queries that wait for a read index.
const MAX_WAITING: usize = 65_536;
/// Maximum number of rounds in flight.
const MAX_ROUNDS: usize = 128;
/// Minimum time between the starts of two rounds that overlap.
const PATIENCE: Duration = Duration::from_millis(1);

/// Starts a round.
type Round = Arc<dyn Fn() -> BoxFuture<'static, ReadIndexResult> + Send + Sync>;
type Query = oneshot::Sender<ReadIndexResult>;

/// Gathers queries into rounds. Its task ends when it is dropped, because a node outlives many of its members.
pub struct Reads {
    round: Round,
    /// Each query holds a permit until it has its index.
    waiting: Semaphore,
    queue: mpsc::Sender<Query>,
}

impl Reads {
    /// Starts the task that calls `round` for concurrent queries.
    pub(crate) fn start<F: Future<Output = ReadIndexResult> + Send + 'static>(
        round: impl Fn() -> F + Send + Sync + 'static,
        tasks: &Tasks,
    ) -> Self {
        let round: Round = Arc::new(move || round().boxed());
        let (queue, queries) = mpsc::channel(MAX_WAITING);
        // A group without a node may have no runtime. It asks for no read index.
        if tasks.has_runtime() {
            tasks.spawn(run_rounds(round.clone(), queries));
        }
        Self {
            round,
            waiting: Semaphore::new(MAX_WAITING),
            queue,
        }
    }

    /// Returns the read index of a round that starts after this call.
    pub async fn index(&self) -> ReadIndexResult {
        let _permit = self.waiting.try_acquire().or(Err(SubmitError::Busy))?;
        if self.queue.is_closed() {
            return Err(SubmitError::Stopped);
        }
        if self.waiting.available_permits() == MAX_WAITING - 1 {
            return (self.round)().await;
        }
        let (query, found) = oneshot::channel();
        self.queue.try_send(query).or(Err(SubmitError::Busy))?;
        found.await.unwrap_or(Err(SubmitError::Stopped))
    }
}

async fn run_rounds(round: Round, mut queries: mpsc::Receiver<Query>) {
    let mut in_flight = FutureSet::default();
    let mut collect_until = rt::now();
    loop {
        let has_room = in_flight.len() < MAX_ROUNDS;
        let is_due = in_flight.is_empty() || rt::now() >= collect_until;
        let mut batch = Vec::new();
        tokio::select! {
            biased;
            () = poll_fn(|cx| in_flight.poll_next(cx)) => continue,
            _ = queries.recv_many(&mut batch, MAX_WAITING), if has_room && is_due => {}
            () = rt::sleep_until(collect_until), if !is_due => continue,
        }
        // Only a closed queue gives an empty batch.
        if batch.is_empty() {
            return;
        }
        let answered = round().map(|found| {
            for query in batch {
                // The caller may have stopped waiting.
                drop(query.send(found.clone()));
            }
        });
        in_flight.push(answered.boxed());
        collect_until = rt::now() + PATIENCE;
    }
}

impl fmt::Debug for Reads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reads").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::future::join_all;

    use super::*;

    /// Starts a query at each of the `arrivals`, with rounds that take `round_trip`. Returns the number of each query's
    /// round, and the time at which the query ends. All times are in milliseconds.
    async fn run(round_trip: u64, arrivals: &[u64]) -> Vec<(u64, u128)> {
        let tasks = Tasks::new(tracing::Span::none());
        let rounds = AtomicU64::new(0);
        let round = move || {
            let number = rounds.fetch_add(1, Ordering::Relaxed);
            rt::sleep(Duration::from_millis(round_trip)).map(move |()| Ok(Some(number)))
        };
        let reads = Reads::start(round, &tasks);
        let began = rt::now();
        let query = async |arrival: &u64| {
            rt::sleep_until(began + Duration::from_millis(*arrival)).await;
            let number = reads.index().await.unwrap().unwrap();
            (number, began.elapsed().as_millis())
        };
        join_all(arrivals.iter().map(query)).await
    }

    #[tokio::test(start_paused = true)]
    async fn later_queries_share_a_round_of_their_own() {
        let ends = run(10, &[0, 3, 3, 3, 6, 6]).await;
        assert_eq!(ends, [(0, 10), (1, 13), (1, 13), (1, 13), (2, 16), (2, 16)]);
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_in_flight_are_limited() {
        let arrivals: Vec<_> = (0..300).map(|number| number * 2).collect();
        let ends = run(1000, &arrivals).await;
        // The first query has run its own round.
        let (own, shared) = ends.split_at(MAX_ROUNDS + 1);
        assert!(own.is_sorted_by(|earlier, later| earlier.0 < later.0));
        assert!(shared.iter().all(|end| *end == (own.len() as u64, 2002)));
    }

    #[tokio::test]
    async fn stopped_replica_fails_queued_and_later_reads() {
        let tasks = Tasks::new(tracing::Span::none());
        let reads = Reads::start(std::future::pending, &tasks);
        let mut lone = Box::pin(reads.index());
        let mut queued = Box::pin(reads.index());
        assert!(lone.as_mut().now_or_never().is_none());
        assert!(queued.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        tasks.cancel();
        tasks.wait().await;
        assert_eq!(queued.await, Err(SubmitError::Stopped));
        assert_eq!(reads.index().await, Err(SubmitError::Stopped));
    }
}
