//! The leader's view of one worker.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use super::{backlog::Millis, exchange::Demand};

/// A worker is sick from this surplus of failed over acknowledged jobs.
const SICK_FROM: u8 = 4;
/// The surplus stops growing here, so that a repaired worker recovers soon.
const MAX_SURPLUS: u8 = 8;
/// Beside a sound worker, a sick worker gets no job for this time after a failure.
const REST: Millis = 1_000;
/// A trial waits this long for the worker's other jobs, and then keeps further jobs away for as long. So no long job stops a queue.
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
    surplus: u8,
    rests_until: Millis,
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
}

impl WorkerView {
    pub(super) fn is_present(&self) -> bool {
        self.presence == Presence::Present
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_present() && self.demand.limit > 0
    }

    pub(super) fn is_sick(&self) -> bool {
        self.surplus >= SICK_FROM
    }

    pub(super) fn is_sound(&self) -> bool {
        self.is_open() && !self.is_sick()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_sound() && self.held.is_empty()
    }

    pub(super) fn has_room(&self, now: Millis, has_sound_worker: bool) -> bool {
        let is_rested = self.held.is_empty() && self.rests_until <= now;
        self.is_open()
            && self.held.len() < self.demand.limit as usize
            && (!self.is_sick() || !has_sound_worker || is_rested)
            && !self.is_reserved(now)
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
            .is_some_and(|trial| !trial.has_begun || now < trial.since + TRIAL)
    }

    pub(super) fn advance_trial(&mut self, now: Millis, stored_batches: u64) {
        if let Some(trial) = &mut self.trial
            && !trial.has_begun
            && trial.batch <= stored_batches
            && (self.held.len() == 1 || now >= trial.since + TRIAL)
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

    pub(super) fn count_success(&mut self) {
        self.surplus = self.surplus.saturating_sub(1);
    }

    pub(super) fn count_failure(&mut self, now: Millis) {
        self.surplus = (self.surplus + 1).min(MAX_SURPLUS);
        self.rests_until = now + REST;
    }
}
