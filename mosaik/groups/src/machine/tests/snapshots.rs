//! Tests of storing and transferring snapshots, in memory and in files.

use std::{
    assert_matches, io,
    path::{Path, PathBuf},
};

use mosaik_base::rt::{Tasks, fs, simulated};

use super::*;
use crate::{
    proto::journal::SavedEvents,
    snapshot::{
        format::{CHECK_LEN, CHUNK, Header, HeaderError, MAX_MEMBERSHIP, MAX_SNAPSHOT, Snapshot},
        receive::Receiving,
    },
    storage::{
        GroupLog, Op, OpenError, Storage,
        log_metadata::{SNAPSHOT_KEY, SPARE_KEY},
    },
};

/// A snapshot store with its log. Clones of the log use the same storage.
pub(super) struct StoreFixture {
    pub(super) store: SnapshotStore,
    pub(super) log: GroupLog,
    dir: Option<PathBuf>,
    storage: Storage,
}

impl StoreFixture {
    /// Uses memory if `dir` is `None`.
    pub(super) async fn open(dir: Option<&Path>) -> io::Result<Self> {
        let tasks = Tasks::new(tracing::Span::none());
        let storage = match dir {
            Some(dir) => Storage::open(dir, &tasks).await.map_err(io::Error::other)?,
            None => Storage::volatile(&tasks),
        };
        let log = storage.open_group(group()).await;
        let log = log.map_err(io::Error::other)?;
        let store = match dir {
            Some(dir) => SnapshotStore::open(dir, CHARTER_ID, &log)
                .await
                .map_err(io::Error::other)?,
            None => SnapshotStore::memory(group(), CHARTER_ID),
        };
        Ok(Self {
            store,
            log,
            dir: dir.map(Path::to_path_buf),
            storage,
        })
    }

    async fn write(&self, index: u64, len: usize) -> Snapshot {
        self.store.write(frozen(index, len)).await.unwrap()
    }

    /// Lists the snapshot files.
    fn files(&self) -> Vec<PathBuf> {
        let Some(dir) = &self.dir else {
            return Vec::new();
        };
        let is_snapshot = |path: &PathBuf| path.to_string_lossy().contains("snapshot");
        let files = fs::list(dir).unwrap();
        files.into_iter().filter(is_snapshot).collect()
    }
}

pub(super) fn id(index: u64) -> LogId {
    LogId { term: 1, index }
}

/// The content of the snapshot at `index`.
pub(super) fn content(index: u64, len: usize) -> Vec<u8> {
    let bytes = (0..len as u64).map(|n| (n * 7 + index).to_le_bytes()[0]);
    bytes.collect()
}

pub(super) fn frozen(index: u64, len: usize) -> StateImage {
    StateImage {
        last: id(index),
        membership: Bytes::new(),
        membership_at: None,
        // Write pieces that do not align with chunk boundaries.
        encode: Box::new(move |write| {
            let content = content(index, len);
            content
                .chunks(100_003)
                .try_for_each(|piece| write.write_all(piece))
        }),
        read_back: Box::new(|_| Ok(())),
        events: None,
    }
}

async fn chunks(snapshot: &Snapshot) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    while let Some(chunk) = snapshot.chunk(chunks.len() as u64).await.unwrap() {
        chunks.push(chunk);
    }
    chunks
}

pub(super) async fn send(snapshot: &Snapshot, to: &SnapshotStore) -> io::Result<Snapshot> {
    let mut receiving = to.receive(snapshot.header().clone()).await?;
    while let Some(chunk) = snapshot.chunk(receiving.next()).await? {
        receiving.push(chunk).await?;
    }
    receiving.finish().await
}

const SIZES: [usize; 6] = [1, 300, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK + 7];

