//! Counts the bytes consumed from one producer. The consumer counts, and the session reports the
//! count.
//!
//! A paced session is not woken after each batch. A round trip between two processes takes 98 µs,
//! and 116 µs with that wake-up (medians of 31 alternating runs).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// A byte counter that costs one atomic addition per message.
#[derive(Debug, Default)]
pub(crate) struct ConsumedBytes {
    consumed: AtomicU64,
    /// Whether the next consumed message should wake the session.
    watched: AtomicBool,
    /// Whether the session has a timer, and enough room to wait for that timer.
    is_paced: AtomicBool,
    wake: Notify,
}

impl ConsumedBytes {
    /// Records that the application consumed a record of `bytes` bytes.
    #[inline]
    pub(crate) fn take(&self, bytes: usize) {
        self.consumed.fetch_add(bytes as u64, Ordering::SeqCst);
        // `SeqCst` on both sides prevents a lost wake-up: either `watch` counts this message, or the
        // session is woken here.
        if self.watched.load(Ordering::SeqCst) && self.watched.swap(false, Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// The total bytes consumed.
    pub(crate) fn consumed(&self) -> u64 {
        self.consumed.load(Ordering::SeqCst)
    }

    /// Returns the total bytes consumed, and requests one wake-up for the next consumed message.
    pub(crate) fn watch(&self) -> u64 {
        self.watched.store(true, Ordering::SeqCst);
        self.consumed()
    }

    /// Wakes the session, because the window may have room.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Records that the application has consumed a whole batch.
    pub(crate) fn end_batch(&self) {
        if !self.is_paced.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Turns the wake-up after each batch off or on.
    pub(crate) fn set_paced(&self, is_paced: bool) {
        self.is_paced.store(is_paced, Ordering::SeqCst);
    }

    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn watched_counter_wakes_once() {
        let consumed_bytes = ConsumedBytes::default();
        consumed_bytes.take(3);
        assert!(consumed_bytes.woken().now_or_never().is_none());
        assert_eq!(consumed_bytes.watch(), 3);
        consumed_bytes.take(4);
        consumed_bytes.take(5);
        assert!(consumed_bytes.woken().now_or_never().is_some());
        assert!(consumed_bytes.woken().now_or_never().is_none());
        assert_eq!(consumed_bytes.consumed(), 12);
    }
}
