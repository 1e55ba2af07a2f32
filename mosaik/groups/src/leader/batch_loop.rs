//! Collects the requests that arrive while a batch is in flight, and sends them as the next batch.
//!
//! Requests are collected until the batches in flight complete, or for at most [`PATIENCE`]. If it
//! pays off, the loop also waits for returning callers ([`BatchDelay`]). A lone request is sent
//! immediately. This follows J. Nagle, *Congestion Control in IP/TCP Internetworks* (RFC 896).

use std::{future::Future, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::rt;

use super::batch_delay::BatchDelay;

/// Maximum time that requests wait for earlier batches, while fewer than `MAX_IN_FLIGHT` batches
/// are in flight.
const PATIENCE: Duration = Duration::from_millis(1);

/// Resolves to the number of calls in a batch that were applied.
pub(crate) type BatchFuture = BoxFuture<'static, usize>;

/// A queue of requests that can be sent in batches.
pub(crate) trait BatchSource {
    /// One element of a batch.
    type Each: Send;

    /// Maximum number of batches in flight. At this limit, requests are collected until a batch
    /// completes.
    const MAX_IN_FLIGHT: usize;

    /// The number of queued calls.
    fn len(&mut self) -> usize;

    /// The number of calls in `batch`.
    fn count(batch: &[Self::Each]) -> usize {
        batch.len()
    }

    /// Waits for `target` calls (at least one) or a full batch, and returns the batch. Returns
    /// `None` once the source has ended. Must be cancel-safe.
    fn next(&mut self, target: usize) -> impl Future<Output = Option<Vec<Self::Each>>> + Send;

    fn send(&mut self, batch: Vec<Self::Each>) -> impl Future<Output = BatchFuture> + Send;
}

/// Sends batches until the source ends and all batches are answered.
pub(crate) async fn run_batches<G: BatchSource>(mut source: G) {
    let mut in_flight = FuturesUnordered::new();
    let mut batching = BatchDelay::default();
    let mut collect_until = rt::now();
    loop {
        let room = in_flight.len() < G::MAX_IN_FLIGHT;
        let open = in_flight.is_empty() || rt::now() >= collect_until;
        let until = if open {
            batching.until()
        } else {
            Some(collect_until)
        };
        let batch = tokio::select! {
            biased;
            Some(applied) = in_flight.next() => {
                if in_flight.is_empty() {
                    batching.answered(applied, source.len(), rt::now());
                }
                continue;
            }
            batch = source.next(batching.target()), if room && open => batch,
            () = rt::sleep_until(until.unwrap_or(collect_until)), if room && until.is_some() => {
                if open {
                    batching.gave_up(source.len());
                }
                continue;
            }
        };
        let Some(batch) = batch else {
            break;
        };
        batching.proposed(G::count(&batch), rt::now());
        let outcome = source.send(batch).await;
        in_flight.push(outcome);
        collect_until = rt::now() + PATIENCE;
    }
    while in_flight.next().await.is_some() {}
}
