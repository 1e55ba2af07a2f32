//! A member's handle to the log of its group.

use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use mosaik_base::{
    id::GroupId,
    rt::{self, lock},
};
use tokio::sync::oneshot;

use super::{
    engine::Change,
    error::{Failure, ReadError, RewriteError, WriteError},
    recent::TailCache,
    record::{LogId, Record, Vote},
    state::{GroupState, Op},
    writer::{Job, Writer},
};
use crate::proto::log_size_index::LogSizeIndex;

/// Approximate size limit of one log read: 1 MiB, so that the entries fit in a network frame.
pub(crate) const READ_BYTES: usize = 1024 * 1024;

/// A shared handle to a group's open log. Opening the log again fences this handle.
///
/// Readers see a write as soon as it is submitted, before it is durable.
#[derive(Clone, Debug)]
pub struct GroupLog {
    shared: Arc<GroupLogInner>,
}

#[derive(Debug)]
struct GroupLogInner {
    group: GroupId,
    incarnation: u64,
    writer: Writer,
    view: Mutex<LogView>,
}

/// The log as readers see it, including writes that are not durable yet.
#[derive(Debug)]
struct LogView {
    state: GroupState,
    sizes: LogSizeIndex,
    recent: TailCache,
    /// Counts truncations and erasures, so that a concurrent read knows to retry.
    rewrites: u64,
}

