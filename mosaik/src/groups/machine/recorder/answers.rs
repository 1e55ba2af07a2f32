//! Delays the answers of a replica that [runs ahead](crate::groups::proto::panics::Panics::run_ahead) of a verdict.

use std::{collections::VecDeque, fmt};

use super::{Gates, Recorder, doubt::Action};
use crate::rt::lock;

/// Makes some entries visible, and answers their callers.
type Deliver = Box<dyn FnOnce() + Send>;

/// The delayed answers, each with the index of its last entry. [`Recorder::limit_delays`] bounds their age.
#[derive(Default)]
pub(super) struct Delayed(VecDeque<(Option<u64>, Deliver)>);

impl Recorder {
    /// Calls `deliver` once the results up to the entry at `applied` are final.
    ///
    /// A withheld replica never calls it. The callers then retry, and their sessions give them the results of a sound replica.
    pub(crate) fn answer(&self, applied: Option<u64>, deliver: impl FnOnce() + Send + 'static) {
        let mut delayed = lock(&self.delayed);
        let gates = self.note_applied(applied);
        if gates.withholds() {
            return;
        }
        if gates.forbids(Action::Publish) {
            delayed.0.push_back((applied, Box::new(deliver)));
            return;
        }
        drop(delayed);
        deliver();
    }

    /// Like `change_gates`, and opens the gates for panics that have their verdicts.
    pub(crate) fn review_gates(&self, change: impl FnOnce(&mut Gates)) -> Option<u64> {
        // The lock keeps a new answer from overtaking the delayed answers.
        let mut delayed = lock(&self.delayed);
        let unpublished = self.reopen_gates(change);
        let gates = self.gates();
        if gates.withholds() {
            delayed.0.clear();
        }
        let is_final = |applied| gates.delays_from.is_none() || applied < gates.delays_from;
        while let Some((_, deliver)) = delayed.0.pop_front_if(|(applied, _)| is_final(*applied)) {
            deliver();
        }
        unpublished
    }

    /// Lets the callers of all delayed answers retry.
    pub(crate) fn drop_answers(&self) {
        lock(&self.delayed).0.clear();
    }
}

impl fmt::Debug for Delayed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Delayed").field(&self.0.len()).finish()
    }
}
