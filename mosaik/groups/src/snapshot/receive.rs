//! Receiving a snapshot, a chunk at a time.

use std::{io, sync::Arc};

use bytes::Bytes;
use mosaik_base::rt;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    file::UnfinishedFile,
    format::{Header, Snapshot, SnapshotLocation},
    store::SnapshotStoreInner,
    transfers::Transfer,
};

/// A snapshot that is being received. If this is dropped, the transfer can be resumed later.
#[derive(Debug)]
pub struct Receiving {
    store: Arc<SnapshotStoreInner>,
    /// `None` once the transfer is finished.
    incoming: Option<Incoming>,
    transfer: Transfer,
    _permit: OwnedSemaphorePermit,
}

/// The part of a snapshot that has been received so far.
#[derive(Debug)]
pub struct Incoming {
    header: Header,
    next: u64,
    /// Boxed because the hasher takes two kilobytes.
    checks: Box<blake3::Hasher>,
    location: Partial,
}

#[derive(Debug)]
enum Partial {
    Memory(Vec<Bytes>),
    File(Arc<UnfinishedFile>),
}

impl Receiving {
    pub(crate) async fn begin(store: &Arc<SnapshotStoreInner>, header: Header) -> io::Result<Self> {
        let verified = header.verify(store.group, store.charter_id);
        verified.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let permit = store.receiving.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            let text = "too many snapshots are being received at once";
            io::Error::new(io::ErrorKind::ResourceBusy, text)
        })?;
        let partial = store.state().partial.take();
        // The header holds the digest of all chunks, so an equal header means equal bytes, whoever sends them.
        let incoming = match partial.filter(|partial| partial.header == header) {
            Some(partial) => partial,
            None => Incoming::begin(store, header).await?,
        };
        Ok(Self {
            store: store.clone(),
            transfer: store.transfers.receive(&incoming.header),
            incoming: Some(incoming),
            _permit: permit,
        })
    }

    /// Number of the next expected chunk.
    pub fn next(&self) -> u64 {
        self.incoming.as_ref().map_or(0, |incoming| incoming.next)
    }

    /// Adds the next chunk, in the form that [`Snapshot::chunk`] returns.
    ///
    /// # Errors
    /// Fails if the chunk is damaged or out of order, or on a disk error.
    pub async fn push(&mut self, chunk: Bytes) -> io::Result<()> {
        let incoming = self.incoming.as_mut().ok_or_else(finished)?;
        incoming.push(chunk).await?;
        self.transfer.advance(incoming.next);
        Ok(())
    }

    /// Completes the transfer. The snapshot only becomes current once it is installed.
    ///
    /// # Errors
    /// Fails if chunks are missing, if the chunks do not match the header's digest, or on a disk
    /// error.
    pub async fn finish(mut self) -> io::Result<Snapshot> {
        if self.next()
            < self
                .incoming
                .as_ref()
                .map_or(0, |incoming| incoming.header.chunks)
        {
            let text = format!("a snapshot ends before chunk {}", self.next());
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        let incoming = self.incoming.take().ok_or_else(finished)?;
        incoming.finish().await
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        if let Some(incoming) = self.incoming.take().filter(|incoming| incoming.next > 0) {
            self.store.state().partial = Some(incoming);
        }
    }
}

impl Incoming {
    pub(super) fn last_index(&self) -> u64 {
        self.header.last.index
    }

    async fn begin(store: &Arc<SnapshotStoreInner>, header: Header) -> io::Result<Self> {
        store.sweep().await;
        let location = if let Some(dir) = store.dir.clone() {
            let group = store.group;
            let stale_files = store.stale_files.clone();
            let create = move || UnfinishedFile::create(&dir, group, &stale_files);
            Partial::File(Arc::new(rt::retry_blocking(create).await?))
        } else {
            Partial::Memory(Vec::new())
        };
        Ok(Self {
            header,
            next: 0,
            checks: Box::default(),
            location,
        })
    }

    async fn push(&mut self, chunk: Bytes) -> io::Result<()> {
        let n = self.next;
        let (_, check) = self.header.verify_chunk(n, chunk.clone())?;
        match &mut self.location {
            Partial::Memory(chunks) => chunks.push(chunk),
            Partial::File(unfinished) => {
                let unfinished = unfinished.clone();
                rt::retry_blocking(move || unfinished.write(n, &chunk)).await?;
            }
        }
        self.checks.update(&check);
        self.next += 1;
        Ok(())
    }

    async fn finish(self) -> io::Result<Snapshot> {
        let header = self.header;
        if *self.checks.finalize().as_bytes() != header.digest {
            let text = "the chunks of a snapshot do not match its header";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        match self.location {
            Partial::Memory(chunks) => Ok(Snapshot::new(header, SnapshotLocation::Memory(chunks))),
            Partial::File(unfinished) => {
                rt::blocking(move || {
                    let file = unfinished.finish(&header)?;
                    Ok(Snapshot::new(
                        header,
                        SnapshotLocation::File(Arc::new(file)),
                    ))
                })
                .await
            }
        }
    }
}

fn finished() -> io::Error {
    io::Error::other("a snapshot was received already")
}
