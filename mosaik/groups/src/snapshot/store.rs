//! The snapshot store of a group, which writes and receives snapshots, tracks the current one, and removes the older ones.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use mosaik_base::{
    id::GroupId,
    rt::{self, fs, lock, watch},
};
use tokio::sync::{Notify, Semaphore};

use super::{
    events,
    file::{Pointer, SnapshotFile, StaleFiles, UnfinishedFile, others, remove_all},
    format::{Chunker, Header, HeaderError, SNAPSHOT_FORMAT, Snapshot, SnapshotLocation},
    receive::{Incoming, Receiving},
    state_image::StateImage,
    transfers::Transfers,
};
use crate::{
    common::guard::dropping,
    proto::{founding::charter::CharterId, log_id::LogId},
    storage::{
        GroupLog, Op, OpenError, ReadError, WriteError,
        log_metadata::{self, SNAPSHOT_KEY, SPARE_KEY},
    },
};

/// Maximum number of snapshots that are received concurrently. Further transfers are refused.
pub(crate) const MAX_RECEIVING: usize = 2;

/// A shared handle to the current and incoming snapshots of one group and charter.
///
/// On disk, a pointer in the log metadata identifies the current snapshot. An install purges the
/// log and updates the pointer in one write. The current snapshot is only ever replaced by a newer
/// snapshot, or by a snapshot of the same entry if it is damaged.
///
/// Beside the current snapshot, the store may keep a newer *spare* snapshot, such as a saved draft of the leader. It has outcomes
/// that a replay may not reproduce. The spare replaces no entries. It is merely a source from which replicas copy the state,
/// and is valid only if the log commits its last entry.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    pub shared: Arc<SnapshotStoreInner>,
}

#[derive(Debug)]
pub struct SnapshotStoreInner {
    pub group: GroupId,
    pub charter_id: CharterId,
    /// `None` for an in-memory store.
    pub dir: Option<PathBuf>,
    state: Mutex<State>,
    /// Locked while the current snapshot is being replaced.
    replacing: tokio::sync::Mutex<()>,
    pub(crate) receiving: Arc<Semaphore>,
    pub(super) transfers: Transfers,
    /// The last log entry that must go, however short the log is.
    expired: watch::Sender<Option<u64>>,
    /// Notified when a reader has found a snapshot damaged.
    damage: Notify,
    /// Dropped last.
    pub(crate) stale_files: Arc<StaleFiles>,
}

#[derive(Debug, Default)]
pub struct State {
    current: Option<Current>,
    spare: Option<Snapshot>,
    /// Earlier snapshots that the on-disk log may still point to.
    replaced: Vec<Current>,
    /// The number of snapshots that were found damaged.
    damages: u32,
    /// The last entry whose events an operator has taken off the disk.
    erased_events: Option<u64>,
    /// An interrupted transfer, kept so that it can be resumed.
    pub partial: Option<Incoming>,
}

#[derive(Clone, Debug)]
struct Current {
    snapshot: Snapshot,
    /// The encoded `Pointer` to this snapshot, as stored in the log metadata.
    pointer: Bytes,
}

impl SnapshotStore {
    /// Keeps snapshots in memory.
    pub(crate) fn memory(group: GroupId, charter_id: CharterId) -> Self {
        Self::new(group, charter_id, None, State::default(), Arc::default())
    }

