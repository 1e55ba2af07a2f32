//! Snapshots: the state of a replica up to an entry, in chunks.

use std::{
    fmt, io,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use mosaik_base::{id::GroupId, rt, wire::Window};
use serde::{Deserialize, Serialize};

use super::{events, file::SnapshotFile};
use crate::proto::{
    founding::charter::CharterId,
    journal::SavedEvents,
    log_id::{LogId, MAX_INDEX},
};

/// The format of snapshots that this version writes and reads.
pub(crate) const SNAPSHOT_FORMAT: u8 = 2;
/// Size of a chunk: 256 KiB. The last chunk may be shorter.
pub const CHUNK: usize = 256 * 1024;
/// Length of the checksum that follows each chunk, in bytes.
pub const CHECK_LEN: usize = 32;
/// Maximum size of a snapshot: 64 GiB.
pub(crate) const MAX_SNAPSHOT: u64 = 64 << 30;
/// Maximum size of an encoded membership: 64 KiB.
pub(crate) const MAX_MEMBERSHIP: usize = 64 * 1024;

/// Describes a snapshot's origin, log position and contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The snapshot format version.
    pub version: u8,
    pub group: GroupId,
    pub charter_id: CharterId,
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The last membership among the covered entries, encoded as in the log. Empty if there is
    /// none.
    pub membership: Bytes,
    /// The entry that holds `membership`.
    pub(crate) membership_at: Option<LogId>,
    /// Number of chunks.
    pub chunks: u64,
    /// Bytes of all chunks, without checksums.
    pub bytes: u64,
    /// Digest of the checksums of all chunks.
    pub digest: [u8; 32],
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// The sender runs a newer version: update this member.
    #[error("a snapshot has format {found}, this version knows {SNAPSHOT_FORMAT}")]
    Format { found: u8 },
    /// The sender is faulty: the snapshot belongs to another group or charter.
    #[error("a snapshot belongs to {group:?} in {charter_id:?}")]
    Foreign {
        group: GroupId,
        charter_id: CharterId,
    },
    /// The state is too large, or the sender is faulty.
    #[error("a snapshot of {bytes} bytes is over the limit of {MAX_SNAPSHOT}")]
    TooLarge { bytes: u64 },
    /// The sender is faulty: the header's fields are inconsistent.
    #[error("a snapshot's header contradicts itself")]
    Unsound,
}

impl Header {
    /// Checks that the header is well-formed and belongs to the given group and charter.
    pub fn verify(&self, group: GroupId, charter_id: CharterId) -> Result<(), HeaderError> {
        if self.version != SNAPSHOT_FORMAT {
            let found = self.version;
            return Err(HeaderError::Format { found });
        }
        if (self.group, self.charter_id) != (group, charter_id) {
            let group = self.group;
            let charter_id = self.charter_id;
            return Err(HeaderError::Foreign { group, charter_id });
        }
        if self.bytes > MAX_SNAPSHOT {
            let bytes = self.bytes;
            return Err(HeaderError::TooLarge { bytes });
        }
        let membership_is_known = self.membership.is_empty() == self.membership_at.is_none()
            && self.membership_at.is_none_or(|at| at <= self.last);
        let sound = self.bytes > 0
            && self.chunks == self.bytes.div_ceil(CHUNK as u64)
            && self.last.index < MAX_INDEX
            && self.membership.len() <= MAX_MEMBERSHIP
            && membership_is_known;
        sound.then_some(()).ok_or(HeaderError::Unsound)
    }

    /// Length of chunk `n` without its checksum, or `None` past the last chunk.
    pub(crate) fn chunk_len(&self, n: u64) -> Option<usize> {
        let before = n.checked_mul(CHUNK as u64)?;
        let rest = self.bytes.checked_sub(before).filter(|rest| *rest > 0)?;
        Some(usize::try_from(rest).map_or(CHUNK, |rest| rest.min(CHUNK)))
    }

