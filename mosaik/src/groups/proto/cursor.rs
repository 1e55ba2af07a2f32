//! The place of a follower or a feed, which stays meaningful across restores.

use serde::{Deserialize, Serialize};

use super::founding::charter::CharterId;

/// A place in the history of a group: a version, with the charter and the import that it belongs to.
///
/// Versions start again with a new charter, so a saved version can name an unrelated entry. A
/// follower or a feed that resumes from a cursor of another history begins with a reset instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    /// `None` if the charter is unknown.
    pub(crate) charter: Option<CharterId>,
    /// Identifies the last import, and is 0 if there was none. `None` if the import is unknown.
    pub(crate) import: Option<u64>,
    pub(crate) after: u64,
    /// No entry up to `after` has a later term. A group that has lost entries reuses their indices in a
    /// later term. `None` if the term is unknown.
    pub(crate) term: Option<u64>,
    /// Whether a feed has more changes of the version `after`.
    pub(crate) is_partial: bool,
}

impl Cursor {
    /// The place before the first command of any charter.
    pub const START: Self = Self::bare(0);

    /// A version in an unknown history.
    pub(crate) const fn bare(after: u64) -> Self {
        Self {
            charter: None,
            import: None,
            after,
            term: None,
            is_partial: false,
        }
    }
}
