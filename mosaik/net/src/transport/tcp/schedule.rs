//! Decides when a stream is busy enough for a socket of its own.

use std::time::Duration;

use mosaik_base::rt::{self, Instant};

/// A stream is busy if it makes this number of writes within `BUSY_PERIOD`.
const BUSY_WRITES: usize = 16;
/// A write counts once more for each 128 KiB, because a few large writes cost QUIC as much as many small ones.
const BYTES_PER_WRITE: usize = 128 << 10;
/// The most that one write counts. A single large write, such as a file, would be over before the socket is ready.
const MAX_WEIGHT: usize = BUSY_WRITES / 2;
const BUSY_PERIOD: Duration = Duration::from_secs(2);
/// A stream that has not been busy for this long gives up its socket.
pub(super) const IDLE: Duration = Duration::from_secs(30);
/// The delay after failed offers. A firewall sees about one attempt per stream in the longest delay.
const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// The write rate of a stream, and the back-off between its offers.
#[derive(Debug)]
pub(super) struct OfferSchedule {
    writes: usize,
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

    /// Counts a write of `len` bytes. Returns whether a stream without a socket should make an offer now.
    pub(super) fn on_write(&mut self, len: usize) -> bool {
        self.writes += (1 + len / BYTES_PER_WRITE).min(MAX_WEIGHT);
        if self.writes < BUSY_WRITES {
            return false;
        }
        self.writes = 0;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of writes of this size after which a new stream makes an offer.
    fn writes_until_offer(len: usize) -> Option<usize> {
        let mut schedule = OfferSchedule::new();
        (1..100).find(|_| schedule.on_write(len))
    }

    #[tokio::test(start_paused = true)]
    async fn large_writes_make_a_stream_busy_sooner() {
        assert_eq!(writes_until_offer(100), Some(16));
        assert_eq!(writes_until_offer(400 << 10), Some(4));
        assert_eq!(writes_until_offer(8 << 20), Some(2));
    }
}