/// Sends snapshots from memory to a store, installs them, and sends them back.
async fn travel(dir: Option<&Path>) {
    let memory = StoreFixture::open(None).await.unwrap();
    let mut home = StoreFixture::open(dir).await.unwrap();
    for (index, len) in (1..).zip(SIZES) {
        let there = memory.write(index, len).await;
        let here = send(&there, &home.store).await.unwrap();
        assert_eq!(here.header(), there.header());
        assert_eq!(here.header().bytes, len as u64);
        assert_eq!(chunks(&here).await, chunks(&there).await);
        let installed = home.store.install(&home.log, here).await.unwrap();
        assert_eq!(installed.content().await.unwrap(), content(index, len));
        assert_eq!(home.log.ends(), (Some(id(index)), Some(id(index))));
        assert_eq!(home.log.committed(), Some(id(index)));
        drop(installed);
        if dir.is_some() {
            home.storage.close().await;
            drop(home);
            home = StoreFixture::open(dir).await.unwrap();
            assert_eq!(home.files().len(), 1);
        }
        let current = home.store.current().unwrap();
        let back = send(&current, &memory.store).await.unwrap();
        assert_eq!(back.header(), there.header());
        assert_eq!(back.content().await.unwrap(), content(index, len));
    }
}

#[tokio::test]
async fn snapshot_round_trips_in_memory() {
    travel(None).await;
}

#[tokio::test]
async fn snapshot_round_trips_in_files() {
    let dir = tempfile::tempdir().unwrap();
    travel(Some(dir.path())).await;
}

#[test]
fn snapshot_round_trips_on_simulated_disk() {
    simulated(1, async |_| travel(Some(Path::new("d"))).await);
}

/// Publishes a snapshot of `len` bytes in `dir`. Also returns the file's path and content.
async fn with_snapshot(dir: &Path, len: usize) -> (StoreFixture, PathBuf, Vec<u8>) {
    let home = StoreFixture::open(Some(dir)).await.unwrap();
    let snapshot = home.write(5, len).await;
    home.store.publish(&home.log, snapshot).await.unwrap();
    let file = home.files().remove(0);
    let bytes = std::fs::read(&file).unwrap();
    (home, file, bytes)
}

/// Returns the error from opening the store, if any, and checks that it names the file.
async fn refusal(home: &StoreFixture, file: &Path) -> Option<OpenError> {
    let error = SnapshotStore::open(file.parent().unwrap(), CHARTER_ID, &home.log).await;
    let error = error.err()?;
    assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
    let name = file.file_name().unwrap().to_str().unwrap();
    assert!(error.to_string().contains(name), "{error}");
    Some(error)
}

#[tokio::test]
async fn corrupted_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (home, file, bytes) = with_snapshot(dir.path(), 70).await;
    assert!(refusal(&home, &file).await.is_none());
    for at in 0..bytes.len() {
        let mut altered = bytes.clone();
        altered[at] ^= 1 << (at % 8);
        std::fs::write(&file, &altered).unwrap();
        assert!(refusal(&home, &file).await.is_some(), "byte {at}");
    }
    for len in 0..bytes.len() {
        std::fs::write(&file, &bytes[..len]).unwrap();
        assert!(refusal(&home, &file).await.is_some(), "{len} bytes");
    }
    let longer = [&bytes[..], &[0]].concat();
    std::fs::write(&file, longer).unwrap();
    assert!(refusal(&home, &file).await.is_some());
    std::fs::remove_file(&file).unwrap();
    assert!(refusal(&home, &file).await.is_some());
    std::fs::write(&file, &bytes).unwrap();
    assert!(refusal(&home, &file).await.is_none());
    let other = CharterId::from_bytes([6; 16]);
    let refused = SnapshotStore::open(dir.path(), other, &home.log).await;
    assert_matches!(refused, Err(OpenError::Damaged { .. }));
}

/// Checks that the store refuses format 200 of `path`, and leaves all files in place.
async fn check_later_format(home: &StoreFixture, dir: &Path, path: &Path, supported: u8) {
    let files = fs::list(dir).unwrap().len();
    let refused = SnapshotStore::open(dir, CHARTER_ID, &home.log).await.err();
    assert_eq!(refused, Some(OpenError::format(path, 200, supported)));
    assert_eq!(fs::list(dir).unwrap().len(), files);
}

