//! Fits a member's Raft timing to the round trips.
//!
//! The *base* timing is the most patient one that a voter declares. Without a declaration, it is the charter's, or a
//! faster one if round trips are shorter than at the founding. While the base is too fast, its timeouts are [stretched](stretch).
//!
//! A member stores its last round trip to each voter. These values give the timing after a restart, and
//! stand in for a voter that is absent. If fresh round trips are much longer, a follower slows down again.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    rt::{self, Instant},
    wire,
};
use tracing::{info, warn};

use super::{host::Host, parts::DriverExit, running::Request};
use crate::{
    common::options::has_measured_timing,
    member::peers::PeerConnection,
    proto::{
        founding::charter::{Charter, CharterId},
        stretch::{self, Stretch},
        timing::{Remeasure, Timing},
    },
    raft::Role,
    storage::{GroupState, Op, log_metadata::ROUND_TRIPS_KEY},
};

/// A change between two round trips below this length is not stored.
const NEGLIGIBLE: Duration = Duration::from_millis(10);

/// The shortest time between two updates of the stretch.
const PACE: Duration = Duration::from_millis(200);

/// The time within which all members learn of a declaration.
const SPREADS_WITHIN: Duration = Duration::from_secs(2);

/// The timing measurements since the group was founded.
pub(super) struct Measured {
    began: Instant,
    remeasure: Remeasure,
    stretch: Stretch,
    stretch_due: Instant,
    /// A timing that overrides the given charter's own timing.
    faster: Option<(CharterId, Timing)>,
    /// The timing that follows from the voters' declarations, unless it is measured.
    declared: Option<Timing>,
    /// The base before the last edit, and the time until which another member may still use it.
    former: Option<(Timing, Instant)>,
    /// The round trip to each other voter, as the log metadata has it.
    stored: VecMap<PeerId, Duration>,
}

impl Measured {
    pub(super) fn restore(state: &GroupState) -> Self {
        let stored = state.metadata.get(&ROUND_TRIPS_KEY).and_then(|bytes| {
            let decoded = wire::decode(bytes);
            decoded
                .inspect_err(|error| warn!(%error, "cannot read the stored round trips"))
                .ok()
        });
        Self {
            stored: stored.unwrap_or_default(),
            began: rt::now(),
            remeasure: Remeasure::default(),
            stretch: Stretch::default(),
            stretch_due: rt::now(),
            faster: None,
            declared: None,
            former: None,
        }
    }

    /// Takes the timing from the stored declarations or round trips, when Raft first starts for a charter.
    pub(super) fn resume(&mut self, host: &Host, charter: &Charter) {
        self.declared = declared(host, charter);
        let stored = Timing::measured(self.stored.values().copied());
        let is_first = self.faster.is_none_or(|(of, _)| of != charter.charter_id);
        if is_first && !self.stored.is_empty() {
            let is_faster = stored.is_faster_than(&charter.timing);
            self.faster = is_faster.then_some((charter.charter_id, stored));
        }
    }

    /// Returns the effective timing.
    pub(super) fn timing(&self, charter: &Charter) -> Timing {
        self.stretch.apply(self.base(charter))
    }

    pub(super) fn stretch(&self) -> &Stretch {
        &self.stretch
    }

    fn base(&self, charter: &Charter) -> Timing {
        let faster = self.faster.filter(|(of, _)| *of == charter.charter_id);
        let measured = faster.map_or(charter.timing, |(_, timing)| timing);
        let base = self.declared.unwrap_or(measured);
        self.former.map_or(base, |(former, _)| base.bridge(former))
    }

    /// Adopts an edited timing in two steps, so that no follower expects heartbeats sooner than its leader sends them.
    fn follow_declarations(&mut self, host: &Host, charter: &Charter) {
        self.former.take_if(|(_, until)| *until <= rt::now());
        let declared = declared(host, charter);
        if declared != self.declared {
            let former = self.base(charter);
            self.former = Some((former, rt::now() + former.election_max + SPREADS_WITHIN));
            self.declared = declared;
        }
    }

    /// The timing with which a leader sends its heartbeats.
    pub(super) fn leader_timing(&self, host: &Host, leader: MemberId) -> Option<Timing> {
        let running = host.running()?;
        let charter = running.charter();
        let own = self.timing(charter);
        if leader == running.replica().me() {
            return Some(own);
        }
        let theirs = match host.health_of(&leader) {
            // Until the leader's first report, the timing of the founding applies.
            None => charter.timing,
            // A report leaves out the default timing.
            Some(health) => health.timing.unwrap_or(own),
        };
        // With the faster of the two, a punctual leader would seem late.
        Some(std::cmp::max_by_key(own, theirs, |timing| {
            timing.election_max
        }))
    }

