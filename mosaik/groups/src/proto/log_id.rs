//! The id of an entry in a group's log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Exclusive upper bound of entry indices. A session id combines an entry index with an item
/// position, and must fit in 64 bits.
pub(crate) const MAX_INDEX: u64 = 1 << 52;

/// Uniquely identifies a log entry within a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    pub index: u64,
}

impl LogId {
    /// Returns the index after `last`, or 0 if there is no entry.
    pub fn next_index(last: Option<Self>) -> u64 {
        last.map_or(0, |last| last.index + 1)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.term, self.index)
    }
}
