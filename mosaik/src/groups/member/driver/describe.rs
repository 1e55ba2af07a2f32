//! Describes the group for its handles, from the state of all concerns.

use super::{
    catch_up::CatchUp,
    data_loss::DataLoss,
    founding::Founding,
    health::Checkup,
    host::Host,
    membership::MembershipChanges,
    recover::Recovery,
    repair::Repair,
    rivals::Rivals,
    timing::Measured,
    types::{base::BaseSchema, versions::Versions},
};
use crate::{
    groups::{
        common::{
            error::{Unavailable, peers},
            status::{GroupStatus, PeerRefusal, Phase},
        },
        proto::{
            founding::{charter::CharterId, status::Status as Stage},
            membership::{Membership, quorum},
        },
    },
    id::MemberId,
};

/// A replica that has caught up stays online while it lags by fewer entries than this.
const MAX_ONLINE_LAG: u64 = 1024;

/// The concerns that a status describes.
pub(super) struct Concerns<'a> {
    pub(super) host: &'a Host,
    pub(super) founding: &'a Founding,
    pub(super) data_loss: &'a DataLoss,
    pub(super) base: &'a BaseSchema,
    pub(super) versions: &'a Versions,
    pub(super) repair: &'a Repair,
    pub(super) rivals: &'a Rivals,
    pub(super) recovery: &'a Recovery,
    pub(super) measured: &'a Measured,
    pub(super) changes: &'a MembershipChanges,
    pub(super) health: &'a Checkup,
    pub(super) is_quiesced: bool,
}

impl Concerns<'_> {
    /// Returns the group's status.
    pub(super) fn describe(&self, catch_up: &mut CatchUp) -> GroupStatus {
        let (host, running) = (self.host, self.host.running());
        let membership = host.membership();
        let (leader, term) = leader_and_term(host);
        let behind = behind(host);
        let unavailable = self.why_unavailable(membership.as_ref(), leader);
        catch_up.note_availability(unavailable.is_none(), host);
        let applied = host.shared().progress().get();
        let is_caught_up = applied.is_some() && catch_up.is_done(applied);
        // An observer does not run the founding protocol, so also check the followed charter.
        let superseded = matches!(host.member().status(), Some(Stage::Superseded { .. }))
            || follows_ended(host).is_some();
        let me = host.me();
        let mut refusals = host.member().refusals();
        let refused = self.founding.refused().cloned();
        refusals.extend(refused.map(|why| (me.peer, why)));
        let is_current = is_caught_up && behind < MAX_ONLINE_LAG;
        let online = unavailable.is_none() && is_current && !superseded;
        let (differences, repairs) = self.repair.counts();
        let (rollbacks, lost_commands) = self.data_loss.counts();
        let recovery = self.recovery.waits().filter(|_| !online);
        GroupStatus {
            me: Some(me),
            phase: self.phase(membership.as_ref()),
            online,
            leader,
            term,
            is_doubtful: self.is_doubtful(unavailable.as_ref(), leader),
            missing: self.health.missing(host, membership.as_ref()),
            sickness: self.health.sickness().cloned().filter(|_| !online),
            unavailable,
            behind: if is_current { 0 } else { behind },
            joining: running.is_some() && !is_caught_up && !superseded,
            membership_notes: self.notes(membership.as_ref()),
            membership,
            refusals,
            conflicts: self.rivals.others(),
            development: host.resolved().founders == 1,
            durable: host.resolved().durable,
            recovery: recovery
                .map(String::from)
                .or_else(|| waits_for_charter(host)),
            refounded: self.recovery.refounded(),
            unfenced: peers(self.recovery.unfenced()),
            differences,
            repairs,
            rebuilds: host.rebuilds(),
            rollbacks,
            lost_commands,
            resting: self.is_quiesced,
            clock: running.and_then(|running| running.clock_trouble()),
            full: running.and_then(|running| running.machine().full),
            timing: running.map(|running| self.measured.timing(running.charter())),
        }
    }

    /// Whether the other members may have another leader. A client never fails fast while its member
    /// doubts, so a lost quorum is no doubt.
    fn is_doubtful(&self, unavailable: Option<&Unavailable>, leader: Option<MemberId>) -> bool {
        match unavailable {
            Some(Unavailable::NoQuorum { .. }) => false,
            Some(_) => leader.is_some(),
            None => self.health.is_doubtful(),
        }
    }

    fn notes(&self, membership: Option<&Membership>) -> Vec<String> {
        let host = self.host;
        (self.repair.notes())
            .chain(self.changes.notes())
            .chain(self.health.link_notes(host, membership))
            .chain(self.versions.notes(host))
            .chain(self.base.notes(host))
            .chain(host.node().and_then(|node| node.caution()))
            .chain(self.data_loss.note())
            .chain(host.parts().founding_ban())
            .collect()
    }

    fn phase(&self, membership: Option<&Membership>) -> Phase {
        let (host, me) = (self.host, self.host.me());
        match host.member().status() {
            Some(Stage::Superseded { .. }) => return Phase::Superseded,
            Some(Stage::Established { .. } | Stage::Joining { .. }) | None => {}
            Some(status) => {
                let ban = host.parts().founding_ban();
                return Phase::Founding(ban.unwrap_or_else(|| status.to_string()));
            }
        }
        match host.running() {
            Some(running) if !running.has_raft() => {
                let source = running.followed().source;
                return Phase::Following { source };
            }
            None if self.data_loss.is_excluded() => return Phase::RolledBack,
            None if !host.is_suspended() && !self.repair.is_needed() => {
                let waits = "no member that holds the state was heard of yet";
                return Phase::Founding(waits.into());
            }
            _ => {}
        }
        if membership.is_some_and(|membership| membership.votes(&me)) {
            Phase::Voter
        } else {
            Phase::Learner
        }
    }

    fn why_unavailable(
        &self,
        membership: Option<&Membership>,
        leader: Option<MemberId>,
    ) -> Option<Unavailable> {
        let host = self.host;
        let excluded = self.data_loss.why_excluded();
        if let Some(why) = excluded.or_else(|| self.repair.why_withheld(host)) {
            return Some(why);
        }
        let running = host.running();
        if running.is_none() && !host.is_suspended() {
            return Some(Unavailable::NotFounded);
        }
        if let Some(lacks) = running.and_then(|running| running.followed().lacks) {
            return Some(lacks.into());
        }
        let me = host.me();
        let follows = running.is_some_and(|running| !running.has_raft());
        let is_vouched_for =
            || leader.is_some_and(|leader| self.health.is_vouched_for(host, leader));
        let lacks_quorum = |it: &&Membership| !follows && !host.has_quorum(it) && !is_vouched_for();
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
        if let Some(why) = followed
            .trouble
            .or(is_left.then_some("its source is not online"))
        {
            return Some(Unavailable::NoProgress(why.into()));
        }
        match leader.filter(|leader| *leader == me || host.member().is_connected(leader)) {
            Some(leader) => self
                .health
                .why_no_progress(host, leader)
                .map(Unavailable::NoProgress),
            None => Some(Unavailable::NoLeader),
        }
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
            "charter {charter} has ended. This node joins another one as soon as it is connected to one that has a quorum"
        ));
    }
    let running = host.running()?;
    let followed = running.followed();
    followed.lacks?;
    let (charter, source) = (running.charter().charter_id, followed.source?);
    Some(format!(
        "charter {charter}, held by {source}, has no quorum as far as that member knows; `mosaik group show {}` \
         asks all members",
        host.shared().name()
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
