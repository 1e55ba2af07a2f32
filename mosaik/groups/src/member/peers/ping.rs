//! Waits until peers have received all control messages, before a stopping node closes its
//! connections.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use mosaik_base::rt::watch;

/// The pings sent and acknowledged on one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingTracker {
    asked: Arc<AtomicU64>,
    acked: watch::Sender<u64>,
}

impl PingTracker {
    /// Records that the peer has received everything up to this ping.
    pub(crate) fn acknowledge(&self, question: u64) {
        self.acked.send_if_modified(|acked| {
            let is_new = *acked < question;
            *acked = (*acked).max(question);
            is_new
        });
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.acked.subscribe()
    }

    pub(super) fn ask(&self) -> u64 {
        self.asked.fetch_add(1, Ordering::Relaxed) + 1
    }
}
