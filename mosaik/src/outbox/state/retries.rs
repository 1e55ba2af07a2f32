//! Decides when a failed effect is tried again, and when its message is given up.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::legacy::failures::Failures;

/// The pause after the first failure, and the longest pause, in milliseconds, unless the outbox declares them.
const DEFAULT_BACKOFF: u64 = 50;
const DEFAULT_MAX_BACKOFF: u64 = 5_000;

/// The number of an effect's call. An effect takes it like a resource, as `&Try`.
///
/// If the outbox declares `tries` or `give_up_after`, the group stores the count. Otherwise each leader begins with 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Try(pub(crate) u32);

impl Try {
    /// One more than the number of failed calls. In a batch, the message with the most failures counts.
    ///
    /// A call that ends with its leader is no failure, so its repetition has the same number.
    pub fn number(self) -> u32 {
        self.0
    }
}

/// Tells the `otherwise` method of an outbox why it gets a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GivenUp {
    /// The effect has failed as often as `tries` allows.
    TooManyTries,
    /// The effect has failed once its message was older than `give_up_after`.
    TooOld,
    /// An operator has skipped the message.
    Skipped,
    /// The key of a [`KeyedOutbox`](crate::outbox::KeyedOutbox) did not exist, or was deleted before it got the message.
    /// No key has applied the message, and none will.
    UnknownKey,
}

impl GivenUp {
    /// Whether the outside world or a key may have acted on the message, or may still act on it.
    ///
    /// That holds for each effect, because a call can succeed although its answer is lost. So ask the outside system before you undo anything.
    /// It also holds for each skipped message.
    pub fn may_have_happened(self) -> bool {
        match self {
            Self::TooManyTries | Self::TooOld | Self::Skipped => true,
            Self::UnknownKey => false,
        }
    }
}

/// The declared limits and back-off of an effect. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retries {
    /// The most failed calls for a message.
    pub tries: Option<u64>,
    /// The age of a message from which a failure is final.
    pub give_up_after: Option<u64>,
    /// The pause after the first failure.
    pub backoff: Option<u64>,
    /// The longest pause.
    pub max_backoff: Option<u64>,
}

impl Retries {
    pub(crate) fn has_limit(&self) -> bool {
        self.tries.is_some() || self.give_up_after.is_some()
    }

    pub(crate) fn has_backoff(&self) -> bool {
        self.backoff.is_some() || self.max_backoff.is_some()
    }

    /// Why a message that was sent at the time `sent` gets no further call. Each message gets one call, however old it is.
    pub(crate) fn verdict(&self, sent: u64, failures: Failures) -> Option<GivenUp> {
        if self
            .tries
            .is_some_and(|most| u64::from(failures.count) >= most)
        {
            return Some(GivenUp::TooManyTries);
        }
        let is_late = self.time_left(sent, failures) == Some(0);
        (failures.count > 0 && is_late).then_some(GivenUp::TooOld)
    }

    /// The pause after the last failure. It doubles with each failure, and ends in time for a last call at `give_up_after`.
    pub(crate) fn pause(&self, sent: u64, failures: Failures) -> Duration {
        let Some(doublings) = failures.count.checked_sub(1) else {
            return Duration::ZERO;
        };
        let first = self.backoff.unwrap_or(DEFAULT_BACKOFF);
        let longest = self.max_backoff.unwrap_or(DEFAULT_MAX_BACKOFF.max(first));
        let doubled = first.saturating_mul(2_u64.saturating_pow(doublings));
        let left = self.time_left(sent, failures).unwrap_or(u64::MAX);
        // A clock of the group that stands still must not cause calls without a pause.
        Duration::from_millis(doubled.min(longest).min(left.max(DEFAULT_BACKOFF)))
    }

    /// The part of the [pause](Self::pause) that is left at the time `now`.
    pub(crate) fn rest_of_pause(&self, sent: u64, failures: Failures, now: u64) -> Duration {
        let passed = Duration::from_millis(now.saturating_sub(failures.last));
        self.pause(sent, failures).saturating_sub(passed)
    }

    fn time_left(&self, sent: u64, failures: Failures) -> Option<u64> {
        let age = failures.last.saturating_sub(sent);
        Some(self.give_up_after?.saturating_sub(age))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: u64 = 1_000_000;

    fn failures(count: u32, age: u64) -> Failures {
        Failures {
            count,
            last: SENT + age,
        }
    }

    #[test]
    fn first_limit_gives_a_message_up() {
        let retries = Retries {
            tries: Some(3),
            give_up_after: Some(60_000),
            ..Retries::default()
        };
        for (count, age, expected) in [
            (0, 90_000, None),
            (2, 59_999, None),
            (1, 60_000, Some(GivenUp::TooOld)),
            (3, 10, Some(GivenUp::TooManyTries)),
        ] {
            assert_eq!(retries.verdict(SENT, failures(count, age)), expected);
            assert_eq!(Retries::default().verdict(SENT, failures(count, age)), None);
        }
    }

    #[test]
    fn pause_doubles_within_its_limits() {
        let limited = |backoff, max_backoff, give_up_after| Retries {
            tries: None,
            give_up_after,
            backoff,
            max_backoff,
        };
        let slow = limited(Some(10_000), Some(60_000), Some(100_000));
        for (retries, count, age, expected) in [
            (Retries::default(), 0, 0, 0),
            (Retries::default(), 3, 0, 200),
            (Retries::default(), u32::MAX, 0, 5_000),
            (limited(Some(9_000), None, None), 4, 0, 9_000),
            (limited(None, Some(20), None), 1, 0, 20),
            (slow, 2, 0, 20_000),
            (slow, 9, 0, 60_000),
            (slow, 9, 95_000, 5_000),
            (slow, 9, 99_999, 50),
        ] {
            let pause = retries.pause(SENT, failures(count, age));
            assert_eq!(pause.as_millis(), expected, "{retries:?} {count} {age}");
        }
        let rest = |now| slow.rest_of_pause(SENT, failures(1, 0), now).as_secs();
        assert_eq!([0, SENT + 4_000, u64::MAX].map(rest), [10, 6, 0]);
    }
}
