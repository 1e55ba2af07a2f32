//! The timing that a group goes by: that of its charter, or a faster one if its members are nearer than they seemed when it
//! was founded.
//!
//! A leader beats more often at once. A follower starts its Raft anew, since openraft takes a timing only then: it
//! keeps its log and its state, and is a member all the while.

use std::time::Duration;

use tracing::info;

use super::run::{Driver, Ending, Stop};
use crate::{
    groups::{
        proto::{
            founding::charter::{Charter, CharterId},
            timing::{Remeasure, Timing},
        },
        raft::Role,
    },
    rt::{self, Instant},
};

/// What was measured since a group was founded.
pub(super) struct Measured {
    began: Instant,
    remeasure: Remeasure,
    /// The timing that a charter's members can go by in place of its own.
    faster: Option<(CharterId, Timing)>,
}

impl Measured {
    pub(super) fn new() -> Self {
        Self {
            began: rt::now(),
            remeasure: Remeasure::default(),
            faster: None,
        }
    }

    /// The timing to go by.
    pub(super) fn timing(&self, charter: &Charter) -> Timing {
        let faster = self
            .faster
            .filter(|(charter_id, _)| *charter_id == charter.charter_id);
        faster.map_or(charter.timing, |(_, timing)| timing)
    }
}

impl Driver {
    /// Goes by a faster timing if the others have been near for a while.
    pub(super) async fn remeasure(&mut self) -> Result<(), Ending> {
        let Some(timing) = self.faster_timing() else {
            return Ok(());
        };
        let Some(running) = &self.running else {
            return Ok(());
        };
        let charter = running.charter().clone();
        info!(%timing, "the members are nearer than they seemed");
        self.measured.faster = Some((charter.charter_id, timing));
        if running.leader() != Some(running.replica().me()) {
            return self.start_raft(charter, None).await;
        }
        if let Some(node) = running.replica().node() {
            node.beat_every(timing.heartbeat);
        }
        // The others have to hear it.
        self.stir();
        Ok(())
    }

    fn faster_timing(&mut self) -> Option<Timing> {
        let running = self.running.as_ref()?;
        let is_declared = self.parts.settled.timing.is_some();
        let stops = *self.parts.stop.borrow() != Stop::No;
        if is_declared || stops || running.charter().timing <= Timing::default() {
            return None;
        }
        let (node, me) = (running.replica().node()?, running.replica().me());
        let status = running.raft()?;
        let leads = status.role == Role::Leader;
        let current = match leads {
            true => self.measured.timing(running.charter()),
            false => node.timing(),
        };
        let membership = status.membership.as_ref()?;
        if current <= Timing::default() || !membership.votes(&me) {
            return None;
        }
        let others = membership.configs().flatten().filter(|other| **other != me);
        let round_trips =
            others.map(|other| self.local_member.peer_session(other)?.line.round_trip());
        let round_trips: Option<Vec<Duration>> = round_trips.collect();
        let measured = round_trips.map(Timing::measured);
        if leads {
            // Others may wait for less than it did as a follower.
            return measured.filter(|timing| timing.is_faster_than(&current));
        }
        // A leader that beats less often would be taken for one that is gone.
        let beats = |timing: &Timing| {
            let pause = node.longest_pause();
            pause.is_some_and(|pause| pause <= timing.election_min)
        };
        let followers = membership
            .configs()
            .flatten()
            .filter(|other| Some(**other) != status.leader);
        let turn = followers.take_while(|other| **other != me).count();
        let now = rt::now().duration_since(self.measured.began);
        let turn = u32::try_from(turn).unwrap_or(u32::MAX);
        let measured = measured.filter(beats);
        self.measured
            .remeasure
            .measured(now, current, measured, turn)
    }
}
