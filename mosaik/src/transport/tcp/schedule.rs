//! Decides when a stream is busy enough for a socket of its own.

use std::time::Duration;

use crate::rt::{self, Instant};

/// A stream is busy if it makes this number of writes within `BUSY_PERIOD`.
const BUSY_WRITES: u32 = 16;
const BUSY_PERIOD: Duration = Duration::from_secs(2);
/// A stream that has not been busy for this long gives up its socket.
pub(super) const IDLE: Duration = Duration::from_secs(30);
/// The delay after failed offers. A firewall sees about one attempt per stream in the longest delay.
const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// The write rate of a stream, and the back-off between its offers.
#[derive(Debug)]
pub(super) struct OfferSchedule {
    writes: u32,
    counted_since: Instant,
    busy_at: Instant,
    offer_at: Instant,
    backoff: rt::Backoff,
}

impl OfferSchedule {
    pub(super) fn new() -> Self {
        let now = rt::now();
        Self {
            writes: 0,
            counted_since: now,
            busy_at: now,
            offer_at: now,
            backoff: BACKOFF,
        }
    }

    /// Counts a write. Returns whether a stream without a socket should make an offer now.
    pub(super) fn on_write(&mut self) -> bool {
        self.writes = (self.writes + 1) % BUSY_WRITES;
        if self.writes > 0 {
            return false;
        }
        let now = rt::now();
        if now > std::mem::replace(&mut self.counted_since, now) + BUSY_PERIOD {
            return false;
        }
        self.busy_at = now;
        now >= self.offer_at
    }

    /// The time at which the stream is idle, unless it becomes busy again.
    pub(super) fn idle_at(&self) -> Instant {
        self.busy_at + IDLE
    }

    /// Delays an offer that could not be made yet.
    pub(super) fn postpone(&mut self) {
        self.offer_at = rt::now() + rt::jitter(BACKOFF.first);
    }

    /// Delays the next offer. The delay doubles while failures follow each other closely.
    pub(super) fn back_off(&mut self) {
        let now = rt::now();
        if now > self.offer_at + BACKOFF.longest {
            self.backoff.reset();
        }
        self.offer_at = now + self.backoff.delay();
    }
}
