//! Numbers the pings on a connection, and records their answers.
//!
//! An answer shows that the peer has received all earlier control messages, and that QUIC works in both directions.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock, watch};

/// The pings sent and acknowledged on one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingTracker {
    latest: Arc<Mutex<Latest>>,
    acked: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Latest {
    question: u64,
    asked_at: Option<Instant>,
    answered_at: Option<Instant>,
}

impl PingTracker {
    /// Records that the peer has received everything up to this ping.
    pub(crate) fn acknowledge(&self, question: u64) {
        lock(&self.latest).answered_at = Some(rt::now());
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
        let mut latest = lock(&self.latest);
        latest.question += 1;
        latest.asked_at = Some(rt::now());
        latest.question
    }

    /// The number of the last ping, if it was sent `within` this time.
    pub(super) fn recent(&self, within: Duration) -> Option<u64> {
        let latest = lock(&self.latest);
        (latest.asked_at?.elapsed() < within).then_some(latest.question)
    }

    pub(super) fn has_answer(&self, within: Duration) -> bool {
        let answered_at = lock(&self.latest).answered_at;
        answered_at.is_some_and(|at| at.elapsed() < within)
    }
}
