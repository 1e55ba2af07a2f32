//! Decides whether the failed calls of one method at one server need an operator.
//!
//! An episode begins with a failure, and ends after enough answers. It counts calls and the pauses between them, so
//! one rule fits a thousand calls a second and one call a day. All times count from one origin.

use std::time::Duration;

/// The failures in a row, or the separate runs of failures, that are no accident.
const REPEATED: u32 = 3;
/// A dead server is noticed within this time, so younger failures say nothing about its handlers.
pub(crate) const SETTLING: Duration = Duration::from_secs(5);
/// How long a failed call casts doubt on its server if no further call comes.
const LAST_FAILURE: Duration = Duration::from_secs(3600);
/// The least time for which failures count without a further failure.
const MIN_HOLD: Duration = Duration::from_secs(30);
/// The greatest such time, which applies to a method that is rarely called.
const MAX_HOLD: Duration = Duration::from_secs(25 * 3600);
/// Failures among answers are tolerated if fewer than one in this many calls fail. Panics are never tolerated.
const ONE_IN: u64 = 20;
/// Panics that are at most this far apart belong to one episode, however many answers lie between them.
const PANIC_MEMORY: Duration = Duration::from_secs(3600);
/// Undecodable messages are usual during a deployment, so they are tolerated for this time.
const DEPLOYMENT: Duration = Duration::from_secs(300);
/// After this time without a call, the server may have been repaired, so a fault becomes a risk.
const STALE: Duration = Duration::from_secs(600);

/// The way in which calls fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Symptom {
    Panics,
    Timeouts,
    Busy,
    /// A handler or a hook answers "unavailable".
    Unavailable,
    /// The answers are too large, or cannot be encoded.
    Unsendable,
    /// The requests or the answers cannot be decoded.
    Undecodable,
}

/// The calls that have a symptom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    All,
    Part,
}

/// The open episodes of one method at one server.
#[derive(Debug, Default)]
pub(crate) struct Episodes {
    /// All symptoms except `Undecodable`.
    failures: Option<Episode>,
    /// The panics once more, so that tolerated failures do not hide them.
    panics: Option<Episode>,
    undecodable: Option<Episode>,
}

impl Episodes {
    pub(crate) fn fail(&mut self, symptom: Symptom, now: Duration) {
        let fail = |episode: &mut Option<Episode>| {
            episode
                .get_or_insert(Episode::new(symptom, now))
                .fail(symptom, now)
        };
        match symptom {
            Symptom::Undecodable => fail(&mut self.undecodable),
            _ => fail(&mut self.failures),
        }
        if symptom == Symptom::Panics {
            fail(&mut self.panics);
        }
    }

    pub(crate) fn answer(&mut self, now: Duration) {
        self.failures
            .take_if(|episode| episode.answer(now, MIN_HOLD));
        self.panics
            .take_if(|episode| episode.answer(now, PANIC_MEMORY));
        self.undecodable
            .take_if(|episode| episode.answer(now, MIN_HOLD));
    }

    pub(crate) fn has_last_failed(&self, now: Duration) -> bool {
        self.failures
            .is_some_and(|episode| episode.failures > 0 && episode.pause(now) < LAST_FAILURE)
    }

    /// The most urgent finding. `failed` and `answered` count the calls of the last minute.
    pub(crate) fn judge(
        &self,
        now: Duration,
        failed: u64,
        answered: u64,
    ) -> Option<(Extent, Symptom)> {
        let open = [self.failures, self.panics, self.undecodable]
            .into_iter()
            .flatten();
        open.filter_map(|episode| episode.judge(now, failed, answered))
            .min()
    }
}

