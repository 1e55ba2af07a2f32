//! Applies entries and undoes commands that panic.
//!
//! To undo a command, the state is restored from the newest snapshot or in-memory checkpoint. The
//! log is then replayed up to the entry that panicked, and a new checkpoint is taken. The next
//! panic therefore costs only one copy and a replay of the entries since. The next snapshot
//! replaces the checkpoint.
//!
//! The process terminates, because each step either advances in the log or finds one more item that
//! panics.

use std::{future::Future, ops::Range, sync::Arc};

use tokio::task::coop::consume_budget;

use super::{
    FatalError,
    applier::{Applier, ApplyError},
    emitter::EventType,
    entry::ItemReply,
};
use crate::{
    groups::{
        proto::journal::SavedEvents,
        snapshot::{format::Snapshot, store::SnapshotStore},
        storage::{GroupLog, Record},
    },
    rt,
};

/// Approximate size of one log read: 1 MiB.
const READ_BYTES: usize = 1024 * 1024;

/// A source of log entries for replay.
pub(crate) trait Records: Sync {
    /// Reads a prefix of `range`. Returns at least one entry if any exists.
    fn read(
        &self,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Vec<Record>, FatalError>> + Send;
}

impl Records for GroupLog {
    async fn read(&self, range: Range<u64>) -> Result<Vec<Record>, FatalError> {
        let read = self.read(range, READ_BYTES).await;
        read.map_err(|error| FatalError::Log {
            reason: error.to_string(),
        })
    }
}

/// Applies the next entry, undoes commands that panic, and returns the replies. The new state is
/// not [published](Applier::settle) yet.
///
/// # Errors
/// Fails if the entry cannot be applied. The replica must then stop.
pub(crate) async fn apply(
    applier: &mut Applier,
    record: &Record,
    store: &SnapshotStore,
    log: &impl Records,
) -> Result<Vec<ItemReply>, FatalError> {
    loop {
        match applier.apply(record) {
            Ok(replies) => return Ok(replies),
            Err(ApplyError::Fatal(fatal)) => return Err(fatal),
            Err(ApplyError::Panicked { index }) => rewind(applier, index, store, log).await?,
        }
    }
}

/// Restores and publishes the state of a snapshot.
///
/// # Errors
/// Fails if the snapshot cannot be restored. The replica must then stop.
pub(crate) async fn restore(applier: &mut Applier, snapshot: &Snapshot) -> Result<(), FatalError> {
    take(applier, snapshot).await?;
    applier.settle();
    Ok(())
}

async fn take(applier: &mut Applier, snapshot: &Snapshot) -> Result<(), FatalError> {
    let content = snapshot.content().await;
    let content = content.map_err(|error| FatalError::Damaged {
        reason: error.to_string(),
    })?;
    let restore = applier.restoring();
    let state = rt::blocking(move || restore(&content)).await?;
    if !state.matches_header(snapshot.header()) {
        return Err(FatalError::restore(
            &"the snapshot does not match its header",
        ));
    }
    let events = match applier.lacking_events(snapshot.header().last.index) {
        Some(event_type) => saved_events(snapshot, event_type).await,
        None => None,
    };
    applier.restored(state, events);
    Ok(())
}

/// The state is whole without its events, so an unreadable file does not stop the replica.
async fn saved_events(snapshot: &Snapshot, event_type: Arc<EventType>) -> Option<SavedEvents> {
    let mut saved = snapshot.events().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the events of a snapshot, so event followers may reset");
        None
    })?;
    rt::blocking(move || {
        event_type.drop_unreadable(&mut saved);
        Some(saved)
    })
    .await
}

/// Rewinds a broken applier to just before the entry at `end`. Handles further panics during the
/// replay.
async fn rewind(
    applier: &mut Applier,
    end: u64,
    store: &SnapshotStore,
    log: &impl Records,
) -> Result<(), FatalError> {
    let mut goal = end;
    go_back(applier, end, store).await?;
    loop {
        match replay(applier, goal, store, log).await? {
            None => {
                applier.keep();
                if goal == end {
                    return Ok(());
                }
                goal = end;
            }
            Some(panicked) => {
                go_back(applier, end, store).await?;
                goal = panicked;
            }
        }
    }
}

/// Restores the newest available state that precedes the entry at `end`.
async fn go_back(applier: &mut Applier, end: u64, store: &SnapshotStore) -> Result<(), FatalError> {
    let snapshot = store.current();
    let snapshot = snapshot.filter(|snapshot| snapshot.header().last.index < end);
    let newer = |snapshot: &&Snapshot| applier.kept() < Some(snapshot.header().last);
    if let Some(snapshot) = snapshot.as_ref().filter(newer) {
        return take(applier, snapshot).await;
    }
    if applier.roll_back() {
        return Ok(());
    }
    match snapshot {
        Some(snapshot) => take(applier, &snapshot).await,
        None => applier.reset(),
    }
}

/// Applies the entries before `goal`. If an entry panics, returns its index.
async fn replay(
    applier: &mut Applier,
    goal: u64,
    store: &SnapshotStore,
    log: &impl Records,
) -> Result<Option<u64>, FatalError> {
    while applier.next() < goal {
        let index = applier.next();
        let records = log.read(index..goal).await?;
        if records.first().is_none_or(|first| first.id.index != index) {
            // The entry was purged in the meantime, because a newer snapshot covers it.
            let newer = store.current().filter(|snapshot| {
                let last = snapshot.header().last.index;
                (index..goal).contains(&last)
            });
            let newer = newer.ok_or(FatalError::Missing { index })?;
            take(applier, &newer).await?;
            continue;
        }
        for record in &records {
            match applier.apply(record) {
                Ok(_) => consume_budget().await,
                Err(ApplyError::Fatal(fatal)) => return Err(fatal),
                Err(ApplyError::Panicked { index }) => return Ok(Some(index)),
            }
        }
    }
    Ok(None)
}
