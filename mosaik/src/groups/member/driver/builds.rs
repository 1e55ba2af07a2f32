//! Announces and stores this member's run, and passes the runs of its peers to the poll about panics.

use super::{host::Host, parts::DriverExit};
use crate::groups::{
    machine::stored_panics,
    member::replica::Replica,
    proto::{
        founding::charter::CharterId,
        panics::{End, Runs},
    },
};

/// The driver's state for the exchange of builds.
#[derive(Debug, Default)]
pub(super) struct Builds {
    is_announced: bool,
    stopped: Option<Box<Stopped>>,
}

/// The knowledge of this run's stopped replicas about their last charter.
#[derive(Debug)]
struct Stopped {
    charter_id: CharterId,
    /// The number of entries with final results.
    answered: u64,
    runs: Runs,
}

impl Builds {
    pub(super) fn update(&mut self, host: &Host, has_new_peers: bool) {
        // An observer gets only entries whose results are final.
        let Some(running) = host.running().filter(|running| running.has_raft()) else {
            self.is_announced = false;
            return;
        };
        // A verdict must not wait for a member that still catches up. Such a member's calls wait for its replica.
        let serves = self.is_announced || host.is_online() || host.leads();
        if serves && (has_new_peers || !self.is_announced) {
            host.member().send_run(End::Open);
            self.is_announced = true;
        }
        let membership = host.membership();
        let members = membership
            .map(|membership| membership.members())
            .unwrap_or_default();
        let replica = running.replica();
        let announced = host
            .member()
            .take_other_runs(replica.charter_id(), &members);
        replica.panics().update_runs(announced);
        if running.last_led().is_some() {
            replica.panics().note_leader();
        }
    }

    /// Records how far a replica has answered. The replica must have stopped.
    pub(super) fn note_stopped(&mut self, replica: &Replica) {
        let charter_id = replica.charter_id();
        let earlier = self
            .stopped
            .take()
            .filter(|stopped| stopped.charter_id == charter_id);
        let answered = earlier.map_or(0, |stopped| stopped.answered);
        let stopped = replica.comparison().recorder().panics(|panics| Stopped {
            charter_id,
            answered: panics.decided().max(answered),
            runs: panics.runs.clone(),
        });
        self.stopped = Some(Box::new(stopped));
    }

    /// Notifies the peers that later panics need not wait for this run. Raft must not run again.
    pub(super) fn announce_stop(&self, host: &Host) {
        if let Some(stopped) = &self.stopped {
            host.member().send_run(End::Stopped(stopped.answered));
        }
    }

    /// Stores the same fact for the next build on this disk.
    pub(super) async fn store_stop(&self, host: &Host) {
        if let Err(error) = self.write_stop(host).await {
            tracing::debug!(
                ?error,
                "the stop is not recorded, so the next build takes it for a kill"
            );
        }
    }

    async fn write_stop(&self, host: &Host) -> Result<(), DriverExit> {
        let log = host.log();
        let Some(charter_id) = host.log_charter() else {
            return Ok(());
        };
        let (mut runs, answered) = match &self.stopped {
            Some(stopped) if stopped.charter_id == charter_id => {
                (stopped.runs.clone(), stopped.answered)
            }
            // No replica has started on this log.
            _ => (
                stored_panics::read_runs(log, charter_id).map_err(DriverExit::halted)?,
                0,
            ),
        };
        let log_end = stored_panics::entries(log).end;
        if !runs.stop(host.member().run(), answered, log_end) {
            return Ok(());
        }
        runs.update(&host.member().take_stopped_runs(), log_end);
        let write = stored_panics::write_runs(charter_id, &runs).map_err(DriverExit::halted)?;
        log.write(vec![write]).await.map_err(DriverExit::storage)
    }
}
