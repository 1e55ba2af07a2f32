//! Replaces the database with a copy of its live rows. The file shrinks, and its freed pages are gone.
//!
//! The copy is made step by step from one read transaction, while commits continue. Those commits collect in a *backlog*,
//! and are then repeated on the copy in rounds. The writer waits only for the last round, and for the rename that puts
//! the copy in the place of the database.
//!
//! Until the rename, the old database and the WAL have all commits. The copy is synced before the rename, and then has all
//! commits by itself. No later commit is made until the new name is durable. So a power cut at any step loses nothing.

use std::{
    fmt, io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};

use ::redb::{Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _};
use mosaik_base::rt::{
    self,
    fs::{self, File},
    lock,
};

use super::{
    Commits, Error, Redb,
    backend::{Backend, FileGate},
    open,
    tables::{self, Format},
    write_changes,
};
use crate::storage::{engine::Change, error::RewriteError, record::Record, state::Op};

/// The bytes that one step copies and syncs: 4 MiB. Unit tests take small steps, so that their faults hit each kind of step.
const STEP_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };
/// The most commits that wait in memory for the copy, in bytes: 256 MiB.
const MAX_BACKLOG: usize = 256 << 20;
/// The most rounds in which the copy catches up while commits continue. The writer then waits while the rest of the
/// backlog is copied.
const MAX_ROUNDS: u32 = 8;
/// On a disk with less free space than [`fs::COPY_RESERVE`], the copy may still grow to a sixteenth of the free space,
/// because such a disk needs the rewrite most.
const SMALL_PART: u64 = 16;

/// A copy in progress.
pub(super) struct Rewrite {
    copy: Database,
    /// Shutting this gate makes all further operations on the copy's file fail.
    gate: Arc<FileGate>,
    /// The rows at the start, until all of them are copied.
    source: Option<ReadTransaction>,
    /// Where the rows begin that are not copied yet. A key consists of a group's id and a log index.
    next: Bound<[u8; 40]>,
    /// The bytes of the entries in the copy.
    copied: usize,
    rounds: u32,
}

/// The commits that the copy lacks.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    changes: Vec<Change>,
    bytes: usize,
}

impl Backlog {
    /// Adds a commit. Returns `None` if the backlog becomes too large, which makes the rewrite fail as `Outpaced`.
    pub(super) fn with(mut self, change: &Change) -> Option<Self> {
        self.bytes += change.ops().iter().map(Op::size).sum::<usize>();
        self.changes.push(change.clone());
        (self.bytes <= MAX_BACKLOG).then_some(self)
    }
}

impl Redb {
    /// Takes the next step, and returns whether the rewrite is complete. After an error, the next call begins again.
    pub(super) fn advance_rewrite(&self) -> Result<bool, RewriteError> {
        let mut running = lock(&self.rewrite);
        // Stop if the engine has closed or failed. After a close, the files may belong to another engine.
        lock(&self.database).clone()?;
        let step = || match running.take() {
            None if !lock(&self.commits).has_garbage => Ok(None),
            None => self.begin_rewrite().map(Some),
            Some(rewrite) => self.continue_rewrite(rewrite),
        };
        let next = rt::caught(step).unwrap_or_else(|panic| Err(of_copy(Error::panicked(&*panic))));
        *running = next.inspect_err(|_| self.discard_copy())?;
        Ok(running.is_none())
    }

    pub(super) fn discard_copy(&self) {
        let mut commits = lock(&self.commits);
        commits.backlog = None;
        commits.has_garbage = true;
        drop(commits);
        if let Err(error) = remove_copy(&self.path) {
            tracing::warn!(%error, "an unfinished copy of the logs stays until the next start");
        }
    }

    fn begin_rewrite(&self) -> Result<Rewrite, RewriteError> {
        self.check_room(STEP_BYTES)?;
        let file = File::create_private(&copy_of(&self.path)).map_err(of_copy)?;
        let gate = Arc::new(FileGate::default());
        let id = lock(&self.commits).mark.id();
        let copy = open::initialize(Backend::new(file, gate.clone()), id).map_err(of_copy)?;
        let source = self.write(|commits, database| {
            commits.checkpoint(database, Format::NeedsWal)?;
            commits.backlog = Some(Backlog::default());
            commits.has_garbage = false;
            Ok(database.begin_read()?)
        })?;
        Ok(Rewrite {
            copy,
            gate,
            source: Some(source),
            next: Bound::Unbounded,
            copied: 0,
            rounds: 0,
        })
    }

