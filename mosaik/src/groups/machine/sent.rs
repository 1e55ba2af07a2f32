//! Digests the messages that the commands of one entry send to outboxes.
//!
//! A delivered message has left the state, and a timer has no result. So without this digest, two builds could pay
//! different amounts under one effect key, and nothing would show it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::Serialize;

use crate::wire;

/// The digest of the messages since the entry began. Only the applier's thread uses it.
#[derive(Debug, Default)]
pub(super) struct SentMessages(AtomicU64);

impl SentMessages {
    pub(super) fn add<T: Serialize>(&self, place: (&str, u64), message: &T) {
        // A message without an encoding counts as empty. Its delivery reports the error.
        let digest = wire::digest(&(place, message), &[]).unwrap_or_default();
        self.0
            .store(wire::mix(self.0.load(Relaxed), digest), Relaxed);
    }

    pub(super) fn take(&self) -> u64 {
        self.0.swap(0, Relaxed)
    }
}
