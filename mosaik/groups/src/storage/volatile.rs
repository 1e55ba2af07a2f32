//! The in-memory engine. Its logs are lost when the process exits.

use std::{collections::VecDeque, ops::Range, path::Path, sync::Mutex};

use mosaik_base::{compact::VecMap, id::GroupId, rt};

use super::{
    engine::{Change, ChangeResult, LogEngine},
    error::Failure,
    record::Record,
    state::{GroupState, Op},
};
use crate::proto::log_size_index::LogSizeIndex;

#[derive(Debug, Default)]
pub(super) struct Volatile {
    /// `None` once the engine is closed.
    logs: Mutex<Option<VecMap<GroupId, Log>>>,
}

#[derive(Debug, Default)]
struct Log {
    state: Option<GroupState>,
    /// The entries from `state.first` on.
    records: VecDeque<Record>,
}

impl Volatile {
    pub(super) fn new() -> Self {
        Self {
            logs: Mutex::new(Some(VecMap::new())),
        }
    }

    fn with<T>(&self, work: impl FnOnce(&mut VecMap<GroupId, Log>) -> T) -> Result<T, Failure> {
        let mut logs = rt::lock(&self.logs);
        logs.as_mut().map(work).ok_or(Failure::Closed)
    }
}

impl LogEngine for Volatile {
    fn blocks(&self) -> bool {
        false
    }

    fn path(&self) -> &Path {
        Path::new("memory")
    }

    fn commit(&self, changes: &[&Change]) -> Result<Vec<ChangeResult>, Failure> {
        self.with(|logs| {
            let commit = |change: &&Change| logs.entry(change.group()).or_default().commit(change);
            changes.iter().map(commit).collect()
        })
    }

    fn mark(&self) -> Result<(), Failure> {
        Ok(())
    }

    fn state(&self, group: GroupId) -> Result<Option<GroupState>, Failure> {
        self.with(|logs| logs.get(&group).and_then(|log| log.state.clone()))
    }

    fn groups(&self) -> Result<Vec<GroupId>, Failure> {
        let opened = |(group, log): (&GroupId, &Log)| log.state.as_ref().map(|_| *group);
        self.with(|logs| logs.iter().filter_map(opened).collect())
    }

    fn read(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, Failure> {
        self.with(|logs| {
            let log = logs.get(&group);
            log.map_or_else(Vec::new, |log| log.read(range, max_bytes))
        })
    }

    fn sizes(&self, group: GroupId, first: u64) -> Result<LogSizeIndex, Failure> {
        self.with(|logs| {
            let mut sizes = LogSizeIndex::new(first);
            for record in logs.get(&group).iter().flat_map(|log| &log.records) {
                sizes.append(record.id.index, record.size());
            }
            sizes
        })
    }

    fn close(&self) {
        *rt::lock(&self.logs) = None;
    }
}

impl Log {
    fn commit(&mut self, change: &Change) -> ChangeResult {
        let outcome = change.apply(&mut self.state);
        if let (ChangeResult::Written, Change::Write { ops, .. }) = (&outcome, change) {
            ops.iter().for_each(|op| self.apply(op));
        }
        outcome
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Append(records) => self.records.extend(records.iter().cloned()),
            Op::Truncate(after) => {
                let next = after.map_or(0, |after| after.index + 1);
                let kept = self.records.partition_point(|held| held.id.index < next);
                self.records.truncate(kept);
            }
            Op::Purge(upto) => {
                let gone = |held: &Record| held.id.index <= upto.index;
                let count = self.records.partition_point(gone);
                self.records.drain(..count);
            }
            Op::Erase { .. } => self.records.clear(),
            Op::Vote(_) | Op::Committed(_) | Op::SetMetadata(..) => {}
        }
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Vec<Record> {
        let skipped = |held: &Record| held.id.index < range.start;
        let start = self.records.partition_point(skipped);
        let mut used = 0;
        let wanted = self.records.range(start..);
        wanted
            .take_while(|record| {
                let more = used < max_bytes && record.id.index < range.end;
                used += record.size();
                more
            })
            .cloned()
            .collect()
    }
}