#[tokio::test]
async fn later_formats_are_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (home, file, _) = with_snapshot(dir, 70).await;
    // Only a format number, which decodes as none of the known types.
    let later = [200_u8];
    let digest = *blake3::hash(&later).as_bytes();
    let point_to = |pointer: Vec<u8>| vec![Op::SetMetadata(SNAPSHOT_KEY, Some(pointer.into()))];

    let events = file.with_extension("events");
    std::fs::write(&events, [&later[..], &digest[..]].concat()).unwrap();
    check_later_format(&home, dir, &events, 1).await;
    std::fs::remove_file(&events).unwrap();

    // A pointer ends with the digest of the header.
    let pointer = home.log.metadata(SNAPSHOT_KEY).unwrap();
    let pointer = [&pointer[..pointer.len() - digest.len()], &digest[..]].concat();
    home.log.write(point_to(pointer)).await.unwrap();
    let tail = [&later[..], &1_u32.to_le_bytes()[..], &b"mosaik-1"[..]].concat();
    std::fs::write(&file, tail).unwrap();
    check_later_format(&home, dir, &file, 2).await;

    home.log.write(point_to(later.to_vec())).await.unwrap();
    check_later_format(&home, dir, dir, 1).await;
}

#[tokio::test]
async fn chunk_corrupted_after_open_is_not_sent() {
    let dir = tempfile::tempdir().unwrap();
    let (home, file, mut bytes) = with_snapshot(dir.path(), CHUNK + 5).await;
    let current = home.store.current().unwrap();
    bytes[CHUNK + CHECK_LEN + 1] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    assert!(current.chunk(0).await.unwrap().is_some());
    let error = current.chunk(1).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("snapshot"), "{error}");
    assert!(current.content().await.is_err());
    assert!(current.chunk(2).await.unwrap().is_none());
}

#[tokio::test]
async fn invalid_headers_are_refused() {
    let home = StoreFixture::open(None).await.unwrap();
    let good = home.write(5, CHUNK + 1).await.header().clone();
    type Change = fn(&mut Header);
    let table: [(&str, Change); 10] = [
        ("another version", |h| h.version += 1),
        ("another group", |h| h.group = GroupId::from_name("h")),
        ("another charter", |h| {
            h.charter_id = CharterId::from_bytes([0; 16])
        }),
        ("too large", |h| h.bytes = MAX_SNAPSHOT + 1),
        ("more chunks", |h| h.chunks += 1),
        ("no bytes", |h| (h.bytes, h.chunks) = (0, 0)),
        ("an index out of range", |h| h.last.index = u64::MAX),
        ("a large membership", |h| {
            h.membership = vec![0; MAX_MEMBERSHIP + 1].into();
            h.membership_at = Some(h.last);
        }),
        ("a membership without an entry", |h| {
            h.membership = Bytes::from_static(&[1]);
        }),
        ("a membership after the last entry", |h| {
            h.membership = Bytes::from_static(&[1]);
            h.membership_at = Some(id(6));
        }),
    ];
    for (name, change) in table {
        let mut header = good.clone();
        change(&mut header);
        let error = home.store.receive(header).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{name}: {error}");
        let inner = error.into_inner().unwrap();
        assert!(inner.is::<HeaderError>(), "{name}: {inner}");
    }
    home.store.receive(good).await.unwrap();
}

async fn begin(store: &SnapshotStore, snapshot: &Snapshot) -> Receiving {
    store.receive(snapshot.header().clone()).await.unwrap()
}