    /// Gives Raft the timing that the round trips call for.
    pub(super) async fn update(&mut self, host: &mut Host) -> Result<Option<Request>, DriverExit> {
        if let Some(running) = host.running() {
            self.follow_declarations(host, running.charter());
        }
        self.update_base(host).await?;
        let Some((running, node)) = host.running().zip(host.node()) else {
            return Ok(None);
        };
        // A quiesced group sends no pings, unless its timeouts have yet to shrink.
        if (node.is_awake() || self.stretch.is_active()) && self.stretch_due <= rt::now() {
            self.stretch_due = rt::now() + PACE;
            if let Some(round_trip) = to_majority(host, PeerConnection::probe) {
                let base = self.base(running.charter());
                self.stretch
                    .update(self.began.elapsed(), base, round_trip, node.campaigned_in());
            }
        }
        let timing = self.timing(running.charter());
        if timing == node.timing() {
            return Ok(None);
        }
        info!(%timing, "adjusting the timing");
        node.set_timing(timing);
        // The node heartbeats of a quiesced group follow the old timing.
        Ok(Some(Request::Wake))
    }

    /// Switches to another base if round trips have been much shorter or longer for a while.
    async fn update_base(&mut self, host: &mut Host) -> Result<(), DriverExit> {
        let Some(round_trips) = self.round_trips(host) else {
            return Ok(());
        };
        let measured = round_trips.values().copied().collect::<Option<Vec<_>>>();
        if measured.is_some() {
            let known = round_trips
                .into_iter()
                .filter_map(|(peer, round_trip)| Some((peer, round_trip?)));
            self.store_round_trips(host, known.collect()).await?;
        }
        let timing = self.next_timing(host, measured.map(Timing::measured));
        self.faster = host.charter_id().zip(timing).or(self.faster);
        Ok(())
    }

    /// Returns the fresh or else the stored round trip to each other voter. Returns `None` if the timing
    /// cannot change.
    fn round_trips(&self, host: &Host) -> Option<VecMap<PeerId, Option<Duration>>> {
        let running = host.running()?;
        let is_declared = self.declared.is_some() || self.former.is_some();
        let stops = host.is_stopping();
        if is_declared || stops || running.charter().timing <= Timing::default() {
            return None;
        }
        let me = running.replica().me();
        let membership = running
            .membership()
            .filter(|membership| membership.votes(&me))?;
        let others = membership.configs().flatten().filter(|other| **other != me);
        let round_trips = others.map(|other| {
            let session = host.member().peer_session(other);
            let fresh = session.and_then(|session| session.conn.round_trip());
            (other.peer, fresh.or(self.stored.get(&other.peer).copied()))
        });
        Some(round_trips.collect())
    }

    /// Stores the round trips if the voters have changed, or a round trip has doubled or halved.
    async fn store_round_trips(
        &mut self,
        host: &mut Host,
        now: VecMap<PeerId, Duration>,
    ) -> Result<(), DriverExit> {
        let stored = &self.stored;
        let is_near = |(a, b): (&Duration, &Duration)| *a.max(b) <= NEGLIGIBLE.max(*a.min(b) * 2);
        if stored.keys().eq(now.keys()) && stored.values().zip(now.values()).all(is_near) {
            return Ok(());
        }
        let bytes = wire::encode(&now).map_err(DriverExit::halted)?;
        self.stored = now;
        host.write(vec![Op::SetMetadata(ROUND_TRIPS_KEY, Some(bytes.into()))])
            .await
    }

    /// Returns the timing to switch to, given the timing that the round trips call for.
    fn next_timing(&mut self, host: &Host, measured: Option<Timing>) -> Option<Timing> {
        let running = host.running()?;
        let node = running.replica().node()?;
        let me = running.replica().me();
        let status = running.raft()?;
        let leads = status.role == Role::Leader;
        let current = self.base(running.charter());
        let membership = status.membership.as_ref()?;
        let measured = measured.map(|timing| timing.min(running.charter().timing));
        if leads {
            // The followers may use shorter timeouts than this member did as a follower.
            return measured.filter(|timing| timing.is_faster_than(&current));
        }
        // The leader's heartbeats must already be fast enough. Otherwise the new timeout would
        // treat the leader as failed.
        let beats = |timing: &Timing| {
            let pause = node.longest_pause();
            *timing > current || pause.is_some_and(|pause| pause <= timing.election_min)
        };
        let voters = membership.configs().flatten();
        let followers = voters.filter(|other| Some(**other) != status.leader);
        let turn = followers.take_while(|other| **other != me).count();
        let now = rt::now().duration_since(self.began);
        let turn = u32::try_from(turn).unwrap_or(u32::MAX);
        let measured = measured.filter(beats);
        self.remeasure.measured(now, current, measured, turn)
    }
}

fn declared(host: &Host, charter: &Charter) -> Option<Timing> {
    let is_measured = has_measured_timing(&charter.terms);
    host.member()
        .declarations()
        .timing(charter.timing, is_measured)
}

/// The time within which a majority of the voters answers.
pub(super) fn to_majority(
    host: &Host,
    round_trip: fn(&PeerConnection) -> Option<Duration>,
) -> Option<Duration> {
    let me = host.me();
    stretch::to_majority(&host.membership()?, |voter| match *voter == me {
        true => Some(Duration::ZERO),
        false => round_trip(&host.member().peer_session(voter)?.conn),
    })
}