impl GroupLog {
    pub(super) fn new(
        group: GroupId,
        state: GroupState,
        sizes: LogSizeIndex,
        writer: Writer,
    ) -> Self {
        let shared = GroupLogInner {
            group,
            incarnation: state.incarnation,
            writer,
            view: Mutex::new(LogView {
                recent: TailCache::new(state.next()),
                state,
                sizes,
                rewrites: 0,
            }),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub fn group(&self) -> GroupId {
        self.shared.group
    }

    /// Returns the state as it will be once all submitted writes are durable.
    pub fn state(&self) -> GroupState {
        self.view().state.clone()
    }

    /// The log metadata under `key`.
    pub fn metadata(&self, key: u8) -> Option<bytes::Bytes> {
        self.view().state.metadata.get(&key).cloned()
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.view().state.vote
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.view().state.committed
    }

    /// The last entry that was purged, and the last entry.
    pub fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let view = self.view();
        (view.state.purged, view.state.last)
    }

    /// Whether the log is in memory only, and so is lost when the process exits.
    pub(crate) fn is_volatile(&self) -> bool {
        !self.shared.writer.engine().blocks()
    }

    /// Rewrites the files of all logs of the node, without the entries whose removal is durable.
    pub(crate) async fn shrink_files(&self) -> Result<(), RewriteError> {
        self.shared.writer.shrink().await
    }

    /// Gives access to the entry sizes, including entries that are not durable yet.
    pub fn sizes<T>(&self, inspect: impl FnOnce(&LogSizeIndex) -> T) -> T {
        inspect(&self.view().sizes)
    }

    /// Appends entries and returns once they are readable.
    ///
    /// `done` is called when the entries are durable or the write fails. If this method returns an
    /// error, `done` is not called.
    pub async fn append(
        &self,
        records: Vec<Record>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        self.submit(vec![Op::Append(records)], true, done).await
    }

    /// Records that all entries up to `upto` are committed, and returns once readers see that.
    ///
    /// The update becomes durable with the next write, or after a short delay.
    pub(crate) async fn save_committed(&self, upto: LogId) -> Result<(), WriteError> {
        let group = self.group();
        let done = move |result| {
            if let Err(error) = result {
                tracing::debug!(%error, ?group, "failed to persist the commit index");
            }
        };
        self.submit(vec![Op::Committed(upto)], false, done).await
    }

    /// Removes the entries through `upto`, which a stored snapshot covers. Returns once readers see the removal.
    ///
    /// After a crash, the entries may be back. A later purge then removes the entries again.
    pub async fn purge(&self, upto: LogId) -> Result<(), WriteError> {
        let group = self.group();
        let done = move |result| {
            // The cause also fails the next write of this log.
            if let Err(error) = result {
                tracing::debug!(%error, ?group, "failed to persist a purge");
            }
        };
        self.submit(vec![Op::Purge(upto)], true, done).await
    }

    /// Applies `ops` atomically and waits until they are durable.
    pub async fn write(&self, ops: Vec<Op>) -> Result<(), WriteError> {
        let (result_tx, result_rx) = oneshot::channel();
        let done = move |result| {
            // The caller may have been cancelled.
            drop(result_tx.send(result));
        };
        self.submit(ops, true, done).await?;
        let closed = Err(WriteError::Failed(Failure::Closed));
        result_rx.await.unwrap_or(closed)
    }

    /// Reads a prefix of the entries in `range`, skipping purged entries.
    ///
    /// Returns at least one entry if the range has any. Stops after the entry that brings the total
    /// size to `max_bytes` or more. A read from the engine also stops where the cache begins.
    pub async fn read(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, ReadError> {
        if self.is_volatile() {
            return self.blocking_read(&range, max_bytes);
        }
        loop {
            let (wanted, rewrites) = match self.view().locate(&range, max_bytes) {
                Located::Cached(records) => return Ok(records),
                Located::Stored { wanted, rewrites } => (wanted, rewrites),
            };
            let log = self.clone();
            let range = range.clone();
            let records = rt::blocking(move || log.blocking_read(&range, max_bytes)).await?;
            // The log may also be rewritten between the read and this task's next turn.
            if self.view().still_has(&wanted, rewrites) {
                return Ok(records);
            }
        }
    }

    /// Like `read`, on the calling thread.
    pub(crate) fn blocking_read(
        &self,
        range: &Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, ReadError> {
        loop {
            let (wanted, rewrites) = match self.view().locate(range, max_bytes) {
                Located::Cached(records) => return Ok(records),
                Located::Stored { wanted, rewrites } => (wanted, rewrites),
            };
            let records = self.read_engine(wanted.clone(), max_bytes)?;
            // Retry if the log was truncated or purged during the read.
            if !self.view().still_has(&wanted, rewrites) {
                continue;
            }
            let indices = records.iter().map(|record| record.id.index);
            if records.is_empty() || !indices.eq((wanted.start..).take(records.len())) {
                let failure = self.hole(&wanted);
                self.shared.writer.fail(&failure);
                return Err(failure.into());
            }
            return Ok(records);
        }
    }

    /// Whether the log has exactly this entry.
    pub async fn holds(&self, id: LogId) -> Result<bool, ReadError> {
        let held = self.read(id.index..id.index + 1, 1).await?;
        Ok(held.first().is_some_and(|held| held.id == id))
    }

    /// Reads all existing entries in `range`.
    pub(crate) async fn read_all(&self, range: Range<u64>) -> Result<Vec<Record>, ReadError> {
        self.read_up_to(range, usize::MAX).await
    }

    /// Like [`read`](Self::read), but continues where the cache begins.
    pub(crate) async fn read_up_to(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, ReadError> {
        let mut records = Vec::new();
        let mut next = range.start;
        let mut room = max_bytes;
        while room > 0 {
            let more = self.read(next..range.end, room).await?;
            let Some(last) = more.last() else {
                break;
            };
            next = last.id.index + 1;
            room = room.saturating_sub(more.iter().map(Record::size).sum());
            records.extend(more);
        }
        Ok(records)
    }

    fn read_engine(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Record>, ReadError> {
        let records = self
            .shared
            .writer
            .engine()
            .read(self.group(), range, max_bytes);
        // An unreadable entry must not be mistaken for an absent entry.
        records.map_err(|failure| {
            self.shared.writer.fail(&failure);
            failure.into()
        })
    }

    fn hole(&self, wanted: &Range<u64>) -> Failure {
        Failure::Damaged {
            path: self.shared.writer.engine().path().into(),
            reason: format!("{:?} has no entry {}", self.group(), wanted.start),
        }
    }

    /// Makes `ops` visible to readers and queues them for the writer. Unless this method returns an
    /// error, the writer calls `done` with the result.
    pub(super) async fn submit(
        &self,
        ops: Vec<Op>,
        urgent: bool,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let bytes = ops.iter().map(Op::size).sum();
        let slot = self.shared.writer.reserve(bytes).await?;
        if let Some(failure) = &*self.shared.writer.failure().borrow() {
            return Err(failure.clone().into());
        }
        let shared = self.shared.clone();
        let notify = {
            // Apply and queue under one lock, so that readers see changes in write order.
            let mut view = self.view();
            view.apply(&ops)?;
            slot.send(Job {
                change: Change::Write {
                    group: self.shared.group,
                    incarnation: self.shared.incarnation,
                    ops,
                },
                urgent,
                bytes,
                done: Box::new(move |result| {
                    lock(&shared.view).recent.done();
                    done(result.map(drop));
                }),
            })
        };
        notify();
        Ok(())
    }

    fn view(&self) -> MutexGuard<'_, LogView> {
        lock(&self.shared.view)
    }
}

/// The place of the first entries of a range.
enum Located {
    Cached(Vec<Record>),
    Stored { wanted: Range<u64>, rewrites: u64 },
}

impl LogView {
    fn locate(&self, range: &Range<u64>, max_bytes: usize) -> Located {
        let wanted = range.start.max(self.state.first)..range.end.min(self.state.next());
        if wanted.is_empty() {
            return Located::Cached(Vec::new());
        }
        let recent = self.recent.first();
        if wanted.start >= recent {
            return Located::Cached(self.recent.read(wanted, max_bytes));
        }
        Located::Stored {
            wanted: wanted.start..wanted.end.min(recent),
            rewrites: self.rewrites,
        }
    }

    /// Whether the entries of a [`Located::Stored`] are unchanged. A purge of earlier entries does not count, because
    /// its steps could follow faster than a slow disk ends the read.
    fn still_has(&self, wanted: &Range<u64>, rewrites: u64) -> bool {
        self.rewrites == rewrites && self.state.first <= wanted.start
    }

    /// Applies `ops` atomically.
    fn apply(&mut self, ops: &[Op]) -> Result<(), WriteError> {
        self.state.apply(ops)?;
        let mut first = u64::MAX;
        for op in ops {
            match op {
                Op::Append(records) => {
                    self.recent.append(records);
                    for record in records {
                        self.sizes.append(record.id.index, record.size());
                    }
                    first = first.min(records.first().map_or(u64::MAX, |record| record.id.index));
                }
                Op::Truncate(after) => {
                    let next = after.map_or(0, |after| after.index + 1);
                    self.recent.truncate(*after);
                    self.sizes.truncate(next);
                    self.rewrites += 1;
                    first = first.min(next);
                }
                Op::Purge(upto) => {
                    self.recent.purge(*upto);
                    self.sizes.purge(upto.index + 1);
                }
                Op::Erase { .. } => {
                    self.recent.truncate(None);
                    self.sizes = LogSizeIndex::new(0);
                    self.rewrites += 1;
                    first = 0;
                }
                Op::Vote(_) | Op::Committed(_) | Op::SetMetadata(..) => {}
            }
        }
        self.recent.begin(first);
        debug_assert_eq!(
            self.sizes.next(),
            self.state.next(),
            "size index is out of sync"
        );
        Ok(())
    }
}
