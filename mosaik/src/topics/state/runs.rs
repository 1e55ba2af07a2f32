//! Keeps the overlapping batches of a producer in order. `proto/pipeline.rs` has the producer's side.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{
    append::{Append, Appended},
    log::{Command, Log},
};
use crate::groups::Ctx;

/// The number of runs that a topic remembers.
const MAX_RUNS: usize = 1024;

/// The place of a batch in a *run*, which is a series of batches that a producer has sent without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Place {
    /// A random number.
    pub(crate) run: u64,
    /// The number of earlier batches in the run.
    pub(crate) sequence: u64,
}

impl Place {
    pub(crate) fn next(self) -> Self {
        Self {
            sequence: self.sequence + 1,
            ..self
        }
    }
}

/// The next place of each run, with the most recently used run last.
///
/// It is always safe to forget a run. An unknown run must begin at zero, and the group never applies that first batch
/// twice, so the topic declines all further batches. Their producer then sends them again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Runs(VecDeque<Place>);

impl Runs {
    /// Whether the topic has accepted all earlier batches of the run.
    pub(crate) fn expects(&self, place: Place) -> bool {
        let next = self.0.iter().rfind(|next| next.run == place.run);
        place.sequence == next.map_or(0, |next| next.sequence)
    }

    /// Records that the topic has accepted the expected batch.
    pub(crate) fn advance(&mut self, place: Place) {
        self.0.retain(|next| next.run != place.run);
        if self.0.len() == MAX_RUNS {
            self.0.pop_front();
        }
        self.0.push_back(place.next());
    }
}

/// Appends a batch only if the topic has accepted the batch before it. Needs format level 5.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppendInRun {
    pub(crate) place: Place,
    pub(crate) batch: Append,
}

impl Command for AppendInRun {
    const NAME: &'static str = "topic.append_in_run";
    /// `None` if nothing was stored. The producer then repeats the batch as a plain [`Append`], which reports the cause.
    type Output = Option<Appended>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        if !log.annex.runs.expects(self.place) {
            return None;
        }
        let appended = self.batch.apply(log, ctx).ok()?;
        // A batch counts even if `send_once` has stored none of its messages, because the topic has them all.
        log.annex.runs.advance(self.place);
        Some(appended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_run_is_forgotten() {
        let place = |run, sequence| Place { run, sequence };
        let mut runs = Runs::default();
        for run in 0..MAX_RUNS as u64 {
            runs.advance(place(run, 0));
        }
        runs.advance(place(0, 1));
        runs.advance(place(u64::MAX, 0));
        assert_eq!(runs.0.len(), MAX_RUNS);
        assert!(runs.expects(place(0, 2)) && runs.expects(place(2, 1)));
        assert!(!runs.expects(place(1, 1)));
    }
}