#[derive(Clone, Copy, Debug)]
struct Episode {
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
    fn new(symptom: Symptom, now: Duration) -> Self {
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

    fn fail(&mut self, symptom: Symptom, now: Duration) {
        if self.failures == 0 {
            self.runs = self.runs.saturating_add(1);
            self.run_began = now;
        }
        self.longest_pause = self.longest_pause.max(self.pause(now));
        self.symptom = symptom;
        self.last_failure = now.max(self.last_failure);
        self.failures = self.failures.saturating_add(1);
        self.answers = 0;
    }

    /// Counts an answer. Returns whether the episode is over, which takes `quiet` without a failure.
    fn answer(&mut self, now: Duration, quiet: Duration) -> bool {
        self.failures = 0;
        self.answers += 1;
        self.answers >= ONE_IN && self.pause(now) >= quiet
    }

    fn judge(&self, now: Duration, failed: u64, answered: u64) -> Option<(Extent, Symptom)> {
        // The next failure of a rare call is not due yet, so the silence proves nothing.
        if self.pause(now) > (self.longest_pause * 3).clamp(MIN_HOLD, MAX_HOLD) {
            return None;
        }
        let is_frequent = failed.max(1) * ONE_IN >= failed + answered;
        if self.symptom == Symptom::Undecodable {
            let lasts = self.runs.max(self.failures) >= REPEATED
                && self.last_failure >= self.first_failure + DEPLOYMENT;
            return (lasts && is_frequent).then_some((Extent::Part, self.symptom));
        }
        let run = self.last_failure.saturating_sub(self.run_began);
        let lasted = match self.symptom {
            // A limit exists to refuse a single burst.
            Symptom::Busy | Symptom::Unavailable => run,
            _ => now.saturating_sub(self.run_began),
        };
        if (self.failures >= REPEATED && lasted >= SETTLING)
            || (self.failures > 1 && run >= MIN_HOLD)
        {
            let extent = if self.pause(now) < STALE {
                Extent::All
            } else {
                Extent::Part
            };
            return Some((extent, self.symptom));
        }
        let recurs = self.runs >= REPEATED && self.last_failure >= self.first_failure + SETTLING;
        let matters = match self.symptom {
            Symptom::Panics => recurs || self.failures > 0,
            _ => recurs && is_frequent,
        };
        matters.then_some((Extent::Part, self.symptom))
    }

    fn pause(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last_failure)
    }
}

#[cfg(test)]
mod tests {
    use super::{Extent::*, Symptom::*, *};

    /// Judges at the second `end`. A busy method answers in each second that has no failure.
    fn judge(failures: &[(u64, Symptom)], is_busy: bool, end: u64) -> Option<(Extent, Symptom)> {
        let mut episodes = Episodes::default();
        for now in (0..end).map(Duration::from_secs) {
            match failures.iter().find(|(second, _)| *second == now.as_secs()) {
                Some((_, symptom)) => episodes.fail(*symptom, now),
                None if is_busy => episodes.answer(now),
                None => {}
            }
        }
        episodes.judge(Duration::from_secs(end), 1, if is_busy { 59 } else { 0 })
    }

    #[test]
    fn pattern_of_failures_decides_on_problem() {
        let thrice = |symptom, pause| vec![(0, symptom), (pause, symptom), (2 * pause, symptom)];
        let mixed = [thrice(Panics, 40), vec![(90, Timeouts)]].concat();
        for (failures, is_busy, end, expected) in [
            (vec![(0, Panics)], true, 5, None),
            (thrice(Panics, 40), true, 119, Some((Part, Panics))),
            (thrice(Panics, 40), true, 201, None),
            (thrice(Panics, 4000), true, 8005, None),
            (mixed, true, 95, Some((Part, Panics))),
            (thrice(Timeouts, 40), true, 85, None),
            (thrice(Timeouts, 4000), false, 8599, Some((All, Timeouts))),
            (thrice(Timeouts, 4000), false, 8600, Some((Part, Timeouts))),
            (thrice(Undecodable, 100), false, 205, None),
            (
                thrice(Undecodable, 150),
                false,
                305,
                Some((Part, Undecodable)),
            ),
            (thrice(Undecodable, 150), true, 305, None),
        ] {
            assert_eq!(
                judge(&failures, is_busy, end),
                expected,
                "{failures:?} at {end}"
            );
        }
    }
}