    /// Opens a store in an existing directory, which several groups may share. Verifies the
    /// snapshot that `log` points to, and removes the group's other snapshots.
    ///
    /// # Errors
    /// Fails if that snapshot is missing, damaged, from another charter or in an unknown format, or on a
    /// disk error. The store never opens without the snapshot.
    pub(crate) async fn open(
        dir: &Path,
        charter_id: CharterId,
        log: &GroupLog,
    ) -> Result<Self, OpenError> {
        let group = log.group();
        let stored_pointer = log.state().metadata.get(&SNAPSHOT_KEY).cloned();
        let spare_pointer = log.metadata(SPARE_KEY);
        let folder = dir.to_path_buf();
        let stale_files = Arc::new(StaleFiles::default());
        let (store, unused) = rt::blocking(move || {
            let open = |pointer| open_pointed(&folder, group, charter_id, pointer, &stale_files);
            let current = stored_pointer.map(open).transpose()?;
            // The spare replaces no entries, so the store can open without it. A replica that needs the spare reports that.
            let spare = spare_pointer.map(open).transpose();
            let spare =
                spare.inspect_err(|error| tracing::warn!(%error, "the spare snapshot is lost"));
            let spare = spare.ok().flatten().map(|spare| spare.snapshot);
            let kept = current.as_ref().and_then(|held| held.snapshot.path());
            // Only the stored pointer makes a file part of the state, and its file was verified above. No start reads the others.
            let unused = unused(&folder, group, kept, spare.as_ref());
            let unused = unused.map_err(|error| io_error(&folder, &error))?;
            let state = State {
                current,
                spare,
                ..State::default()
            };
            let store = Self::new(group, charter_id, Some(folder), state, stale_files);
            Ok::<_, OpenError>((store, unused))
        })
        .await?;
        if !unused.is_empty() {
            // The job above can outlive a cancelled start, and may then list the files of a later start. So it removes nothing itself.
            let folder = dir.to_path_buf();
            let removed = rt::blocking(move || remove_all(&folder, &unused)).await;
            removed.map_err(|error| io_error(dir, &error))?;
        }
        Ok(store)
    }

    /// Verifies and returns the snapshot that `log` points to. Unlike [`open`](Self::open), changes no file.
    pub(crate) async fn peek(dir: &Path, log: &GroupLog) -> Result<Option<Snapshot>, OpenError> {
        let charter_id = log_metadata::charter_id(&log.state().metadata);
        let Some((charter_id, pointer)) = charter_id.zip(log.metadata(SNAPSHOT_KEY)) else {
            return Ok(None);
        };
        let group = log.group();
        let dir = dir.to_path_buf();
        let open = move || open_pointed(&dir, group, charter_id, pointer, &Arc::default());
        Ok(Some(rt::blocking(open).await?.snapshot))
    }

    /// Creates an empty store for a new charter, in an existing directory or in memory.
    pub(crate) fn fresh(dir: Option<&Path>, group: GroupId, charter_id: CharterId) -> Self {
        let dir = dir.map(Path::to_path_buf);
        Self::new(group, charter_id, dir, State::default(), Arc::default())
    }

