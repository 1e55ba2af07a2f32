//! Removes old entries from a log on disk, although the log is short. Those entries may hold data that was deleted since.

use std::{fmt, sync::Arc, time::Duration};

use mosaik_base::{id::PeerId, rt};

use crate::{
    machine::{Machine, recorder::Recorder},
    raft::Node,
    snapshot::store::SnapshotStore,
    storage::GroupLog,
};

/// The time for which the entries before a snapshot still serve members that return.
const LINGER: Duration = Duration::from_secs(30 * 60);
/// A replica without Raft applies nothing during a snapshot. Above this size of its snapshot and log, that takes noticeably long: 16 MiB.
const LARGE: u64 = 16 << 20;
/// The time between the snapshots that such a replica takes because of old entries.
const LARGE_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The interval at which an operator's request checks the log.
const POLL: Duration = Duration::from_millis(50);

/// Why the old entries of a log stay.
#[derive(Debug, thiserror::Error)]
pub enum Kept {
    #[error("its state is in doubt, and its log may be the only copy of acknowledged commands")]
    InDoubt,
    #[error("the voter {} is away, and needs the log when it returns; bring that voter back, or remove it", .0.short())]
    Away(PeerId),
    #[error(
        "its state has values that no snapshot can hold before the switch; finish the deployment"
    )]
    EarlyValues,
    #[error(
        "it cannot drop the results that the group caches for idle clients, since it no longer leads or is busy; try again"
    )]
    Results,
    #[error("{0}")]
    Failed(String),
}

/// The parts of a replica that a removal needs.
pub(super) struct Expiry {
    pub(super) recorder: Arc<Recorder>,
    pub(super) checker: Arc<Machine>,
    pub(super) store: SnapshotStore,
    pub(super) log: GroupLog,
    pub(super) node: Option<Node>,
}

impl Expiry {
    /// Runs until the replica stops.
    pub(super) async fn run(self) {
        let mut last_snapshot = rt::now();
        loop {
            let covered = self.store.last().map(|last| last.index);
            let position = self.recorder.position();
            let were_all_present = self.check_voters().is_ok();
            rt::sleep(LINGER).await;
            if were_all_present && self.check_voters().is_ok() {
                self.store.expire_through(covered);
            }
            // With Raft, `extra_snapshots` replaces old commands.
            let lacks_snapshot =
                self.node.is_none() && position.has_history && position.index > covered;
            let bytes = self.store.bytes_on_disk() + self.log.sizes(|log| log.bytes(0..u64::MAX));
            let is_due = bytes < LARGE || last_snapshot.elapsed() >= LARGE_EVERY;
            if lacks_snapshot && is_due && self.check().await.is_ok() {
                self.store.expire_through(position.index);
                last_snapshot = rt::now();
            }
            if let Err(error) = self.store.remove_older().await {
                tracing::warn!(%error, "old snapshots cannot be removed now");
            }
        }
    }

    /// Takes the applied entries through `index` off the disk now.
    pub(super) async fn erase_through(&self, index: u64) -> Result<(), Kept> {
        // A snapshot would bind a group without commands to its types.
        if !self.log.is_volatile() && self.recorder.position().has_history {
            self.check_voters()?;
            self.check().await?;
            let erase_events =
                async || self.store.erase_events_through(index).await.map_err(failed);
            erase_events().await?;
            self.store.expire_through(Some(index));
            let is_purged = || {
                self.log
                    .ends()
                    .0
                    .is_some_and(|purged| purged.index >= index)
            };
            while !is_purged() || !self.store.remove_older().await.map_err(failed)? {
                rt::sleep(POLL).await;
            }
            // A snapshot that had begun earlier may have saved the events again.
            erase_events().await?;
        }
        // Writes become durable in order, so this write waits for the purge.
        self.log.write(Vec::new()).await.map_err(failed)?;
        self.log.shrink_files().await.map_err(failed)
    }

    /// An absent voter may have commands that the others have lost in a power cut. Only their logs show that to the voter.
    pub(super) fn check_voters(&self) -> Result<(), Kept> {
        match self.node.as_ref().and_then(Node::absent_voter) {
            Some(voter) => Err(Kept::Away(voter.peer)),
            None => Ok(()),
        }
    }

    async fn check(&self) -> Result<(), Kept> {
        if !self.recorder.is_sound() {
            return Err(Kept::InDoubt);
        }
        let checker = self.checker.clone();
        match rt::blocking(move || checker.has_early_values()).await {
            true => Err(Kept::EarlyValues),
            false => Ok(()),
        }
    }
}

fn failed(error: impl fmt::Display) -> Kept {
    Kept::Failed(error.to_string())
}
