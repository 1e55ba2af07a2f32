//! Opens the database, WAL and mark. Rolls back partial commits and rejects damaged files.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use ::redb::{Builder, Database, ReadableDatabase as _};
use mosaik_base::rt::{
    self,
    fs::{self, File},
};

use super::{
    backend::{Backend, FileGate},
    mark::CommitMark,
    rewrite::remove_copy,
    tables::{self, Contents, Format},
    wal::Wal,
};
use crate::storage::{engine::Change, error::OpenError};

pub(super) const DATABASE: &str = "groups.redb";
pub(super) const WAL: &str = "groups.wal";
pub(super) const MARK: &str = "groups.mark";
/// Size of the page cache: 32 MiB. Frequently read entries are already cached by `GroupLog`.
const CACHE: usize = 32 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Opened {
    pub(super) path: PathBuf,
    pub(super) database: Database,
    pub(super) gate: Arc<FileGate>,
    pub(super) mark: CommitMark,
    pub(super) contents: Contents,
    pub(super) wal: Wal,
    /// The commits that the WAL has and the database lacks.
    pub(super) recovered: Vec<Vec<Change>>,
}

/// Opens or creates the files in `dir`.
///
/// The mark is created first, and stays zero until the complete database has its final name. A
/// database without a mark, or a non-zero mark without a database, therefore means that a file was
/// lost.
pub(super) fn open(dir: &Path) -> Result<Opened, OpenError> {
    let database = dir.join(DATABASE);
    let mark = dir.join(MARK);
    let exists = |path: &Path| fs::exists(path).map_err(|error| OpenError::io(path, &error));
    let missing = |path: &Path, other: &Path| OpenError::Missing {
        path: path.into(),
        other: other.into(),
    };
    let wal = dir.join(WAL);
    drop_untrusted_cache(&database, &wal, &mark)?;
    match (exists(&database)?, exists(&mark)?) {
        (false, _) if exists(&wal)? => return Err(missing(&database, &wal)),
        (true, false) => return Err(missing(&mark, &database)),
        (true, true) => {}
        (false, has_mark) => {
            if !has_mark {
                CommitMark::create(dir, &mark, rt::random_u64())
                    .map_err(|error| OpenError::io(&mark, &error))?;
            }
            let held = CommitMark::open(&mark)?;
            if held.sequence() > 0 {
                return Err(missing(&database, &mark));
            }
            create(dir, &database, held.id())?;
        }
    }
    let gate = Arc::new(FileGate::default());
    // A damaged file can make redb panic. Report the panic as damage.
    let opened = catch_unwind(AssertUnwindSafe(|| open_existing(dir, gate.clone())));
    let opened = opened.unwrap_or_else(|_| {
        let text = "redb panicked while opening it";
        Err(OpenError::damaged(&database, text))
    });
    // After a failed read, any check can fail although the file is sound.
    opened.map_err(|error| match gate.error() {
        Some((kind, reason)) if rt::is_transient(&kind.into()) => OpenError::Io {
            path: database,
            kind,
            reason,
        },
        _ => error,
    })
}

/// An earlier sync may have failed, in any process. The page cache then holds data that the disk lacks, and
/// nothing may be built on that data.
///
/// The mark is written only while all syncs have succeeded. So if the mark is newer than the database, the
/// cache of the database stays. To read the database from the disk costs the row "durable restart" 25 %.
/// Timestamps can mislead, so the `Backend` also drops that cache as soon as a sync fails.
fn drop_untrusted_cache(database: &Path, wal: &Path, mark: &Path) -> Result<(), OpenError> {
    // If a file is missing or has no timestamp, nothing is trusted.
    let is_synced = matches!(fs::is_written_after(mark, database), Ok(true));
    for path in [database, wal, mark] {
        let fails = |error: io::Error| OpenError::io(path, &error);
        if fs::exists(path).map_err(fails)? && !(is_synced && path == database) {
            let file = File::open(path).map_err(fails)?;
            let dropped = file.sync_data().and_then(|()| file.drop_cache());
            dropped.map_err(fails)?;
        }
    }
    Ok(())
}

