//! Switches to a faster Raft timing if round trips are shorter than they were when the charter was
//! founded.
//!
//! The leader shortens its heartbeat interval immediately. A follower restarts Raft, because
//! openraft reads its timing only at startup. The follower keeps its log, state and membership.

use std::time::Duration;

use tracing::info;

use super::run::{Driver, DriverExit, Stop};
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

/// The timing measurements since the group was founded.
pub(super) struct Measured {
    began: Instant,
    remeasure: Remeasure,
    /// A timing that overrides the given charter's own timing.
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

    /// Returns the effective timing.
    pub(super) fn timing(&self, charter: &Charter) -> Timing {
        let faster = self
            .faster
            .filter(|(charter_id, _)| *charter_id == charter.charter_id);
        faster.map_or(charter.timing, |(_, timing)| timing)
    }
}

impl Driver {
    /// Switches to a faster timing if round trips have been short for a while.
    pub(super) async fn remeasure(&mut self) -> Result<(), DriverExit> {
        let Some(timing) = self.faster_timing() else {
            return Ok(());
        };
        let Some(running) = &self.running else {
            return Ok(());
        };
        let charter = running.charter().clone();
        info!(%timing, "round trips are shorter, using a faster timing");
        self.measured.faster = Some((charter.charter_id, timing));
        if running.leader() != Some(running.replica().me()) {
            return self.start_raft(charter, None).await;
        }
        if let Some(node) = running.replica().node() {
            node.beat_every(timing.heartbeat);
        }
        // Wake the group, so that the followers observe the faster heartbeats.
        self.wake();
        Ok(())
    }

    fn faster_timing(&mut self) -> Option<Timing> {
        let running = self.running.as_ref()?;
        let is_declared = self.parts.resolved.timing.is_some();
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
            others.map(|other| self.local_member.peer_session(other)?.conn.round_trip());
        let round_trips: Option<Vec<Duration>> = round_trips.collect();
        let measured = round_trips.map(Timing::measured);
        if leads {
            // The followers may use shorter timeouts than this member did as a follower.
            return measured.filter(|timing| timing.is_faster_than(&current));
        }
        // The leader's heartbeats must already be fast enough. Otherwise the new timeout would
        // treat the leader as failed.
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
