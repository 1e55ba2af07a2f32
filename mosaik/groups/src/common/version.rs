//! The version of a group's state, as users see it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::proto::cursor::Cursor;

/// A version of a group's state: the index of the last applied log entry. Within one charter, a
/// version means the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(#[doc(hidden)] pub u64);

impl Version {
    /// The version before the first command.
    pub const ZERO: Self = Self(0);
}

impl From<Version> for u64 {
    fn from(version: Version) -> Self {
        version.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl Cursor {
    /// The version within the cursor's charter.
    pub fn version(&self) -> Version {
        Version(self.after)
    }

    /// Makes a cursor from a version alone, for a reader that has saved only the version. Save cursors from then on.
    ///
    /// Versions start again when the group forms a new cluster, and this cursor cannot tell. So
    /// `Group::follow_from` may then skip the new cluster's first events, and resets only if the version is
    /// beyond the end of the log. A collection's `changes_from` always begins with a reset.
    pub fn from_version(version: Version) -> Self {
        Self::bare(version.0)
    }
}
