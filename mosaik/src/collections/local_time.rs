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
    /// The wall clock at that instant, until the estimate is confirmed for the first time.
    wall: Option<u64>,
    /// The time of the last command.
    command: u64,
    /// Whether that command has arrived while this node was online, and so has brought the present time.
    pub(super) is_confirmed: bool,
}

impl LocalTime {
    /// The estimate after a publication. `command` is the time of the last command, or 0 for a restored state.
    pub(super) fn after(before: Option<Self>, command: u64, is_online: bool) -> Self {
        if let Some(before) = before {
            if command <= before.command {
                return before;
            }
            // The group's time usually runs at 90 % of real time or more, so this command is old, as while a replica
            // catches up. But a leader that restarts with a slow clock loses its downtime, so an online node obeys.
            let least = before.reached.saturating_add(before.passed() / 10 * 9);
            if !is_online && command <= least {
                return Self {
                    command,
                    is_confirmed: false,
                    ..before
                };
            }
        }
        let is_confirmed = is_online && command > 0;
        let needs_wall = !is_confirmed && before.is_none_or(|before| before.wall.is_some());
        Self {
            reached: command,
            at: rt::now(),
            wall: needs_wall.then(rt::unix_millis),
            command,
            is_confirmed,
        }
    }

    /// In milliseconds since 1970.
    pub(super) fn now(&self) -> u64 {
        let start = self.reached.max(self.wall.unwrap_or(0));
        start.saturating_add(self.passed())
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn late_command_sets_the_time_back_only_while_online() {
        rt::simulated(1, async |_| {
            let before = LocalTime::after(None, 100_000, true);
            rt::sleep(Duration::from_secs(60)).await;
            let replayed = LocalTime::after(Some(before), 101_000, false);
            assert!(replayed.now() >= 160_000 && !replayed.is_confirmed);
            let live = LocalTime::after(Some(replayed), 102_000, true);
            assert_eq!((live.now(), live.is_confirmed), (102_000, true));
        });
    }
}