async fn resume(dir: Option<&Path>) {
    let there = StoreFixture::open(None).await.unwrap();
    let home = StoreFixture::open(dir).await.unwrap();
    let first = there.write(5, 3 * CHUNK).await;
    let second = there.write(6, 3 * CHUNK).await;
    let parts = chunks(&first).await;
    let mut receiving = begin(&home.store, &first).await;
    // A wrong chunk is refused without affecting the transfer.
    for wrong in [parts[1].clone(), parts[0].slice(1..), Bytes::new()] {
        let refused = receiving.push(wrong).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
    }
    receiving.push(parts[0].clone()).await.unwrap();
    receiving.push(parts[1].clone()).await.unwrap();
    drop(receiving);
    let receiving = begin(&home.store, &first).await;
    assert_eq!(receiving.next(), 2);
    let early = receiving.finish().await.unwrap_err();
    assert_eq!(early.kind(), io::ErrorKind::UnexpectedEof);
    let mut receiving = begin(&home.store, &first).await;
    assert_eq!(receiving.next(), 2);
    receiving.push(parts[2].clone()).await.unwrap();
    assert!(receiving.push(parts[2].clone()).await.is_err(), "too many");
    let whole = receiving.finish().await.unwrap();
    assert_eq!(whole.content().await.unwrap(), content(5, 3 * CHUNK));
    // A different header restarts the transfer.
    let mut receiving = begin(&home.store, &first).await;
    receiving.push(parts[0].clone()).await.unwrap();
    drop(receiving);
    assert_eq!(begin(&home.store, &second).await.next(), 0);
    assert_eq!(begin(&home.store, &first).await.next(), 0);
    // The chunks are valid, but do not match the header's digest.
    let mut header = first.header().clone();
    header.digest[0] ^= 1;
    for _ in 0..2 {
        let mut receiving = home.store.receive(header.clone()).await.unwrap();
        assert_eq!(receiving.next(), 0, "a corrupt transfer must not resume");
        for part in &parts {
            receiving.push(part.clone()).await.unwrap();
        }
        let wrong = receiving.finish().await.unwrap_err();
        assert_eq!(wrong.kind(), io::ErrorKind::InvalidData);
    }
    // Concurrent transfers are limited, and leave no files behind.
    let some = (
        begin(&home.store, &first).await,
        begin(&home.store, &second).await,
    );
    let busy = home.store.receive(second.header().clone()).await;
    assert_eq!(busy.unwrap_err().kind(), io::ErrorKind::ResourceBusy);
    drop((some, whole));
    let last = send(&second, &home.store).await.unwrap();
    home.store.install(&home.log, last).await.unwrap();
    assert_eq!(home.files().len(), usize::from(dir.is_some()));
}

#[tokio::test]
async fn transfer_resumes_in_memory() {
    resume(None).await;
}

#[tokio::test]
async fn transfer_resumes_in_files() {
    let dir = tempfile::tempdir().unwrap();
    resume(Some(dir.path())).await;
}

async fn replace(dir: Option<&Path>) {
    let home = StoreFixture::open(dir).await.unwrap();
    let old = home.write(5, 300).await;
    let new = home.write(9, 300).await;
    let current = home.store.publish(&home.log, new.clone()).await.unwrap();
    assert_eq!(current.header(), new.header());
    let note = home.log.state().metadata[&SNAPSHOT_KEY].clone();
    assert_eq!(
        home.log.ends(),
        (None, None),
        "publishing must not change the log bounds"
    );
    let again = home.write(9, 300).await;
    for late in [old, again] {
        let current = home.store.publish(&home.log, late.clone()).await.unwrap();
        assert_eq!(current.header(), new.header());
        let current = home.store.install(&home.log, late).await.unwrap();
        assert_eq!(current.header(), new.header());
        assert_eq!(home.store.current().unwrap().header(), new.header());
        assert_eq!(home.log.state().metadata[&SNAPSHOT_KEY], note);
    }
    // A snapshot in use stays readable after a newer snapshot is published.
    let newest = home.write(12, 300).await;
    home.store.publish(&home.log, newest).await.unwrap();
    drop(current);
    assert_eq!(new.content().await.unwrap(), content(9, 300));
    assert_ne!(home.log.state().metadata[&SNAPSHOT_KEY], note);
    drop(new);
    drop(home.write(13, 1).await);
    home.write(14, 1).await;
    if dir.is_some() {
        assert!(home.files().len() <= 2, "{:?}", home.files());
    }
}

#[tokio::test]
async fn older_snapshot_is_ignored_in_memory() {
    replace(None).await;
}

#[tokio::test]
async fn older_snapshot_is_ignored_in_files() {
    let dir = tempfile::tempdir().unwrap();
    replace(Some(dir.path())).await;
}

