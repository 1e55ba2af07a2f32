//! Snapshot files.
//!
//! A file starts with the chunks, each followed by its checksum. Then come the header, the header's
//! length as a little-endian `u32`, and eight magic bytes. The file is written with the suffix
//! `.new`, synced, and renamed.
//!
//! The log metadata names the current file and holds the digest of its header. Every bit is
//! therefore protected: the log covers the header, the header covers the checksums, and the
//! checksums cover the chunks.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use mosaik_base::{
    id::GroupId,
    rt::{
        self,
        fs::{self, Dir, File},
    },
    wire,
};
use serde::{Deserialize, Serialize};

use super::{
    events,
    format::{CHECK_LEN, CHUNK, Header, HeaderError, MAX_MEMBERSHIP, SNAPSHOT_FORMAT},
};
use crate::{
    proto::{journal::SavedEvents, log_id::LogId},
    storage::OpenError,
};

/// The last bytes of every snapshot file.
const MAGIC: [u8; 8] = *b"mosaik-1";
/// Length of the trailer that follows the header.
const TAIL: usize = 4 + MAGIC.len();
/// Maximum size of an encoded header in bytes: the membership, plus room for the other fields.
const MAX_HEADER: usize = MAX_MEMBERSHIP + 1024;
/// An unfinished file is synced after this number of chunks.
///
/// Gain in `tests/compare`, row "compact: longest write" of a store with 30 MB: 34 ms with these syncs, 219 ms with a sync each 4 MiB.
const CHUNKS_PER_SYNC: u64 = (fs::BYTES_PER_SYNC / CHUNK) as u64;
/// The format of [`Pointer`].
const POINTER_FORMAT: u8 = 1;

/// The log metadata value that identifies the current snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pointer {
    version: u8,
    /// The last entry that the snapshot covers.
    last: LogId,
    /// The random part of the file name.
    name: u64,
    /// Digest of the encoded header.
    digest: [u8; 32],
}

impl Pointer {
    pub(crate) fn new(header: &Header, name: u64) -> io::Result<Self> {
        let header_bytes = wire::encode(header).map_err(io::Error::other)?;
        Ok(Self {
            version: POINTER_FORMAT,
            last: header.last,
            name,
            digest: *blake3::hash(&header_bytes).as_bytes(),
        })
    }

    pub(crate) fn encode(&self) -> io::Result<Bytes> {
        let encoded = wire::encode(self).map_err(io::Error::other)?;
        Ok(encoded.into())
    }

    /// Decodes the pointer to a snapshot in `dir`.
    pub(crate) fn decode(dir: &Path, bytes: &[u8]) -> Result<Self, OpenError> {
        // The storage has verified these bytes. Another format may have other fields, so its number is read first.
        if let Some(&found) = bytes.first()
            && found != POINTER_FORMAT
        {
            return Err(OpenError::format(dir, found, POINTER_FORMAT));
        }
        wire::decode(bytes).map_err(|error| {
            let reason = format!("the log's pointer to its snapshot is invalid: {error}");
            OpenError::damaged(dir, reason)
        })
    }

    pub(crate) fn path(&self, dir: &Path, group: GroupId) -> PathBuf {
        path(dir, group, self.name)
    }
}

fn path(dir: &Path, group: GroupId, name: u64) -> PathBuf {
    dir.join(format!("{}{name:016x}.snapshot", prefix(group)))
}

/// Creates a file without a name, whose space is freed when it is closed. Until the name is gone, it passes for an unfinished snapshot.
pub(super) fn create_nameless(dir: &Path, group: GroupId) -> io::Result<File> {
    let partial = path(dir, group, rt::random_u64()).with_added_extension("new");
    File::create_nameless(&partial)
}

/// Writes a chunk and its checksum.
pub(super) fn write_chunk(file: &File, n: u64, chunk: &[u8]) -> io::Result<()> {
    file.write_at(chunk_offset(n), chunk)?;
    match (n + 1).is_multiple_of(CHUNKS_PER_SYNC) {
        true => file.sync_data(),
        false => Ok(()),
    }
}

/// The file name prefix of all snapshots of a group.
fn prefix(group: GroupId) -> String {
    format!("{group}.")
}

/// Durably removes these files of `dir`.
pub(super) fn remove_all(dir: &Path, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        // The file of an export has a name only for a moment.
        fs::remove_if_present(path)?;
    }
    if !paths.is_empty() {
        fs::sync_dir(dir)?;
    }
    Ok(())
}

