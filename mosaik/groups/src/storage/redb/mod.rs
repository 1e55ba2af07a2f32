//! The on-disk engine: one redb database for all logs, behind a write-ahead log.
//!
//! A commit goes to the [`wal`] if it fits there. Otherwise a *checkpoint* writes the commit and
//! the contents of the WAL to the database, in one transaction. Both ways take one sync, but a
//! transaction also rewrites several pages.
//!
//! redb writes changes to free pages, then writes a header that points to these pages. After a
//! crash, redb uses the newer of its two headers whose pages verify. [`open`] adds checks for
//! losses that redb cannot detect.

pub mod aside;
mod backend;
mod mark;
mod open;
mod rewrite;
mod tables;
mod wal;

use std::{
    any::Any,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use ::redb::{Database, ReadableDatabase as _, ReadableTable as _, WriteTransaction};
use mosaik_base::{
    compact::{VecMap, VecSet},
    id::GroupId,
    rt::{self, lock},
    wire::EncodeError,
};

use self::{
    backend::FileGate,
    mark::CommitMark,
    rewrite::{Backlog, Rewrite},
    tables::{Format, key},
    wal::Wal,
};
use super::{
    engine::{Change, ChangeResult, LogEngine},
    error::{Failure, OpenError, RewriteError},
    record::Record,
    state::{GroupState, Op},
};
use crate::proto::log_size_index::LogSizeIndex;

type Records<'a> = ::redb::Table<'a, &'static [u8; 40], &'static [u8]>;

#[derive(Debug)]
pub(super) struct Redb {
    path: PathBuf,
    /// The gate of the open database. Locked after `database`.
    gate: Mutex<Arc<FileGate>>,
    /// Locked for each step of a rewrite, and before `commits`.
    rewrite: Mutex<Option<Rewrite>>,
    /// The open database, or the failure that closed it.
    database: Mutex<Result<Arc<Database>, Failure>>,
    /// Locked for the duration of a commit or a checkpoint.
    commits: Mutex<Commits>,
    first_stale: FirstStale,
}

/// For each log, the first index at which the database may differ from the committed entries. It
/// has its own lock, so that a read of older entries waits for no sync.
type FirstStale = Arc<Mutex<VecMap<GroupId, u64>>>;

/// The writing side of the engine.
#[derive(Debug)]
struct Commits {
    /// Sequence number of the last commit.
    sequence: u64,
    /// The state of each log, including the `pending` changes.
    states: VecMap<GroupId, GroupState>,
    /// The accepted changes since the last checkpoint.
    pending: Vec<Change>,
    first_stale: FirstStale,
    wal: Wal,
    mark: CommitMark,
    /// Whether the files may hold removed entries.
    has_garbage: bool,
    /// Set during a rewrite.
    backlog: Option<Backlog>,
}

impl Redb {
    /// Opens and verifies the files in `dir`, or creates them.
    pub(super) fn open(dir: &Path) -> Result<Self, OpenError> {
        let opened = open::open(dir)?;
        let mut commits = Commits {
            sequence: opened.contents.sequence + opened.recovered.len() as u64,
            states: opened.contents.states,
            pending: Vec::new(),
            first_stale: FirstStale::default(),
            wal: opened.wal,
            mark: opened.mark,
            has_garbage: true,
            backlog: None,
        };
        for change in opened.recovered.iter().flatten() {
            let result = commits.apply(change);
            if !result.is_accepted() {
                let reason = format!("a commit does not fit the database: {result:?}");
                return Err(OpenError::damaged(commits.wal.path(), reason));
            }
        }
        let engine = Self {
            path: opened.path,
            gate: Mutex::new(opened.gate),
            rewrite: Mutex::default(),
            database: Mutex::new(Ok(Arc::new(opened.database))),
            first_stale: commits.first_stale.clone(),
            commits: Mutex::new(commits),
        };
        let recovered =
            engine.write(|commits, database| commits.checkpoint(database, Format::NeedsWal));
        match recovered.and_then(|()| engine.write(|commits, _| commits.sync_mark())) {
            Ok(()) => Ok(engine),
            Err(Failure::Io { path, kind, reason }) => Err(OpenError::Io { path, kind, reason }),
            Err(Failure::Damaged { path, reason }) => Err(OpenError::Damaged { path, reason }),
            Err(failure) => Err(OpenError::damaged(&engine.path, failure)),
        }
    }

    /// Runs `work` as the only writer. A failure disables the engine before the next writer starts.
    fn write<T>(
        &self,
        work: impl FnOnce(&mut Commits, &Database) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let mut commits = lock(&self.commits);
        self.with(|database| work(&mut commits, database))
    }

    /// Makes a checkpoint if the WAL changes an entry of `group` before the index `end`. Except
    /// after a purge, this is rare, because `GroupLog` caches the tail of the log.
    fn prepare_read(&self, group: GroupId, end: u64) -> Result<(), Failure> {
        let first_stale = lock(&self.first_stale).get(&group).copied();
        if first_stale.is_some_and(|index| index < end) {
            self.write(|commits, database| commits.checkpoint(database, Format::NeedsWal))?;
        }
        Ok(())
    }

    /// Runs `work` on the database. Any error disables the database permanently.
    fn with<T>(&self, work: impl FnOnce(&Database) -> Result<T, Error>) -> Result<T, Failure> {
        let database = lock(&self.database).clone()?;
        // Treat a panic like any other failure, so that the process survives.
        let done = catch_unwind(AssertUnwindSafe(|| work(&database)));
        let done = done.unwrap_or_else(|panic| Err(Error::panicked(&*panic)));
        done.map_err(|error| {
            let failure = self.failure(error);
            self.end(failure)
        })
    }

    /// Disables the database. Returns `failure`, or the earlier failure if there is one.
    fn end(&self, failure: Failure) -> Failure {
        let mut database = lock(&self.database);
        lock(&self.gate).shut();
        match &*database {
            Err(first) => first.clone(),
            Ok(_) => {
                *database = Err(failure.clone());
                failure
            }
        }
    }

    fn failure(&self, error: Error) -> Failure {
        let path = self.path.clone();
        let io = |kind, reason| Failure::Io {
            path: path.clone(),
            kind,
            reason,
        };
        match (lock(&self.gate).error(), error) {
            (_, Error::File { path, error }) => Failure::Io {
                path,
                kind: error.kind(),
                reason: error.to_string(),
            },
            (_, Error::Panicked(reason)) => Failure::Panicked {
                path: path.clone(),
                reason,
            },
            (Some((kind, reason)), _) => io(kind, reason),
            (None, Error::Database(::redb::Error::Io(error))) => {
                io(error.kind(), error.to_string())
            }
            (None, Error::Database(error)) => Failure::Damaged {
                path: path.clone(),
                reason: error.to_string(),
            },
            (None, Error::Entry(reason)) => Failure::Damaged {
                path: path.clone(),
                reason,
            },
        }
    }
}

impl Commits {
    /// Applies `changes` and makes the accepted changes durable with one sync.
    fn commit(
        &mut self,
        database: &Database,
        changes: &[&Change],
    ) -> Result<Vec<ChangeResult>, Error> {
        let first = self.pending.len();
        let results = changes.iter().map(|change| self.apply(change)).collect();
        let accepted = &self.pending[first..];
        if !accepted.is_empty() {
            self.sequence += 1;
            let appended = self.wal.append(self.sequence, accepted);
            if !appended.map_err(|error| Error::file(self.wal.path(), error))? {
                self.checkpoint(database, Format::NeedsWal)?;
            }
            let marked = self.mark.write(self.sequence);
            marked.map_err(|error| Error::file(self.mark.path(), error))?;
        }
        Ok(results)
    }

    fn sync_mark(&mut self) -> Result<(), Error> {
        let synced = self
            .mark
            .write(self.sequence)
            .and_then(|()| self.mark.sync());
        synced.map_err(|error| Error::file(self.mark.path(), error))
    }

    /// Applies a change in memory. An accepted change becomes pending.
    fn apply(&mut self, change: &Change) -> ChangeResult {
        let group = change.group();
        let mut state = self.states.remove(&group);
        let result = change.apply(&mut state);
        self.states.extend(state.map(|state| (group, state)));
        if result.is_accepted() {
            self.pending.push(change.clone());
            self.backlog = self.backlog.take().and_then(|backlog| backlog.with(change));
            let removes = |op: &Op| matches!(op, Op::Truncate(_) | Op::Purge(_) | Op::Erase { .. });
            self.has_garbage |= change.ops().iter().any(removes);
            for index in change.ops().iter().filter_map(Op::first_changed_index) {
                let mut first_stale = lock(&self.first_stale);
                let first = first_stale.entry(group).or_insert(index);
                *first = index.min(*first);
            }
        }
        result
    }

    /// Writes the pending changes to the database in one transaction, and frees the WAL.
    fn checkpoint(&mut self, database: &Database, format: Format) -> Result<(), Error> {
        let txn = database.begin_write()?;
        write_changes(&txn, &self.pending)?;
        self.write_states(
            &txn,
            self.pending.iter().map(Change::group).collect(),
            format,
        )?;
        txn.commit()?;
        self.forget_pending();
        Ok(())
    }

    /// Writes the states of these logs, and the numbers of the database.
    fn write_states(
        &self,
        txn: &WriteTransaction,
        groups: VecSet<GroupId>,
        format: Format,
    ) -> Result<(), Error> {
        let mut states = txn.open_table(tables::STATES)?;
        for group in groups {
            let state = tables::encode_state(&self.states[&group]).map_err(Error::unencodable)?;
            states.insert(group.as_bytes(), state.as_slice())?;
        }
        let mut numbers = txn.open_table(tables::NUMBERS)?;
        numbers.insert(tables::SEQUENCE_KEY, self.sequence)?;
        numbers.insert(tables::FORMAT_KEY, format as u64)?;
        Ok(())
    }

    /// The pending changes must be durable in the database.
    fn forget_pending(&mut self) {
        self.pending.clear();
        lock(&self.first_stale).clear();
        self.wal.reset();
    }
}

impl LogEngine for Redb {
    fn blocks(&self) -> bool {
        true
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn commit(&self, changes: &[&Change]) -> Result<Vec<ChangeResult>, Failure> {
        self.write(|commits, database| commits.commit(database, changes))
    }

    fn mark(&self) -> Result<(), Failure> {
        self.write(|commits, _| commits.sync_mark())
    }

    fn state(&self, group: GroupId) -> Result<Option<GroupState>, Failure> {
        lock(&self.database).clone()?;
        Ok(lock(&self.commits).states.get(&group).cloned())
    }

    fn groups(&self) -> Result<Vec<GroupId>, Failure> {
        lock(&self.database).clone()?;
        Ok(lock(&self.commits).states.keys().copied().collect())
    }

    fn read(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, Failure> {
        self.prepare_read(group, range.end)?;
        self.with(|database| {
            let txn = database.begin_read()?;
            let table = txn.open_table(tables::RECORDS)?;
            let start = key(group, range.start);
            let end = key(group, range.end);
            let mut records = Vec::new();
            let mut used = 0;
            for row in table.range(&start..&end)? {
                let (key, sealed) = row?;
                let index = tables::index(key.value());
                let record = Record::unseal(key.value(), index, sealed.value());
                let record =
                    record.map_err(|error| Error::Entry(format!("{error}, at {index}")))?;
                used += record.size();
                records.push(record);
                if used >= max_bytes {
                    break;
                }
            }
            Ok(records)
        })
    }

    fn sizes(&self, group: GroupId, first: u64) -> Result<LogSizeIndex, Failure> {
        self.prepare_read(group, u64::MAX)?;
        self.with(|database| {
            let txn = database.begin_read()?;
            let table = txn.open_table(tables::RECORDS)?;
            let start = key(group, first);
            let end = key(group, u64::MAX);
            let mut sizes = LogSizeIndex::new(first);
            for row in table.range(&start..&end)? {
                let (key, sealed) = row?;
                let bytes = Record::size_of_sealed(sealed.value());
                sizes.append(tables::index(key.value()), bytes);
            }
            Ok(sizes)
        })
    }

    fn rewrite(&self) -> Result<bool, RewriteError> {
        self.advance_rewrite()
    }

    fn close(&self) {
        let mut rewrite = lock(&self.rewrite);
        if rewrite.take().is_some() {
            self.discard_copy();
        }
        // The lock is held to the end: no commit may reach the WAL after this checkpoint.
        let mut commits = lock(&self.commits);
        if let Err(failure) = self.with(|database| commits.checkpoint(database, Format::Complete)) {
            tracing::warn!(%failure, "closed without a checkpoint; the next start replays the WAL");
        } else if let Err(failure) = self.with(|_| commits.sync_mark()) {
            tracing::warn!(%failure, "closed without updating the commit mark");
        }
        let held = std::mem::replace(&mut *lock(&self.database), Err(Failure::Closed));
        // If reads are still in flight, the database is left as after a crash. No data is lost.
        if let Some(database) = held.ok().and_then(Arc::into_inner)
            && let Err(error) = database.close()
        {
            tracing::debug!(%error, path = %self.path.display(), "unclean database close");
        }
        lock(&self.gate).shut();
    }
}

fn write_changes(txn: &WriteTransaction, changes: &[Change]) -> Result<(), Error> {
    let mut records = txn.open_table(tables::RECORDS)?;
    for change in changes {
        for op in change.ops() {
            write(&mut records, change.group(), op)?;
        }
    }
    Ok(())
}

/// Applies `op` to the table of entries.
fn write(records: &mut Records<'_>, group: GroupId, op: &Op) -> Result<(), Error> {
    let mut remove = |from: u64, to: u64| {
        let from = key(group, from);
        let to = key(group, to);
        records.retain_in(&from..=&to, |_, _| false)
    };
    match op {
        Op::Append(added) => {
            for record in added {
                let key = key(group, record.id.index);
                let sealed = record.seal(&key).map_err(Error::unencodable)?;
                records.insert(&key, sealed.as_slice())?;
            }
        }
        Op::Truncate(after) => remove(after.map_or(0, |after| after.index + 1), u64::MAX)?,
        Op::Purge(upto) => remove(0, upto.index)?,
        Op::Erase { .. } => remove(0, u64::MAX)?,
        Op::Vote(_) | Op::Committed(_) | Op::SetMetadata(..) => {}
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Database(::redb::Error),
    #[error("{0}")]
    Entry(String),
    #[error("redb has panicked: {0}")]
    Panicked(String),
    /// An error of the WAL or the mark, or of a rename.
    #[error("{}: {error}", path.display())]
    File {
        path: PathBuf,
        error: std::io::Error,
    },
}

impl Error {
    fn file(path: &Path, error: std::io::Error) -> Self {
        let path = path.into();
        Self::File { path, error }
    }

    fn panicked(panic: &(dyn Any + Send)) -> Self {
        Self::Panicked(rt::panic_text(panic).unwrap_or("no panic message").into())
    }

    fn unencodable(error: EncodeError) -> Self {
        Self::Entry(error.to_string())
    }
}

impl<E: Into<::redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}