#[tokio::test]
async fn open_removes_stale_files() {
    let dir = tempfile::tempdir().unwrap();
    let (home, file, _) = with_snapshot(dir.path(), 70).await;
    let neighbour = format!("{}.0.snapshot", GroupId::from_name("h"));
    let left = ["0.snapshot", "1.snapshot.new"].map(|name| format!("{}.{name}", group()));
    let kept = [neighbour, format!("{}.snapshots", group())];
    for name in left.iter().chain(&kept) {
        std::fs::write(dir.path().join(name), [0]).unwrap();
    }
    SnapshotStore::open(dir.path(), CHARTER_ID, &home.log)
        .await
        .unwrap();
    assert!(file.exists());
    for name in &kept {
        assert!(dir.path().join(name).exists(), "{name}");
    }
    for name in &left {
        assert!(!dir.path().join(name).exists(), "{name}");
    }
    // Once the log no longer points to the snapshot, its file is stale too.
    let erased = Op::Erase { boot: 1 };
    home.log.write(vec![erased]).await.unwrap();
    let store = SnapshotStore::open(dir.path(), CHARTER_ID, &home.log)
        .await
        .unwrap();
    assert!(store.current().is_none());
    assert!(!file.exists());
}

#[tokio::test]
async fn install_keeps_matching_log_suffix() {
    let record = |term, index| Record {
        id: LogId { term, index },
        kind: Kind::Blank,
        payload: Bytes::new(),
    };
    // Each case: the entries' term, the commit index, and whether entries after the snapshot stay.
    for (term, committed, stays) in [
        (1, None, true),
        (1, Some(4), true),
        (0, Some(4), false),
        (0, None, false),
    ] {
        let home = StoreFixture::open(None).await.unwrap();
        let records = (0..10).map(|index| record(term, index)).collect();
        home.log.write(vec![Op::Append(records)]).await.unwrap();
        if let Some(index) = committed {
            let op = Op::Committed(LogId { term, index });
            home.log.write(vec![op]).await.unwrap();
        }
        let snapshot = home.write(7, 70).await;
        home.store.install(&home.log, snapshot).await.unwrap();
        let last = if stays { id(9) } else { id(7) };
        assert_eq!(home.log.ends(), (Some(id(7)), Some(last)));
        assert_eq!(home.log.committed(), Some(id(7)));
        let next = record(1, last.index + 1);
        home.log.write(vec![Op::Append(vec![next])]).await.unwrap();
    }
}

#[tokio::test]
async fn events_live_as_long_as_their_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let files = || {
        let files = fs::list(dir.path()).unwrap().into_iter();
        files
            .filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == "events")
            })
            .count()
    };
    let with_events = |index| StateImage {
        events: Some(SavedEvents::default()),
        ..frozen(index, 1)
    };
    let home = StoreFixture::open(Some(dir.path())).await.unwrap();
    for index in [5, 6] {
        let snapshot = home.store.write(with_events(index)).await.unwrap();
        home.store.publish(&home.log, snapshot).await.unwrap();
        assert_eq!(files(), 1);
    }
    // The process stops before it publishes a snapshot.
    let unpublished = home.store.write(with_events(7)).await.unwrap();
    assert_eq!(files(), 2);
    let reopened = SnapshotStore::open(dir.path(), CHARTER_ID, &home.log)
        .await
        .unwrap();
    assert_eq!(files(), 1);
    let events = reopened.current().unwrap().events().await.unwrap();
    assert_eq!(events, Some(SavedEvents::default()));
    assert_eq!(unpublished.events().await.unwrap(), None);
}

#[tokio::test]
async fn encoding_failure_is_reported() {
    for dir in [None, Some(tempfile::tempdir().unwrap())] {
        let home = StoreFixture::open(dir.as_ref().map(|dir| dir.path()))
            .await
            .unwrap();
        let failing = StateImage {
            encode: Box::new(|write| {
                write.write_all(&[0; 2 * CHUNK])?;
                Err(io::Error::other("no more"))
            }),
            ..frozen(5, 0)
        };
        let error = home.store.write(failing).await.unwrap_err();
        assert_eq!(error.to_string(), "no more");
        // An empty snapshot is an error too.
        assert!(home.store.write(frozen(5, 0)).await.is_err());
        let whole = home.write(6, 1).await;
        home.store.publish(&home.log, whole).await.unwrap();
        assert_eq!(home.files().len(), usize::from(dir.is_some()));
    }
}

