//! Remembers the first entry of each term that a purge removes.
//!
//! If a group loses entries in a power cut, a later term takes their places. The first entry of that term shows the loss to a
//! member that has applied the lost entries. That member may return only after the purge.

use std::io;

use mosaik_base::wire;

use super::{GroupLog, LogId, Op, log_metadata::TERMS_KEY};
use crate::proto::founding::charter::CharterId;

/// The number of the latest terms that are remembered.
const MAX_TERMS: usize = 64;

/// The first entries of purged terms, oldest first. All of them are committed.
pub(crate) fn read(log: &GroupLog, charter_id: CharterId) -> Vec<LogId> {
    let stored = log.metadata(TERMS_KEY);
    match stored.map(|bytes| wire::decode::<(CharterId, Vec<LogId>)>(&bytes)) {
        // A descendant charter takes the log's metadata over, but has other terms.
        Some(Ok((of, starts))) if of == charter_id => starts,
        _ => Vec::new(),
    }
}

/// Call this before a purge of the committed entries through `upto`.
pub(crate) async fn remember(log: &GroupLog, charter_id: CharterId, upto: u64) {
    // Only a failed storage causes an error, which then fails the purge too.
    if let Err(error) = store(log, charter_id, upto).await {
        tracing::debug!(%error, "the terms of purged entries are not stored");
    }
}

async fn store(log: &GroupLog, charter_id: CharterId, upto: u64) -> io::Result<()> {
    let purged = log.ends().0;
    let first = LogId::next_index(purged);
    let mut found = Vec::new();
    let mut end = upto + 1;
    while found.len() < MAX_TERMS
        && end > first
        && let Some(last) = id_at(log, end - 1).await?
        && purged.is_none_or(|purged| purged.term < last.term)
    {
        let start = start_of_term(log, first, last).await?;
        found.push(start);
        end = start.index;
    }
    if found.is_empty() {
        return Ok(());
    }
    let mut starts = read(log, charter_id);
    // A purge may have been deferred, so its terms can be known already.
    found.retain(|start| !starts.contains(start));
    starts.extend(found.into_iter().rev());
    starts.drain(..starts.len().saturating_sub(MAX_TERMS));
    let bytes = wire::encode(&(charter_id, starts)).map_err(io::Error::other)?;
    let write = Op::SetMetadata(TERMS_KEY, Some(bytes.into()));
    log.write(vec![write]).await.map_err(io::Error::other)
}

/// Finds the first entry from the index `low` on that has the term of `start`. Terms never decrease in a log.
async fn start_of_term(log: &GroupLog, mut low: u64, mut start: LogId) -> io::Result<LogId> {
    while low < start.index {
        let middle = low.midpoint(start.index);
        match id_at(log, middle).await? {
            Some(id) if id.term == start.term => start = id,
            _ => low = middle + 1,
        }
    }
    Ok(start)
}

/// Returns `None` if the entry was purged meanwhile.
async fn id_at(log: &GroupLog, index: u64) -> io::Result<Option<LogId>> {
    let records = log.read(index..index + 1, 1).await;
    Ok(records
        .map_err(io::Error::other)?
        .first()
        .map(|record| record.id))
}
