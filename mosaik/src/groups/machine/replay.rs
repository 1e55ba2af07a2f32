//! Applies entries and undoes commands that panic.
//!
//! To undo a command, the state is restored from the newest snapshot or in-memory checkpoint. The
//! log is then replayed up to the entry that panicked, and a new checkpoint is taken. The next
//! panic therefore costs only one copy and a replay of the entries since. The next snapshot
//! replaces the checkpoint.
//!
//! The process terminates, because each step either advances in the log or finds one more item that
//! panics.
//!
//! Local readers block until the undo ends, possibly on the only thread of the runtime. So the undo
//! never awaits, and runs on another thread.

use std::{io, ops::Range, sync::Arc, time::Duration};

use super::{
    FatalError,
    applier::{Applier, ApplyError},
    emitter::EventType,
    entry::ItemReply,
    outage::Outage,
    state::State,
};
use crate::{
    groups::{
        proto::journal::SavedEvents,
        snapshot::{format::Snapshot, store::SnapshotStore},
        storage::{GroupLog, Record},
    },
    rt::{self, Tasks},
    wire::Window,
};

/// Approximate size of one log read: 1 MiB.
pub(crate) const READ_BYTES: usize = 1024 * 1024;
/// Initial and maximum delay before an undo is retried.
const UNDO_BACKOFF: rt::Backoff =
    rt::Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A source of log entries for replay.
pub(crate) trait Records: Sync {
    /// Reads a prefix of `range`, and may block. Returns at least one entry if any exists.
    fn read(&self, range: Range<u64>) -> Result<Vec<Record>, FatalError>;

    /// Returns a handle for another thread. Without one, a panic is undone on the caller's thread.
    fn share(&self) -> Option<GroupLog> {
        None
    }
}

impl Records for GroupLog {
    fn read(&self, range: Range<u64>) -> Result<Vec<Record>, FatalError> {
        let read = self.blocking_read(&range, READ_BYTES);
        read.map_err(|error| FatalError::Log {
            reason: error.to_string(),
        })
    }

