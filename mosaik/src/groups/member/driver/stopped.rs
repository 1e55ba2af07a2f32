//! Leaves the files of a member available for exports after a fatal error.

use super::run::Driver;
use crate::groups::{
    member::stopped::Stopped, proto::founding::charter::CharterId, snapshot::store::SnapshotStore,
    storage::log_metadata,
};

impl Driver {
    /// Registers this member as stopped. The replica must have stopped.
    pub(super) async fn offer_export(&mut self) {
        let Some(charter_id) = log_metadata::charter_id(&self.log.state().metadata) else {
            return;
        };
        let group = self.local_member.group();
        // Opening removes stale files, so it must not happen once the group may run again.
        let store = match &self.parts.dir {
            Some(dir) => SnapshotStore::open(dir, charter_id, &self.log).await,
            None => Ok(self.snapshots.in_memory(group, charter_id)),
        };
        let stopped = self.stopped(charter_id, store.map_err(|error| error.to_string()));
        self.parts.peer_table.set_stopped(group, Some(stopped));
    }

    /// The files of this member, whose replica must have stopped.
    pub(super) fn stopped(
        &self,
        charter_id: CharterId,
        store: Result<SnapshotStore, String>,
    ) -> Stopped {
        Stopped {
            shared: self.parts.shared.clone(),
            key: *self.local_member.key(),
            tickets: self.local_member.tickets().clone(),
            charter_id,
            log: self.log.clone(),
            store,
            machine: self.parts.separate_machine.clone(),
            exporting: tokio::sync::Mutex::default(),
        }
    }
}
