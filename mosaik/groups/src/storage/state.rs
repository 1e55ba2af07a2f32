//! The state of a log apart from its entries, and the operations that change it.
//!
//! Handles and engines share this code. The handle applies a write to the state that readers see.
//! The engine applies the same write to the stored state.

use bytes::Bytes;
use mosaik_base::compact::VecMap;
use serde::{Deserialize, Serialize};

use super::{
    error::Refusal,
    record::{LogId, MAX_PAYLOAD, Record, Vote},
};

/// One operation of a write. All operations of a write reach the disk atomically.
/// The WAL stores this type, so new variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Adds entries directly after the last entry.
    Append(Vec<Record>),
    /// Removes all entries after this entry, or all entries if `None`.
    Truncate(Option<LogId>),
    /// Removes all entries up to and including this entry, which may lie beyond the end of the log.
    Purge(LogId),
    Vote(Vote),
    /// Marks all entries up to this entry as committed. Ignored if the log ends earlier.
    Committed(LogId),
    /// Sets a log metadata value, such as the charter, or removes the value if `None`.
    SetMetadata(u8, Option<Bytes>),
    /// Removes all data of the group. The log then belongs to a new member.
    Erase {
        /// The new member's incarnation.
        boot: u64,
    },
}

impl Op {
    /// The lowest index of an entry that this may add or remove.
    pub(super) fn first_changed_index(&self) -> Option<u64> {
        match self {
            Self::Append(records) => records.first().map(|record| record.id.index),
            Self::Truncate(after) => Some(after.map_or(0, |after| after.index + 1)),
            Self::Purge(_) | Self::Erase { .. } => Some(0),
            Self::Vote(_) | Self::Committed(_) | Self::SetMetadata(..) => None,
        }
    }

    /// Approximate memory use, in bytes.
    pub(super) fn size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Append(records) => records.iter().map(Record::size).sum(),
                Self::SetMetadata(_, Some(bytes)) => bytes.len(),
                _ => 0,
            }
    }
}

/// The state of a group's log, apart from its entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// The log incarnation: how often the log was opened. Only the latest incarnation may write.
    pub(crate) incarnation: u64,
    /// The member incarnation, which distinguishes the log's owner from earlier members with the
    /// same peer id.
    pub boot: u64,
    pub(crate) vote: Option<Vote>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogId>,
    /// The last entry that was removed because a snapshot covers it.
    pub purged: Option<LogId>,
    /// The last entry, or the last purged entry if the log is empty.
    pub last: Option<LogId>,
    /// Index of the first entry, if there is one.
    pub first: u64,
    /// Log metadata, by the keys in `log_metadata`.
    pub metadata: VecMap<u8, Bytes>,
}

impl GroupState {
    /// A log that was never opened.
    pub(super) fn new(boot: u64) -> Self {
        Self {
            incarnation: 0,
            boot,
            vote: None,
            committed: None,
            purged: None,
            last: None,
            first: 0,
            metadata: VecMap::new(),
        }
    }

    /// Index of the next entry to be appended.
    pub fn next(&self) -> u64 {
        self.last.map_or(self.first, |last| last.index + 1)
    }

    /// Number of entries.
    pub(super) fn len(&self) -> u64 {
        self.next() - self.first
    }

    /// Applies `ops` atomically.
    pub(super) fn apply(&mut self, ops: &[Op]) -> Result<(), Refusal> {
        match ops {
            // A single operation validates before it mutates, so it needs no copy of the state.
            [op] => self.apply_one(op),
            ops => {
                let mut after = self.clone();
                for op in ops {
                    after.apply_one(op)?;
                }
                *self = after;
                Ok(())
            }
        }
    }

    fn apply_one(&mut self, op: &Op) -> Result<(), Refusal> {
        match op {
            // The index after this entry would overflow.
            Op::Truncate(Some(id)) | Op::Purge(id) if id.index == u64::MAX => {
                return Err(Refusal::LastIndex(*id));
            }
            Op::Append(records) => self.append(records)?,
            Op::Truncate(after) => self.truncate(*after)?,
            Op::Purge(upto) => self.purge(*upto),
            Op::Vote(vote) => self.set_vote(*vote)?,
            Op::Committed(upto) => {
                let reached = self.last.is_some_and(|last| last.index >= upto.index);
                if reached && self.committed.is_none_or(|held| held.index < upto.index) {
                    self.committed = Some(*upto);
                }
            }
            Op::SetMetadata(number, Some(bytes)) => {
                drop(self.metadata.insert(*number, bytes.clone()))
            }
            Op::SetMetadata(number, None) => drop(self.metadata.remove(number)),
            Op::Erase { boot } => {
                // The incarnation survives, so that older handles stay fenced.
                let incarnation = self.incarnation;
                *self = Self::new(*boot);
                self.incarnation = incarnation;
            }
        }
        Ok(())
    }

    fn append(&mut self, records: &[Record]) -> Result<(), Refusal> {
        let mut last = self.last;
        for record in records {
            if record.id.index == u64::MAX {
                return Err(Refusal::LastIndex(record.id));
            }
            if let Some(last) = last
                && (record.id.index != last.index + 1 || record.id.term < last.term)
            {
                let got = record.id;
                return Err(Refusal::NotNext { last, got });
            }
            let len = record.payload.len();
            if len > MAX_PAYLOAD {
                let limit = MAX_PAYLOAD;
                return Err(Refusal::TooLarge { len, limit });
            }
            last = Some(record.id);
        }
        // A log that has never held an entry may start at any index.
        if let (None, Some(first)) = (self.last, records.first()) {
            self.first = first.id.index;
        }
        self.last = last;
        Ok(())
    }

    fn truncate(&mut self, after: Option<LogId>) -> Result<(), Refusal> {
        let next = after.map_or(0, |after| after.index + 1);
        if next >= self.next() {
            return Ok(());
        }
        if let Some(committed) = self.committed.filter(|held| held.index >= next) {
            return Err(Refusal::Committed { after, committed });
        }
        if let Some(purged) = self.purged.filter(|held| held.index >= next) {
            // `None` is allowed: it removes all entries that remain after the purge.
            if after.is_some() {
                return Err(Refusal::Purged { after, purged });
            }
        }
        self.last = match after {
            Some(after) if after.index >= self.first => Some(after),
            _ => self.purged,
        };
        Ok(())
    }

    fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|held| held.index >= upto.index) {
            return;
        }
        self.purged = Some(upto);
        self.first = upto.index + 1;
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
        }
    }

    /// Within a term, the vote may only change to the leader that a majority has elected.
    fn set_vote(&mut self, vote: Vote) -> Result<(), Refusal> {
        if let Some(held) = self.vote {
            let is_allowed = if held.term == vote.term {
                if held.candidate == vote.candidate {
                    // An elected leader never becomes a candidate of the same term again.
                    vote.committed || !held.committed
                } else {
                    // Our candidate may lose, but a term has only one leader.
                    vote.committed && !held.committed
                }
            } else {
                held.term < vote.term
            };
            if !is_allowed {
                let held = held.term;
                let got = vote.term;
                return Err(Refusal::Vote { held, got });
            }
        }
        self.vote = Some(vote);
        Ok(())
    }
}
