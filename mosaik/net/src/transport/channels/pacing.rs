//! Decides whether a piece leaves at once, or waits for the pieces of other groups.
//!
//! To wait, a piece is handed to the writer's task, which lets all runnable tasks run first. That saves system calls
//! if other groups are busy, and only costs time if they are not.

use mosaik_base::id::GroupId;

/// Pieces stop waiting once this many in a row have found no company.
const PATIENCE: u64 = 4;
/// After that, one in this many pieces still waits, to notice when the groups become busy.
const TRIAL_INTERVAL: u64 = 32;

/// What the recent pieces of a shared stream have shown.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    last_group: Option<GroupId>,
    /// The number of changes of the group since a piece last joined another in the queue.
    lone: u64,
}

/// When a queued piece is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// Now, by the task that has queued it.
    Now,
    /// After all runnable tasks, by the writer's task.
    Deferred,
    /// Together with the earlier frames in the queue.
    Joined,
}

impl Pacing {
    /// Notes a piece of `group`. `is_first` says that the queue was empty.
    pub(super) fn on_piece(&mut self, group: GroupId, is_first: bool) -> Departure {
        let is_same_group = self.last_group.replace(group) == Some(group);
        if !is_first {
            self.lone = 0;
            return Departure::Joined;
        }
        // A group batches its own calls, so a single busy group gains nothing from waiting.
        if is_same_group {
            return Departure::Now;
        }
        self.lone += 1;
        if self.lone <= PATIENCE || self.lone.is_multiple_of(TRIAL_INTERVAL) {
            Departure::Deferred
        } else {
            Departure::Now
        }
    }
}