    /// Verifies the length and checksum of chunk `n`. Returns the payload and the checksum.
    pub(crate) fn verify_chunk(&self, n: u64, mut chunk: Bytes) -> io::Result<(Bytes, Bytes)> {
        let len = self
            .chunk_len(n)
            .filter(|len| chunk.len() == len + CHECK_LEN);
        let damaged = || {
            let text = format!("chunk {n} of a snapshot fails its checksum");
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let payload = chunk.split_to(len.ok_or_else(damaged)?);
        if chunk[..] != check(n, &payload) {
            return Err(damaged());
        }
        Ok((payload, chunk))
    }
}

/// The checksum of the payload of chunk `n`.
pub(crate) fn check(n: u64, payload: &[u8]) -> [u8; CHECK_LEN] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&n.to_le_bytes());
    hasher.update(payload);
    *hasher.finalize().as_bytes()
}

/// A shared handle to a snapshot in memory or in a file. The file is kept while any clone exists.
///
/// All reads wait until a transient error has passed, so a failed read means damage.
#[derive(Clone)]
pub struct Snapshot {
    inner: Arc<Inner>,
}

struct Inner {
    header: Header,
    location: SnapshotLocation,
    /// Whether a read has failed.
    is_damaged: AtomicBool,
}

pub(crate) enum SnapshotLocation {
    /// All chunks, each with its checksum.
    Memory(Vec<Bytes>),
    File(Arc<SnapshotFile>),
}

impl Snapshot {
    pub(crate) fn new(header: Header, location: SnapshotLocation) -> Self {
        let inner = Arc::new(Inner {
            header,
            location,
            is_damaged: AtomicBool::new(false),
        });
        Self { inner }
    }

    pub fn header(&self) -> &Header {
        &self.inner.header
    }

    /// Whether a read or a verification of the file has failed.
    pub(crate) fn is_damaged(&self) -> bool {
        self.inner.is_damaged.load(Ordering::Relaxed)
    }

    /// Whether a snapshot up to the entry at `index` would be no better than this snapshot.
    pub(crate) fn outranks(&self, index: u64) -> bool {
        let last = self.header().last.index;
        last > index || (last == index && !self.is_damaged())
    }

    /// Checks the file as a restart would. A failure marks the snapshot as damaged.
    pub async fn verify(&self) {
        let SnapshotLocation::File(file) = &self.inner.location else {
            return;
        };
        let inner = self.inner.clone();
        let reading = file.clone();
        if let Err(error) = rt::retry_blocking(move || reading.verify(&inner.header)).await {
            self.inner.note_failure(file, &error);
        }
    }

    /// Returns verified chunk `n` with its checksum, ready to send, or `None` past the last chunk.
    pub async fn chunk(&self, n: u64) -> io::Result<Option<Bytes>> {
        if self.header().chunk_len(n).is_none() {
            return Ok(None);
        }
        match &self.inner.location {
            SnapshotLocation::Memory(chunks) => {
                let chunk = usize::try_from(n).ok().and_then(|n| chunks.get(n));
                Ok(chunk.cloned())
            }
            SnapshotLocation::File(_) => {
                let inner = self.inner.clone();
                rt::retry_blocking(move || inner.read(n)).await.map(Some)
            }
        }
    }

    /// Reads and verifies the whole payload.
    pub async fn content(&self) -> io::Result<Vec<u8>> {
        let snapshot = self.clone();
        rt::retry_blocking(move || snapshot.blocking_content()).await
    }

    /// Like `content`, on the calling thread.
    fn blocking_content(&self) -> io::Result<Vec<u8>> {
        let bytes = usize::try_from(self.header().bytes);
        let bytes = bytes.map_err(|_| io::ErrorKind::FileTooLarge)?;
        let mut content = Vec::with_capacity(bytes);
        self.append_chunks(0..self.header().chunks, &mut content)?;
        Ok(content)
    }

    /// Lets `decode` take the payload part by part, and waits for the result. A large state is decoded on a
    /// [copy thread](rt::copying).
    pub fn decode<T: Send + 'static>(
        &self,
        decode: impl FnOnce(Window<'_>) -> T + Send + 'static,
    ) -> T {
        let snapshot = self.clone();
        let is_large = self.header().bytes >= rt::LARGE_ENCODING;
        rt::copying(is_large, move || snapshot.stream(decode))
    }

