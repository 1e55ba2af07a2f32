//! Publishes the group's status to its handles.

use super::run::Driver;
use crate::{
    groups::{
        common::{
            error::{Unavailable, peers},
            status::{GroupStatus, PeerRefusal, Phase},
        },
        proto::{
            founding::{charter::CharterId, status::Status as Founding},
            membership::{Membership, quorum},
        },
    },
    id::MemberId,
};

/// A replica that has caught up stays online while it lags by fewer entries than this.
const MAX_ONLINE_LAG: u64 = 1024;

impl Driver {
    /// Publishes the group's status if it has changed.
    pub(super) fn describe(&mut self) {
        let membership = self.membership();
        let (leader, term) = self.leader_and_term();
        let behind = self.behind();
        let unavailable = self.why_unavailable(membership.as_ref(), leader);
        self.note_availability(unavailable.is_none());
        let applied = self.parts.shared.progress().get();
        let is_caught_up = applied.is_some() && self.catch_up.is_done(applied);
        // An observer does not run the founding protocol, so also check the followed charter.
        let superseded = matches!(
            self.local_member.status(),
            Some(Founding::Superseded { .. })
        ) || self.follows_ended().is_some();
        let me = self.local_member.me();
        let mut refusals = self.local_member.refusals();
        let refused = self.membership_changes.refused.clone();
        refusals.extend(refused.map(|why| (me.peer, PeerRefusal::Sent(why))));
        let is_current = is_caught_up && behind < MAX_ONLINE_LAG;
        let online = unavailable.is_none() && is_current && !superseded;
        let status = GroupStatus {
            me: Some(me),
            phase: self.phase(membership.as_ref()),
            online,
            leader,
            term,
            is_doubtful: self.is_doubtful(unavailable.as_ref(), leader),
            missing: self.missing(membership.as_ref()),
            sickness: self.health.sickness.clone().filter(|_| !online),
            unavailable,
            behind: if is_current { 0 } else { behind },
            joining: self.running.is_some() && !is_caught_up && !superseded,
            membership_notes: self.notes(membership.as_ref()),
            membership,
            refusals,
            conflicts: self.conflicts.others(),
            development: self.parts.resolved.founders == 1,
            durable: self.parts.resolved.durable,
            recovery: self
                .recovery
                .waits()
                .filter(|_| !online)
                .map(ToOwned::to_owned)
                .or_else(|| self.waits_for_charter()),
            refounded: self.recovery.refounded(),
            unfenced: peers(self.recovery.unfenced()),
            differences: self.repair.alarms.clone(),
            repairs: self.repair.repairs,
            rebuilds: self.all_rebuilds,
            rollbacks: self.rollbacks.clone(),
            lost_commands: self.lost_commands.clone(),
            resting: self.is_quiesced(),
            clock: self.clock_trouble(),
            full: self
                .running
                .as_ref()
                .and_then(|running| running.machine().full),
            timing: self
                .running
                .as_ref()
                .map(|running| self.measured.timing(running.charter())),
        };
        if let Some(running) = self.running.as_ref().filter(|_| status.online) {
            self.kept = Some(running.charter().charter_id);
        }
        self.parts.shared.set_status(status);
    }

    /// Makes this member catch up again after any time in which it was not available.
    fn note_availability(&mut self, is_available: bool) {
        let was_available = std::mem::replace(&mut self.was_available, is_available);
        // A turn that took too long has published an obstacle too.
        let was_blocked = || self.parts.shared.status().borrow().unavailable.is_some();
        if was_available && (!is_available || was_blocked()) {
            self.catch_up
                .begin_again(&self.parts.shared, &self.parts.tasks);
        }
    }

    /// Whether the other members may have another leader. A client never fails fast while its member
    /// doubts, so a lost quorum is no doubt.
    fn is_doubtful(&self, unavailable: Option<&Unavailable>, leader: Option<MemberId>) -> bool {
        match unavailable {
            Some(Unavailable::NoQuorum { .. }) => false,
            Some(_) => leader.is_some(),
            None => self.health.judged.is_doubtful,
        }
    }

