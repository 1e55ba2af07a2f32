//! Decides whether a member is online, and begins the status that the concerns then add to.

use mosaik_base::{id::MemberId, status::suggest};

use super::{
    catch_up::CatchUp, data_loss::DataLoss, health::Checkup, host::Host, phase::ReplicaPhase,
    repair::Repair,
};
use crate::{
    common::{
        error::{Unavailable, peers},
        problem::{GroupProblem, Problems},
        status::{FoundingWaits, GroupStatus, Incidents, LocalState, Phase, ReplicaStatus},
    },
    proto::{
        founding::{charter::CharterId, status::Status as Founding},
        health::{Fault, blame_self},
        membership::{Membership, quorum},
    },
};

/// A replica that has caught up stays online while it lags by fewer entries than this.
const MAX_ONLINE_LAG: u64 = 1024;

/// Returns the member's role and availability, and the facts about its replica.
pub(super) fn begin(
    host: &Host,
    data_loss: &DataLoss,
    repair: &Repair,
    health: &Checkup,
    catch_up: &mut CatchUp,
) -> GroupStatus {
    let me = host.me();
    let running = host.running();
    let membership = host.membership();
    let (leader, term) = leader_and_term(host);
    let behind = behind(host);
    let unavailable = (data_loss.why_excluded())
        .or_else(|| repair.why_withheld(host))
        .or_else(|| why_unavailable(host, health, membership.as_ref(), leader));
    catch_up.note_availability(unavailable.is_none(), host);
    let applied = host.shared().progress().get();
    let is_caught_up = applied.is_some() && catch_up.is_done(applied);
    // An observer does not run the founding protocol, so also check the followed charter.
    let superseded = matches!(host.member().status(), Some(Founding::Superseded { .. }))
        || follows_ended(host).is_some();
    let is_current = is_caught_up && behind < MAX_ONLINE_LAG;
    let votes = membership
        .as_ref()
        .is_some_and(|membership| membership.votes(&me));
    let machine = running.map(|running| running.machine()).unwrap_or_default();
    let online = unavailable.is_none() && is_current && !superseded;
    let replica = running.map(|_| ReplicaStatus {
        behind: if is_current { 0 } else { behind },
        joining: !is_caught_up && !superseded,
        lags: unavailable.is_some() && only_lags(host, health, leader),
        ..ReplicaStatus::default()
    });
    let mut problems = Problems::default();
    problems.extend(waits_for_charter(host).map(GroupProblem::AwaitsRecovery));
    let clock_trouble = running.and_then(|running| running.clock_trouble());
    problems.extend(clock_trouble.map(GroupProblem::ClockWrong));
    problems.extend(machine.snapshot_failure.map(GroupProblem::SnapshotFailed));
    if machine.is_paused {
        problems.push(GroupProblem::Paused);
    }
    let has_lost_founder = has_lost_founder(host, unavailable.as_ref());
    GroupStatus {
        me: Some(me),
        phase: phase(host, data_loss, votes),
        online,
        local_state: local_state(host, applied, online),
        is_schema_in_force: is_schema_in_force(host, online),
        leader,
        term,
        unavailable,
        membership,
        refusals: host.member().refusals(),
        founders: host.resolved().founders,
        durable: host.resolved().durable,
        replica,
        founding: FoundingWaits {
            abandoned: host.abandoned(),
            has_lost_founder,
            ..FoundingWaits::default()
        },
        problems,
        incidents: Incidents {
            rebuilds: host.rebuilds(),
            timer_panics: machine.timer_panics,
            ..Incidents::default()
        },
        ..GroupStatus::default()
    }
}

fn local_state(host: &Host, applied: Option<u64>, is_online: bool) -> LocalState {
    let before = host.shared().status().borrow().local_state;
    // A log without values may be the mere beginning of a copy.
    let has_replayed = || applied.is_some() && host.schemas().upgrade().has_values;
    // The driver's first turn has replayed the log by now, unless a damaged snapshot has kept the replica from starting.
    let is_damaged = host.damage().is_some();
    match before {
        // A group that awaits a restore is taken offline later in this turn, and its empty state must not count.
        _ if is_online && !host.shared().holds_calls() => LocalState::Loaded,
        LocalState::Loading => match (has_replayed(), is_damaged) {
            (true, false) => LocalState::Loaded,
            (true, true) => LocalState::Interrupted,
            (false, true) => LocalState::Loading,
            (false, false) => LocalState::Empty,
        },
        LocalState::Interrupted if !is_damaged => LocalState::Loaded,
        LocalState::Interrupted | LocalState::Empty | LocalState::Loaded => before,
    }
}

fn is_schema_in_force(host: &Host, is_online: bool) -> bool {
    let was_in_force = host.shared().status().borrow().is_schema_in_force;
    // An empty member assumes its own types until it has met the group.
    let is_known = is_online || was_in_force || host.schemas().upgrade().has_values;
    let selection = host.schemas().get();
    is_known && selection.runs.is_ok() && !selection.is_pending()
}

fn phase(host: &Host, data_loss: &DataLoss, votes: bool) -> Phase {
    match host.member().status() {
        Some(Founding::Superseded { .. }) => return Phase::Superseded,
        Some(Founding::Established { .. } | Founding::Joining { .. }) | None => {}
        Some(status) => {
            let ban = host.founding_ban().or_else(|| host.parts().name_ban());
            return Phase::Founding(ban.unwrap_or_else(|| describe_founding(host, &status)));
        }
    }
    match host.phase() {
        ReplicaPhase::Running(running) if !running.has_raft() => {
            let source = running.followed().source;
            Phase::Following { source }
        }
        _ if host.running().is_none() && data_loss.is_excluded() => Phase::RolledBack,
        ReplicaPhase::Stopped => {
            Phase::Founding("no member that holds the state is known yet".into())
        }
        // A member keeps its place in the group while its replica is suspended or damaged.
        _ if votes => Phase::Voter,
        _ => Phase::Learner,
    }
}

