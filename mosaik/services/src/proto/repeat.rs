//! Decides whether a failed attempt is repeated, and limits repeats and hedges.

use std::time::Duration;

use super::message::{Cause, Failure, Outcome};

/// The most attempts of one call. An attempt that ends in [`Next::Move`] or [`Next::Pass`] does not count.
pub(crate) const MAX_ATTEMPTS: u32 = 3;
/// The repeats that each call adds to the budget.
const PER_CALL: f64 = 0.2;
/// The repeats that each second adds to the budget, up to `RESERVE`.
const PER_SECOND: f64 = 10.0;
const RESERVE: f64 = 100.0;
/// The most repeats that calls can save up.
const MAX_SAVED: f64 = 1000.0;

/// The step after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Fail,
    /// Send the call again at no cost. The session takes no further call, so moves cannot multiply the load.
    Move,
    /// Ask another server at no cost, if one is left. This server cannot take the call, whatever its load.
    Pass,
    /// Repeat the call if another server is ready now.
    RepeatElsewhere,
    /// Repeat the call, and wait for a server if none is ready. The lost server had these calls in flight, so they
    /// add no load, and need no budget.
    Repeat,
}

/// `is_idempotent` holds only if the client and the attempt's server both declare it.
pub(crate) fn after(failure: &Failure, is_idempotent: bool) -> Next {
    let has_run = failure.outcome != Outcome::DidNotRun;
    match failure.cause {
        _ if has_run && !is_idempotent => Next::Fail,
        Cause::Closing | Cause::Disconnected if has_run => Next::Repeat,
        Cause::Closing | Cause::Disconnected => Next::Move,
        Cause::Unavailable | Cause::Undecodable | Cause::TooLarge if !has_run => Next::Pass,
        Cause::Busy | Cause::Unavailable | Cause::Undecodable | Cause::Panicked => {
            Next::RepeatElsewhere
        }
        _ => Next::Fail,
    }
}

/// The repeats and hedges that a client may still send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    balance: f64,
    updated: Duration,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            balance: RESERVE,
            updated: Duration::ZERO,
        }
    }
}

impl Budget {
    pub(crate) fn note_call(&mut self) {
        self.balance = (self.balance + PER_CALL).min(MAX_SAVED);
    }

    /// Takes one repeat from the budget, if there is one. `now` counts from the creation of the budget.
    pub(crate) fn take(&mut self, now: Duration) -> bool {
        let earned = now.saturating_sub(self.updated).as_secs_f64() * PER_SECOND;
        self.balance = (self.balance + earned).min(RESERVE).max(self.balance);
        self.updated = now;
        let is_covered = self.balance >= 1.0;
        self.balance -= f64::from(u8::from(is_covered));
        is_covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idempotent_call_is_repeated_after_it_may_have_run() {
        let table = [
            (Outcome::DidNotRun, Cause::Closing, [Next::Move; 2]),
            (Outcome::DidNotRun, Cause::Busy, [Next::RepeatElsewhere; 2]),
            (Outcome::DidNotRun, Cause::Unavailable, [Next::Pass; 2]),
            (Outcome::DidNotRun, Cause::Refused, [Next::Fail; 2]),
            (Outcome::DidNotRun, Cause::TimedOut, [Next::Fail; 2]),
            (
                Outcome::MayHaveRun,
                Cause::Disconnected,
                [Next::Fail, Next::Repeat],
            ),
            (
                Outcome::MayHaveRun,
                Cause::Panicked,
                [Next::Fail, Next::RepeatElsewhere],
            ),
            (Outcome::Ran, Cause::TooLarge, [Next::Fail; 2]),
        ];
        for (outcome, cause, expected) in table {
            let failure = Failure::new(outcome, cause, "");
            assert_eq!(
                [false, true].map(|is_idempotent| after(&failure, is_idempotent)),
                expected,
                "{failure:?}"
            );
        }
    }

    #[test]
    fn budget_grows_with_calls_and_with_time() {
        let mut budget = Budget::default();
        let spend = |budget: &mut Budget, secs| {
            (0..5000)
                .filter(|_| budget.take(Duration::from_secs(secs)))
                .count()
        };
        assert_eq!(
            [0, 2, 3600].map(|secs| spend(&mut budget, secs)),
            [100, 20, 100]
        );
        (0..1001).for_each(|_| budget.note_call());
        assert_eq!(spend(&mut budget, 3600), 200);
    }
}
