//! Decides whether the failed calls of one method at one server need an operator.
//!
//! An episode begins with a failure, and ends after enough answers. It counts calls and the pauses between them, so
//! one rule fits a thousand calls a second and one call a day. All times count from one origin.

use std::time::Duration;

/// The failures in a row, or the separate runs of failures, that are no accident.
const REPEATED: u32 = 3;
/// A dead server is noticed within this time, so younger failures say nothing about its handlers.
pub(crate) const SETTLING: Duration = Duration::from_secs(5);
/// The least and the greatest time for which failures count without a further failure.
const HOLD: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(25 * 3600));
/// Failures among answers are tolerated if fewer than one in this many calls fail. Panics are never tolerated.
const ONE_IN: u64 = 20;

/// The way in which calls fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Symptom {
    Panics,
    Timeouts,
    Busy,
    /// The answers are too large, or cannot be encoded.
    Unsendable,
}

/// The calls that have a symptom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    All,
    Part,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Episode {
    /// The symptom of the latest failure.
    symptom: Symptom,
    first_failure: Duration,
    last_failure: Duration,
    longest_pause: Duration,
    /// The number of runs of failures. An answer ends a run.
    runs: u32,
    run_began: Duration,
    /// The failures since the latest answer.
    failures: u32,
    /// The answers since the latest failure.
    answers: u64,
}

impl Episode {
    /// Begins an episode. [`fail`](Self::fail) counts its first failure.
    pub(crate) fn new(symptom: Symptom, now: Duration) -> Self {
        Self {
            symptom,
            first_failure: now,
            last_failure: now,
            longest_pause: Duration::ZERO,
            runs: 0,
            run_began: now,
            failures: 0,
            answers: 0,
        }
    }

    pub(crate) fn fail(&mut self, symptom: Symptom, now: Duration) {
        if self.failures == 0 {
            (self.runs, self.run_began) = (self.runs.saturating_add(1), now);
        }
        self.longest_pause = self.longest_pause.max(self.pause(now));
        (self.symptom, self.last_failure) = (symptom, now.max(self.last_failure));
        (self.failures, self.answers) = (self.failures.saturating_add(1), 0);
    }

    /// Counts an answer. Returns whether the episode is over.
    pub(crate) fn answer(&mut self, now: Duration) -> bool {
        (self.failures, self.answers) = (0, self.answers + 1);
        self.answers >= ONE_IN && self.pause(now) >= HOLD.0
    }

    /// `failed` and `answered` count the calls of the last minute.
    pub(crate) fn judge(
        &self,
        now: Duration,
        failed: u64,
        answered: u64,
    ) -> Option<(Extent, Symptom)> {
        // The next failure of a rare call is not due yet, so the silence proves nothing.
        if self.pause(now) > (self.longest_pause * 3).clamp(HOLD.0, HOLD.1) {
            return None;
        }
        let run = self.last_failure.saturating_sub(self.run_began);
        let lasted = match self.symptom {
            // A limit exists to refuse a single burst.
            Symptom::Busy => run,
            _ => now.saturating_sub(self.run_began),
        };
        if (self.failures >= REPEATED && lasted >= SETTLING) || (self.failures > 1 && run >= HOLD.0)
        {
            return Some((Extent::All, self.symptom));
        }
        let recurs = self.runs >= REPEATED && self.last_failure >= self.first_failure + SETTLING;
        let matters = match self.symptom {
            Symptom::Panics => recurs || self.failures > 0,
            _ => recurs && failed.max(1) * ONE_IN >= failed + answered,
        };
        matters.then_some((Extent::Part, self.symptom))
    }

    fn pause(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last_failure)
    }
}
