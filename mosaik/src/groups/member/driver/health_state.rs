//! The driver's state for the judgement of health and for the roll call.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    groups::proto::{
        absence::Absences,
        health::{Health, Judgement, Monitor},
        log_id::LogId,
    },
    id::{MemberId, PeerId},
    rt::{self, Instant},
};

/// The driver's state for the judgement.
pub(super) struct Checkup {
    pub(super) began: Instant,
    pub(super) monitor: Monitor,
    pub(super) judged: Judgement,
    /// On a leader, the time from which the lead may move to a voter with better links.
    pub(super) moves_at: Option<Instant>,
    /// The health as the other members know it.
    pub(super) sent: Arc<Health>,
    /// Whether the health was ever sent. A peer that had no session then may have missed it.
    pub(super) has_sent: bool,
    /// The sickness that has ended the last driver, until this member has recovered.
    pub(super) sickness: Option<String>,
}

impl Checkup {
    pub(super) fn new(sickness: Option<String>) -> Self {
        Self {
            began: rt::now(),
            monitor: Monitor::default(),
            judged: Judgement::default(),
            moves_at: None,
            sent: Arc::default(),
            has_sent: false,
            sickness,
        }
    }

    /// The time by which the driver must take its next turn.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.judged.deadline.map(|at| self.began + at)
    }
}

/// The result of the last roll call.
pub(super) struct RollCall {
    pub(super) began: Instant,
    pub(super) absences: Absences,
    /// The membership that was called.
    pub(super) called: Option<LogId>,
    /// The voters to which this member has no connection, unless they are sick.
    pub(super) unreached: BTreeSet<MemberId>,
    /// The voters whose replicas do not run, with the reasons.
    pub(super) sick: BTreeMap<PeerId, String>,
}

impl RollCall {
    pub(super) fn new() -> Self {
        Self {
            began: rt::now(),
            absences: Absences::default(),
            called: None,
            unreached: BTreeSet::new(),
            sick: BTreeMap::new(),
        }
    }
}
