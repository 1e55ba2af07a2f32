//! The redb storage backend: a real or simulated file of [`rt::fs`](mosaik_base::rt::fs).

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use ::redb::{BackendError, StorageBackend};
use mosaik_base::rt::{self, fs::File};

/// A file that rejects all operations after its first error.
///
/// After a failed sync, the operating system treats unwritten data as written. Neither redb nor its
/// destructors may therefore retry.
#[derive(Debug)]
pub(super) struct Backend {
    file: File,
    gate: Arc<FileGate>,
}

/// Tracks whether the file may still be used. Shared with the engine.
#[derive(Debug, Default)]
pub(super) struct FileGate {
    shut: AtomicBool,
    error: Mutex<Option<(io::ErrorKind, String)>>,
}

impl Backend {
    /// Uses `file` as long as `gate` is open.
    pub(super) fn new(file: File, gate: Arc<FileGate>) -> Self {
        Self { file, gate }
    }
}

impl FileGate {
    /// Makes all later file operations fail.
    pub(super) fn shut(&self) {
        self.shut.store(true, Ordering::Release);
    }

    /// The first error.
    pub(super) fn error(&self) -> Option<(io::ErrorKind, String)> {
        self.error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn pass<T>(&self, work: impl FnOnce() -> io::Result<T>) -> Result<T, BackendError> {
        if self.shut.load(Ordering::Acquire) {
            let text = "the file is out of use after an error";
            return Err(io::Error::new(io::ErrorKind::NotConnected, text).into());
        }
        work().map_err(|error| {
            self.shut();
            let mut first = rt::lock(&self.error);
            first.get_or_insert_with(|| (error.kind(), error.to_string()));
            error.into()
        })
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.gate.pass(|| self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.gate.pass(|| self.file.read_at(offset, out))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.gate.pass(|| self.file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.gate.pass(|| {
            self.file.sync_data().inspect_err(|_| {
                if let Err(error) = self.file.drop_cache() {
                    tracing::warn!(%error, "cannot drop the database's cache after a failed sync");
                }
            })
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.gate.pass(|| self.file.write_at(offset, data))
    }
}
