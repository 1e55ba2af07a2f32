//! Derives the timestamps of log entries from the leader's clock.
//!
//! Leader election does not depend on clocks. So commands must get a usable time from any member's
//! clock, even if that clock is stepped:
//!
//! - Group time never stops. If clocks are set back, it runs at 90% of their rate until they catch
//!   up.
//! - Group time jumps ahead only as far as a majority of all voters' clocks have reached. While no majority
//!   agrees, it runs on by the leader's monotonic clock.
//! - [Steady](Source::Steady) time ignores clock steps, so a lifetime of one minute really lasts
//!   one minute.
//!
//! This module does not affect how entries are applied: replicas use the latest time that any entry
//! carries.

use std::time::Duration;

use super::clock::{LIMIT, MajorityTimes};

/// The maximum group time in milliseconds since 1970: the end of the year 9999. Some systems cannot
/// represent later times.
pub const MAX_TIME: u64 = 253_402_300_799_999;

/// The clock that group time follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// The wall clock, including all steps.
    #[default]
    Wall,
    /// The wall clock, ignoring steps of more than 10 s.
    Steady,
}

/// A lower bound on group time at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeSample {
    /// Milliseconds since 1970.
    pub(crate) time: u64,
    /// The instant, on this member's monotonic clock.
    pub(crate) at: Duration,
}

impl TimeSample {
    /// Extrapolates at the full rate.
    fn run_on(self, now: Duration) -> u64 {
        self.time
            .saturating_add(millis(now.saturating_sub(self.at)))
    }

    /// Extrapolates the lower bound to `now`.
    fn least_at(self, now: Duration) -> u64 {
        let passed = now.saturating_sub(self.at);
        self.time.saturating_add(millis(passed / 10 * 9))
    }
}

/// This member's source of timestamps for entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupTime {
    source: Source,
    /// The last clock reading that was compared with other members' clocks.
    clock: Option<TimeSample>,
    /// Sum of the ignored clock steps, in milliseconds.
    skipped: i64,
    /// The sample behind the latest timestamp issued.
    issued: Option<TimeSample>,
    /// The latest timestamp issued. While the time runs slower, `issued` is older.
    stamped: Option<TimeSample>,
    /// The sample from which the time runs on while the voters do not confirm the clock.
    unconfirmed_since: Option<TimeSample>,
}

impl GroupTime {
    pub(crate) fn new(source: Source) -> Self {
        Self {
            source,
            ..Self::default()
        }
    }

    /// Records a clock reading, already corrected against other members' clocks. Call this often:
    /// between calls, drift from the monotonic clock must stay below [`LIMIT`].
    pub(crate) fn observe(&mut self, clock: TimeSample) {
        if let Some(before) = self.clock.replace(clock) {
            let passed = millis(clock.at.saturating_sub(before.at));
            let step = difference(clock.time, before.time.saturating_add(passed));
            if self.source == Source::Steady && step.unsigned_abs() > LIMIT {
                self.skipped = self.skipped.saturating_add(step);
            }
        }
    }

    /// Limits a reading of the clock to the times that the voters confirm.
    pub(crate) fn confirm(
        &mut self,
        clock: TimeSample,
        voters: Option<MajorityTimes>,
        applied: Option<TimeSample>,
    ) -> TimeSample {
        let own = clock.time.saturating_sub_signed(self.skipped);
        // One sample serves for as long as possible, because each new sample loses a fraction of a millisecond.
        let earlier = [self.stamped, applied, self.unconfirmed_since.take()]
            .into_iter()
            .flatten();
        let latest = earlier.max_by_key(|sample| sample.run_on(clock.at));
        let running = latest.map(|sample| sample.run_on(clock.at));
        let time = match (voters, running) {
            (None, running) => running.unwrap_or(own),
            // A new group starts from the leader's clock, unless a missing voter could still outvote that clock.
            (Some(voters), None) if voters.is_complete => own,
            (Some(voters), None) => own.min(voters.reached),
            (Some(voters), Some(running)) if voters.is_disputed() => {
                running.max(own.min(voters.reached))
            }
            (Some(voters), Some(running)) => own.min(running.max(voters.reached)),
        };
        self.unconfirmed_since = latest.filter(|_| time != own && Some(time) == running);
        TimeSample {
            time: time.saturating_add_signed(self.skipped),
            ..clock
        }
    }

    /// Whether group time is meant to match the wall clock.
    pub(crate) fn follows_wall_clock(&self) -> bool {
        self.source == Source::Wall
    }

