//! Limits the memory of entries that wait to be applied.
//!
//! openraft reads a thousand entries ahead of the replica, or a whole commit, whatever their size. Beyond a limit in
//! bytes, openraft therefore gets entries without their commands. The replica reads those commands when they are due.

use std::{io, vec};

use bytes::Bytes;
use openraft::EntryPayload;

use super::types::RaftEntry;
use crate::storage::{GroupLog, Kind, READ_BYTES, Record};

/// Approximate size limit of the commands that openraft holds for the replica: 32 MiB.
pub(super) const MAX_AHEAD: u64 = 32 * 1024 * 1024;

/// Adds the size of an entry to `ahead`, and removes the entry's commands if the sum exceeds the limit.
pub(super) fn limit(mut entry: RaftEntry, ahead: &mut u64) -> RaftEntry {
    if let EntryPayload::Normal(proposal) = &mut entry.payload {
        *ahead += proposal.bytes.len() as u64;
        if *ahead > MAX_AHEAD {
            proposal.bytes = Bytes::new();
        }
    }
    entry
}

/// Restores the commands that [`limit`] has removed. Holds the rest of its last read.
#[derive(Debug, Default)]
pub(super) struct Refill(vec::IntoIter<Record>);

impl Refill {
    pub(super) async fn complete(&mut self, record: Record, log: &GroupLog) -> io::Result<Record> {
        if !matches!(record.kind, Kind::Commands { .. }) || !record.payload.is_empty() {
            return Ok(record);
        }
        let id = record.id;
        if let Some(whole) = self.0.find(|read| read.id == id) {
            return Ok(whole);
        }
        let records = log.read(id.index..u64::MAX, READ_BYTES).await;
        self.0 = records.map_err(io::Error::other)?.into_iter();
        let whole = self.0.find(|read| read.id == id);
        whole.ok_or_else(|| io::Error::other(format!("the log lacks the committed entry {id}")))
    }
}