    /// Copies the next rows, or else repeats the backlog on the copy. Returns `None` once the copy has replaced the
    /// database.
    fn continue_rewrite(&self, mut rewrite: Rewrite) -> Result<Option<Rewrite>, RewriteError> {
        if let Some(source) = &rewrite.source {
            let rows = self.with(|_| read_rows(source, rewrite.next.as_ref()))?;
            rewrite.copied += rows.iter().map(|(_, sealed)| sealed.len()).sum::<usize>();
            self.check_room(rewrite.copied)?;
            match rows.last() {
                Some((last, _)) => rewrite.next = Bound::Excluded(*last),
                None => rewrite.source = None,
            }
            insert_rows(&rewrite.copy, &rows).map_err(of_copy)?;
            return Ok(Some(rewrite));
        }
        let mut commits = lock(&self.commits);
        let backlog = commits.backlog.take().ok_or(RewriteError::Outpaced)?;
        rewrite.copied += backlog.bytes;
        self.check_room(rewrite.copied)?;
        if backlog.bytes > STEP_BYTES && rewrite.rounds < MAX_ROUNDS {
            commits.backlog = Some(Backlog::default());
            drop(commits);
            rewrite.rounds += 1;
            let txn = rewrite.copy.begin_write().map_err(of_copy)?;
            write_changes(&txn, &backlog.changes).map_err(of_copy)?;
            txn.commit().map_err(of_copy)?;
            return Ok(Some(rewrite));
        }
        // This is the last round. `commits` stays locked until the switch, so the copy misses no commit.
        complete(&rewrite.copy, &commits, &backlog).map_err(of_copy)?;
        // Load the copy as the next start will. A fault must show now, while the old database still exists.
        let copied = rewrite.copy.begin_read().map_err(of_copy)?;
        tables::load(&copy_of(&self.path), &copied).map_err(of_copy)?;
        drop(copied);
        let old = self.switch_to(rewrite, &mut commits)?;
        // The system may take long to free a large file, and the writer must not wait for that.
        drop(commits);
        drop(old);
        Ok(None)
    }

    /// Renames the copy over the database, wipes the WAL, and continues on the copy. Returns the old database.
    fn switch_to(
        &self,
        rewrite: Rewrite,
        commits: &mut Commits,
    ) -> Result<Arc<Database>, RewriteError> {
        let dir = fs::Dir::open(self.dir()).map_err(of_copy)?;
        // After an error, it is unknown which of the two files has the database's name. So `with` disables the engine,
        // and the next start opens whichever file it finds.
        let renamed = self.with(|_| {
            let renamed = fs::rename(&copy_of(&self.path), &self.path).and_then(|()| dir.sync());
            renamed.map_err(|error| Error::file(&self.path, error))?;
            let wiped = commits.wal.wipe();
            wiped.map_err(|error| Error::file(commits.wal.path(), error))
        });
        let mut database = lock(&self.database);
        let old = renamed
            .and(database.clone())
            .inspect_err(|_| rewrite.gate.shut())?;
        *database = Ok(Arc::new(rewrite.copy));
        *lock(&self.gate) = rewrite.gate;
        drop(database);
        commits.forget_pending();
        Ok(old)
    }

    fn check_room(&self, copied: usize) -> Result<(), RewriteError> {
        match fs::space(self.dir()).map_err(of_copy)? {
            Some((free, _)) if free < fs::COPY_RESERVE.min(SMALL_PART * copied as u64) => {
                Err(RewriteError::NoRoom)
            }
            _ => Ok(()),
        }
    }

    fn dir(&self) -> &Path {
        self.path.parent().expect("the database is in a directory")
    }
}

/// Removes the unfinished copy of a database, if there is one.
pub(super) fn remove_copy(database: &Path) -> io::Result<()> {
    let copy = copy_of(database);
    match fs::exists(&copy)? {
        true => fs::remove(&copy),
        false => Ok(()),
    }
}

fn copy_of(database: &Path) -> PathBuf {
    database.with_added_extension("new")
}

/// The key of a log entry, and the entry as it is stored, with its checksum.
type Row = ([u8; 40], Vec<u8>);

fn read_rows(source: &ReadTransaction, from: Bound<&[u8; 40]>) -> Result<Vec<Row>, Error> {
    let table = source.open_table(tables::RECORDS)?;
    let mut rows = Vec::new();
    let mut bytes = 0;
    for row in table.range((from, Bound::Unbounded))? {
        let (key, sealed) = row?;
        // The copy's pages get new checksums, which must not vouch for a damaged entry.
        let index = tables::index(key.value());
        let checked = Record::unseal(key.value(), index, sealed.value());
        checked.map_err(|error| Error::Entry(format!("{error}, at {index}")))?;
        rows.push((*key.value(), sealed.value().to_vec()));
        bytes += sealed.value().len();
        if bytes >= STEP_BYTES {
            break;
        }
    }
    Ok(rows)
}

fn insert_rows(copy: &Database, rows: &[Row]) -> Result<(), Error> {
    let txn = copy.begin_write()?;
    let mut table = txn.open_table(tables::RECORDS)?;
    for (key, sealed) in rows {
        table.insert(key, sealed.as_slice())?;
    }
    drop(table);
    Ok(txn.commit()?)
}

/// Adds the last commits and the states of all logs.
fn complete(copy: &Database, commits: &Commits, backlog: &Backlog) -> Result<(), Error> {
    let txn = copy.begin_write()?;
    write_changes(&txn, &backlog.changes)?;
    commits.write_states(
        &txn,
        commits.states.keys().copied().collect(),
        Format::NeedsWal,
    )?;
    Ok(txn.commit()?)
}

/// Wraps an error that ends only the rewrite, and leaves the database in use.
fn of_copy(error: impl fmt::Display) -> RewriteError {
    RewriteError::Copy(error.to_string())
}

impl fmt::Debug for Rewrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rewrite").finish_non_exhaustive()
    }
}
