//! Remembers the processes of a group's peers, and the health that they report.

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use crate::{
    compact::VecMap,
    groups::proto::{absence::Attendance, founding::charter::CharterId, health::Health},
    id::{MemberId, PeerId},
};

/// Maximum number of peers that are remembered.
const MAX_PEERS: usize = 1024;

/// The health of a member that has reported nothing.
static HEALTHY: LazyLock<Arc<Health>> = LazyLock::new(Arc::default);

/// An incarnation and, if its log is on disk, the random number of its process.
pub(super) type Process = (u64, Option<u64>);

#[derive(Debug, Default)]
pub(super) struct Attendances {
    /// The writers that have had a session and have sent no goodbye.
    processes: VecMap<PeerId, Process>,
    /// The peers that have come back with another process, without a goodbye.
    restarted: BTreeSet<PeerId>,
    /// The last report of each connected peer, with its incarnation and its charter. A report can arrive
    /// before the session opens.
    healths: VecMap<PeerId, (u64, CharterId, Arc<Health>)>,
}

impl Attendances {
    pub(super) fn arrived(&mut self, peer: PeerId, process: Process) {
        let before = self.processes.remove(&peer);
        if before.is_some_and(|before| before != process) {
            self.restarted.insert(peer);
        }
        if self.processes.len() < MAX_PEERS {
            self.processes.insert(peer, process);
        }
    }

    /// Whether the peer has had a session as a writer, and has sent no goodbye.
    pub(super) fn is_expected(&self, peer: &PeerId) -> bool {
        self.processes.contains_key(peer)
    }

    /// Records a goodbye.
    pub(super) fn departed(&mut self, peer: &PeerId) {
        self.processes.remove(peer);
        self.restarted.remove(peer);
        self.forget_health(peer);
    }

    pub(super) fn take(&mut self, peer: &PeerId, is_connected: bool) -> Attendance {
        match is_connected {
            true if self.restarted.remove(peer) => Attendance::Restarted,
            true => Attendance::Connected,
            false if self.processes.contains_key(peer) => Attendance::Lost,
            false => Attendance::Away,
        }
    }

    pub(super) fn set_health(
        &mut self,
        from: MemberId,
        charter_id: CharterId,
        health: Arc<Health>,
    ) {
        self.forget_health(&from.peer);
        let is_valid = health.timing.is_none_or(|it| it.check().is_ok());
        if is_valid && health != *HEALTHY && self.healths.len() < MAX_PEERS {
            self.healths
                .insert(from.peer, (from.boot, charter_id, health));
        }
    }

    pub(super) fn forget_health(&mut self, peer: &PeerId) {
        self.healths.remove(peer);
    }

    pub(super) fn has_reports(&self) -> bool {
        !self.healths.is_empty()
    }

    pub(super) fn health(&self, member: &MemberId, charter_id: CharterId) -> Arc<Health> {
        match self.healths.get(&member.peer) {
            Some((boot, of, health)) if (*boot, *of) == (member.boot, charter_id) => health.clone(),
            _ => HEALTHY.clone(),
        }
    }
}