/// Lists all snapshot files of a group and their events, except those of `kept`.
pub(super) fn others(dir: &Path, group: GroupId, kept: Option<&Path>) -> io::Result<Vec<PathBuf>> {
    let prefix = prefix(group);
    let mut paths = Vec::new();
    for path in fs::list(dir)? {
        let name = path.file_name().and_then(|name| name.to_str());
        let ours = name.is_some_and(|name| {
            let rest = name.strip_prefix(&prefix);
            let extension = rest.and_then(|rest| Some(rest.split_once('.')?.1));
            matches!(
                extension,
                Some("snapshot" | "snapshot.new" | events::EXTENSION)
            )
        });
        if ours && !kept.is_some_and(|kept| path == kept || path == events::path(kept)) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Unused files, queued for removal on a thread that may block.
#[derive(Debug, Default)]
pub(crate) struct StaleFiles {
    paths: Mutex<Vec<PathBuf>>,
}

impl StaleFiles {
    /// Removes the queued files. If a removal fails, the file is removed when the store is
    /// reopened.
    pub(crate) async fn sweep(&self) {
        // The thread gets the paths, and never the queue itself. It can outlive a cancelled caller, and a store
        // that is dropped meanwhile queues its *current* snapshot, which the next start needs.
        let paths = std::mem::take(&mut *rt::lock(&self.paths));
        if paths.is_empty() {
            return;
        }
        rt::blocking(move || {
            for path in paths {
                if let Err(error) = fs::remove_if_present(&path) {
                    tracing::warn!(%error, path = %path.display(), "cannot remove an old snapshot");
                }
            }
        })
        .await;
    }

    fn add(stale_files: &Weak<Self>, path: &Path) {
        // If the store is gone, cleanup is left to the next time it is opened.
        if let Some(stale_files) = stale_files.upgrade() {
            rt::lock(&stale_files.paths).push(path.to_path_buf());
        }
    }
}

/// A complete snapshot file. If dropped before its store, the file is queued for removal.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    name: u64,
    file: Arc<File>,
    stale_files: Weak<StaleFiles>,
}

impl SnapshotFile {
    /// Opens the file that `pointer` points to, and verifies all of it.
    pub(crate) fn open(
        path: PathBuf,
        pointer: &Pointer,
        stale_files: &Arc<StaleFiles>,
    ) -> io::Result<(Header, Self)> {
        let file = File::open_read_only(&path)?;
        let header = verify(&file, pointer)?;
        let opened = Self {
            path,
            name: pointer.name,
            file: Arc::new(file),
            stale_files: Arc::downgrade(stale_files),
        };
        Ok((header, opened))
    }

    /// Opens the file by its name again, and verifies all of it.
    pub(crate) fn verify(&self, header: &Header) -> io::Result<()> {
        let pointer = Pointer::new(header, self.name)?;
        verify(&File::open_read_only(&self.path)?, &pointer).map(drop)
    }

    /// Reads a chunk and its checksum, and verifies it.
    pub(crate) fn read(&self, header: &Header, n: u64) -> io::Result<Bytes> {
        let chunk = read_chunk(&self.file, header, n)?;
        header.verify_chunk(n, chunk.clone()).map_err(|error| {
            let text = format!("{}: {error}", self.path.display());
            io::Error::new(error.kind(), text)
        })?;
        Ok(chunk)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn name(&self) -> u64 {
        self.name
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        // The store holds its current file until the pointer to the next is synced, so no start needs this file.
        // The exception is a store that is itself being dropped, and nothing sweeps its queue afterwards.
        StaleFiles::add(&self.stale_files, &self.path);
        StaleFiles::add(&self.stale_files, &events::path(&self.path));
    }
}

/// A snapshot file that is being written. If dropped unfinished, the file is queued for removal.
#[derive(Debug)]
pub(crate) struct UnfinishedFile {
    dir: Dir,
    path: PathBuf,
    name: u64,
    partial: PathBuf,
    file: Arc<File>,
    finished: AtomicBool,
    stale_files: Weak<StaleFiles>,
}

impl UnfinishedFile {
    pub(crate) fn create(
        dir: &Path,
        group: GroupId,
        stale_files: &Arc<StaleFiles>,
    ) -> io::Result<Self> {
        let name = rt::random_u64();
        let path = path(dir, group, name);
        let partial = path.with_added_extension("new");
        Ok(Self {
            dir: Dir::open(dir)?,
            file: Arc::new(File::create_private(&partial)?),
            path,
            name,
            partial,
            finished: AtomicBool::new(false),
            stale_files: Arc::downgrade(stale_files),
        })
    }

    /// Writes a chunk and its checksum.
    pub(crate) fn write(&self, n: u64, chunk: &[u8]) -> io::Result<()> {
        write_chunk(&self.file, n, chunk)
    }

    /// Writes the file of events, which is durable after [`finish`](Self::finish).
    pub(crate) fn write_events(&self, saved: &SavedEvents) -> io::Result<()> {
        events::write(&self.path, saved)
    }

    /// Writes the header, syncs the file, and durably renames it to its final name.
    pub(crate) fn finish(&self, header: &Header) -> io::Result<SnapshotFile> {
        let mut tail = wire::encode(header).map_err(io::Error::other)?;
        let len = u32::try_from(tail.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        tail.extend_from_slice(&len.to_le_bytes());
        tail.extend_from_slice(&MAGIC);
        self.file.write_at(end(header), &tail)?;
        self.file.sync_data()?;
        fs::rename(&self.partial, &self.path)?;
        self.finished.store(true, Ordering::Relaxed);
        let file = SnapshotFile {
            path: self.path.clone(),
            name: self.name,
            file: self.file.clone(),
            stale_files: self.stale_files.clone(),
        };
        self.dir.sync()?;
        Ok(file)
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        if !self.finished.load(Ordering::Relaxed) {
            StaleFiles::add(&self.stale_files, &self.partial);
            StaleFiles::add(&self.stale_files, &events::path(&self.path));
        }
    }
}

/// The file offset of chunk `n`.
pub(super) fn chunk_offset(n: u64) -> u64 {
    n.saturating_mul((CHUNK + CHECK_LEN) as u64)
}

/// The file offset at which the chunks end.
fn end(header: &Header) -> u64 {
    header.bytes + header.chunks * CHECK_LEN as u64
}

/// Verifies a whole file, and returns its header.
fn verify(file: &File, pointer: &Pointer) -> io::Result<Header> {
    let header = read_header(file, pointer)?;
    let mut checks = blake3::Hasher::new();
    for n in 0..header.chunks {
        let (_, check) = header.verify_chunk(n, read_chunk(file, &header, n)?)?;
        checks.update(&check);
    }
    if *checks.finalize().as_bytes() != header.digest {
        return Err(damaged("its chunks do not match its header"));
    }
    Ok(header)
}

fn read_chunk(file: &File, header: &Header, n: u64) -> io::Result<Bytes> {
    let len = header.chunk_len(n).ok_or(io::ErrorKind::UnexpectedEof)?;
    read_sized_chunk(file, n, len)
}

/// Reads the chunk `n`, which has a payload of `len` bytes and its check.
pub(super) fn read_sized_chunk(file: &File, n: u64, len: usize) -> io::Result<Bytes> {
    let mut chunk = vec![0; len + CHECK_LEN];
    file.read_at(chunk_offset(n), &mut chunk)?;
    Ok(chunk.into())
}

fn read_header(file: &File, pointer: &Pointer) -> io::Result<Header> {
    let len = file.len()?;
    let short = || damaged("it is too short");
    let at = len.checked_sub(TAIL as u64).ok_or_else(short)?;
    let mut tail = [0; TAIL];
    file.read_at(at, &mut tail)?;
    let (header_len, magic) = tail.split_at(TAIL - MAGIC.len());
    let header_len = header_len.first_chunk().copied().map(u32::from_le_bytes);
    let header_len = header_len.map_or(0, |len| len as usize);
    if magic != MAGIC || header_len > MAX_HEADER {
        return Err(damaged("its trailer is invalid"));
    }
    let at = at.checked_sub(header_len as u64).ok_or_else(short)?;
    let mut header = vec![0; header_len];
    file.read_at(at, &mut header)?;
    if *blake3::hash(&header).as_bytes() != pointer.digest {
        return Err(damaged("it is not the snapshot that the log names"));
    }
    // The digest shows that the header is intact. Another format may have other fields, so its number is read first.
    if let Some(&found) = header.first()
        && found != SNAPSHOT_FORMAT
    {
        return Err(io::Error::other(HeaderError::Format { found }));
    }
    let header: Header = wire::decode(&header).map_err(|_| damaged("its header is invalid"))?;
    header
        .verify(header.group, header.charter_id)
        .map_err(damaged)?;
    if at != end(&header) {
        return Err(damaged("it is not as long as its header says"));
    }
    Ok(header)
}

fn damaged(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
