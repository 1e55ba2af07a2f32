//! Searches all orders in which a topic can apply, decline or lose the calls of one producer.
//!
//! The model runs the real [`Pipeline`] and [`Runs`]. Of the group, it assumes only that a call is applied at most once,
//! and not after the call has ended. An election is therefore any change in the order of the calls in flight.

use std::collections::VecDeque;

use stateright::{Checker as _, Model, Property};

use super::{MAX_IN_FLIGHT, Mode, Outcome, Pipeline, Verdict};
use crate::topics::state::runs::Runs;

const BATCHES: usize = 5;
/// The most faults in one history. Reordering is no fault, so it has no limit.
const FAULTS: u8 = 2;

const IN_ORDER: &str = "no batch is repeated or reordered";
const NO_GAP: &str = "a batch is stored only behind its predecessor";

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    pipeline: Pipeline<usize>,
    calls: VecDeque<Call>,
    runs: Runs,
    /// The batches that the topic has stored.
    log: Vec<usize>,
    /// The answer to each batch that the application has sent.
    answers: Vec<Option<Answer>>,
    /// The batches that the application has sent after it has seen their predecessor fail.
    after_failure: Vec<usize>,
    last_run: u64,
    faults: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Call {
    batch: usize,
    mode: Mode,
    outcome: Option<Outcome<(), ()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Answer {
    Stored,
    Unstored,
    InDoubt,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Push,
    AllowRun,
    /// The topic applies the call with this index.
    Apply(usize),
    /// The producer learns the outcome of its oldest call.
    End,
    /// A fault gives the call with this index an outcome, without a change to the topic.
    Spoil(usize, Outcome<(), ()>),
    ForgetRuns,
    Outage,
}

struct Topic {
    checks_places: bool,
}

impl Model for Topic {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.answers.len() < BATCHES {
            actions.push(Action::Push);
        }
        if state.pipeline.wants_run() {
            actions.push(Action::AllowRun);
        }
        if state
            .calls
            .front()
            .is_some_and(|call| call.outcome.is_some())
        {
            actions.push(Action::End);
        }
        let mut faults = vec![Action::ForgetRuns, Action::Outage];
        for (index, call) in state.calls.iter().enumerate() {
            faults.push(Action::Spoil(index, Outcome::InDoubt(())));
            if call.outcome.is_none() {
                actions.push(Action::Apply(index));
                faults.push(Action::Spoil(index, Outcome::Declined));
                faults.push(Action::Spoil(index, Outcome::Failed(())));
            }
        }
        if state.faults < FAULTS && !state.calls.is_empty() {
            actions.extend(faults);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        let is_fault = matches!(
            action,
            Action::Spoil(..) | Action::ForgetRuns | Action::Outage
        );
        state.faults += u8::from(is_fault);
        match action {
            Action::Push => state.push(),
            Action::AllowRun => {
                state.last_run += 1;
                state.pipeline.allow_run(state.last_run);
            }
            Action::Apply(index) => state.apply(index, self.checks_places),
            Action::End => {
                let outcome = state.calls.pop_front()?.outcome?;
                if let Some(verdict) = state.pipeline.end_call(outcome) {
                    state.answer(verdict);
                }
            }
            Action::Spoil(index, outcome) => state.calls[index].outcome = Some(outcome),
            Action::ForgetRuns => state.runs = Runs::default(),
            Action::Outage => {
                let verdict = state.pipeline.give_up(());
                state.answer(verdict);
            }
        }
        while let Some((&batch, mode)) = state.pipeline.next_call() {
            let outcome = None;
            state.calls.push_back(Call {
                batch,
                mode,
                outcome,
            });
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(IN_ORDER, |_, state: &State| {
                state.log.is_sorted_by(|earlier, later| earlier < later)
            }),
            Property::always(NO_GAP, |_, state: &State| {
                let may_be_first = |batch| batch == 0 || state.after_failure.contains(&batch);
                let mut stored = state.log.iter();
                stored.all(|&batch| may_be_first(batch) || state.log.contains(&(batch - 1)))
            }),
            Property::always("each answer is true", |_, state: &State| {
                let mut answers = state.answers.iter().enumerate();
                answers.all(|(batch, answer)| match answer {
                    Some(Answer::Stored) => state.log.contains(&batch),
                    Some(Answer::Unstored) => !state.log.contains(&batch),
                    Some(Answer::InDoubt) | None => true,
                })
            }),
            Property::always("only a fault fails a batch", |_, state: &State| {
                let mut answers = state.answers.iter().flatten();
                state.faults > 0 || answers.all(|answer| *answer == Answer::Stored)
            }),
            Property::always("no batch is left behind", |_, state: &State| {
                let is_finished = state.pipeline.is_idle() && !state.answers.contains(&None);
                state.calls.is_empty() == is_finished
            }),
            Property::sometimes("batches overlap", |_, state: &State| {
                state.calls.len() == MAX_IN_FLIGHT
            }),
            Property::sometimes("reordering causes a retry", |_, state: &State| {
                state.faults == 0 && state.calls.iter().any(|call| call.mode == Mode::Again)
            }),
        ]
    }
}

impl State {
    fn push(&mut self) {
        let batch = self.answers.len();
        if let Some(Some(Answer::Unstored | Answer::InDoubt)) = self.answers.last() {
            self.after_failure.push(batch);
        }
        self.answers.push(None);
        self.pipeline.push(batch);
    }

    fn apply(&mut self, index: usize, checks_places: bool) {
        let call = &mut self.calls[index];
        if let Mode::InRun(place) = call.mode {
            if checks_places && !self.runs.expects(place) {
                call.outcome = Some(Outcome::Declined);
                return;
            }
            self.runs.advance(place);
        }
        self.log.push(call.batch);
        call.outcome = Some(Outcome::Stored(()));
    }

    fn answer(&mut self, verdict: Verdict<usize, (), ()>) {
        let mut answer_all = |batches: Vec<usize>, answer| {
            for batch in batches {
                assert_eq!(self.answers[batch].replace(answer), None);
            }
        };
        match verdict {
            Verdict::Stored(batch, ()) => answer_all(vec![batch], Answer::Stored),
            Verdict::Failed {
                in_doubt, unstored, ..
            } => {
                answer_all(in_doubt, Answer::InDoubt);
                answer_all(unstored, Answer::Unstored);
            }
        }
    }
}

#[test]
fn batches_in_any_order_are_stored_in_order() {
    let topic = Topic {
        checks_places: true,
    };
    topic.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn topic_without_runs_has_gaps_and_reorders() {
    let topic = Topic {
        checks_places: false,
    };
    let checker = topic.checker().spawn_bfs().join();
    checker.assert_any_discovery(IN_ORDER);
    checker.assert_any_discovery(NO_GAP);
}