    fn share(&self) -> Option<GroupLog> {
        Some(self.clone())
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
    match applier.apply(record) {
        Ok(replies) => return Ok(replies),
        Err(ApplyError::Fatal(fatal)) => return Err(fatal),
        Err(ApplyError::Panicked { .. }) => {}
    }
    let Some(log) = log.share() else {
        return undo(applier, record, store, log);
    };
    // The box keeps the future of each ordinary entry small.
    Box::pin(undo_aside(applier, record, store, &log)).await
}

/// Restores and publishes the state of a snapshot.
///
/// # Errors
/// Fails if the snapshot cannot be restored. The replica must then stop.
pub(crate) async fn restore(applier: &mut Applier, snapshot: &Snapshot) -> Result<(), FatalError> {
    if applier.is_hidden() {
        // The snapshot of a repair may be older than the state that readers still see.
        let set_aside = applier.machine().set_aside();
        set_aside.map_err(|error| FatalError::restore(&error))?;
    }
    let attempt = || {
        let restore = applier.restoring();
        let snapshot = snapshot.clone();
        rt::blocking(move || decode(&snapshot, restore))
    };
    let (state, replace) = rt::retry(attempt)
        .await
        .map_err(|error| damaged(&error))??;
    check_header(&state, snapshot)?;
    // A thread outlives a replica that stops, and the next replica shares the state. So a stop must wait
    // for this step. It need not wait for the decoding, which changes nothing.
    let running = Tasks::current().map(|tasks| tasks.token());
    let replaced = rt::compute(move || {
        replace();
        drop(running);
    });
    replaced.await;
    let events = match applier.lacking_events(snapshot.header().last.index) {
        Some(event_type) => saved_events(snapshot, event_type).await,
        None => None,
    };
    applier.restored(state, events);
    applier.settle();
    Ok(())
}

/// The outer error is a failed read, which says nothing about the encoding.
fn decode<T: Send + 'static>(
    snapshot: &Snapshot,
    restore: impl FnOnce(&mut Window<'_>) -> T + Send + 'static,
) -> io::Result<T> {
    snapshot.decode(|mut window| {
        let restored = restore(&mut window);
        window.into_failure().map_or(Ok(restored), Err)
    })
}

fn damaged(error: &io::Error) -> FatalError {
    FatalError::Damaged {
        reason: error.to_string(),
    }
}

fn check_header(state: &State, snapshot: &Snapshot) -> Result<(), FatalError> {
    match state.matches_header(snapshot.header()) {
        true => Ok(()),
        false => Err(FatalError::restore(
            &"the snapshot does not match its header",
        )),
    }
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

/// Runs [`undo`] on another thread, until no transient error keeps it from the snapshot.
async fn undo_aside(
    applier: &mut Applier,
    record: &Record,
    store: &SnapshotStore,
    log: &GroupLog,
) -> Result<Vec<ItemReply>, FatalError> {
    let mut backoff = UNDO_BACKOFF;
    let has_sound_snapshot = || {
        store
            .current()
            .is_some_and(|snapshot| !snapshot.is_damaged())
    };
    loop {
        let record = record.clone();
        let store = store.clone();
        let log = log.clone();
        let work = move |applier: &mut Applier| undo(applier, &record, &store, &log);
        let stand_in = applier.stand_in();
        match rt::lend(applier, stand_in, work).await {
            // The pause needs the runtime. So the readers are released, and their handles are offline.
            Err(FatalError::Damaged { reason }) if has_sound_snapshot() => {
                tracing::warn!(reason, "cannot read the snapshot to undo a panic; retrying");
                applier.recorder().set_torn(true);
                rt::sleep(backoff.delay()).await;
                applier.machine().outage().begin_undo();
            }
            undone => return undone.inspect(|_| applier.recorder().set_torn(false)),
        }
    }
}

/// Applies an entry that has just panicked, without the commands that panic, and makes the state readable.
fn undo(
    applier: &mut Applier,
    record: &Record,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<Vec<ItemReply>, FatalError> {
    let _readers = WaitingReaders(applier.machine().outage().clone());
    loop {
        rewind(applier, record.id.index, store, log)?;
        debug_assert!(applier.is_hidden(), "readers must not see a rewound state");
        // Readers may have seen the first items of this entry, so they wait for the whole entry.
        match applier.apply(record) {
            Ok(replies) => {
                applier.reveal();
                return Ok(replies);
            }
            Err(ApplyError::Fatal(fatal)) => return Err(fatal),
            Err(ApplyError::Panicked { .. }) => {}
        }
    }
}

/// Releases the readers, however the undo ends.
struct WaitingReaders(Arc<Outage>);

impl Drop for WaitingReaders {
    fn drop(&mut self) {
        self.0.abandon_undo();
    }
}

/// Rewinds a broken applier to just before the entry at `end`. Handles further panics during the
/// replay.
fn rewind(
    applier: &mut Applier,
    end: u64,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<(), FatalError> {
    let mut goal = end;
    go_back(applier, end, store)?;
    loop {
        match replay(applier, goal, store, log)? {
            None => {
                applier.keep();
                if goal == end {
                    return Ok(());
                }
                goal = end;
            }
            // An earlier entry has panicked this time. Take a checkpoint just before it, so that a further
            // panic in that entry needs no long replay.
            Some(panicked) => {
                go_back(applier, end, store)?;
                goal = panicked;
            }
        }
    }
}

/// Restores the newest available state that precedes the entry at `end`.
fn go_back(applier: &mut Applier, end: u64, store: &SnapshotStore) -> Result<(), FatalError> {
    let snapshot = store.current();
    let snapshot = snapshot.filter(|snapshot| snapshot.header().last.index < end);
    let newer = |snapshot: &&Snapshot| applier.kept() < Some(snapshot.header().last);
    if let Some(snapshot) = snapshot.as_ref().filter(newer) {
        return take(applier, snapshot);
    }
    if applier.roll_back() {
        return Ok(());
    }
    match snapshot {
        Some(snapshot) => take(applier, &snapshot),
        None => applier.reset(),
    }
}

/// Goes back to a snapshot. The journal has passed that entry, and needs no saved events.
fn take(applier: &mut Applier, snapshot: &Snapshot) -> Result<(), FatalError> {
    if applier.recorder().copy_budget().is_costly() {
        let dropped = applier.machine().drop_torn_state();
        dropped.map_err(|error| FatalError::restore(&error))?;
    }
    let decoded = decode(snapshot, applier.restoring());
    let (state, replace) = decoded.map_err(|error| damaged(&error))??;
    check_header(&state, snapshot)?;
    replace();
    applier.restored(state, None);
    Ok(())
}

/// Applies the entries before `goal`. If an entry panics, returns its index.
fn replay(
    applier: &mut Applier,
    goal: u64,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<Option<u64>, FatalError> {
    while applier.next() < goal {
        let index = applier.next();
        let records = log.read(index..goal)?;
        if records.first().is_none_or(|first| first.id.index != index) {
            // The entry was purged in the meantime, because a newer snapshot covers it.
            let newer = store.current().filter(|snapshot| {
                let last = snapshot.header().last.index;
                (index..goal).contains(&last)
            });
            let newer = newer.ok_or(FatalError::Missing { index })?;
            take(applier, &newer)?;
            continue;
        }
        for record in &records {
            match applier.apply(record) {
                Ok(_) => {}
                Err(ApplyError::Fatal(fatal)) => return Err(fatal),
                Err(ApplyError::Panicked { index }) => return Ok(Some(index)),
            }
        }
    }
    Ok(None)
}