    fn stream<T>(&self, read: impl FnOnce(Window<'_>) -> T) -> T {
        let mut next = 0;
        let mut fetch = |wanted: u64, bytes: &mut Vec<u8>| {
            let first = next;
            next += wanted.div_ceil(CHUNK as u64);
            self.append_chunks(first..next, bytes)?;
            Ok(self.header().bytes.saturating_sub(next * CHUNK as u64))
        };
        read(Window::fetching(self.header().bytes, &mut fetch))
    }

    /// Reads and verifies chunks on the calling thread, and appends their payloads.
    fn append_chunks(&self, chunks: Range<u64>, content: &mut Vec<u8>) -> io::Result<()> {
        for n in chunks {
            let chunk = self.inner.read(n)?;
            let payload = chunk.len().saturating_sub(CHECK_LEN);
            content.extend_from_slice(chunk.get(..payload).unwrap_or_default());
        }
        Ok(())
    }

    /// Reads the events that this node has saved with the snapshot, if there are any.
    pub async fn events(&self) -> io::Result<Option<SavedEvents>> {
        let snapshot = self.clone();
        rt::retry_blocking(move || snapshot.path().map_or(Ok(None), events::read)).await
    }

    /// The random part of the file name, or 0 for an in-memory snapshot.
    pub fn name(&self) -> u64 {
        match &self.inner.location {
            SnapshotLocation::Memory(_) => 0,
            SnapshotLocation::File(file) => file.name(),
        }
    }

    pub fn path(&self) -> Option<&Path> {
        match &self.inner.location {
            SnapshotLocation::Memory(_) => None,
            SnapshotLocation::File(file) => Some(file.path()),
        }
    }
}

impl Inner {
    fn read(&self, n: u64) -> io::Result<Bytes> {
        match &self.location {
            SnapshotLocation::Memory(chunks) => {
                let chunk = usize::try_from(n).ok().and_then(|n| chunks.get(n));
                chunk.cloned().ok_or(io::ErrorKind::UnexpectedEof.into())
            }
            SnapshotLocation::File(file) => file
                .read(&self.header, n)
                .inspect_err(|error| self.note_failure(file, error)),
        }
    }

    fn note_failure(&self, file: &SnapshotFile, error: &io::Error) {
        if !rt::is_transient(error) && !self.is_damaged.swap(true, Ordering::Relaxed) {
            let path = file.path().display();
            tracing::warn!(%error, %path, "a snapshot is damaged and will be replaced");
        }
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Snapshot");
        debug.field("header", self.header());
        debug.field("path", &self.path()).finish()
    }
}

/// A writer that splits its input into checksummed chunks and passes each chunk to `put`.
pub(crate) struct Chunker<P> {
    put: P,
    chunk: BytesMut,
    chunks: u64,
    bytes: u64,
    checks: blake3::Hasher,
}

impl<P: FnMut(u64, Bytes) -> io::Result<()>> Chunker<P> {
    pub(crate) fn new(put: P) -> Self {
        Self {
            put,
            chunk: BytesMut::new(),
            chunks: 0,
            bytes: 0,
            checks: blake3::Hasher::new(),
        }
    }

    /// Emits the last chunk. Returns the number of chunks, their total payload bytes, and the
    /// digest.
    pub(crate) fn finish(mut self) -> io::Result<(u64, u64, [u8; 32])> {
        if !self.chunk.is_empty() {
            self.seal()?;
        }
        Ok((self.chunks, self.bytes, *self.checks.finalize().as_bytes()))
    }

    fn seal(&mut self) -> io::Result<()> {
        self.bytes += self.chunk.len() as u64;
        if self.bytes > MAX_SNAPSHOT {
            let bytes = self.bytes;
            return Err(io::Error::other(HeaderError::TooLarge { bytes }));
        }
        let check = check(self.chunks, &self.chunk);
        self.checks.update(&check);
        self.chunk.extend_from_slice(&check);
        (self.put)(self.chunks, self.chunk.split().freeze())?;
        self.chunks += 1;
        Ok(())
    }
}

impl<P: FnMut(u64, Bytes) -> io::Result<()>> io::Write for Chunker<P> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        if self.chunk.len() == CHUNK {
            self.seal()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
