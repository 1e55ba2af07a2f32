//! Announces and stores this member's run, and passes the runs of its peers to the poll about panics.

use super::host::Host;
use crate::groups::{
    machine::stored_panics,
    member::replica::Replica,
    proto::{
        founding::charter::CharterId,
        panics::{End, Panics},
    },
};

/// The driver's state for the exchange of builds.
#[derive(Debug, Default)]
pub(super) struct Builds {
    is_announced: bool,
    /// The last charter, and the number of its entries that the stopped replicas have answered.
    answered: Option<(CharterId, u64)>,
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
        let is_member = |member: &_| {
            host.membership()
                .is_some_and(|membership| membership.members().contains(member))
        };
        let announced = host.member().take_other_runs(is_member);
        running.replica().panics().update_runs(&announced);
    }

    /// Records how far a replica has answered. The replica must have stopped.
    pub(super) fn note_stopped(&mut self, replica: &Replica) {
        let charter_id = replica.charter_id();
        let decided = replica.comparison().recorder().panics(Panics::decided);
        let earlier = match self.answered {
            Some((known, answered)) if known == charter_id => answered,
            _ => 0,
        };
        self.answered = Some((charter_id, decided.max(earlier)));
    }

    /// Notifies the peers that later panics need not wait for this run.
    pub(super) fn announce_stop(&self, host: &Host) {
        if let Some((_, answered)) = self.answered {
            host.member().send_run(End::Stopped(answered));
        }
    }

    /// Stores the same fact for the next build on this disk.
    pub(super) async fn store_stop(&self, host: &Host) {
        let Some((charter_id, answered)) = self.answered else {
            return;
        };
        let run = host.member().run();
        if let Err(error) = stored_panics::stop_run(host.log(), charter_id, run, answered).await {
            tracing::debug!(%error, "the stop is not recorded, so the next build takes it for a kill");
        }
    }
}
