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
    /// The health as the other members know it.
    pub(super) sent: Arc<Health>,
    /// Whether a peer session has opened since the health was last sent.
    pub(super) has_new_peers: bool,
    /// The sickness that has ended the last driver, until this member has recovered.
    pub(super) sickness: Option<String>,
}

impl Checkup {
    pub(super) fn new(sickness: Option<String>) -> Self {
        Self {
            began: rt::now(),
            monitor: Monitor::default(),
            judged: Judgement::default(),
            sent: Arc::default(),
            has_new_peers: false,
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
    /// Whether the peer sessions have changed since.
    pub(super) has_new_peers: bool,
    /// The voters to which this member has no connection.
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
            has_new_peers: false,
            unreached: BTreeSet::new(),
            sick: BTreeMap::new(),
        }
    }
}
