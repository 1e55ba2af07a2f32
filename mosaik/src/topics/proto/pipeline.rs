//! Decides which batches of a producer are in flight, and what their outcomes mean.
//!
//! A group applies each command at most once, but not in the order of the calls. After an election, for example, the
//! retry of one batch can arrive behind the next batch. So a producer normally waits for each batch before it sends the
//! next, and the members idle meanwhile.
//!
//! Under load, batches can overlap. Each then has a [`Place`] in a run, and the topic accepts a batch only after
//! its predecessor (`state/runs.rs`). So the oldest batch in flight decides for all batches behind it:
//!
//! | the oldest batch | the batches in flight behind it | the waiting batches |
//! |---|---|---|
//! | is stored | go on | go on |
//! | is declined, and is sent again | cannot be stored, and are sent again | go on |
//! | has failed | cannot be stored, and fail | fail |
//! | is in doubt, and is never sent again | are in doubt too | fail |
//!
//! Any outcome but the first ends the run. The producer waits until all its calls have ended, and sends the next batch alone. A
//! new run begins only once such a batch is stored, so a topic that is full or behind gets one batch at a time.
//!
//! Gain in `tests/compare`, row "appends, many in flight": 98,000 a second with overlapping batches, and 90,000 without.

use std::collections::VecDeque;

use crate::topics::state::runs::Place;

#[cfg(test)]
mod model;

/// The most batches that a producer has in flight.
pub(crate) const MAX_IN_FLIGHT: usize = 3;

/// How a batch is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mode {
    /// As the only batch in flight.
    Alone,
    /// Like `Alone`, for a batch that the topic has just declined.
    Again,
    InRun(Place),
}

/// How the call of one batch has ended. `T` is the topic's response, and `E` is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Outcome<T, E> {
    Stored(T),
    /// The call has not stored the batch and never will, but another call may.
    Declined,
    /// The call has not stored the batch and never will, and the caller must get this error.
    Failed(E),
    /// The batch may be stored.
    InDoubt(E),
}

/// The answer for the callers of some batches.
pub(crate) enum Verdict<B, T, E> {
    Stored(B, T),
    /// All batches that had no answer yet have failed.
    Failed {
        cause: E,
        in_doubt: Vec<B>,
        unstored: Vec<B>,
    },
}

/// The batches of one producer that have no answer yet. After each change, call [`next_call`](Self::next_call) until it
/// returns `None`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pipeline<B> {
    /// The oldest batch comes first.
    batches: VecDeque<B>,
    /// The number of the oldest batches that are in flight.
    in_flight: usize,
    /// The number of calls from before the last failure that have not ended. Their outcomes no longer matter.
    abandoned: usize,
    /// The mode of the next call.
    mode: Mode,
    /// An unused number for the next run.
    next_run: Option<u64>,
}

impl<B> Default for Pipeline<B> {
    fn default() -> Self {
        Self {
            batches: VecDeque::new(),
            in_flight: 0,
            abandoned: 0,
            mode: Mode::Alone,
            next_run: None,
        }
    }
}

impl<B> Pipeline<B> {
    pub(crate) fn push(&mut self, batch: B) {
        self.batches.push_back(batch);
    }

    /// Whether no batch waits, and no call is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.batches.is_empty() && self.abandoned == 0
    }

    /// Whether a batch waits that could be in flight if the producer had a run.
    pub(crate) fn wants_run(&self) -> bool {
        let has_run = matches!(self.mode, Mode::InRun(_)) || self.next_run.is_some();
        !has_run && self.batches.len() > self.in_flight
    }

    /// Allows one run. No producer may have used this number before.
    pub(crate) fn allow_run(&mut self, run: u64) {
        self.next_run = Some(run);
    }

    /// The batches that would be in flight after the next call.
    pub(crate) fn with_next_call(&self) -> impl Iterator<Item = &B> {
        self.batches.iter().take(self.in_flight + 1)
    }

    /// Returns a batch that must be sent now.
    pub(crate) fn next_call(&mut self) -> Option<(&B, Mode)> {
        let mode = self.mode;
        let limit = match mode {
            Mode::Alone | Mode::Again => 1,
            Mode::InRun(_) => MAX_IN_FLIGHT,
        };
        // An abandoned call may still store its batch, and no later batch may overtake that one.
        if self.abandoned > 0 || self.in_flight >= limit {
            return None;
        }
        let batch = self.batches.get(self.in_flight)?;
        self.in_flight += 1;
        if let Mode::InRun(place) = mode {
            self.mode = Mode::InRun(place.next());
        }
        Some((batch, mode))
    }

    /// Handles the outcome of the oldest call. Outcomes must come in the order of the calls.
    pub(crate) fn end_call<T, E>(&mut self, outcome: Outcome<T, E>) -> Option<Verdict<B, T, E>> {
        if self.abandoned > 0 {
            self.abandoned -= 1;
            return None;
        }
        debug_assert!(self.in_flight > 0, "a call has ended twice");
        self.in_flight -= 1;
        match outcome {
            Outcome::Stored(response) => {
                if !matches!(self.mode, Mode::InRun(_)) {
                    let first = |run| Mode::InRun(Place { run, sequence: 0 });
                    self.mode = self.next_run.take().map_or(Mode::Alone, first);
                }
                Some(Verdict::Stored(self.batches.pop_front()?, response))
            }
            // The run stays at this batch for ever, so the topic declines the later calls too, whenever they arrive.
            Outcome::Declined => {
                self.abandon_calls(Mode::Again);
                None
            }
            Outcome::Failed(cause) => Some(self.fail_all(cause, 0)),
            Outcome::InDoubt(cause) => Some(self.fail_all(cause, 1 + self.in_flight)),
        }
    }

    /// Fails all batches without waiting for their calls, because the topic is out of reach.
    pub(crate) fn give_up<T, E>(&mut self, cause: E) -> Verdict<B, T, E> {
        self.fail_all(cause, self.in_flight)
    }

    /// The oldest `in_doubt` batches may be stored.
    fn fail_all<T, E>(&mut self, cause: E, in_doubt: usize) -> Verdict<B, T, E> {
        self.abandon_calls(Mode::Alone);
        Verdict::Failed {
            cause,
            in_doubt: self.batches.drain(..in_doubt).collect(),
            unstored: self.batches.drain(..).collect(),
        }
    }

    fn abandon_calls(&mut self, next: Mode) {
        self.abandoned += std::mem::take(&mut self.in_flight);
        self.mode = next;
    }
}
