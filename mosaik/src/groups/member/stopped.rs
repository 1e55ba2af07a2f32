//! The files of a member that a fatal error has stopped, from which its state can still be exported.
//!
//! The state in memory may hold part of the entry that failed. So an export restores the snapshot into
//! a separate state, and applies the committed entries before the failed entry.

use std::{fmt, sync::Arc};

use tokio::sync::{Mutex, MutexGuard};

use crate::{
    groups::{
        client::group_inner::GroupInner,
        common::keys::GroupKeys,
        machine::{
            Applier, FatalError, Machine,
            replay::{self, READ_BYTES},
        },
        proto::{founding::charter::CharterId, log_id::LogId},
        snapshot::{image::Image, store::SnapshotStore},
        storage::GroupLog,
    },
    tickets::RequiredTickets,
};

/// A stopped member. The node keeps it until it joins the group again.
pub(crate) struct Stopped {
    pub(crate) shared: Arc<GroupInner>,
    pub(crate) keys: GroupKeys,
    pub(crate) tickets: RequiredTickets,
    pub(crate) charter_id: CharterId,
    pub(crate) log: GroupLog,
    /// The snapshots, or the reason why they cannot be read.
    pub(crate) store: Result<SnapshotStore, String>,
    /// Makes a machine with a state of its own.
    pub(crate) machine: Arc<dyn Fn() -> Machine + Send + Sync>,
    /// Held during an export, because all machines of a program share the selected schema.
    pub(crate) exporting: Mutex<()>,
}

impl Stopped {
    /// Admits one export at a time.
    pub(crate) fn try_begin_export(&self) -> Option<MutexGuard<'_, ()>> {
        self.exporting.try_lock().ok()
    }

    /// Returns the newest state that the files give, or `None` if no entry can be applied.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or if the log needs a snapshot that cannot be restored.
    pub(crate) async fn image(&self) -> Result<Option<Image>, String> {
        self.image_before(LogId::behind(self.log.committed())).await
    }

    /// Like `image`, with the entries before `end`, whether they are committed or not.
    pub(crate) async fn image_before(&self, mut end: u64) -> Result<Option<Image>, String> {
        let store = match &self.store {
            Ok(store) => store.clone(),
            Err(_) if self.log.ends().0.is_none() => {
                SnapshotStore::memory(self.log.group(), self.charter_id)
            }
            Err(why) => return Err(why.clone()),
        };
        loop {
            let started = self.restore(&store).await;
            let mut applier = started.map_err(|error| error.to_string())?;
            match self.apply(&mut applier, &store, end).await {
                Ok(()) => return Ok(applier.image()),
                Err((_, error)) if is_unreadable(&error) => return Err(error.to_string()),
                Err((index, error)) => {
                    tracing::warn!(%error, index, "the export ends before an entry that cannot be applied");
                    end = index;
                }
            }
        }
    }

    async fn restore(&self, store: &SnapshotStore) -> Result<Applier, FatalError> {
        let mut applier = Applier::new((self.machine)(), self.charter_id, None)?;
        applier.recall_panics(&self.log)?;
        if let Some(snapshot) = store.current() {
            replay::restore(&mut applier, &snapshot).await?;
        }
        Ok(applier)
    }

    /// Applies the entries before `end`. An error has the index of the entry that failed.
    async fn apply(
        &self,
        applier: &mut Applier,
        store: &SnapshotStore,
        end: u64,
    ) -> Result<(), (u64, FatalError)> {
        while applier.next() < end {
            let index = applier.next();
            let records = self.log.read(index..end, READ_BYTES).await;
            let records = records.map_err(|error| {
                let reason = error.to_string();
                (index, FatalError::Log { reason })
            })?;
            if records.first().is_none_or(|first| first.id.index != index) {
                return Err((index, FatalError::Missing { index }));
            }
            for record in &records {
                let applied = replay::apply(applier, record, store, &self.log).await;
                applied.map_err(|error| (record.id.index, error))?;
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(())
    }
}

/// Whether the files are at fault, and not an entry. An export would then lack applied entries.
fn is_unreadable(error: &FatalError) -> bool {
    matches!(
        error,
        FatalError::Log { .. } | FatalError::Missing { .. } | FatalError::Damaged { .. }
    )
}

impl fmt::Debug for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Stopped");
        debug.field("charter_id", &self.charter_id);
        debug.finish_non_exhaustive()
    }
}
