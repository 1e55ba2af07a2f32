//! The place of an event follower or a feed, which stays meaningful across restores.
//!
//! An event follower reads the events that a group's commands emit, and a feed reads the changes of a collection.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{founding::charter::CharterId, log_id::LogId};

/// Maximum number of terms whose first entries are remembered.
const MAX_TERMS: usize = 1024;

/// A place in the history of a group: a version, with the charter and the import that it belongs to.
///
/// Versions start again with a new charter, so a saved version can name an unrelated entry. A
/// follower or a feed that resumes from a cursor of another history begins with a reset instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    /// `None` if the charter is unknown.
    #[doc(hidden)]
    pub charter: Option<CharterId>,
    /// Identifies the last import, and is 0 if there was none. `None` if the import is unknown.
    #[doc(hidden)]
    pub import: Option<u64>,
    /// The version, which is a log index. Reading continues after this entry.
    #[doc(hidden)]
    pub after: u64,
    /// No entry up to `after` has a later term. A group that has lost entries reuses their indices in a
    /// later term. `None` if the term is unknown.
    #[doc(hidden)]
    pub term: Option<u64>,
    /// Whether a feed has more changes of the version `after`.
    #[doc(hidden)]
    pub is_partial: bool,
}

impl Cursor {
    /// The place before the first command of any charter.
    pub const START: Self = Self::bare(0);

    #[doc(hidden)]
    pub fn in_charter(charter: Option<[u8; 16]>, after: u64) -> Self {
        Self {
            charter: charter.map(CharterId::from_bytes),
            ..Self::bare(after)
        }
    }

    /// A version in an unknown history.
    #[doc(hidden)]
    pub const fn bare(after: u64) -> Self {
        Self {
            charter: None,
            import: None,
            after,
            term: None,
            is_partial: false,
        }
    }
}

/// The first known entry of each term, oldest first.
#[derive(Debug, Default)]
pub struct TermStarts(VecDeque<LogId>);

impl TermStarts {
    /// Records the term of the entry at `index`. Entries must come in the order of the log.
    pub fn add(&mut self, index: u64, term: u64) {
        if self.0.back().is_none_or(|last| last.term < term) {
            if self.0.len() == MAX_TERMS {
                self.0.pop_front();
            }
            self.0.push_back(LogId { term, index });
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The latest term that is known to have begun by the entry at `index`.
    pub(crate) fn by(&self, index: u64) -> Option<u64> {
        let mut terms = self.0.iter().rev();
        Some(terms.find(|first| first.index <= index)?.term)
    }

    /// Whether the cursor points into entries that the group has lost. That is so if a later term than the cursor's had begun
    /// by the cursor's index, because the entry at that index is then not the one that the cursor was made from.
    pub fn has_lost(&self, cursor: &Cursor) -> bool {
        cursor.term.is_some() && cursor.term < self.by(cursor.after)
    }
}