/// A shutdown can cancel a sweep whose thread has yet to run. The simulator has no such threads, so this test holds
/// up the only blocking thread of a real runtime.
#[test]
fn sweep_that_outlives_its_store_keeps_current_snapshot() {
    use futures::FutureExt as _;

    let dir = tempfile::tempdir().unwrap();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        let home = StoreFixture::open(None).await.unwrap();
        let store = SnapshotStore::fresh(Some(dir.path()), group(), CHARTER_ID);
        let current = store.write(frozen(1, 10)).await.unwrap();
        let kept = current.path().unwrap().to_path_buf();
        store.publish(&home.log, current).await.unwrap();
        let unused = store.write(frozen(2, 10)).await.unwrap();
        drop(unused);

        let (release, released) = std::sync::mpsc::sync_channel(1);
        let busy = mosaik_base::rt::blocking(move || released.recv());
        assert!(busy.now_or_never().is_none());
        assert!(store.shared.sweep().now_or_never().is_none());
        drop(store);
        release.send(()).unwrap();

        // The thread takes its jobs in order, so the sweep precedes this listing.
        let folder = dir.path().to_path_buf();
        let files = mosaik_base::rt::blocking(move || fs::list(&folder)).await;
        assert_eq!(files.unwrap(), [kept]);
    });
}

impl StoreFixture {
    async fn reopen(self) -> Self {
        let dir = self.dir.clone();
        self.storage.close().await;
        drop(self);
        Self::open(dir.as_deref()).await.unwrap()
    }

    async fn publish(&self, index: u64) {
        let snapshot = self.write(index, 300).await;
        self.store.publish(&self.log, snapshot).await.unwrap();
    }

    async fn keep_spare(&self, index: u64) {
        let spare = self.write(index, 300).await;
        self.store.keep_spare(&self.log, spare).await.unwrap();
    }

    /// The last entries of the current snapshot and of the spare.
    fn held(&self) -> [Option<u64>; 2] {
        let held = [self.store.current(), self.store.spare()];
        held.map(|snapshot| Some(snapshot?.header().last.index))
    }
}

#[test]
fn spare_survives_reopen_and_goes_once_covered() {
    simulated(1, async |_| {
        let mut home = StoreFixture::open(Some(Path::new("d"))).await.unwrap();
        home.publish(3).await;
        home.keep_spare(5).await;
        home.keep_spare(8).await;
        home.publish(7).await;
        assert!(home.store.remove_older().await.unwrap());
        assert_eq!(home.files().len(), 2);

        home = home.reopen().await;
        assert_eq!(home.held(), [Some(7), Some(8)]);
        let kept = home.store.spare().unwrap().content().await.unwrap();
        assert_eq!(kept, content(8, 300));

        home.publish(8).await;
        assert_eq!(home.held(), [Some(8), None]);
        assert_eq!(home.log.metadata(SPARE_KEY), None);
        assert_eq!(home.files().len(), 1);
        home.keep_spare(8).await;
        assert_eq!(home.held(), [Some(8), None]);
        home = home.reopen().await;
        assert_eq!(home.held(), [Some(8), None]);
        assert_eq!(home.files().len(), 1);
    });
}

#[test]
fn spare_that_becomes_current_keeps_its_file() {
    simulated(1, async |_| {
        let mut home = StoreFixture::open(Some(Path::new("d"))).await.unwrap();
        home.keep_spare(5).await;
        let spare = home.store.spare().unwrap();
        home.store.publish(&home.log, spare).await.unwrap();
        home = home.reopen().await;
        assert_eq!(home.held(), [Some(5), None]);
        let kept = home.store.current().unwrap().content().await.unwrap();
        assert_eq!(kept, content(5, 300));
    });
}
