//! Keeps an empty group out of service while it awaits a restore, or its placer.
//!
//! Raft runs as usual, so the group elects leaders, changes its members and takes imports.

use super::{catch_up::CatchUp, host::Host};
use crate::{
    common::{
        assignment::Gate,
        error::Unavailable,
        status::{GroupStatus, Phase},
    },
    proto::founding::charter::CharterId,
};

/// Whether the group must wait for as long as it is empty.
pub(super) fn is_awaited(host: &Host, charter: Option<CharterId>) -> bool {
    if let Some(assignment) = host.shared().assignment() {
        return assignment.gate != Gate::Open;
    }
    let is_shared = (host.member().stances().iter()).any(|(_, stance)| stance.is_withheld);
    let peer_table = host.peer_table();
    let is_in_memory = charter.is_some_and(|id| peer_table.is_in_memory(host.group(), id));
    peer_table
        .restore_mode()
        .holds(host.group(), is_shared, is_in_memory)
}

/// Whether a placed group takes no commands, although it is not empty.
pub(super) fn is_frozen(host: &Host) -> bool {
    host.shared()
        .assignment()
        .is_some_and(|assignment| assignment.is_frozen)
}

/// Whether this member or its leader is frozen while their placer is offline or lost.
fn is_in_doubt(host: &Host) -> bool {
    let Some(assignment) = host.shared().assignment() else {
        return false;
    };
    let leader = host
        .leader()
        .and_then(|leader| host.member().stance_of(&leader));
    let has_commands = host.replica().is_some_and(|replica| replica.has_commands());
    assignment.is_in_doubt || (has_commands && leader.is_some_and(|stance| stance.is_withheld))
}

/// Holds back this node's calls and proposals, or lets them pass.
pub(super) fn update(host: &Host, catch_up: &mut CatchUp) {
    let replica = host.running().map(|running| running.replica());
    let is_empty = replica.is_none_or(|replica| !replica.has_commands());
    let charter = replica.map(|replica| replica.charter_id());
    let waits = is_empty && is_awaited(host, charter);
    if let Some(replica) = replica {
        replica.gate().set_barred(waits || is_frozen(host));
    }
    let has_waited = host.shared().set_holds_calls(waits);
    if has_waited && !waits && is_empty {
        // The lift may have overtaken the import, and the empty state must not come online then.
        catch_up.renew(host);
    }
}

/// Takes a waiting member offline. Any other obstacle goes first, because it also hinders the restore.
pub(super) fn describe(host: &Host, status: &mut GroupStatus) {
    if let Some(placer) = host.shared().placer()
        && status.online
        && is_in_doubt(host)
    {
        status.awaits_placer = true;
        status.online = false;
        status.unavailable = Some(Unavailable::NoProgress(placer.in_doubt.into()));
    }
    // A waiting source names no leader, which keeps the observers of all versions offline.
    let has_waiting_source = matches!(status.phase, Phase::Following { .. })
        && matches!(
            status.unavailable,
            Some(Unavailable::NoLeader { .. } | Unavailable::NoProgress(_))
        );
    if host.shared().holds_calls() && (status.online || has_waiting_source) {
        (status.online, status.unavailable) = (false, Some(Unavailable::AwaitsRestore));
        if host
            .shared()
            .assignment()
            .is_some_and(|assignment| assignment.gate != Gate::AwaitsImport)
        {
            (status.awaits_placer, status.unavailable) = (true, Some(Unavailable::NotFounded));
        }
    }
}
