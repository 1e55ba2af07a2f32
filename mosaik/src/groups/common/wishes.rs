//! The application's wishes about who leads and votes. They outlast each restart of the member's driver.

use super::options::Preference;
use crate::id::PeerId;

/// The settings of a member that change at run time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wishes {
    /// Replaces the declared preference.
    pub(crate) preference: Option<Preference>,
    /// Whether a leader task keeps failing on this member, or has been stopped.
    pub(crate) is_failing: bool,
    /// The leader and the term that the last explicit transfer has led to.
    pub(crate) pinned: Option<(PeerId, u64)>,
    /// The number of files that the member has yet to fetch. `None` until it has compared its files with a current state.
    pub(crate) missing_files: Option<usize>,
    pub(crate) assignment: super::assignment::Assignment,
}
