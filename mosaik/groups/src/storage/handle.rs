//! A node's handle to its log storage.

use std::{ops::Range, path::Path, sync::Arc};

use mosaik_base::{
    id::GroupId,
    rt::{self, watch},
    status::Latency,
};
use tokio::sync::oneshot;

use super::{
    engine::{Change, LogEngine},
    error::{Failure, OpenError, WriteError},
    group::GroupLog,
    record::Record,
    redb::Redb,
    state::GroupState,
    volatile::Volatile,
    writer::{Job, Writer},
};
use crate::proto::log_size_index::LogSizeIndex;

/// The size from which [`Storage::read_next`] ends a batch, in bytes: 1 MiB.
const BATCH: usize = 1 << 20;

/// A shared handle to the logs of all groups of a node.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    writer: Writer,
}

/// A copy of the writer's counters.
#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Commits, each with one sync.
    pub(crate) commits: u64,
    /// Writes in all commits together.
    pub(crate) writes: u64,
}

impl Storage {
    /// Creates an in-memory storage.
    pub(crate) fn volatile(tasks: &rt::Tasks) -> Self {
        Self::start(Arc::new(Volatile::new()), tasks)
    }

    /// Opens and verifies the logs in `dir`, or creates them. This process must own `dir`.
    ///
    /// Only one storage may use a directory at a time: call [`close`](Self::close) before
    /// reopening.
    pub(crate) async fn open(dir: &Path, tasks: &rt::Tasks) -> Result<Self, OpenError> {
        let dir = dir.to_path_buf();
        let engine = rt::blocking(move || Redb::open(&dir)).await?;
        Ok(Self::start(Arc::new(engine), tasks))
    }

    pub(super) fn start(engine: Arc<dyn LogEngine>, tasks: &rt::Tasks) -> Self {
        Self {
            writer: Writer::start(engine, tasks),
        }
    }

    /// Opens or creates the log of a group, and fences all earlier handles to that log.
    pub(crate) async fn open_group(&self, group: GroupId) -> Result<GroupLog, WriteError> {
        let (result_tx, result_rx) = oneshot::channel();
        let slot = self.writer.reserve(0).await?;
        let boot = rt::random_u64();
        let done = slot.send(Job {
            change: Change::Open { group, boot },
            urgent: true,
            bytes: 0,
            done: Box::new(move |result| {
                // The caller may have been cancelled.
                drop(result_tx.send(result));
            }),
        });
        done();
        let closed = || WriteError::Failed(Failure::Closed);
        let state = result_rx.await.map_err(|_| closed())??;
        let state = state.ok_or_else(closed)?;
        let sizes = self.measure(group, state.first).await?;
        Ok(GroupLog::new(group, state, sizes, self.writer.clone()))
    }

    /// Measures the entries of a log that begins at `first`.
    async fn measure(&self, group: GroupId, first: u64) -> Result<LogSizeIndex, Failure> {
        let engine = self.writer.engine().clone();
        let blocks = engine.blocks();
        let measure = move || engine.sizes(group, first);
        let sizes = if blocks {
            rt::blocking(measure).await
        } else {
            measure()
        };
        sizes.inspect_err(|failure| self.writer.fail(failure))
    }

    /// The stored state of one log. Fences no handle.
    pub(crate) async fn state(&self, group: GroupId) -> Result<Option<GroupState>, Failure> {
        let engine = self.writer.engine().clone();
        rt::blocking(move || engine.state(group)).await
    }

    /// Reads a batch of stored entries from the start of `rest`, and shortens `rest`. Fences no handle.
    pub(crate) async fn read_next(
        &self,
        group: GroupId,
        rest: &mut Range<u64>,
    ) -> Result<Option<Vec<Record>>, Failure> {
        if rest.start >= rest.end {
            return Ok(None);
        }
        let engine = self.writer.engine().clone();
        let range = rest.clone();
        let records = rt::blocking(move || engine.read(group, range, BATCH)).await?;
        let Some(last) = records.last() else {
            return Ok(None);
        };
        rest.start = last.id.index + 1;
        Ok(Some(records))
    }

    /// The stored state of each log. Fences no handle.
    pub(crate) async fn states(&self) -> Result<Vec<(GroupId, GroupState)>, Failure> {
        let engine = self.writer.engine().clone();
        rt::blocking(move || {
            let mut states = Vec::new();
            for group in engine.groups()? {
                states.extend(engine.state(group)?.map(|state| (group, state)));
            }
            Ok(states)
        })
        .await
    }

    /// All groups that have a log.
    #[cfg(test)]
    pub(crate) fn groups(&self) -> Result<Vec<GroupId>, Failure> {
        self.writer.engine().groups()
    }

    /// Watches for an engine failure. A failure is permanent.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.writer.failure()
    }

    /// The time that each commit to disk took.
    pub(crate) fn syncs(&self) -> Latency {
        self.writer.counters().syncs.read()
    }

    #[cfg(test)]
    pub(crate) fn counts(&self) -> Counts {
        use std::sync::atomic::Ordering;
        let counters = self.writer.counters();
        Counts {
            commits: counters.commits.load(Ordering::Relaxed),
            writes: counters.writes.load(Ordering::Relaxed),
        }
    }

    /// Finishes all submitted writes, then closes the storage. Every later write fails with
    /// [`Failure::Closed`].
    pub(crate) async fn close(&self) {
        self.writer.close().await;
    }
}
