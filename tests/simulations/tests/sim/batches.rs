//! A worker's own loop that takes its jobs in batches, for consumer groups and queues alike.

use std::time::Duration;

use futures::{Stream, StreamExt as _};
use mosaik::streams::Job;

/// The number of the job that always fails.
pub(crate) const BAD: u64 = 3;
/// How long a batch waits for a further job.
const LINGER: Duration = Duration::from_millis(100);
/// Longer than the `ack_timeout` of the scenarios.
const HANG: Duration = Duration::from_secs(4);

/// How a loop treats a batch with the bad job.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Style {
    /// Acknowledges the jobs before the bad one, and drops the rest.
    InOrder,
    /// The same, but calls `fail` for the bad job.
    NamingTheJob,
    /// The same, but hangs at the bad job until the rest has timed out.
    Hanging,
    /// Drops the whole batch, as after a failed transaction.
    AllOrNothing,
}

impl Style {
    pub(crate) const ALL: [Self; 4] = [
        Self::InOrder,
        Self::NamingTheJob,
        Self::Hanging,
        Self::AllOrNothing,
    ];
}

pub(crate) async fn work_in_batches<T>(
    mut worker: impl Stream<Item = Job<T>> + Unpin,
    style: Style,
    number_of: fn(&T) -> u64,
) {
    while let Some(first) = worker.next().await {
        let mut batch = vec![first];
        while let Ok(Some(job)) = tokio::time::timeout(LINGER, worker.next()).await {
            batch.push(job);
        }
        let has_bad_job = batch.iter().any(|job| number_of(job) == BAD);
        for job in batch {
            match style {
                Style::AllOrNothing if has_bad_job => break,
                _ if number_of(&job) != BAD => {
                    job.ack();
                    continue;
                }
                Style::NamingTheJob => Job::control(&job).fail("bad"),
                Style::Hanging => tokio::time::sleep(HANG).await,
                Style::InOrder | Style::AllOrNothing => {}
            }
            break;
        }
    }
}