    fn notes(&self, membership: Option<&Membership>) -> Vec<String> {
        let reasons = self.membership_changes.reasons.iter();
        (self.repair.notes())
            .chain(reasons.map(ToString::to_string))
            .chain(self.link_notes(membership))
            .chain(self.version_trouble())
            .chain(self.schema_notes())
            .chain(self.power_cut_note())
            .chain(self.loss_note())
            .chain(self.parts.founding_ban())
            .collect()
    }

    /// The charter that a node outside the membership follows although it has ended.
    fn follows_ended(&self) -> Option<CharterId> {
        let running = self.running.as_ref()?;
        let charter_id = running.charter().charter_id;
        let ended = running.is_following(charter_id) && running.machine().superseded.is_some();
        ended.then_some(charter_id)
    }

    /// Describes the wait of a node outside the membership whose charter has ended or lacks a quorum.
    /// No new charter is founded while that charter is announced.
    fn waits_for_charter(&self) -> Option<String> {
        if let Some(charter) = self.follows_ended() {
            return Some(format!(
                "charter {charter} has ended. This node joins another one as soon as it is connected to one that has a quorum"
            ));
        }
        let running = self.running.as_ref()?;
        let followed = running.followed();
        followed.lacks?;
        let (charter, source) = (running.charter().charter_id, followed.source?);
        Some(format!(
            "charter {charter}, held by {source}, has no quorum as far as that member knows; `mosaik group show {}` \
             asks all members",
            self.parts.shared.name()
        ))
    }

    /// Reads both from one status, so that a deposed leader never sees itself with the next term.
    fn leader_and_term(&self) -> (Option<MemberId>, Option<u64>) {
        let running = self.running.as_ref();
        match running.and_then(|running| running.raft_status()) {
            Some(raft) => (raft.leader, Some(raft.term)),
            None => (running.and_then(|running| running.leader()), None),
        }
    }

    /// The number of entries that are known to be committed but are not applied locally.
    fn behind(&self) -> u64 {
        let Some(running) = &self.running else {
            return 0;
        };
        let known = match running.raft_status() {
            Some(status) => status.committed.map(|at| at.index + 1),
            None => running.followed().applied.map(|index| index + 1),
        };
        let applied = self.parts.shared.progress().get();
        known
            .unwrap_or(0)
            .saturating_sub(applied.map_or(0, |index| index + 1))
    }

    fn phase(&self, membership: Option<&Membership>) -> Phase {
        let me = self.local_member.me();
        match self.local_member.status() {
            Some(Founding::Superseded { .. }) => return Phase::Superseded,
            Some(Founding::Established { .. } | Founding::Joining { .. }) | None => {}
            Some(status) => {
                let ban = self.parts.founding_ban();
                return Phase::Founding(ban.unwrap_or_else(|| status.to_string()));
            }
        }
        match &self.running {
            Some(running) if running.is_following(running.charter().charter_id) => {
                let source = running.followed().source;
                return Phase::Following { source };
            }
            None if self.rolled_back.is_some() => return Phase::RolledBack,
            None if !self.recovery.is_bound() && !self.repair.is_needed() => {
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
        if let Some(why) = &self.rolled_back {
            let rolled_back = || Unavailable::RolledBack(why.clone());
            return Some(self.waits_after_loss().unwrap_or_else(rolled_back));
        }
        if let Some(why) = self.why_withheld() {
            return Some(why);
        }
        let running = self.running.as_ref();
        if running.is_none() && !self.recovery.is_bound() {
            return Some(Unavailable::NotFounded);
        }
        if let Some(lacks) = running.and_then(|running| running.followed().lacks) {
            return Some(lacks.into());
        }
        let me = self.local_member.me();
        let follows = running.is_some_and(|running| running.raft_status().is_none());
        let is_vouched_for = || leader.is_some_and(|leader| self.is_vouched_for(leader));
        let lacks_quorum = |it: &&Membership| !follows && !self.has_quorum(it) && !is_vouched_for();
        if let Some(membership) = membership.filter(lacks_quorum) {
            let quorum = quorum(membership, &self.live());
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
        match leader.filter(|leader| *leader == me || self.local_member.is_connected(leader)) {
            Some(leader) => self.why_no_progress(leader).map(Unavailable::NoProgress),
            None => Some(Unavailable::NoLeader),
        }
    }
}
