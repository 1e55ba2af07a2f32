//! Detects a wrong clock by comparing it with the clocks of the voters.
//!
//! The true time is unknown, so the median of the voters' clocks is the reference. A clock more
//! than [`LIMIT`] away from the median is wrong, and its member writes the median into entries
//! instead. If most voters have roughly correct clocks, wrong clocks are detected and correct
//! clocks are never flagged.
//!
//! Each measurement is an interval, and uncertainty always favours the clock being judged. An
//! unmeasured clock may show any time. So a clock is wrong only if a majority of all voters
//! certainly differs from it by more than [`LIMIT`], in the same direction. With one or two voters,
//! no voter's clock is ever wrong. If the measurements are accurate, at least the voter with the
//! median clock is judged correct.

use std::{fmt, time::Duration};

/// Milliseconds from the voters' median beyond which a clock is wrong: 10 s.
pub(crate) const LIMIT: u64 = 10_000;
/// Milliseconds from the voters' median within which a wrong clock is correct again: 5 s. Between
/// this and `LIMIT` the verdict does not change, which prevents flapping.
const CLOSE: u64 = 5_000;
/// Assumed maximum drift: one part in `DRIFT`. Any working clock drifts less.
const DRIFT: i64 = 1000;
/// Maximum error from rounding two clocks to whole milliseconds.
const ROUNDED: i64 = 2;

/// Inclusive bounds on a remote clock's time at some instant, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Reading {
    least: u64,
    most: u64,
}

impl Reading {
    /// Bounds the remote clock's time at the arrival of its response. The clock was read at some
    /// point during the round trip (F. Cristian, Probabilistic clock synchronization, 1989).
    pub(crate) fn new(remote_time: u64, round_trip: Duration) -> Self {
        let most = remote_time.saturating_add(millis(round_trip));
        Self {
            least: remote_time,
            most,
        }
    }

    /// Returns the offset from the local clock, which shows `mine` when this reading is `age` old.
    pub(crate) fn ahead_of(&self, mine: u64, age: Duration) -> Offset {
        let age = millis(age);
        let uncertainty = signed(age) / DRIFT + ROUNDED;
        let ahead = |then: u64| signed(then.saturating_add(age)).saturating_sub(signed(mine));
        Offset {
            least: ahead(self.least).saturating_sub(uncertainty),
            most: ahead(self.most).saturating_add(uncertainty),
        }
    }
}

/// Inclusive bounds on how far a clock is ahead of the local clock, in milliseconds. Negative
/// values mean behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset {
    pub(crate) least: i64,
    pub most: i64,
}

impl Offset {
    /// The offset of the local clock from itself.
    pub(crate) const OWN: Self = Self { least: 0, most: 0 };
    /// The offset of an unmeasured clock.
    const UNKNOWN: Self = Self {
        least: i64::MIN,
        most: i64::MAX,
    };

    /// Returns the smallest possible offset from the voters' median: positive if ahead, negative if
    /// behind, 0 if the intervals overlap.
    pub(crate) fn ahead_of_median(self, voters: &[Option<Self>]) -> i64 {
        let median = median(voters);
        if self.least > median.most {
            self.least.saturating_sub(median.most)
        } else {
            self.most.saturating_sub(median.least).min(0)
        }
    }
}

/// Bounds the median of the voters' clocks. With an even number of voters, the bounds cover both
/// middle clocks.
fn median(voters: &[Option<Offset>]) -> Offset {
    let all = voters.iter().map(|known| known.unwrap_or(Offset::UNKNOWN));
    let (mut least, mut most): (Vec<i64>, Vec<i64>) =
        all.map(|offset| (offset.least, offset.most)).unzip();
    least.sort_unstable();
    most.sort_unstable();
    let count = voters.len();
    let low = least.get(count.saturating_sub(1) / 2);
    let high = most.get(count / 2);
    Offset {
        least: low.copied().unwrap_or(i64::MIN),
        most: high.copied().unwrap_or(i64::MAX),
    }
}

/// Returns the latest time that a majority of the voters' clocks may have reached, and the earliest time that a
/// majority may not have passed. Returns `None` unless a majority is measured. `now` is the local time.
///
/// The reading of a voter that is down grows wider. A reading wider than [`LIMIT`] confirms nothing.
pub(crate) fn majority_times(voters: &[Option<Offset>], now: u64) -> Option<MajorityTimes> {
    let (mut least, mut most): (Vec<i64>, Vec<i64>) = voters
        .iter()
        .flatten()
        .filter(|offset| offset.most.abs_diff(offset.least) <= LIMIT)
        .map(|offset| (offset.least, offset.most))
        .unzip();
    least.sort_unstable();
    most.sort_unstable();
    Some(MajorityTimes {
        reached: now.saturating_add_signed(*most.iter().rev().nth(voters.len() / 2)?),
        not_passed: now.saturating_add_signed(*least.get(voters.len() / 2)?),
        is_complete: most.len() == voters.len(),
    })
}

/// The result of [`majority_times`], in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MajorityTimes {
    pub(crate) reached: u64,
    pub(crate) not_passed: u64,
    /// Whether all voters are measured.
    pub(crate) is_complete: bool,
}

impl MajorityTimes {
    /// Whether no majority of the clocks agrees on the time.
    pub(crate) fn is_disputed(self) -> bool {
        self.not_passed.saturating_sub(self.reached) > LIMIT
    }
}

/// Whether the voters' median is bounded, which requires measurements of a majority.
pub(crate) fn is_known(voters: &[Option<Offset>]) -> bool {
    voters.iter().flatten().count() > voters.len() / 2
}

/// The result of comparing a clock with the voters' median.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    /// The clock may be used.
    #[default]
    Sound,
    /// The clock is too far from the median.
    Wrong {
        /// The smallest possible offset in milliseconds; negative if the clock is behind.
        ahead: i64,
    },
}

impl Verdict {
    pub(crate) fn is_sound(self) -> bool {
        self == Self::Sound
    }

    /// Corrects the local time `now` by the known offset.
    pub(crate) fn correct(self, now: u64) -> u64 {
        match self {
            Self::Sound => now,
            Self::Wrong { ahead } => now.saturating_sub_signed(ahead),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Wrong { ahead } = self else {
            return f.write_str("this member's clock agrees with the voters'");
        };
        let secs = (ahead.unsigned_abs() + 500) / 1000;
        let side = if *ahead > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "this member's clock is {secs} s {side} the voters' median"
        )
    }
}

/// Judges one clock repeatedly, with hysteresis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Judge {
    wrong: bool,
}

impl Judge {
    /// Updates the verdict, given that the clock is `ahead` milliseconds ahead of the voters'
    /// median.
    pub(crate) fn judge(&mut self, ahead: i64) -> Verdict {
        let limit = if self.wrong { CLOSE } else { LIMIT };
        self.wrong = ahead.unsigned_abs() > limit;
        if self.wrong {
            Verdict::Wrong { ahead }
        } else {
            Verdict::Sound
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn signed(millis: u64) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