    /// Returns the timestamp for a new entry. `clock` is the current reading, and `applied` is the
    /// timestamp of an applied entry.
    pub(crate) fn next_timestamp(&mut self, clock: TimeSample, applied: Option<TimeSample>) -> u64 {
        let time = clock.time.saturating_sub_signed(self.skipped);
        let earlier = self.issued.into_iter().chain(applied);
        let latest = earlier.max_by_key(|sample| sample.least_at(clock.at));
        let time = match latest {
            Some(latest) if latest.least_at(clock.at) >= time => {
                self.issued = Some(latest);
                latest.least_at(clock.at)
            }
            _ => {
                self.issued = Some(TimeSample { time, ..clock });
                time
            }
        };
        debug_assert!(
            self.stamped
                .is_none_or(|last| clock.at < last.at || time >= last.time),
            "a later reading never gets an earlier timestamp"
        );
        self.stamped = Some(TimeSample { time, ..clock });
        time
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns `one - other`, saturating.
fn difference(one: u64, other: u64) -> i64 {
    let distance = i64::try_from(one.abs_diff(other)).unwrap_or(i64::MAX);
    if one < other { -distance } else { distance }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    /// Wall-clock time when the monotonic clocks read zero.
    const BEGAN: u64 = 100 * HOUR;

    fn sample(time: u64, secs: u64) -> TimeSample {
        TimeSample {
            time,
            at: Duration::from_secs(secs),
        }
    }

    /// Returns the issued timestamps, relative to `BEGAN`. Each input is the elapsed seconds and
    /// the clock's offset in milliseconds.
    fn issued(source: Source, shown: &[(u64, i64)]) -> Vec<u64> {
        let mut group = GroupTime::new(source);
        let mut next_timestamp = |(secs, ahead): &(u64, i64)| {
            let right = BEGAN + secs * 1000;
            let clock = sample(right.saturating_add_signed(*ahead), *secs);
            group.observe(clock);
            group.next_timestamp(clock, None) - BEGAN
        };
        shown.iter().map(&mut next_timestamp).collect()
    }

    #[test]
    fn clock_set_back_slows_time_without_stopping() {
        let shown = [(0, 0), (10, 0), (20, -5_000), (60, -5_000), (70, -5_000)];
        for source in [Source::Wall, Source::Steady] {
            assert_eq!(issued(source, &shown), [0, 10_000, 19_000, 55_000, 65_000]);
        }
        let back = -3_600_000;
        let shown = [(10, 0), (20, back), (110, back)];
        assert_eq!(issued(Source::Wall, &shown), [10_000, 19_000, 100_000]);
    }

    #[test]
    fn steady_time_ignores_clock_steps() {
        for step in [-3_600_000, 3_600_000, 11_000] {
            let shown = [(0, 0), (10, step), (20, step), (30, 0), (40, 4_000)];
            let steady = [0, 10_000, 20_000, 30_000, 44_000];
            assert_eq!(issued(Source::Steady, &shown), steady, "{step}");
        }
        let forward = [(0, 0), (10, 3_600_000)];
        assert_eq!(issued(Source::Wall, &forward), [0, 3_610_000]);
    }

    #[test]
    fn new_leader_continues_from_applied_time() {
        let mut group = GroupTime::new(Source::Steady);
        let behind = sample(BEGAN - HOUR, 50);
        assert_eq!(
            group.next_timestamp(behind, Some(sample(BEGAN, 40))),
            BEGAN + 9_000
        );
        // The same timestamp applied later gives a weaker bound.
        let next = sample(BEGAN - HOUR, 60);
        assert_eq!(
            group.next_timestamp(next, Some(sample(BEGAN, 58))),
            BEGAN + 18_000
        );
        let ahead = sample(BEGAN + HOUR, 60);
        assert_eq!(
            group.next_timestamp(ahead, Some(sample(BEGAN, 58))),
            BEGAN + HOUR
        );
    }

    /// Two voters whose clocks show these times.
    fn disputed(reached: u64, not_passed: u64, is_complete: bool) -> Option<MajorityTimes> {
        Some(MajorityTimes {
            reached,
            not_passed,
            is_complete,
        })
    }

    #[test]
    fn dispute_during_slow_time_causes_no_jump() {
        let mut group = GroupTime::new(Source::Wall);
        group.next_timestamp(sample(BEGAN + 24 * HOUR, 0), None);
        let right = sample(BEGAN + 10 * HOUR, 36_000);
        let slowed = group.next_timestamp(right, None);
        assert_eq!(slowed, BEGAN + 33 * HOUR);
        let clock = group.confirm(right, disputed(BEGAN, right.time, true), None);
        assert_eq!(group.next_timestamp(clock, None), slowed);
    }

    #[test]
    fn first_timestamp_follows_leader_unless_a_voter_is_missing() {
        for (is_complete, expected) in [(true, BEGAN), (false, BEGAN - HOUR)] {
            let voters = disputed(BEGAN - HOUR, BEGAN, is_complete);
            let clock = GroupTime::new(Source::Wall).confirm(sample(BEGAN, 0), voters, None);
            assert_eq!(clock.time, expected);
        }
    }

    #[test]
    fn extreme_times_do_not_panic() {
        let mut group = GroupTime::new(Source::Steady);
        for time in [0, u64::MAX, 0, 1, u64::MAX] {
            let clock = sample(time, 0);
            group.observe(clock);
            group.next_timestamp(clock, Some(sample(u64::MAX, u64::MAX / 2)));
        }
    }
}
