//! Frees the draft of a deposed leader, and saves that of a sole voter.
//!
//! A developer kills a program, edits a command, and starts it again. The new build cannot reproduce the log, and a sole
//! voter has no peer to copy from. So it keeps a small state as its spare snapshot, from a second after each burst.

use std::{convert::identity, sync::Arc, time::Duration};

use mosaik_base::rt;
use tracing::debug;

use crate::{
    leader::drafts::Drafts,
    proto::log_id::LogId,
    raft::{Applied, Node, Role},
    snapshot::store::SnapshotStore,
    storage::GroupLog,
};

/// How long the log must rest before the draft is saved, and the interval at which a busy member checks its role.
const REST: Duration = Duration::from_secs(1);

/// The parts of a replica that its draft depends on.
pub(super) struct DraftKeeper {
    pub(super) node: Node,
    pub(super) applied: Applied,
    pub(super) drafts: Arc<Drafts>,
    pub(super) store: SnapshotStore,
    pub(super) log: GroupLog,
}

impl DraftKeeper {
    /// Runs until the task is cancelled.
    pub(super) async fn run(self) {
        let mut progress = self.applied.watch();
        // A new leader's first entry also wakes its predecessor.
        while progress.changed().await.is_ok() {
            let last_command = progress.borrow_and_update().last_command;
            rt::sleep(REST).await;
            let Some(draft) = self.drafts.facts() else {
                continue;
            };
            let now = progress.borrow().clone();
            // With a later term, the log has either committed the draft's last entry or dropped it.
            if now
                .applied
                .is_some_and(|applied| applied.term > draft.last.term)
            {
                self.drafts.discard_at(draft.last).await;
            } else if draft.is_small
                && now.last_command == last_command
                && now.applied == Some(draft.last)
                && self.lacks_copy_of(last_command)
            {
                self.save(draft.last).await;
            }
        }
    }

    /// Whether only a replay of this member's log could restore the last command's outcome.
    fn lacks_copy_of(&self, last_command: Option<u64>) -> bool {
        let status = self.node.status().borrow().clone();
        let voters = status.membership.map(|membership| membership.voters.len());
        let newest = self.store.spare().or(self.store.current());
        status.role == Role::Leader
            && voters == Some(1)
            && !self.log.is_volatile()
            && last_command > newest.map(|snapshot| snapshot.header().last.index)
    }

    async fn save(&self, last: LogId) {
        let saved = self
            .drafts
            .save_at(last, (&self.store, &self.log), identity);
        // The log is whole without the spare, and the regular snapshots report such a failure.
        if let Err(error) = saved.await {
            debug!(%error, "the spare snapshot has failed");
        }
    }
}
