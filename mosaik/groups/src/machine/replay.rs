//! Applies entries, and undoes one that differs from its seal or in which a command panics.
//!
//! To undo an entry, the state is restored from the newest snapshot or in-memory checkpoint. The
//! log is then replayed up to that entry, and a new checkpoint is taken. The next undo therefore
//! costs only one copy and a replay of the entries since. The next snapshot replaces the checkpoint.
//!
//! A replica is then behind. An applier whose own run counts applies the entry again without the
//! failed command. That terminates, because each step either advances in the log or finds one more
//! command that fails.
//!
//! Local readers block until the undo ends, possibly on the only thread of the runtime. So the undo
//! never awaits, and runs on another thread.

use std::{io, ops::Range, sync::Arc, time::Duration};

use mosaik_base::{
    rt::{self, Tasks},
    wire::Window,
};

use super::{
    Entry, FatalError, Machine,
    applier::{Applier, ApplyError},
    emitter::EventType,
    entry::ItemReply,
    outage::Outage,
    state::State,
    unsealed,
};
use crate::{
    proto::{
        journal::SavedEvents,
        seal::{Behind, Mark},
    },
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{GroupLog, Kind, READ_BYTES, Record},
};

/// The number of entries that the search for the newest mark reads at once.
const SEARCH_STEP: u64 = 32;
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
        read.map_err(|error| unreadable(&error))
    }

    fn share(&self) -> Option<GroupLog> {
        Some(self.clone())
    }
}

/// The replies to the items of an entry, or the reason why the replica has stayed before that entry.
pub(crate) type Applied = Result<Vec<ItemReply>, Behind>;

/// Applies the next entry, or else leaves a state from before that entry. The new state is not
/// [published](Applier::settle) yet.
///
/// # Errors
/// Fails if no copy of the state would help. The replica must then stop.
pub(crate) async fn apply(
    applier: &mut Applier,
    record: &Record,
    store: &SnapshotStore,
    log: &impl Records,
) -> Result<Applied, FatalError> {
    let behind = match applier.apply(record) {
        Ok(replies) => return Ok(Ok(replies)),
        Err(ApplyError::Fatal(fatal)) => return Err(fatal),
        Err(ApplyError::Behind(behind)) if !applier.is_broken() => return Ok(Err(behind)),
        Err(ApplyError::Behind(behind)) => Some(behind),
        Err(ApplyError::Failed(_)) => None,
    };
    let Some(log) = log.share() else {
        return undo(applier, record, behind, store, log);
    };
    // The box keeps the future of each ordinary entry small.
    Box::pin(undo_aside(applier, record, behind, store, &log)).await
}

/// Computes the state before the entry at `end` from a member's files, with the outcomes of this build. `machine` must
/// share its state with no replica. See [`Applier::first_difference`] for whether those are the sealed outcomes.
///
/// # Errors
/// Returns the index of the entry that cannot be applied or read, or 0 if the snapshot cannot be restored.
pub(crate) async fn rebuild(
    machine: Machine,
    store: &SnapshotStore,
    log: &GroupLog,
    end: u64,
) -> Result<Applier, (u64, FatalError)> {
    let charter_id = store.charter_id();
    let started = async {
        let mut applier = Applier::new(machine, charter_id, None)?;
        unsealed::recall(&mut applier, log, charter_id)?;
        restore_newest(&mut applier, store, log, end).await?;
        expect_newest_mark(&mut applier, log, end).await?;
        Ok(applier)
    };
    let mut applier = started.await.map_err(|error| (0, error))?;
    while applier.next() < end {
        let index = applier.next();
        let records = log.read(index..end, READ_BYTES).await;
        let records = records.map_err(|error| (index, unreadable(&error)))?;
        if records.first().is_none_or(|first| first.id.index != index) {
            return Err((index, FatalError::Missing { index }));
        }
        for record in &records {
            // An applier whose own run counts is never behind.
            let applied = apply(&mut applier, record, store, log).await;
            drop(applied.map_err(|error| (record.id.index, error))?);
            tokio::task::coop::consume_budget().await;
        }
    }
    Ok(applier)
}

/// Restores the spare snapshot if it belongs to the log before `end`, and otherwise the current snapshot. The spare may
/// hold outcomes that this build cannot reproduce.
pub(crate) async fn restore_newest(
    applier: &mut Applier,
    store: &SnapshotStore,
    log: &GroupLog,
    end: u64,
) -> Result<(), FatalError> {
    if let Some(spare) = store
        .spare()
        .filter(|spare| spare.header().last.index < end)
        && (log.holds(spare.header().last).await).map_err(|error| unreadable(&error))?
    {
        restore(applier, &spare).await?;
        // An undo would otherwise go back to the current snapshot.
        applier.keep();
    } else if let Some(snapshot) = store.current() {
        restore(applier, &snapshot).await?;
    }
    Ok(())
}