    fn new(
        group: GroupId,
        charter_id: CharterId,
        dir: Option<PathBuf>,
        state: State,
        stale_files: Arc<StaleFiles>,
    ) -> Self {
        let shared = SnapshotStoreInner {
            group,
            charter_id,
            dir,
            state: Mutex::new(state),
            replacing: tokio::sync::Mutex::new(()),
            receiving: Arc::new(Semaphore::new(MAX_RECEIVING)),
            transfers: Transfers::default(),
            expired: watch::Sender::new(None),
            damage: Notify::new(),
            stale_files,
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub fn group(&self) -> GroupId {
        self.shared.group
    }

    pub fn charter_id(&self) -> CharterId {
        self.shared.charter_id
    }

    pub fn current(&self) -> Option<Snapshot> {
        let current = self.shared.state().current.clone();
        current.map(|current| current.snapshot)
    }

    /// The last entry that the current snapshot covers.
    pub(crate) fn last(&self) -> Option<LogId> {
        let state = self.shared.state();
        Some(state.current.as_ref()?.snapshot.header().last)
    }

    pub(crate) fn spare(&self) -> Option<Snapshot> {
        self.shared.state().spare.clone()
    }

    /// Makes a locally written snapshot the spare, unless the current snapshot is at least as new.
    pub(crate) async fn keep_spare(&self, log: &GroupLog, snapshot: Snapshot) -> io::Result<()> {
        let replacing = self.shared.replacing.lock().await;
        if self.last() >= Some(snapshot.header().last) {
            return Ok(());
        }
        let pointer = Pointer::new(snapshot.header(), snapshot.name())?.encode()?;
        let ops = vec![Op::SetMetadata(SPARE_KEY, Some(pointer))];
        log.write(ops).await.map_err(write_error)?;
        self.shared.state().spare = Some(snapshot);
        drop(replacing);
        self.shared.sweep().await;
        Ok(())
    }

    pub(crate) fn transfers(&self) -> &Transfers {
        &self.shared.transfers
    }

    /// Asks that a snapshot replace the log through `index`.
    pub(crate) fn expire_through(&self, index: Option<u64>) {
        self.shared
            .expired
            .send_modify(|known| *known = index.max(*known));
    }

    /// Keeps the events through `index` out of later snapshots, and removes those of the current snapshot.
    pub(crate) async fn erase_events_through(&self, index: u64) -> io::Result<()> {
        {
            let mut state = self.shared.state();
            state.erased_events = state.erased_events.max(Some(index));
        }
        let Some(path) = self
            .current()
            .and_then(|current| current.path().map(Path::to_path_buf))
        else {
            return Ok(());
        };
        rt::retry_blocking(move || events::remove_if_any_through(&path, index)).await
    }

    /// Removes the files of older snapshots. Returns `false` while the group has files of other snapshots than the current one
    /// and the spare.
    pub(crate) async fn remove_older(&self) -> io::Result<bool> {
        let Some((dir, current)) = self.shared.dir.clone().zip(self.current()) else {
            return Ok(true);
        };
        let is_outdated = |partial: &mut Incoming| current.outranks(partial.last_index());
        let outdated = self.shared.state().partial.take_if(is_outdated);
        drop(outdated);
        self.shared.sweep().await;
        let group = self.group();
        let spare = self.spare();
        rt::blocking(move || {
            let is_alone = unused(&dir, group, current.path(), spare.as_ref())?.is_empty();
            if is_alone {
                fs::sync_dir(&dir)?;
            }
            Ok(is_alone)
        })
        .await
    }

    /// Watches the highest index that was passed to `expire_through`.
    pub(crate) fn expired(&self) -> watch::Receiver<Option<u64>> {
        self.shared.expired.subscribe()
    }

    /// Asks for a new snapshot after a read of the current snapshot has failed.
    pub fn report_damage(&self) {
        self.shared.damage.notify_one();
    }

    /// Waits for a call of [`report_damage`](Self::report_damage).
    pub(crate) async fn damage_reported(&self) {
        self.shared.damage.notified().await;
    }

    pub(crate) fn count_damage(&self) {
        let mut state = self.shared.state();
        state.damages = state.damages.saturating_add(1);
    }

    pub(crate) fn damages(&self) -> u32 {
        self.shared.state().damages
    }

    /// Reads the whole current snapshot, so that [`is_damaged`](Self::is_damaged) is up to date.
    pub async fn verify(&self) {
        if let Some(current) = self.current() {
            current.verify().await;
        }
    }

    /// Whether the current snapshot is known to be damaged. Waits for a replacement in flight.
    pub(crate) async fn is_damaged(&self) -> bool {
        let _settled = self.shared.replacing.lock().await;
        self.current().is_some_and(|current| current.is_damaged())
    }

    /// The size of the current snapshot in bytes, or 0 if there is none on disk.
    pub(crate) fn bytes_on_disk(&self) -> u64 {
        let current = self.current().filter(|_| self.shared.dir.is_some());
        current.map_or(0, |snapshot| snapshot.header().bytes)
    }

    /// Writes a snapshot, and reads it back. The snapshot only becomes current once it is
    /// [published](Self::publish).
    ///
    /// # Errors
    /// Fails on a disk error. If the state cannot be encoded or read back, the inner error is an
    /// [`Unencodable`](crate::machine::Unencodable). No file remains.
    pub async fn write(&self, mut frozen: StateImage) -> io::Result<Snapshot> {
        let erased_events = self.shared.state().erased_events;
        if let Some((events, index)) = frozen.events.as_mut().zip(erased_events) {
            events.drop_through(index.min(frozen.last.index));
        }
        self.shared.sweep().await;
        let shared = self.shared.clone();
        let written = rt::blocking(move || {
            let written = shared.write(&frozen);
            // Free the clone of the state before the read-back decodes another copy, so that memory never holds both.
            dropping(|| drop(frozen.encode));
            let snapshot = written?;
            snapshot.decode(frozen.read_back)?;
            Ok(snapshot)
        })
        .await;
        if written.is_err() {
            // Free the disk space of the partial file, which other writes may need.
            self.shared.sweep().await;
        }
        written
    }

    /// Starts receiving a snapshot, or resumes an interrupted transfer that has an identical
    /// header.
    ///
    /// # Errors
    /// Fails if the snapshot is from another group or charter, has another format, or is too large.
    /// Also fails if too many transfers are in flight, or on a disk error.
    pub async fn receive(&self, header: Header) -> io::Result<Receiving> {
        Receiving::begin(&self.shared, header).await
    }

    /// Makes a locally written snapshot current, unless the current snapshot is at least as new.
    /// Returns the current snapshot.
    pub async fn publish(&self, log: &GroupLog, snapshot: Snapshot) -> io::Result<Snapshot> {
        self.replace(log, snapshot, false, Vec::new()).await
    }

    /// Makes a received snapshot current, unless the current snapshot is at least as new. Returns
    /// the current snapshot.
    ///
    /// The same write removes the log entries that the snapshot covers or conflicts with.
    pub(crate) async fn install(&self, log: &GroupLog, snapshot: Snapshot) -> io::Result<Snapshot> {
        self.replace(log, snapshot, true, Vec::new()).await
    }

    /// Makes a snapshot the start of a log, atomically with the operations in `also`.
    pub(crate) async fn start_log(
        &self,
        log: &GroupLog,
        snapshot: Snapshot,
        also: Vec<Op>,
    ) -> io::Result<Snapshot> {
        self.replace(log, snapshot, true, also).await
    }

    /// Makes `snapshot` current, and stores its pointer in the log. If `purge` is set, the same write removes the entries that
    /// the snapshot covers or conflicts with.
    async fn replace(
        &self,
        log: &GroupLog,
        snapshot: Snapshot,
        purge: bool,
        also: Vec<Op>,
    ) -> io::Result<Snapshot> {
        let verified = snapshot.header().verify(self.group(), self.charter_id());
        verified.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let Current { snapshot, pointer } = {
            let _one = self.shared.replacing.lock().await;
            let current = self.shared.offer(snapshot)?;
            // Even if the offer has changed nothing, a cancelled call may have left the log with the older pointer.
            if log.state().metadata.get(&SNAPSHOT_KEY) != Some(&current.pointer) {
                let mut ops = Vec::new();
                if purge {
                    ops = replaced_by(log, current.snapshot.header().last).await?;
                }
                ops.push(Op::SetMetadata(SNAPSHOT_KEY, Some(current.pointer.clone())));
                if self.spare().is_none() && log.metadata(SPARE_KEY).is_some() {
                    ops.push(Op::SetMetadata(SPARE_KEY, None));
                }
                ops.extend(also);
                log.write(ops).await.map_err(write_error)?;
            }
            current
        };
        // The on-disk log now points to this snapshot or to a newer snapshot.
        self.shared.forget_replaced(&pointer);
        self.shared.sweep().await;
        Ok(snapshot)
    }
}

impl SnapshotStoreInner {
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn write(&self, frozen: &StateImage) -> io::Result<Snapshot> {
        let header = |(chunks, bytes, digest)| {
            let header = Header {
                version: SNAPSHOT_FORMAT,
                group: self.group,
                charter_id: self.charter_id,
                last: frozen.last,
                membership: frozen.membership.clone(),
                membership_at: frozen.membership_at,
                chunks,
                bytes,
                digest,
            };
            let verified = header.verify(self.group, self.charter_id);
            verified.map(|()| header).map_err(io::Error::other)
        };
        if let Some(dir) = &self.dir {
            let unfinished = UnfinishedFile::create(dir, self.group, &self.stale_files)?;
            let mut chunker = Chunker::new(|n, chunk: Bytes| unfinished.write(n, &chunk));
            (frozen.encode)(&mut chunker)?;
            let header = header(chunker.finish()?)?;
            if let Some(events) = &frozen.events {
                unfinished.write_events(events)?;
            }
            let file = unfinished.finish(&header)?;
            Ok(Snapshot::new(
                header,
                SnapshotLocation::File(Arc::new(file)),
            ))
        } else {
            let mut chunks = Vec::new();
            let mut chunker = Chunker::new(|_, chunk| {
                chunks.push(chunk);
                Ok(())
            });
            (frozen.encode)(&mut chunker)?;
            let header = header(chunker.finish()?)?;
            Ok(Snapshot::new(header, SnapshotLocation::Memory(chunks)))
        }
    }

    /// Makes `snapshot` current, unless the current snapshot is at least as new. Returns the
    /// current snapshot.
    ///
    /// The previous snapshot is kept until the log has stored the new pointer. If the caller is
    /// cancelled during that write, the disk may hold either pointer.
    fn offer(&self, snapshot: Snapshot) -> io::Result<Current> {
        let mut state = self.state();
        let last = snapshot.header().last;
        let as_new = |held: &&Current| held.snapshot.outranks(last.index);
        if let Some(current) = state.current.as_ref().filter(as_new) {
            return Ok(current.clone());
        }
        let pointer = Pointer::new(snapshot.header(), snapshot.name())?.encode()?;
        let current = Current { snapshot, pointer };
        let replaced = state.current.replace(current.clone());
        debug_assert!(
            replaced
                .as_ref()
                .is_none_or(|old| old.snapshot.header().last.index <= last.index),
            "an older snapshot must never become current"
        );
        state.replaced.extend(replaced);
        // The spare's file, too, must last until the log points to the new snapshot.
        if let Some(snapshot) = state.spare.take_if(|spare| spare.header().last <= last) {
            let pointer = Bytes::new();
            state.replaced.push(Current { snapshot, pointer });
        }
        Ok(current)
    }

    /// Drops the replaced snapshots if `pointer` still identifies the current snapshot.
    fn forget_replaced(&self, pointer: &Bytes) {
        let mut state = self.state();
        if state
            .current
            .as_ref()
            .is_some_and(|current| current.pointer == *pointer)
        {
            state.replaced.clear();
        }
    }

    /// Removes stale files.
    pub async fn sweep(&self) {
        self.stale_files.sweep().await;
    }
}

/// Returns the log operations that install a snapshot of the entries up to `last`.
async fn replaced_by(log: &GroupLog, last: LogId) -> io::Result<Vec<Op>> {
    let mut ops = Vec::new();
    let held = log.read(last.index..last.index + 1, 1).await;
    let held = held.map_err(read_error)?;
    if held.first().is_some_and(|held| held.id != last) {
        // If the entry at `last` conflicts with the snapshot, all later entries conflict too.
        let state = log.state();
        ops.push(Op::Truncate(state.committed.max(state.purged)));
    }
    ops.push(Op::Purge(last));
    ops.push(Op::Committed(last));
    Ok(ops)
}

/// The group's files that belong neither to the `current` snapshot nor to the spare.
fn unused(
    dir: &Path,
    group: GroupId,
    current: Option<&Path>,
    spare: Option<&Snapshot>,
) -> io::Result<Vec<PathBuf>> {
    let mut files = others(dir, group, current)?;
    if let Some(spare) = spare.and_then(Snapshot::path) {
        files.retain(|file| file != spare && *file != events::path(spare));
    }
    Ok(files)
}

/// Opens and verifies the snapshot that a stored pointer names, which may also be the spare.
fn open_pointed(
    dir: &Path,
    group: GroupId,
    charter_id: CharterId,
    stored_pointer: Bytes,
    stale_files: &Arc<StaleFiles>,
) -> Result<Current, OpenError> {
    let damaged = |path: &Path, reason: String| OpenError::Damaged {
        path: path.into(),
        reason,
    };
    let pointer = Pointer::decode(dir, &stored_pointer)?;
    let path = pointer.path(dir, group);
    events::check_format(&path)?;
    let opened = SnapshotFile::open(path.clone(), &pointer, stale_files);
    let (header, file) = opened.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => damaged(&path, "it is missing".into()),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            damaged(&path, error.to_string())
        }
        _ => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(&HeaderError::Format { found }) => {
                OpenError::format(&path, found, SNAPSHOT_FORMAT)
            }
            _ => io_error(&path, &error),
        },
    })?;
    let verified = header.verify(group, charter_id);
    verified.map_err(|error| damaged(&path, error.to_string()))?;
    Ok(Current {
        snapshot: Snapshot::new(header, SnapshotLocation::File(Arc::new(file))),
        pointer: stored_pointer,
    })
}

fn io_error(path: &Path, error: &io::Error) -> OpenError {
    OpenError::Io {
        path: path.into(),
        kind: error.kind(),
        reason: error.to_string(),
    }
}

fn write_error(error: WriteError) -> io::Error {
    io::Error::new(error.kind(), error)
}

fn read_error(ReadError::Failed(failure): ReadError) -> io::Error {
    io::Error::new(failure.kind(), failure)
}
