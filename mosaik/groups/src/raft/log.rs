//! Adapts a group's log to openraft's storage traits.

use std::{
    fmt::{self, Debug},
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures::{Stream, TryStreamExt as _, stream};
use mosaik_base::{id::MemberId, rt::watch};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    errors::LeaderChanged,
    storage::{IOFlushed, LeaderBoundedStreamError, RaftLogStorage},
    type_config::alias::LeaderIdOf,
};

use super::{
    applied::Progress,
    disk_watch::DiskWatch,
    read_ahead,
    types::{self, RaftEntry, RaftLogId, RaftVote, Types},
};
use crate::{
    proto::log_size_index::LogSizeIndex,
    storage::{Failure, GroupLog, LogId, Op, READ_BYTES, ReadError, Record, WriteError},
};

/// A shared handle to a group's log. Serves openraft as both log store and log reader.
#[derive(Clone)]
pub(crate) struct RaftLog {
    log: GroupLog,
    led: Option<Arc<OnLeaderAppend>>,
    pub(super) disk: DiskWatch,
    replica: Option<watch::Receiver<Progress>>,
}

/// Called before a leader's entries are appended.
type OnLeaderAppend = dyn Fn() + Send + Sync;

impl RaftLog {
    pub(crate) fn new(log: GroupLog) -> Self {
        Self {
            log,
            led: None,
            disk: DiskWatch::default(),
            replica: None,
        }
    }

    /// Registers a callback that runs before a leader's entries are appended. The founding entry
    /// has no leader, and does not trigger the callback.
    pub(crate) fn on_leader_append(mut self, led: impl Fn() + Send + Sync + 'static) -> Self {
        self.led = Some(Arc::new(led));
        self
    }

    /// Sets the progress of the replica that applies this log, which [limits how far openraft reads ahead](read_ahead).
    pub(super) fn applied_by(mut self, replica: Option<watch::Receiver<Progress>>) -> Self {
        self.replica = replica;
        self
    }

    pub(super) fn stored(&self) -> &GroupLog {
        &self.log
    }

    /// If the log ends at a lower index but a later term than `last`, returns the first entry with
    /// such a later term. `last` ends a received snapshot, and those entries must go before its install.
    pub(super) async fn first_after_term(&self, last: LogId) -> io::Result<Option<LogId>> {
        let later = |end: &LogId| end.index < last.index && end.term > last.term;
        let Some(end) = self.log.ends().1.filter(later) else {
            return Ok(None);
        };
        let mut next = self
            .log
            .committed()
            .map_or(0, |committed| committed.index + 1);
        while next <= end.index {
            let records = self.log.read(next..end.index + 1, READ_BYTES).await;
            let records = records.map_err(read_error)?;
            let first = records.iter().find(|record| record.id.term > last.term);
            if let Some(first) = first {
                return Ok(Some(first.id));
            }
            // The log may have been truncated meanwhile.
            let Some(read) = records.last() else {
                return Ok(None);
            };
            next = read.id.index + 1;
        }
        Ok(None)
    }

    /// The leader that the stored vote names. In openraft, a vote is *committed* once a majority has granted it.
    pub(super) fn leader(&self) -> Option<MemberId> {
        let vote = self.log.vote()?;
        vote.committed.then_some(vote.candidate)
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.log.ends().1
    }

    /// Whether the log is in memory, so that every readable entry is already fully stored.
    pub(super) fn is_volatile(&self) -> bool {
        self.log.is_volatile()
    }

    pub(super) fn sizes<T>(&self, inspect: impl FnOnce(&LogSizeIndex) -> T) -> T {
        self.log.sizes(inspect)
    }

    async fn write(&self, op: Op) -> io::Result<()> {
        self.log.write(vec![op]).await.map_err(write_error)
    }

