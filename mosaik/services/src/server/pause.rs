//! The pauses of a server. A pause closes each session for good, and clients open new sessions afterwards.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

pub(crate) const PAUSED: &str = "the server is paused";

#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// Counts the starts and the ends of pauses, so the count is odd during a pause.
    count: AtomicU64,
    changed: Notify,
}

/// The time between two pauses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period(u64);

impl Pauses {
    pub(crate) fn is_paused(&self) -> bool {
        self.has_ended(self.period())
    }

    /// Starts or ends a pause.
    pub(crate) fn toggle(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_waiters();
    }

    /// The present period, or during a pause the last period.
    pub(super) fn period(&self) -> Period {
        Period(self.count.load(Ordering::Acquire) & !1)
    }

    pub(super) fn has_ended(&self, period: Period) -> bool {
        self.count.load(Ordering::Acquire) != period.0
    }

    pub(super) async fn ended(&self, period: Period) {
        loop {
            let changed = self.changed.notified();
            if self.has_ended(period) {
                return;
            }
            changed.await;
        }
    }
}
