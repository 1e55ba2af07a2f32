//! The handle through which a command sets or cancels one timer.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::shared::Scope;
use crate::{
    common::guard::refuse,
    proto::{group_time::MAX_TIME, timers::AnyKey},
};

/// One timer of a group: a `#[timer]` method and a key. `Self::timers(ctx).method(key)` returns it.
///
/// The timer is part of the replicated state. If the command panics, its changes to timers are undone.
///
/// A periodic timer's first period begins when the group gets the method. After an election or an import, due
/// timers wait up to 5 seconds for the leader tasks to start, so that the tasks see their events.
///
/// # Loops
///
/// A timer may set another that is already due. If such a loop lasts for 10 seconds, or its due times come no
/// closer to the present, the leader reports the problem `timer_loop`, and protects the other timers. Until
/// none is due any more, a past time that a timer sets counts as [`Ctx::now`](crate::machine::Ctx::now), which puts
/// the loop behind the timers that are already waiting.
#[derive(Debug)]
#[must_use = "call `after`, `at` or `cancel`"]
pub struct Timer<'a> {
    pub(in crate::machine) scope: &'a Scope,
    /// The time of the command, in milliseconds since 1970.
    pub(in crate::machine) now: u64,
    /// See [`Ctx::may_refuse`](crate::machine::Ctx::may_refuse).
    pub(in crate::machine) may_refuse: bool,
    pub(in crate::machine) method: &'static str,
    pub(in crate::machine) key: AnyKey,
}

impl Timer<'_> {
    /// Like [`at`](Self::at), for the time `delay` after [`Ctx::now`](crate::machine::Ctx::now).
    pub fn after(&self, delay: Duration) -> bool {
        self.set(Duration::from_millis(self.now).saturating_add(delay))
    }

    /// Sets the timer, or moves it if it is set. The time is rounded up to a millisecond. A time in the
    /// past is due at once.
    ///
    /// If the group has not switched to a program with this timer method yet, the command fails with
    /// [`GroupError::Panicked`](crate::common::error::GroupError::Panicked), and is undone. To avoid that, ask
    /// [`Ctx::has_timer`](crate::machine::Ctx::has_timer) first. The result is `false` only in the replay of a command that
    /// an earlier version of mosaik has logged without setting the timer.
    pub fn at(&self, time: SystemTime) -> bool {
        self.set(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Cancels the timer. Returns whether it was set.
    pub fn cancel(&self) -> bool {
        self.scope.timers().cancel(self.method, &self.key)
    }

    /// The time for which the timer is set. A timer is no longer set when its method runs.
    pub fn due(&self) -> Option<SystemTime> {
        let due = self.scope.timers().due(self.method, &self.key)?;
        Some(UNIX_EPOCH + Duration::from_millis(due.min(MAX_TIME)))
    }

    fn set(&self, since_1970: Duration) -> bool {
        let due = u64::try_from(since_1970.as_nanos().div_ceil(1_000_000));
        let is_set = self
            .scope
            .set(self.method, self.key.clone(), due.unwrap_or(u64::MAX));
        if !is_set && self.may_refuse {
            refuse(format!(
                "the group gets the timer `{}` only at its switch to this release; ask `Ctx::has_timer` first, or \
                 upgrade the group",
                self.method
            ));
        }
        is_set
    }
}
