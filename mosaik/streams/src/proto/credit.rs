//! Credit-based flow control for one subscription.
//!
//! The consumer grants a cumulative byte limit: the bytes received plus the free part of its
//! window. The producer sends while it is below the limit, so it overshoots by less than one chunk.
//! A stalled subscription therefore does not block other subscriptions on the connection.
//!
//! Besides the limit, an acknowledgement carries the received position, which frees the producer's
//! ring, and the consumed bytes, which prove that the application is alive.

use serde::{Deserialize, Serialize};

/// An acknowledgement from consumer to producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ack {
    /// Sequence number after the last received message.
    pub(crate) received: u64,
    /// Bytes of records that the producer may have sent since the subscription began.
    pub(crate) limit: u64,
    /// Bytes of records that the application has consumed. Only increases matter, so the starting
    /// value is arbitrary.
    pub(crate) consumed: u64,
}

/// The producer's side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sending {
    sent: u64,
    limit: u64,
}

impl Sending {
    /// Starts with `limit` bytes of credit.
    pub(crate) fn new(limit: u64) -> Self {
        Self { sent: 0, limit }
    }

    /// Bytes that may still be sent. The chunk that crosses the limit is sent whole.
    pub(crate) fn credit(&self) -> u64 {
        self.limit.saturating_sub(self.sent)
    }

    pub(crate) fn on_sent(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes as u64);
    }

    /// Raises the limit. A lower limit is ignored.
    pub(crate) fn on_limit(&mut self, limit: u64) {
        self.limit = self.limit.max(limit);
    }
}

/// The consumer's side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receiving {
    window: u64,
    ack_every: u64,
    received: u64,
    received_bytes: u64,
    /// Bytes of the window in use.
    held: u64,
    consumed: u64,
    last_ack: Ack,
    acked_bytes: u64,
    /// Acknowledgements are paced below this number of unacknowledged bytes.
    paced_bytes: u64,
    /// Whether messages of unknown size were skipped since the last acknowledgement.
    has_skipped: bool,
    is_requested: bool,
}

/// When an acknowledgement is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Nothing has changed since the last acknowledgement.
    Never,
    /// At the pace that the producer has set.
    Paced,
    /// After a short delay, to coalesce further updates.
    Soon,
    /// Immediately, because the producer may be blocked.
    Now,
}

impl Receiving {
    /// Starts at sequence number `first`. An earlier subscription may still occupy `held` bytes of
    /// the `window`, and `consumed` is the current count of consumed bytes. The producer requests an
    /// acknowledgement every `ack_every` messages.
    pub(crate) fn new(first: u64, held: u64, consumed: u64, window: u64, ack_every: u64) -> Self {
        Self {
            window,
            ack_every: ack_every.max(1),
            received: first,
            received_bytes: 0,
            held,
            consumed,
            last_ack: Ack {
                received: first,
                limit: Self::first_limit(held, window),
                consumed,
            },
            acked_bytes: 0,
            paced_bytes: 0,
            has_skipped: false,
            is_requested: false,
        }
    }

    /// Bytes that the producer may send before the first acknowledgement.
    pub(crate) fn first_limit(held: u64, window: u64) -> u64 {
        window.saturating_sub(held)
    }

    /// Records the arrival of `count` messages, totalling `bytes` bytes of records.
    pub(crate) fn on_received(&mut self, count: u64, bytes: usize) {
        self.received = self.received.saturating_add(count);
        self.received_bytes = self.received_bytes.saturating_add(bytes as u64);
        self.held = self.held.saturating_add(bytes as u64);
    }

    /// Records that the producer skipped `missed` messages.
    pub(crate) fn on_gap(&mut self, missed: u64) {
        self.received = self.received.saturating_add(missed);
        self.has_skipped |= missed > 0;
    }

    /// Records that the producer can wait for the acknowledgement of `bytes` bytes.
    pub(crate) fn on_pace(&mut self, bytes: u64) {
        self.paced_bytes = bytes;
    }

    /// Records that the producer waits for the acknowledgement of all received messages.
    pub(crate) fn on_request(&mut self) {
        self.is_requested = self.received > self.last_ack.received;
    }

    /// Updates the bytes of the window in use (`held`) and the total bytes consumed (`consumed`).
    pub(crate) fn on_taken(&mut self, held: u64, consumed: u64) {
        self.held = held;
        self.consumed = consumed;
    }

    /// Whether to keep reading. Pausing reads blocks a producer that exceeds its limit.
    pub(crate) fn has_room(&self) -> bool {
        self.held < self.window
    }

    pub(crate) fn due(&self) -> Due {
        let ack = self.ack();
        let unacked = self.received_bytes.saturating_sub(self.acked_bytes);
        if ack == self.last_ack {
            Due::Never
        } else if ack.received.saturating_sub(self.last_ack.received) >= self.ack_every
            || ack.limit.saturating_sub(self.last_ack.limit) >= self.window / 4
            || self.is_requested
            || unacked >= self.window / 4
        {
            Due::Now
        } else if unacked < self.paced_bytes && !self.has_skipped && self.held < self.window / 2 {
            Due::Paced
        } else {
            Due::Soon
        }
    }

