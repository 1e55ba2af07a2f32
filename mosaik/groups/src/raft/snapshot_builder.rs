//! Writes a snapshot of a replica, and reports a failure.
//!
//! No failure stops the replica, because the log keeps all entries until a snapshot covers them.

use std::{io, sync::Mutex};

use mosaik_base::rt::{self, lock};
use openraft::{
    RaftSnapshotBuilder, StoredMembership,
    type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};

use super::{
    applied::Applied,
    types::{self, Types},
};
use crate::{
    common::problem::SnapshotFailure,
    machine::{Unencodable, recorder::HeldCopy},
    snapshot::{
        format::{Header, SNAPSHOT_FORMAT, Snapshot, SnapshotLocation},
        state_image::StateImage,
        store::SnapshotStore,
    },
    storage::{GroupLog, LogId, is_full},
};

/// Builds a snapshot of the state as it was when the builder was created.
pub(crate) struct Builder {
    /// The mutex exists only because `StateImage` need not be `Sync`.
    pub(super) frozen: Mutex<Option<StateImage>>,
    pub(super) held: Option<HeldCopy>,
    pub(super) store: SnapshotStore,
    pub(super) log: GroupLog,
    pub(super) applied: Applied,
}

impl Builder {
    /// Returns the current snapshot, or `None` if the snapshot could not be written. The status then has the cause.
    ///
    /// # Errors
    /// Fails if no entry is applied, or if the log's storage has failed.
    pub(super) async fn build(&mut self) -> io::Result<Option<Snapshot>> {
        let frozen = lock(&self.frozen).take().ok_or_else(|| {
            let text = "there is nothing to make a snapshot of";
            io::Error::new(io::ErrorKind::NotFound, text)
        })?;
        // The check of the file decodes another copy, after the frozen copy is gone.
        let _held = self.held.take();
        let as_new = |snapshot: &Snapshot| snapshot.outranks(frozen.last.index);
        if let Some(current) = self.store.current().filter(as_new) {
            self.applied.set_snapshot_failure(None);
            return Ok(Some(current));
        }
        let began = rt::now();
        let written = self.store.write(frozen).await;
        self.applied.set_snapshot_cost(began.elapsed());
        match written {
            Ok(snapshot) => {
                let current = self.store.publish(&self.log, snapshot).await?;
                self.applied.set_snapshot_failure(None);
                Ok(Some(current))
            }
            Err(error) => {
                let failure = classify(&error);
                tracing::warn!("{failure}");
                self.applied.set_snapshot_failure(Some(failure));
                Ok(None)
            }
        }
    }

    /// An error would stop openraft, but openraft ignores a snapshot that covers no entry.
    fn nothing(&self) -> SnapshotOf<Types, Snapshot> {
        let header = Header {
            version: SNAPSHOT_FORMAT,
            group: self.store.group(),
            charter_id: self.store.charter_id(),
            last: LogId { term: 0, index: 0 },
            membership: Default::default(),
            membership_at: None,
            chunks: 0,
            bytes: 0,
            digest: [0; 32],
        };
        SnapshotOf::<Types, Snapshot> {
            meta: Default::default(),
            snapshot: Snapshot::new(header, SnapshotLocation::Memory(Vec::new())),
        }
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Snapshot>> {
        // A replica that is behind at its first entry has no state, and an operator may replace a wrong one in place.
        if lock(&self.frozen).is_none() || !self.applied.recorder().is_sound() {
            return Ok(self.nothing());
        }
        if let Some(snapshot) = self.build().await? {
            return raft_snapshot(snapshot);
        }
        // openraft ignores all requests meanwhile. The next attempt takes a new image, which may be readable.
        rt::sleep(self.applied.snapshot_delay()).await;
        self.applied.recorder().want_snapshot();
        Ok(self.nothing())
    }
}

fn classify(error: &io::Error) -> SnapshotFailure {
    let why = error.to_string();
    if error
        .get_ref()
        .is_some_and(|cause| cause.is::<Unencodable>())
    {
        SnapshotFailure::State(why)
    } else if is_full(error.kind()) {
        SnapshotFailure::NoRoom(why)
    } else {
        SnapshotFailure::Io(why)
    }
}

/// Converts a snapshot header to openraft's metadata.
pub(super) fn snapshot_meta(header: &Header) -> io::Result<SnapshotMetaOf<Types>> {
    Ok(SnapshotMetaOf::<Types> {
        last_log_id: Some(types::raft_log_id(header.last)),
        last_membership: stored_membership(&header.membership, header.membership_at)?,
    })
}

pub(super) fn raft_snapshot(snapshot: Snapshot) -> io::Result<SnapshotOf<Types, Snapshot>> {
    let meta = snapshot_meta(snapshot.header())?;
    Ok(SnapshotOf::<Types, Snapshot> { meta, snapshot })
}

pub(super) fn stored_membership(
    membership: &[u8],
    at: Option<LogId>,
) -> io::Result<StoredMembershipOf<Types>> {
    let Some(at) = at else {
        return Ok(StoredMembershipOf::<Types>::default());
    };
    let membership = types::decode_membership(membership)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let at = types::raft_log_id(at);
    Ok(StoredMembership::new(Some(at), membership))
}
