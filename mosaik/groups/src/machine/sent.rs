//! Digests the messages that the commands of one entry send to outboxes.
//!
//! A delivered message has left the state, and a timer has no result. So without this digest, two builds could pay
//! different amounts under one effect key, and nothing would show it.

use std::sync::{
    Mutex, OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use mosaik_base::{rt::lock, wire};
use serde::Serialize;

/// The digest of the messages since the entry began. Only the applier's thread uses it.
#[derive(Debug, Default)]
pub(super) struct SentMessages {
    digest: AtomicU64,
    /// Set while a replay writes a transcript.
    tapped: OnceLock<Mutex<Vec<Sent>>>,
}

/// A copy of a message, for a transcript.
#[derive(Debug)]
pub(super) struct Sent {
    /// The position of the item in its entry, and of the command in that item.
    pub(super) sent_by: (u32, u32),
    /// The name of the outbox.
    pub(super) destination: String,
    /// The message as JSON.
    pub(super) json: String,
}

impl SentMessages {
    pub(super) fn add<T: Serialize>(&self, place: (&str, u64), message: &T) {
        // A message without an encoding counts as empty. Its delivery reports the error.
        let digest = wire::digest(&(place, message), &[]).unwrap_or_default();
        self.digest
            .store(wire::mix(self.digest.load(Relaxed), digest), Relaxed);
    }

    /// Keeps a copy of each further message, until [`take_tapped`](Self::take_tapped) is called.
    pub(super) fn tap(&self) {
        self.tapped.get_or_init(Mutex::default);
    }

    pub(super) fn keep_if_tapped(&self, copy: &dyn Fn() -> Sent) {
        if let Some(tapped) = self.tapped.get() {
            let sent = copy();
            lock(tapped).push(sent);
        }
    }

    pub(super) fn take_tapped(&self) -> Vec<Sent> {
        let tapped = self.tapped.get();
        tapped.map_or_else(Vec::new, |tapped| std::mem::take(&mut lock(tapped)))
    }

    pub(super) fn take(&self) -> u64 {
        self.digest.swap(0, Relaxed)
    }
}