/// Names the way out of the waits that never end if a founder has lost its disk.
fn describe_founding(host: &Host, status: &Founding) -> String {
    let recover = || suggest("group recover --at PEER {}", &[host.shared().name()]);
    let end = || suggest("group end --charter ID {}", &[host.shared().name()]);
    match status {
        Founding::Sealed { unreachable, .. } if !unreachable.is_empty() => format!(
            "{status}. If they are lost for good and no leader is elected, run {} with this node",
            recover()
        ),
        Founding::Pledged { .. } => format!(
            "{status}. If founders are lost for good, run {} with one that is electing a leader, or {} if there is none",
            recover(),
            end()
        ),
        _ => status.to_string(),
    }
}

/// Whether the founding cannot finish although the nodes of all awaited founders are connected.
fn has_lost_founder(host: &Host, unavailable: Option<&Unavailable>) -> bool {
    let member = host.member();
    let awaited = match (unavailable, member.status()) {
        (Some(_), Some(Founding::Pledged { missing, .. })) => missing,
        // With a quorum, the other founders elect a leader without the lost one.
        (Some(Unavailable::NoQuorum { .. }), Some(Founding::Sealed { unreachable, .. })) => {
            unreachable
        }
        _ => return false,
    };
    // An incarnation lasts as long as its log, so a node that connects as another one has lost that log.
    let runs = |founder: &MemberId| member.has_session_with(&founder.peer);
    awaited.iter().all(runs) && awaited.iter().any(|founder| !member.is_connected(founder))
}

fn why_unavailable(
    host: &Host,
    health: &Checkup,
    membership: Option<&Membership>,
    leader: Option<MemberId>,
) -> Option<Unavailable> {
    let running = host.running();
    if running.is_none() && !host.is_suspended() {
        return Some(Unavailable::NotFounded);
    }
    if let Some(no_quorum) = running.and_then(|running| running.followed().no_quorum) {
        return Some(no_quorum.into());
    }
    let me = host.me();
    let follows = running.is_some_and(|running| !running.has_raft());
    let is_vouched_for = || leader.is_some_and(|leader| health.is_vouched_for(host, leader));
    let lacks_quorum =
        |membership: &&Membership| !follows && !host.has_quorum(membership) && !is_vouched_for();
    if let Some(membership) = membership.filter(lacks_quorum) {
        let quorum = quorum(membership, &host.live());
        if !membership.voters.is_empty() && !quorum.reached() {
            return Some(Unavailable::NoQuorum {
                have: quorum.have,
                need: quorum.need,
                missing: peers(&quorum.missing),
            });
        }
    }
    let followed = running
        .map(|running| running.followed())
        .unwrap_or_default();
    let is_left = followed.leader.is_none() && followed.last_leader.is_some();
    let left = is_left.then(|| "its source is not online".into());
    if let Some(why) = followed.trouble.map(blame_self).or(left) {
        return Some(Unavailable::NoProgress(why));
    }
    match leader.filter(|leader| *leader == me || host.member().is_connected(leader)) {
        Some(leader) => health
            .why_no_progress(host, leader)
            .map(Unavailable::NoProgress),
        None => Some(Unavailable::NoLeader { cause: None }),
    }
}

/// Whether the replica advances, and is only too far behind to serve calls.
fn only_lags(host: &Host, health: &Checkup, leader: Option<MemberId>) -> bool {
    match host
        .running()
        .and_then(|running| running.followed().trouble)
    {
        Some(fault) => fault == Fault::Behind,
        None => leader.is_some_and(|leader| health.only_lags(host, leader)),
    }
}

/// The charter that a node outside the membership follows although it has ended.
fn follows_ended(host: &Host) -> Option<CharterId> {
    let running = host.running()?;
    let charter_id = running.charter().charter_id;
    let ended = !running.has_raft() && running.machine().superseded.is_some();
    ended.then_some(charter_id)
}

/// Describes the wait of a node outside the membership whose charter has ended or lacks a quorum.
/// No new charter is founded while that charter is announced.
fn waits_for_charter(host: &Host) -> Option<String> {
    if let Some(charter) = follows_ended(host) {
        return Some(format!(
            "charter {charter} has ended. This node joins another charter as soon as it reaches one that has a quorum"
        ));
    }
    let running = host.running()?;
    let followed = running.followed();
    followed.no_quorum?;
    let charter = running.charter().charter_id;
    let source = followed.source?;
    Some(format!(
        "charter {charter}, held by {source}, has no quorum as far as that member knows; {} asks all members",
        suggest("group show {}", &[host.shared().name()])
    ))
}

/// Reads both from one status, so that a deposed leader never sees itself with the next term.
fn leader_and_term(host: &Host) -> (Option<MemberId>, Option<u64>) {
    match host.raft_status() {
        Some(raft) => (raft.leader, Some(raft.term)),
        None => (host.leader(), None),
    }
}

/// The number of entries that are known to be committed but are not applied locally.
fn behind(host: &Host) -> u64 {
    let Some(running) = host.running() else {
        return 0;
    };
    let known = match running.raft_status() {
        Some(status) => status.committed.map(|at| at.index + 1),
        None => running.followed().applied.map(|index| index + 1),
    };
    let applied = host.shared().progress().get();
    known
        .unwrap_or(0)
        .saturating_sub(applied.map_or(0, |index| index + 1))
}
