//! Removes old entries from a log on disk, although the log is short. Those entries may hold data that was deleted since.

use std::{sync::Arc, time::Duration};

use crate::{
    groups::{
        machine::{Machine, recorder::Recorder},
        snapshot::store::SnapshotStore,
        storage::GroupLog,
    },
    rt,
};

/// The time for which the entries before a snapshot still serve members that return.
const LINGER: Duration = Duration::from_secs(30 * 60);
/// The interval at which an operator's request checks the log.
const POLL: Duration = Duration::from_millis(50);

/// Why the old entries of a log stay.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Kept {
    #[error("its state is in doubt, and its log may be the only copy of acknowledged commands")]
    InDoubt,
    #[error(
        "its state has values that no snapshot can hold before the switch; finish the deployment"
    )]
    EarlyValues,
    #[error("{0}")]
    Failed(String),
}

/// The parts of a replica that a removal needs.
#[derive(Clone)]
pub(super) struct Expiry {
    pub(super) recorder: Arc<Recorder>,
    pub(super) checker: Arc<dyn Machine>,
    pub(super) store: SnapshotStore,
    pub(super) log: GroupLog,
}

impl Expiry {
    /// Runs until the replica stops. Without Raft, no [other task](super::extra_snapshots) asks for snapshots of old commands.
    pub(super) async fn run(self, has_raft: bool) {
        loop {
            let covered = self
                .store
                .current()
                .map(|snapshot| snapshot.header().last.index);
            let applied = self.recorder.position().index;
            rt::sleep(LINGER).await;
            if !has_raft && applied > covered && self.check().await.is_ok() {
                self.store.expire_through(applied);
            } else if self.store.transfers().first_needed().is_none() {
                self.store.expire_through(covered);
            }
            // A transfer may have held a replaced snapshot.
            self.store.shared.sweep().await;
        }
    }

    /// Takes the applied entries through `index` off the disk now.
    pub(super) async fn erase_through(&self, index: u64) -> Result<(), Kept> {
        self.check().await?;
        self.store.expire_through(Some(index));
        let is_purged = || {
            self.log
                .ends()
                .0
                .is_some_and(|purged| purged.index >= index)
        };
        // A transfer holds the file of its snapshot, which may be older.
        let is_sent = || {
            self.store
                .transfers()
                .first_needed()
                .is_some_and(|first| first <= index)
        };
        while !is_purged() || is_sent() {
            rt::sleep(POLL).await;
        }
        self.store.shared.sweep().await;
        // Writes become durable in order, so this write waits for the purge.
        let synced = self.log.write(Vec::new()).await;
        synced.map_err(|error| Kept::Failed(error.to_string()))?;
        let shrunk = self.log.shrink_files().await;
        shrunk.map_err(|error| Kept::Failed(error.to_string()))
    }

    async fn check(&self) -> Result<(), Kept> {
        if !self.recorder.gates().allows_extra_snapshot() {
            return Err(Kept::InDoubt);
        }
        let checker = self.checker.clone();
        match rt::blocking(move || checker.has_early_values()).await {
            true => Err(Kept::EarlyValues),
            false => Ok(()),
        }
    }
}
