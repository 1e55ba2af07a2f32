//! What comes while something is under way is gathered, and goes together.
//!
//! It is gathered for as long as what is under way takes, or [`PATIENCE`] where that is long, and those who are answered
//! together are waited for where that pays ([`BatchDelay`]); what comes alone waits for nothing. After J. Nagle, *Congestion
//! Control in IP/TCP Internetworks* (RFC 896).

use std::{future::Future, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};

use super::batch_delay::BatchDelay;
use crate::rt;

/// How long what comes in is gathered at most while fewer batches are under way.
const PATIENCE: Duration = Duration::from_millis(1);

/// Waits for what becomes of a batch: how many of it were applied.
pub(crate) type BatchFuture = BoxFuture<'static, usize>;

/// What is gathered, and where it goes.
pub(crate) trait BatchSource {
    /// One of those that are gathered.
    type Each: Send;

    /// Batches that are under way at once; what comes then is gathered, however long they take.
    const MAX_IN_FLIGHT: usize;

    /// How many are there.
    fn len(&mut self) -> usize;

    /// How many a batch holds.
    fn count(batch: &[Self::Each]) -> usize {
        batch.len()
    }

    /// Waits until so many are there, one at least, or as many as a batch holds; what there is then, and `None` once
    /// nothing comes any more. Nothing is lost if this is dropped while it waits.
    fn next(&mut self, target: usize) -> impl Future<Output = Option<Vec<Self::Each>>> + Send;

    /// Sends a batch.
    fn send(&mut self, batch: Vec<Self::Each>) -> impl Future<Output = BatchFuture> + Send;
}

/// Sends whatever comes, until nothing does any more and all is answered.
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
