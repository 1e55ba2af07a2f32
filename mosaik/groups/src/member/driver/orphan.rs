//! Decides at a start what becomes of a log that no founding record names.
//!
//! Such a log is from an observer, or from a writer that was neither voter nor learner. A writer keeps the
//! log *dormant*: no replica runs on it, but it may be the last copy of the group. Other logs are erased.

use mosaik_base::rt;
use tracing::warn;

use super::{
    parts::{DriverExit, DriverParts},
    types::file,
};
use crate::{
    proto::founding::{charter::CharterId, message::Record},
    storage::{
        GroupLog, Op,
        log_metadata::{self, CHARTER_KEY, HELD_KEY},
    },
};

/// Erases an orphaned log, or returns its charter if it stays dormant.
pub(super) async fn settle(
    parts: &DriverParts,
    log: &mut GroupLog,
    record: Option<&Record>,
    is_retired: bool,
) -> Result<Option<CharterId>, DriverExit> {
    if !is_orphan(log, record) {
        return Ok(None);
    }
    let logged = logged_charter(log).filter(|_| parts.remembers(log) && !is_retired);
    if logged.is_some() {
        if file::can_read(parts, log).await? {
            return Ok(logged);
        }
        warn!(
            "the local copy of the group has types that this program cannot read, so this node waits for a copy from a member"
        );
        // The voters may be gone, and an earlier program can still read this log.
        if file::holds_values(log).await? {
            parts.keep_log().await?;
        }
    }
    // The file of a retired node already forbids a founding, and an operator can remove that file.
    let held = logged.or(noted_charter(log)).filter(|_| !is_retired);
    // No quorum counts on a log outside the membership, and `held` keeps this node from founding an empty group.
    log.write(erasure(rt::random_u64(), held))
        .await
        .map_err(DriverExit::storage)?;
    (*log, _) = parts.open().await?;
    Ok(None)
}

/// The operations that erase a log, but keep the memory of a charter.
pub(super) fn erasure(boot: u64, held: Option<CharterId>) -> Vec<Op> {
    [Op::Erase { boot }]
        .into_iter()
        .chain(held.map(log_metadata::holds))
        .collect()
}

/// The charter of the log, if it is durable and the log holds an entry of a leader.
pub(super) fn logged_charter(log: &GroupLog) -> Option<CharterId> {
    let (purged, last) = log.ends();
    let charter_id = log_metadata::decode_id(&log.metadata(CHARTER_KEY)?)?;
    // The ids of version 0.1.0 are random, and a volatile charter keeps its id when its members get disks.
    let is_durable = !charter_id.began_in_memory() || noted_charter(log) == Some(charter_id);
    (last.or(purged)?.index > 0 && is_durable).then_some(charter_id)
}

/// The last charter that this writer has joined.
pub(super) fn noted_charter(log: &GroupLog) -> Option<CharterId> {
    log_metadata::decode_id(&log.metadata(HELD_KEY)?)
}

/// Whether the log belongs to a charter that the founding record does not name.
fn is_orphan(log: &GroupLog, record: Option<&Record>) -> bool {
    let Some(charter_id) = log.metadata(CHARTER_KEY) else {
        return log.state().last.is_some();
    };
    !record.is_some_and(|record| {
        let bound = record.bound.iter().map(|binding| &binding.charter);
        bound
            .chain(&record.established)
            .any(|charter| charter.charter_id.as_bytes() == &charter_id[..])
    })
}
