//! Recognizes a log that lacks an entry which another log has committed.

use mosaik_base::id::MemberId;

use crate::proto::log_id::LogId;

/// Proof that the group's log does not contain a locally committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node has applied entry {ours}, but {by} continues with entry {theirs} of another history"
)]
pub(crate) struct Contradiction {
    /// The leader, or the member that this node follows.
    pub(crate) by: MemberId,
    pub(crate) ours: LogId,
    pub(crate) theirs: LogId,
}

/// Whether two entries can be in the same log, where terms never decrease.
pub(crate) fn can_share_log(a: LogId, b: LogId) -> bool {
    match a.index.cmp(&b.index) {
        std::cmp::Ordering::Less => a.term <= b.term,
        std::cmp::Ordering::Equal => a.term == b.term,
        std::cmp::Ordering::Greater => a.term >= b.term,
    }
}
