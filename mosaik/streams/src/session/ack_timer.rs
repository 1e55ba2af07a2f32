//! Decides when a consumer sends its next acknowledgement.
//!
//! A steady stream is acknowledged at the producer's pace. At 90 messages a second, a pace of 100 ms lowers the
//! processor time of a message from 705 to 369 µs (medians of 5 alternating runs of two processes).

use std::{future::pending, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::rt::{self, Instant};

use crate::proto::credit::Due;

/// How long a non-urgent acknowledgement is delayed to coalesce updates.
const ACK_DELAY: Duration = Duration::from_millis(5);

/// The timer of one subscription's delayed acknowledgements.
#[derive(Default)]
pub(super) struct AckTimer {
    /// The interval that the producer has set.
    pub(crate) pace: Duration,
    last: Option<Instant>,
    next: Option<(Instant, BoxFuture<'static, ()>)>,
}

impl AckTimer {
    pub(super) fn is_set(&self) -> bool {
        self.next.is_some()
    }

    /// Returns `true` if the caller must acknowledge now. Otherwise, the timer is set as needed.
    pub(super) fn update(&mut self, due: Due) -> bool {
        let now = rt::now();
        let at = match (due, self.last) {
            (Due::Never, _) => {
                self.next = None;
                return false;
            }
            (Due::Paced, Some(last)) => (last + self.pace).max(now + ACK_DELAY),
            (Due::Paced | Due::Soon, _) => now + ACK_DELAY,
            (Due::Now, _) => now,
        };
        let set = self.next.as_ref().map(|(set, _)| *set);
        if at.min(set.unwrap_or(at)) <= now {
            self.last = Some(now);
            self.next = None;
            return true;
        }
        if set.is_none_or(|set| at < set) {
            self.next = Some((at, Box::pin(rt::sleep_until(at))));
        }
        false
    }

    /// Waits until the timer expires. Call `update` afterwards.
    pub(crate) async fn expired(&mut self) {
        match &mut self.next {
            Some((_, sleep)) => sleep.await,
            None => pending().await,
        }
    }
}