/// Creates a database under a temporary name, then renames it to `path`.
fn create(dir: &Path, path: &Path, id: u64) -> Result<(), OpenError> {
    let partial = path.with_added_extension("new");
    let fails = |error: &io::Error| OpenError::io(&partial, error);
    let file = File::create_private(&partial).map_err(|error| fails(&error))?;
    let gate = Arc::new(FileGate::default());
    let made =
        initialize(Backend::new(file, gate.clone()), id).and_then(|database| Ok(database.close()?));
    made.map_err(|error| refused(&partial, &gate, error))?;
    fs::rename(&partial, path)
        .and_then(|()| fs::sync_dir(dir))
        .map_err(|error| OpenError::io(path, &error))
}

/// Creates a database without logs.
pub(super) fn initialize(backend: Backend, id: u64) -> Result<Database, ::redb::Error> {
    let database = builder().create_with_backend(backend)?;
    let txn = database.begin_write()?;
    {
        let mut numbers = txn.open_table(tables::NUMBERS)?;
        numbers.insert(tables::FORMAT_KEY, Format::Complete as u64)?;
        numbers.insert(tables::ID_KEY, id)?;
        numbers.insert(tables::SEQUENCE_KEY, 1)?;
        txn.open_table(tables::STATES)?;
        txn.open_table(tables::RECORDS)?;
    }
    txn.commit()?;
    Ok(database)
}

fn open_existing(dir: &Path, gate: Arc<FileGate>) -> Result<Opened, OpenError> {
    let path = dir.join(DATABASE);
    let mark = CommitMark::open(&dir.join(MARK))?;
    let fails = |error: io::Error| OpenError::io(&path, &error);
    let file = File::open(&path).map_err(fails)?;
    // An empty file would become an empty database.
    if file.len().map_err(fails)? == 0 {
        return Err(OpenError::damaged(&path, "it is empty"));
    }
    let database = builder()
        .set_check_integrity_on_open(true)
        .create_with_backend(Backend::new(file, gate.clone()))
        .map_err(|error| refused(&path, &gate, error.into()))?;
    let txn = database.begin_read();
    let txn = txn.map_err(|error| refused(&path, &gate, error.into()))?;
    let contents = tables::load(&path, &txn)?;
    txn.close()
        .map_err(|error| refused(&path, &gate, error.into()))?;
    if contents.id != mark.id() {
        let text = format!("{} belongs to another database", mark.path().display());
        return Err(OpenError::damaged(&path, text));
    }
    let (wal, recovered) = open_wal(dir, &contents)?;
    let found = contents.sequence + recovered.len() as u64;
    if found < mark.sequence() {
        return Err(OpenError::RolledBack {
            path,
            found,
            expected: mark.sequence(),
        });
    }
    remove_copy(&path).map_err(fails)?;
    Ok(Opened {
        path,
        database,
        gate,
        mark,
        contents,
        wal,
        recovered,
    })
}

/// Opens the WAL. A new database, or a database of version 0.1.0, gets an empty WAL.
fn open_wal(dir: &Path, contents: &Contents) -> Result<(Wal, Vec<Vec<Change>>), OpenError> {
    let path = dir.join(WAL);
    let fails = |error: io::Error| OpenError::io(&path, &error);
    match (contents.format, fs::exists(&path).map_err(fails)?) {
        (Format::Complete, false) => Wal::create(dir, &path).map_err(fails)?,
        // The process that created this file, or rewrote the database, may have died before the name was durable.
        (_, true) => fs::sync_dir(dir).map_err(fails)?,
        (Format::NeedsWal, false) => {
            let other = dir.join(DATABASE);
            return Err(OpenError::Missing { path, other });
        }
    }
    Wal::open(&path, contents.id, contents.sequence)
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE);
    builder
}

/// Classifies a redb error as damage or as an I/O error.
fn refused(path: &Path, gate: &FileGate, error: ::redb::Error) -> OpenError {
    match (gate.error(), error) {
        // The file is truncated.
        (Some((io::ErrorKind::UnexpectedEof, _)), error) => OpenError::damaged(path, error),
        (Some((kind, reason)), _) => OpenError::Io {
            path: path.into(),
            kind,
            reason,
        },
        (None, ::redb::Error::Io(error)) if error.kind() != io::ErrorKind::InvalidData => {
            OpenError::io(path, &error)
        }
        (None, error) => OpenError::damaged(path, error),
    }
}
