//! The application's wishes about who leads and votes. They outlast each restart of the member's driver.

use mosaik_base::id::PeerId;

use super::options::Preference;

/// The settings of a member that change at run time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// Replaces the declared preference.
    pub preference: Option<Preference>,
    /// Whether a leader task keeps failing on this member, or has been stopped.
    pub is_failing: bool,
    /// The leader and the term that the last explicit transfer has led to.
    pub(crate) pinned: Option<(PeerId, u64)>,
    /// The number of files that the member has yet to fetch. `None` until it has compared its files with a current state.
    pub missing_files: Option<usize>,
    pub assignment: super::assignment::Assignment,
}