    /// Returns the current acknowledgement and records it as sent.
    pub(crate) fn next_ack(&mut self) -> Ack {
        self.last_ack = self.ack();
        self.acked_bytes = self.received_bytes;
        self.has_skipped = false;
        self.is_requested = false;
        self.last_ack
    }

    fn ack(&self) -> Ack {
        let free = self.window.saturating_sub(self.held);
        Ack {
            received: self.received,
            // Never revoke credit, even if received items use more of the window than their size.
            limit: self
                .received_bytes
                .saturating_add(free)
                .max(self.last_ack.limit),
            consumed: self.consumed,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ack_is_delayed_unless_producer_may_block() {
        let mut flow = Receiving::new(10, 0, 0, 1000, 4);
        assert_eq!(flow.due(), Due::Never);
        flow.on_received(1, 10);
        assert_eq!(flow.due(), Due::Soon);
        flow.on_received(3, 30);
        assert_eq!(flow.due(), Due::Now, "every four messages");
        assert_eq!(
            flow.next_ack(),
            Ack {
                received: 14,
                limit: 1000,
                consumed: 0
            }
        );
        assert_eq!(flow.due(), Due::Never);
        flow.on_received(1, 250);
        assert_eq!(flow.due(), Due::Now, "a quarter of the window");
        flow.next_ack();
        flow.on_taken(289, 1);
        assert_eq!(
            flow.due(),
            Due::Soon,
            "the producer must see that the consumer is alive"
        );
        flow.on_taken(0, 290);
        assert_eq!(
            flow.due(),
            Due::Now,
            "a quarter of the window is free again"
        );
        assert_eq!(flow.next_ack().limit, 1290);
    }

    #[test]
    fn leftover_bytes_count_against_window() {
        let mut flow = Receiving::new(0, 900, 0, 1000, 4);
        assert_eq!(Receiving::first_limit(900, 1000), 100);
        flow.on_received(1, 100);
        assert!(!flow.has_room());
        flow.on_taken(100, 900);
        assert_eq!(flow.next_ack().limit, 1000);
    }

    #[test]
    fn overfull_window_still_reports_progress() {
        let mut flow = Receiving::new(0, 5000, 7, 1000, 4);
        for consumed in 8..100 {
            flow.on_taken(5007 - consumed, consumed);
            assert_ne!(flow.due(), Due::Never);
            assert_eq!(
                flow.next_ack(),
                Ack {
                    received: 0,
                    limit: 0,
                    consumed
                }
            );
        }
        flow.on_taken(900, 4107);
        assert_eq!(flow.next_ack().limit, 100);
        flow.on_taken(950, 4107);
        assert_eq!(flow.next_ack().limit, 100, "credit is never revoked");
    }

    proptest! {
        /// Producer and consumer never deadlock, and the consumer holds at most its window plus one
        /// chunk.
        #[test]
        fn bytes_flow_without_deadlock(
            chunks in prop::collection::vec(1usize..300, 1..200),
            window in 1u64..1000,
        ) {
            let mut sending = Sending::new(window);
            let mut receiving = Receiving::new(0, 0, 0, window, u64::MAX);
            let mut held = 0;
            let mut consumed = 0;
            for chunk in chunks {
                if sending.credit() == 0 {
                    // The consumer reads all buffered bytes and acknowledges them.
                    consumed += std::mem::take(&mut held);
                    receiving.on_taken(0, consumed);
                    prop_assert_ne!(receiving.due(), Due::Never);
                    sending.on_limit(receiving.next_ack().limit);
                }
                prop_assert!(sending.credit() > 0);
                prop_assert!(receiving.has_room());
                sending.on_sent(chunk);
                receiving.on_received(1, chunk);
                held += chunk as u64;
                prop_assert!(held < window + 300);
            }
        }
    }

    #[test]
    fn ack_is_paced_only_while_nobody_waits() {
        let due_after = |event: fn(&mut Receiving)| {
            let mut flow = Receiving::new(0, 0, 0, 1000, 4);
            flow.on_pace(100);
            flow.on_received(1, 10);
            event(&mut flow);
            flow.due()
        };
        assert_eq!(due_after(|flow| flow.on_received(1, 89)), Due::Paced);
        assert_eq!(due_after(|flow| flow.on_received(1, 90)), Due::Soon);
        assert_eq!(due_after(|flow| flow.on_gap(1)), Due::Soon);
        assert_eq!(due_after(|flow| flow.on_taken(500, 0)), Due::Soon);
        assert_eq!(due_after(|flow| flow.on_received(3, 3)), Due::Now);
        assert_eq!(due_after(Receiving::on_request), Due::Now);
    }
}
