//! Keeps a node's disk storage open: reopens it after a failure, and replaces it after damage.
//!
//! Damaged logs stay in place until a group of the node has a leader elsewhere. Until then they may be
//! the last copy, and an operator can still put a missing file back.

use std::{future::pending, path::PathBuf, time::Duration};

use mosaik_base::{
    metrics::{GROUP_LOGS_DAMAGED, GROUP_LOGS_REPLACED},
    rt::{self, Tasks, watch},
};
use tokio::sync::MutexGuard;
use tracing::{info, warn};

use crate::storage::{Failure, OpenError, Storage, aside};

/// Delay before failed storage is reopened, with ±50% jitter.
pub(crate) const REOPEN: Duration = Duration::from_secs(1);
/// How often the node checks whether an operator has removed the marker.
const MARKER_CHECK: Duration = Duration::from_secs(1);

/// The state of the disk storage, which is reopened after any failure.
#[derive(Clone, Debug)]
pub(crate) enum Disk {
    /// The storage is being opened, or no group has needed it yet.
    Opening,
    Open(Storage),
    /// Opening has failed.
    OpenFailed {
        why: String,
        is_full: bool,
    },
}

/// Opens the storage, and publishes its state to the groups.
pub(crate) struct DiskSupervisor {
    pub(crate) dir: PathBuf,
    /// Whether damaged logs are replaced.
    pub(crate) heals: bool,
    pub(crate) disk: watch::Sender<Disk>,
    /// The marker that forbids founding, while it exists.
    pub(crate) marker: watch::Sender<Option<PathBuf>>,
    /// The number of failures of the disk other than a lack of space, and the latest failure.
    pub(crate) failures: watch::Sender<(u32, String)>,
    pub(crate) tasks: Tasks,
    /// The damage that was found first since the storage was last open.
    pub(crate) damage: Option<OpenError>,
    /// The last error since the storage was last open. A repeated error is not logged.
    pub(crate) refused: Option<OpenError>,
}

impl DiskSupervisor {
    /// Opens the storage and waits until it fails. Returns the error if the logs should be replaced.
    ///
    /// `opening` is released once the result of opening is published.
    pub(crate) async fn serve(&mut self, opening: MutexGuard<'_, ()>) -> Option<OpenError> {
        let storage = match self.open().await {
            Ok(storage) => storage,
            Err(error) => return self.refuse(error),
        };
        (self.damage, self.refused) = (None, None);
        let mut failure = storage.failure();
        self.disk.send_replace(Disk::Open(storage.clone()));
        drop(opening);
        let failed = async {
            let failure = failure.wait_for(Option::is_some).await.ok()?;
            let failure = failure.as_ref()?;
            if !failure.is_disk_full() && !matches!(failure, Failure::Closed) {
                self.failures.send_modify(|failures| {
                    *failures = (failures.0.saturating_add(1), failure.to_string())
                });
            }
            Some(failure.to_string())
        };
        let failed = tokio::select! {
            biased;
            failed = failed => failed,
            () = self.watch_marker() => None,
        };
        warn!(?failed, "the storage of groups failed; reopening it");
        self.disk.send_replace(Disk::Opening);
        storage.close().await;
        None
    }

    /// Moves the damaged logs aside. Returns whether that succeeded.
    pub(crate) async fn replace(&self, damage: OpenError) -> bool {
        let dir = self.dir.clone();
        let why = self.damage.clone().unwrap_or(damage);
        let damage = why.to_string();
        match rt::blocking(move || aside::move_aside(&dir, &why)).await {
            Ok(folder) => {
                warn!(damage, kept_in = %folder.display(), "moved damaged logs aside; rejoining as a new member");
                metrics::counter!(GROUP_LOGS_REPLACED).increment(1);
                true
            }
            Err(error) => {
                let why = format!("{damage}; the files cannot be moved aside: {error}");
                warn!(why, "the storage of groups cannot be replaced");
                let is_full = false;
                self.disk.send_replace(Disk::OpenFailed { why, is_full });
                false
            }
        }
    }

    async fn open(&self) -> Result<Storage, OpenError> {
        let dir = self.dir.clone();
        let is_forbidden = rt::blocking(move || aside::prepare(&dir)).await?;
        self.marker
            .send_replace(is_forbidden.then(|| self.dir.join(aside::MARKER)));
        Storage::open(&self.dir, &self.tasks).await
    }

    /// Publishes why the storage does not open. Returns the error if the logs should be replaced.
    fn refuse(&mut self, error: OpenError) -> Option<OpenError> {
        if self.refused.replace(error.clone()).as_ref() != Some(&error) {
            warn!(%error, "the storage of groups cannot be opened");
        }
        if error.is_damage() && self.damage.is_none() {
            metrics::counter!(GROUP_LOGS_DAMAGED).increment(1);
            self.damage = Some(error.clone());
        }
        let heals = self.heals && error.is_damage();
        let why = match heals {
            true => format!("{error}; this node rejoins once the other voters have a leader"),
            false => error.to_string(),
        };
        let is_full = error.is_disk_full();
        self.disk.send_replace(Disk::OpenFailed { why, is_full });
        heals.then_some(error)
    }

    /// Lifts the ban on founding when the marker is gone. Never returns.
    async fn watch_marker(&self) {
        while self.marker.borrow().is_some() {
            rt::sleep(MARKER_CHECK).await;
            let dir = self.dir.clone();
            match rt::blocking(move || aside::forbids_founding(&dir)).await {
                Ok(true) => {}
                Ok(false) => {
                    info!("the marker was removed, so this node may found groups again");
                    self.marker.send_replace(None);
                }
                Err(error) => warn!(%error, "cannot check the marker that forbids founding"),
            }
        }
        pending().await
    }
}