/// Makes the applier check the newest mark before `end`. A digest at each mark would make a replay slow.
pub(crate) async fn expect_newest_mark(
    applier: &mut Applier,
    log: &GroupLog,
    mut end: u64,
) -> Result<(), FatalError> {
    let first = applier.next();
    while end > first && applier.machine().is_drafted() {
        let start = end.saturating_sub(SEARCH_STEP).max(first);
        let records = log.read_all(start..end).await;
        for record in records.map_err(|error| unreadable(&error))?.iter().rev() {
            if !matches!(record.kind, Kind::Commands { .. }) {
                continue;
            }
            // No mark precedes an entry without a seal, and the replay reports a malformed one.
            let Ok((_, Some(seal))) = Entry::decode_sealed(&record.payload) else {
                return Ok(());
            };
            if seal.outcome.is_some_and(|outcome| outcome.state.is_some()) {
                return Ok(());
            }
            if let Some(Mark::Value { index, state }) = seal.mark {
                applier.expect_state(index, state);
                return Ok(());
            }
        }
        end = start;
    }
    Ok(())
}

fn unreadable(error: &dyn std::fmt::Display) -> FatalError {
    FatalError::Log {
        reason: error.to_string(),
    }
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
    behind: Option<Behind>,
    store: &SnapshotStore,
    log: &GroupLog,
) -> Result<Applied, FatalError> {
    let recorder = applier.recorder().clone();
    let set_torn = |is_torn| recorder.change_standing(|standing| standing.is_torn = is_torn);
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
        let behind = behind.clone();
        let work = move |applier: &mut Applier| undo(applier, &record, behind, &store, &log);
        let stand_in = applier.stand_in();
        match rt::lend(applier, stand_in, work).await {
            // The pause needs the runtime. So the readers are released, and their handles are offline.
            Err(FatalError::Damaged { reason }) if has_sound_snapshot() => {
                tracing::warn!(
                    reason,
                    "cannot read the snapshot to undo an entry; retrying"
                );
                set_torn(true);
                rt::sleep(backoff.delay()).await;
                applier.machine().outage().begin_undo();
            }
            undone => return undone.inspect(|_| set_torn(false)),
        }
    }
}

/// Rewinds a broken applier, and makes the state readable. Unless the applier is `behind`, it applies the entry again.
fn undo(
    applier: &mut Applier,
    record: &Record,
    mut behind: Option<Behind>,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<Applied, FatalError> {
    let _readers = WaitingReaders(applier.machine().outage().clone());
    let index = record.id.index;
    let applied = loop {
        if let Some(earlier) = rewind(applier, index, store, log)? {
            applier.fall_short(index);
            break Err(behind.unwrap_or(Behind { index, ..earlier }));
        }
        debug_assert!(applier.is_hidden(), "readers must not see a rewound state");
        if let Some(behind) = behind {
            break Err(behind);
        }
        // Readers may have seen the first items of this entry, so they wait for the whole entry.
        match applier.apply(record) {
            Ok(replies) => break Ok(replies),
            Err(ApplyError::Fatal(fatal)) => return Err(fatal),
            Err(ApplyError::Behind(found)) => behind = Some(found),
            Err(ApplyError::Failed(_)) => {}
        }
    };
    applier.reveal();
    Ok(applied)
}

/// Releases the readers, however the undo ends.
struct WaitingReaders(Arc<Outage>);

impl Drop for WaitingReaders {
    fn drop(&mut self) {
        self.0.abandon_undo();
    }
}

/// Rewinds a broken applier to just before the entry at `end`.
///
/// A random command may have matched its seal only by luck, and fail it in the replay. The applier then stays before
/// that entry, and the result says so.
fn rewind(
    applier: &mut Applier,
    end: u64,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<Option<Behind>, FatalError> {
    let mut goal = end;
    let mut earlier = None;
    go_back(applier, end, store)?;
    loop {
        match replay(applier, goal, store, log)? {
            None => {
                applier.keep();
                if goal == end || earlier.is_some() {
                    return Ok(earlier);
                }
                goal = end;
            }
            // Take a checkpoint just before that entry, so that a further failure in it needs no long replay.
            Some((index, behind)) => {
                go_back(applier, end, store)?;
                goal = index;
                earlier = behind.or(earlier);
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

/// Applies the entries before `goal`. If one of them breaks the applier, returns its index.
fn replay(
    applier: &mut Applier,
    goal: u64,
    store: &SnapshotStore,
    log: &dyn Records,
) -> Result<Option<(u64, Option<Behind>)>, FatalError> {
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
                Err(ApplyError::Behind(behind)) => return Ok(Some((behind.index, Some(behind)))),
                Err(ApplyError::Failed(_)) => return Ok(Some((record.id.index, None))),
            }
        }
    }
    Ok(None)
}
