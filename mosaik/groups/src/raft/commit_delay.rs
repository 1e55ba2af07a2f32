//! Lets the next entry carry a commit notification, while entries follow each other closely.
//!
//! A notification and its answer are half of the messages of a single write. If a caller on the leader writes again
//! at once, the next entry makes them needless. A follower with callers of its own is always notified at once,
//! because their results come from its replica.
//!
//! Gain in `tests/compare`, row "one write after another, leader, p50": 617 µs with the delay, 715 µs without
//! (medians of 15 alternating loads).

use std::{mem, time::Duration};

use futures::{StreamExt as _, stream::FusedStream};
use mosaik_base::rt::{self, Instant};
use openraft::raft::AppendEntriesRequest;

use super::types::Types;

/// The longest delay of a notification. The timer may add up to the same duration again.
const LIMIT: Duration = Duration::from_millis(1);
/// For this long after its last request, a follower counts as having callers.
const CALLING: Duration = Duration::from_millis(100);

/// Decides which notifications to one follower wait for the next entry.
#[derive(Debug, Default)]
pub(super) struct CommitDelay {
    /// When the last request was ready, if it was a notification.
    notified: Option<Instant>,
    /// Whether the last entry came within `LIMIT` after a notification.
    is_dense: bool,
}

impl CommitDelay {
    /// Returns the next request to send. `last_call` reads when the follower's last command or query arrived.
    pub(super) async fn next(
        &mut self,
        input: &mut (impl FusedStream<Item = AppendEntriesRequest<Types>> + Unpin),
        last_call: impl FnOnce() -> Option<Instant>,
    ) -> Option<AppendEntriesRequest<Types>> {
        let request = input.next().await?;
        if !self.may_wait(&request) || last_call().is_some_and(|at| at.elapsed() < CALLING) {
            return Some(request);
        }
        match rt::timeout(LIMIT, input.next()).await {
            // A later request has at least the same commit index.
            Ok(Some(later)) => {
                self.may_wait(&later);
                Some(later)
            }
            Ok(None) | Err(_) => Some(request),
        }
    }

    /// Records a request. Returns whether it is a notification that an entry will probably follow.
    fn may_wait(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        if request.entries.is_empty() {
            self.notified = Some(rt::now());
            return mem::take(&mut self.is_dense);
        }
        self.is_dense = self.notified.take().is_some_and(|at| at.elapsed() < LIMIT);
        false
    }
}
