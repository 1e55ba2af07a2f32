//! The results that a dispatcher collects between two commits.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::compact::Order as _;

use crate::topics::state::{
    queue_notes::{self, Notes},
    share::{Share, StoredJob},
    upkeep::Results,
};

/// The changes that one commit stores.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) done: Vec<u64>,
    /// Offsets with their failures. A later entry replaces an earlier entry.
    pub(crate) failed: Vec<(u64, u32)>,
    pub(crate) delays: Vec<(u64, Duration)>,
    /// The jobs whose stored delays an operator has ended.
    pub(super) undelayed: BTreeSet<u64>,
    pub(crate) dead: Vec<Burial>,
    /// An operator has ended all jobs through this offset.
    pub(super) purged: Option<u64>,
    /// Set if an operator has paused or resumed the queue. This takes a command of its own.
    pub(crate) is_paused: Option<bool>,
    /// The jobs that wait again afterwards.
    pub(crate) returned: Vec<u64>,
    pub(crate) joined: Vec<u64>,
    pub(crate) left: Vec<u64>,
    pub(crate) takeovers: Option<u32>,
    /// The last report of each worker.
    pub(super) stamps: Vec<(u64, Duration)>,
}

#[derive(Debug)]
pub(crate) struct Burial {
    pub(crate) offset: u64,
    pub(crate) failures: u32,
    pub(crate) reason: String,
    /// Whether the job has not run, and so can wait while the dead letters are at their limit.
    pub(crate) can_wait: bool,
    /// The message, if it has been read already.
    pub(crate) job: Option<StoredJob>,
}

impl Batch {
    /// Leaves the dead letters to the caller, because they need payloads. `now` is in milliseconds since 1970.
    pub(crate) fn results(&self, share: &Share, notes: &mut Notes, now: u64) -> Results {
        let mut failed = self.failed.clone();
        for worker in &self.joined {
            notes.register(*worker, &mut failed);
        }
        for worker in &self.left {
            notes.remove(*worker, &mut failed);
        }
        if !self.undelayed.is_empty() {
            queue_notes::void_dues(share, &self.undelayed, &mut failed);
        }
        for (offset, delay) in &self.delays {
            notes.postpone(*offset, *delay, now, &mut failed);
        }
        let mut done = runs(self.done.clone());
        done.extend(self.purged.map(|last| (1, last)));
        Results {
            failed,
            done,
            dead: Vec::new(),
            takeovers: self.takeovers,
        }
    }
}

/// The first and the last of each run of consecutive offsets.
fn runs(mut offsets: Vec<u64>) -> Vec<(u64, u64)> {
    offsets.order();
    let runs = offsets.chunk_by(|offset, next| next - offset == 1);
    runs.map(|run| (run[0], run[run.len() - 1])).collect()
}
