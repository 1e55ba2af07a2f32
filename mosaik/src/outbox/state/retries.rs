//! Decides when a failed effect is tried again, and when its message is given up.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::lock;
use serde::{Deserialize, Serialize};

use super::failures::Failures;

/// The pause after the first failure, and the longest pause, in milliseconds, unless the outbox declares them.
const DEFAULT_BACKOFF: u64 = 50;
const DEFAULT_MAX_BACKOFF: u64 = 5_000;
/// The longest delay that an effect can name, in milliseconds: a day. Such delays often come from another system.
const MAX_NAMED_DELAY: u64 = 24 * 3_600_000;

/// The number of an effect's call. An effect takes it like a resource, as `&Try`.
///
/// If the outbox declares `tries` or `give_up_after`, the group stores the count. Otherwise each leader begins with 1.
///
/// A call that is cut short by a change of leader doesn't count, and a failed batch counts for all its
/// messages.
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

/// Lets an effect choose the delay before its next call. An effect takes it like a resource, as `&NextTry`.
///
/// Use it when the outside system says how long to wait, as HTTP does with `Retry-After`. Each call gets a new `NextTry`.
/// To test an effect as a plain function, pass it `&NextTry::default()`, and then read [`delay`](Self::delay).
///
/// # Examples
///
/// ```
/// use mosaik::outbox::{EffectKey, NextTry};
/// # struct Mailer;
/// # enum Response { Sent, RetryAfter(std::time::Duration) }
/// # impl Mailer { async fn post(&self, _: EffectKey, _: &str) -> anyhow::Result<Response> { todo!() } }
///
/// async fn mail(key: EffectKey, text: String, mailer: &Mailer, next: &NextTry) -> anyhow::Result<()> {
///     match mailer.post(key, &text).await? {
///         Response::Sent => Ok(()),
///         Response::RetryAfter(delay) => {
///             next.after(delay);
///             anyhow::bail!("the mail server is busy")
///         }
///     }
/// }
/// ```
#[derive(Clone, Debug, Default)]
#[doc(alias = "Retry-After", alias = "retry_after")]
pub struct NextTry(Arc<Mutex<Option<Duration>>>);

impl NextTry {
    /// If the current call fails, waits for `delay` instead of the outbox's back-off. The last delay that a call names counts.
    ///
    /// The delay may exceed `max_backoff`, but is at least 50 milliseconds and at most a day. It ends early for a last
    /// call at `give_up_after`, and the failure counts towards `tries` like any other. The delay applies to all
    /// messages of this call. With a `concurrency` above 1, other messages don't wait for it.
    ///
    /// Only the leader's memory holds the delay, so a new leader uses the declared back-off instead. For that reason,
    /// such a failure never moves the leadership. Name no delay for an error that may be this machine's fault, such as
    /// a failure to connect.
    pub fn after(&self, delay: Duration) {
        *lock(&self.0) = Some(delay);
    }

    /// The delay that was last passed to [`after`](Self::after), if any.
    pub fn delay(&self) -> Option<Duration> {
        *lock(&self.0)
    }
}

/// The error and the retry delay of a failed call. Only the leader keeps them, because the group stores just the count.
#[derive(Debug)]
pub(crate) struct FailedCall {
    /// The text for the log and for `otherwise`.
    pub(crate) error: String,
    /// The delay that the effect has [named](NextTry::after).
    pub(crate) delay: Option<Duration>,
}

/// Tells the `otherwise` method of an outbox why it gets a message.
///
/// # The last error
///
/// For an effect, `otherwise` can take an `Option<String>` after this value. The text is the last attempt's
/// error as `{:#}` prints it, or describes its panic or timeout, and is cut off after 1 KiB. It is written to
/// the group's log, so keep secrets out of your errors.
///
/// The argument is `None` if an operator has skipped the message. It can also be `None` after a change of
/// leader or a blocked outbox, because the text is only in the leader's memory until the message is given up.
///
/// Removing the argument from a running group takes `previous`, so it is easier to keep it and ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GivenUp {
    /// The effect has failed as often as `tries` allows.
    TooManyTries,
    /// The effect has failed once its message was older than `give_up_after`.
    TooOld,
    /// An operator has skipped the message.
    ///
    /// A message of a `KeyedOutbox` can also get this reason after you restore the sender. The restore undoes
    /// the calls of `otherwise` since its backup, and puts those messages back into the outbox. If the
    /// receiver has applied later messages meanwhile, it knows which ones it never got, and they reach
    /// `otherwise` again. It remembers only seven such gaps, so after more skips or returns, the lane waits
    /// for an operator.
    Skipped,
    /// The key of a [`KeyedOutbox`](crate::outbox::KeyedOutbox) did not exist, or was deleted before it got the message.
    /// No key has applied the message, and none will.
    ///
    /// If a deleted key is created again, the messages that were queued for it still come back. So can one
    /// that is sent in the first seconds afterwards, depending on how well the clocks of the key's hosts
    /// agree.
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

    /// Replaces the back-off with the delay that an effect has named, if it has named one.
    pub(crate) fn with_delay(self, delay: Option<Duration>) -> Self {
        let Some(delay) = delay else {
            return self;
        };
        let millis = u64::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        let pause = Some(millis.clamp(DEFAULT_BACKOFF, MAX_NAMED_DELAY));
        Self {
            backoff: pause,
            max_backoff: pause,
            ..self
        }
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
        let named = |retries: Retries, delay| retries.with_delay(Some(delay));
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
            (named(slow, Duration::from_secs(1)), 9, 0, 1_000),
            (named(slow, Duration::from_secs(70)), 1, 0, 70_000),
            (named(slow, Duration::from_secs(70)), 1, 95_000, 5_000),
            (named(slow, Duration::ZERO), 1, 0, 50),
            (named(Retries::default(), Duration::MAX), 3, 0, 86_400_000),
        ] {
            let pause = retries.pause(SENT, failures(count, age));
            assert_eq!(pause.as_millis(), expected, "{retries:?} {count} {age}");
        }
        let rest = |now| slow.rest_of_pause(SENT, failures(1, 0), now).as_secs();
        assert_eq!([0, SENT + 4_000, u64::MAX].map(rest), [10, 6, 0]);
    }
}
