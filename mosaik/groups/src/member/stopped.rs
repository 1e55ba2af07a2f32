//! The files of a member that a fatal error has stopped, from which its state can still be exported.
//!
//! The state in memory may hold part of the entry that failed. So an export restores the snapshot into
//! a separate state, and applies the committed entries before the failed entry.

use std::{fmt, sync::Arc};

use mosaik_base::error_text::{ErrorText, error_text};
use mosaik_net::tickets::RequiredTickets;
use tokio::sync::{Mutex, MutexGuard};

use crate::{
    client::local_group::LocalGroup,
    common::keys::GroupKeys,
    machine::{FatalError, Machine, image::Image, replay},
    proto::{founding::charter::CharterId, log_id::LogId},
    snapshot::store::SnapshotStore,
    storage::GroupLog,
};

/// A stopped member. The node keeps it until it joins the group again.
pub struct Stopped {
    pub shared: Arc<LocalGroup>,
    pub keys: GroupKeys,
    pub tickets: RequiredTickets,
    pub charter_id: CharterId,
    pub log: GroupLog,
    /// The snapshots, or the reason why they cannot be read.
    pub store: Result<SnapshotStore, ErrorText>,
    /// Makes a machine with a state of its own.
    pub machine: Arc<dyn Fn() -> Machine + Send + Sync>,
    /// Held during an export, because all machines of a program share the selected schema.
    pub exporting: Mutex<()>,
}

impl Stopped {
    /// Admits one export at a time.
    pub fn try_begin_export(&self) -> Option<MutexGuard<'_, ()>> {
        self.exporting.try_lock().ok()
    }

    /// Returns the newest state that the files give, or `None` if no entry can be applied.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or if the log needs a snapshot that cannot be restored.
    pub async fn image(&self) -> Result<Option<Image>, ErrorText> {
        self.image_before(LogId::next_index(self.log.committed()))
            .await
    }

    /// Like `image`, with the entries before `end`, whether they are committed or not.
    pub(crate) async fn image_before(&self, mut end: u64) -> Result<Option<Image>, ErrorText> {
        let store = match &self.store {
            Ok(store) => store.clone(),
            Err(_) if self.log.ends().0.is_none() => {
                SnapshotStore::memory(self.log.group(), self.charter_id)
            }
            Err(why) => return Err(why.clone()),
        };
        loop {
            match replay::rebuild((self.machine)(), &store, &self.log, end).await {
                Ok(applier) if let Some(index) = applier.first_difference() => {
                    return Err(error_text!(
                        "this build cannot reproduce entry {index}; start the build that has written it"
                    ));
                }
                Ok(applier) => return Ok(applier.image()),
                Err((index, error)) if index == 0 || is_unreadable(&error) => {
                    return Err(ErrorText::of(error));
                }
                Err((index, error)) => {
                    tracing::warn!(%error, index, "the export ends before an entry that cannot be applied");
                    end = index;
                }
            }
        }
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
