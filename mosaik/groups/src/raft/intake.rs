//! Lets a follower apply all entries that it has acknowledged, before an orderly stop.
//!
//! The follower takes no further entries, but still learns of commits. So the last snapshots of a majority hold each
//! acknowledged result. Otherwise they would replay the last entry with the next build, which may be unable to
//! reproduce it.

use std::sync::Mutex;

use mosaik_base::rt::lock;

use crate::storage::LogId;

/// The entries that a member has taken from leaders since its start.
#[derive(Debug, Default)]
pub(super) struct Intake(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    last: Option<LogId>,
    is_closed: bool,
}

impl Intake {
    /// Returns whether the member takes a request. `last` is the last entry of that request.
    pub(super) fn admit(&self, last: Option<LogId>) -> bool {
        let mut inner = lock(&self.0);
        if !inner.is_closed {
            inner.last = inner.last.max(last);
        }
        !inner.is_closed
    }

    /// Refuses all further requests. Returns the last admitted entry, which may not be in the log yet.
    ///
    /// The intake never opens again. Answers match requests by their order, so a later answer would acknowledge a refused request.
    pub(super) fn close(&self) -> Option<LogId> {
        let mut inner = lock(&self.0);
        inner.is_closed = true;
        inner.last
    }
}
