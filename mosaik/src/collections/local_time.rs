//! A replica's estimate of its group's time, by which reads hide the keys whose deadline has passed.
//!
//! Only a committed entry removes a key, and a replica that is cut off receives none. So the replica counts on from the
//! time of its last command, with its monotonic clock. A replayed command may be days old, so until a leader has supplied
//! the time, the wall clock counts too.

use std::sync::Arc;

use mosaik_base::rt::{self, Instant};

use super::{
    any_state::SharedState,
    state::stamp::{Moment, Stamps},
};

#[derive(Clone, Copy, Debug)]
pub(super) struct LocalTime {
    /// A time that the group had reached at the instant `at`, in milliseconds since 1970.
    reached: u64,
    at: Instant,
    /// The wall clock at that instant. `None` once a command has arrived while this node was online, and so has brought
    /// the present time.
    wall: Option<u64>,
}

impl LocalTime {
    /// The estimate after a publication. `command` is the time of the last command, or 0 for a restored state.
    pub(super) fn after(before: Option<Self>, command: u64, is_online: bool) -> Self {
        let is_new = command > before.map_or(0, |before| before.reached);
        let is_from_leader =
            (is_online && is_new) || before.is_some_and(|before| !before.uses_wall_clock());
        let mut time = match before {
            // The group's time runs at no less than 90 % of real time. So this command is old, as while a replica catches up.
            Some(before) if before.reached.saturating_add(before.passed() / 10 * 9) >= command => {
                before
            }
            _ => Self {
                reached: command,
                at: rt::now(),
                wall: Some(rt::unix_millis()),
            },
        };
        if is_from_leader {
            time.wall = None;
        }
        time
    }

    /// In milliseconds since 1970.
    pub(super) fn now(&self) -> u64 {
        let start = self.reached.max(self.wall.unwrap_or(0));
        start.saturating_add(self.passed())
    }

    pub(super) fn uses_wall_clock(&self) -> bool {
        self.wall.is_some()
    }

    fn passed(&self) -> u64 {
        let passed = rt::now().saturating_duration_since(self.at);
        u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)
    }
}

/// Returns the state without the keys that have expired by `now`. The result is for readers only, because the stamp of its
/// last change means nothing.
pub(super) fn without_expired(state: &SharedState, now: u64) -> SharedState {
    if state.expiry().clock.is_none_or(|deadline| deadline > now) {
        return state.clone();
    }
    let mut copy = state.copy();
    let mut changes = state.new_changes();
    let mut stamps = Stamps::default();
    stamps.begin(Moment {
        clock: now,
        uptime: 0,
    });
    let unshared = Arc::get_mut(&mut copy).expect("a new copy is not shared");
    while unshared.expire(&mut stamps, &mut *changes) > 0 {}
    copy
}
