//! The leader's view of one worker.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use mosaik_streams::{Standing, Suspicion};

use super::{
    backlog::{Millis, millis},
    exchange::Demand,
};

/// A trial waits this long for the worker's other jobs. A suspect then keeps further jobs away for as long. So no long job stops a queue.
const TRIAL: Millis = 5_000;

#[derive(Debug, Default)]
pub(super) struct WorkerView {
    pub(super) presence: Presence,
    /// The time of the last call.
    pub(super) last_call: Millis,
    /// The stamps of the last report, and of the last report that a commit has followed.
    pub(super) stamp: Duration,
    pub(super) stored: Duration,
    pub(super) demand: Demand,
    /// The most jobs of one key that the worker wants, if it runs them one after another.
    pub(super) per_key: Option<u32>,
    pub(super) is_running: bool,
    /// Whether the worker will get an answer without a further bell.
    pub(super) is_notified: bool,
    pub(super) held: BTreeSet<u64>,
    /// The held jobs that no answer has carried yet.
    pub(super) unsent: VecDeque<u64>,
    /// The jobs that wait for room at this worker. The jobs of busy keys have `true`, and come last.
    pub(super) queue: BTreeSet<(bool, u64)>,
    /// The open jobs that the worker has failed, and that it cannot read.
    pub(super) failed: BTreeSet<u64>,
    pub(super) unreadable: BTreeSet<u64>,
    pub(super) trial: Option<Trial>,
    /// The held suspects that run as a group, each with the greatest size of its group.
    pub(super) suspects: BTreeMap<u64, u32>,
    /// Until this time, that size also limits the worker's other jobs.
    limited_until: Millis,
    pub(super) standing: Standing,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// The worker is registered, and has not greeted this leader.
    #[default]
    Awaited,
    Present,
    /// The worker keeps its jobs, and gets no more.
    Silent,
    /// The worker's removal from the register is not stored yet.
    Gone,
}

/// A job that may kill its worker, and so runs alone. The try is stored as failed first, because the leader may die too.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    pub(super) offset: u64,
    /// The number of the batch that stores the try.
    pub(super) batch: u64,
    /// The start of the wait, and then of the try.
    pub(super) since: Millis,
    pub(super) has_begun: bool,
    /// Whether the trial admits no other job, however long it takes.
    pub(super) is_isolated: bool,
}

impl WorkerView {
    pub(super) fn is_present(&self) -> bool {
        self.presence == Presence::Present
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_present() && self.demand.limit > 0
    }

    pub(super) fn is_sick(&self) -> bool {
        self.standing.is_sick()
    }

    pub(super) fn is_sound(&self) -> bool {
        self.is_open() && !self.is_sick()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_sound() && self.held.is_empty()
    }

    /// Whether the worker can take another job. With `throttles`, a sick worker takes one at a time, and rests after a failure.
    pub(super) fn has_room(&self, now: Millis, throttles: bool) -> bool {
        let is_rested = || self.held.is_empty() && millis(self.standing.rests_until()) <= now;
        self.is_open()
            && self.held.len() < self.demand.limit as usize
            && (!self.is_sick() || !throttles || is_rested())
            && !self.is_reserved(now)
            && (now >= self.limited_until || self.held.len() < self.group_limit() as usize)
    }

    /// Whether this worker is a reason to throttle a sick one.
    pub(super) fn can_relieve(&self, now: Millis) -> bool {
        let has_room = self.has_room(now, false);
        self.is_open()
            && self
                .standing
                .can_relieve(has_room, Duration::from_millis(now))
    }

    /// Whether the worker's other suspects leave room for a job with this suspicion.
    pub(super) fn admits(&self, suspicion: Option<Suspicion>) -> bool {
        match suspicion {
            None | Some(Suspicion::Noted) => true,
            Some(Suspicion::Among(size)) => {
                self.suspects.len() < size.min(self.group_limit()) as usize
            }
            Some(Suspicion::Alone | Suspicion::Isolated) => self.trial.is_none(),
        }
    }

    pub(super) fn add_suspect(&mut self, offset: u64, size: u32, now: Millis) {
        self.suspects.insert(offset, size);
        self.limited_until = now + TRIAL;
    }

    fn group_limit(&self) -> u32 {
        self.suspects.values().copied().min().unwrap_or(u32::MAX)
    }

    pub(super) fn has_delivery(&self) -> bool {
        !self.unsent.is_empty() && !self.demand.is_sated
    }

    pub(super) fn needs_bell(&self) -> bool {
        self.has_delivery() && !self.is_notified
    }

    /// Whether a trial keeps other jobs away.
    pub(super) fn is_reserved(&self, now: Millis) -> bool {
        self.trial
            .is_some_and(|trial| trial.is_isolated || !trial.has_begun || now < trial.since + TRIAL)
    }

    pub(super) fn advance_trial(&mut self, now: Millis, stored_batches: u64) {
        if let Some(trial) = &mut self.trial
            && !trial.has_begun
            && trial.batch <= stored_batches
            && (self.held.len() == 1 || (!trial.is_isolated && now >= trial.since + TRIAL))
        {
            debug_assert!(
                self.held.contains(&trial.offset),
                "a trial has outlived its job"
            );
            trial.has_begun = true;
            trial.since = now;
            self.unsent.push_back(trial.offset);
        }
    }

    /// Takes the held jobs that the worker cannot know of.
    pub(super) fn take_unsent(&mut self) -> Vec<u64> {
        let trial = self.trial.filter(|trial| !trial.has_begun);
        let unsent = self.unsent.drain(..);
        unsent.chain(trial.map(|trial| trial.offset)).collect()
    }
}
