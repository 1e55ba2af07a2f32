//! Collects the requests that arrive while a batch is in flight, and sends them as the next batch.
//!
//! Requests are collected until the batches in flight complete, or for at most [`PATIENCE`]. If it
//! pays off, the loop also waits for returning callers ([`BatchDelay`]). A lone request is sent
//! immediately. This follows J. Nagle, *Congestion Control in IP/TCP Internetworks* (RFC 896).

use std::{future::Future, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

use super::batch_delay::BatchDelay;
use crate::rt;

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
pub(crate) async fn gather<G: BatchSource>(mut gathered: G) {
    let mut under_way = FuturesUnordered::new();
    let mut batching = BatchDelay::default();
    let mut patient_until = rt::now();
    loop {
        let room = under_way.len() < G::MAX_IN_FLIGHT;
        let open = under_way.is_empty() || rt::now() >= patient_until;
        let until = if open {
            batching.until()
        } else {
            Some(patient_until)
        };
        let batch = tokio::select! {
            biased;
            Some(applied) = under_way.next() => {
                if under_way.is_empty() {
                    batching.answered(applied, gathered.len(), rt::now());
                }
                continue;
            }
            batch = gathered.next(batching.target()), if room && open => batch,
            () = rt::sleep_until(until.unwrap_or(patient_until)), if room && until.is_some() => {
                if open {
                    batching.gave_up(gathered.len());
                }
                continue;
            }
        };
        let Some(batch) = batch else {
            break;
        };
        batching.proposed(G::count(&batch), rt::now());
        let outcome = gathered.send(batch).await;
        under_way.push(outcome);
        patient_until = rt::now() + PATIENCE;
    }
    while under_way.next().await.is_some() {}
}