    /// Reads the first batch of entries in `start..end`. An empty batch means the end of the range.
    async fn next_entries(&self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let records = self.log.read(start..end, READ_BYTES).await;
        entries(records.map_err(read_error)?)
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderIdOf<Types>,
        range: RB,
    ) -> impl Stream<Item = Result<RaftEntry, LeaderBoundedStreamError<Types>>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = self.clone();
        chunks(bounds(&range), move |start, end| {
            let log = log.clone();
            async move {
                let led = || {
                    let vote = log.log.vote().map(types::raft_vote);
                    let is_leader = |vote: &RaftVote| vote.committed && vote.leader_id == leader;
                    if vote.as_ref().is_some_and(is_leader) {
                        return Ok(());
                    }
                    Err(LeaderChanged {
                        expected_leader: leader,
                        current_vote: vote,
                    })
                };
                led()?;
                let entries = log.next_entries(start, end).await?;
                // A new leader may have replaced these entries during the read.
                led()?;
                Ok(entries)
            }
        })
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = self.clone();
        let (start, end) = bounds(&range);
        // openraft calls this method only for entries that it passes to the replica. `ahead` counts the bytes that it has read
        // and the replica has not applied yet.
        let mut ahead = self.replica.as_ref().map(|progress| {
            let next = LogId::next_index(progress.borrow().applied);
            self.sizes(|sizes| sizes.bytes(next..start))
        });
        let entries = chunks((start, end), move |start, end| {
            let log = log.clone();
            async move { log.next_entries(start, end).await }
        });
        entries.map_ok(move |entry| match &mut ahead {
            Some(ahead) => read_ahead::limit(entry, ahead),
            None => entry,
        })
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let (start, end) = bounds(&range);
        let records = self.log.read_all(start..end).await;
        entries(records.map_err(read_error)?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.log.vote().map(types::raft_vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        self.next_entries(start, end).await
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (purged, last) = self.log.ends();
        Ok(LogState {
            last_purged_log_id: purged.map(types::raft_log_id),
            last_log_id: last.map(types::raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        self.write(Op::Vote(types::vote(vote))).await
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        // The commit index never decreases, so `None` carries no information.
        let Some(committed) = committed else {
            return Ok(());
        };
        let saved = self.log.save_committed(types::log_id(&committed)).await;
        saved.map_err(write_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.log.committed().map(types::raft_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(types::record);
        let records: Vec<Record> = records
            .collect::<Result<_, _>>()
            .map_err(io::Error::other)?;
        if let Some(led) = &self.led
            && records.iter().any(|record| record.id.term > 0)
        {
            led();
        }
        let appending = (!self.is_volatile()).then(|| self.disk.begin());
        let done = move |result: Result<(), WriteError>| {
            drop(appending);
            // Raft acknowledges the entries on this call, which durable storage makes only after its sync.
            callback.io_completed(result.map_err(write_error));
        };
        self.log.append(records, done).await.map_err(write_error)
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let last: Option<LogId> = last.as_ref().map(types::log_id);
        // Raft truncates only entries that conflict with a leader's log, and those were never committed.
        self.write(Op::Truncate(last)).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        // The purge must not wait for the disk, because openraft sends no heartbeat during this call.
        let purged = self.log.purge(types::log_id(&upto)).await;
        purged.map_err(write_error)
    }
}

impl Debug for RaftLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftLog")
            .field("log", &self.log)
            .finish_non_exhaustive()
    }
}

/// Streams a range of entries, reading one chunk at a time. Ends after the first error.
fn chunks<E, F, R>(
    (next, end): (u64, u64),
    read: R,
) -> impl Stream<Item = Result<RaftEntry, E>> + Send
where
    E: Send + 'static,
    F: Future<Output = Result<Vec<RaftEntry>, E>> + Send + 'static,
    R: Fn(u64, u64) -> F + Send + 'static,
{
    struct State<R> {
        read: R,
        next: u64,
        end: u64,
        ready: std::vec::IntoIter<RaftEntry>,
    }
    let state = State {
        read,
        next,
        end,
        ready: Vec::new().into_iter(),
    };
    Box::pin(stream::unfold(state, async |mut state| {
        if let Some(entry) = state.ready.next() {
            return Some((Ok(entry), state));
        }
        if state.next >= state.end {
            return None;
        }
        match (state.read)(state.next, state.end).await {
            Ok(entries) => {
                state.next = entries.last()?.log_id.index + 1;
                state.ready = entries.into_iter();
                Some((Ok(state.ready.next()?), state))
            }
            Err(error) => {
                state.next = state.end;
                Some((Err(error), state))
            }
        }
    }))
}

/// Converts `range` to an inclusive start and an exclusive end.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

fn entries(records: Vec<Record>) -> io::Result<Vec<RaftEntry>> {
    let entries = records.into_iter().map(types::raft_entry);
    let entries: Result<_, _> = entries.collect();
    entries.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn write_error(error: WriteError) -> io::Error {
    io::Error::new(error.kind(), error)
}

fn read_error(error: ReadError) -> io::Error {
    let ReadError::Failed(failure) = error;
    failed(failure)
}

fn failed(failure: Failure) -> io::Error {
    io::Error::new(failure.kind(), failure)
}
