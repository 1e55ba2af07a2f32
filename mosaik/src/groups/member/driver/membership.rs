//! Manages the membership on the leader: gathers facts about the members and executes planned
//! changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use futures::future::BoxFuture;
use tracing::{debug, info};

use super::{run::Driver, types::versions::Programs};
use crate::{
    groups::{
        common::error::Refusal,
        member::local_member::PeerSession,
        message::peer::Control,
        proto::membership::{
            self, Facts, FailureDetector, Membership, Preference, Program, Reach, Role, View,
        },
        raft::{self, ChangeError, Status},
    },
    id::MemberId,
    rt::{self, Instant},
};

/// The leader's state for membership changes.
#[derive(Default)]
pub(in crate::groups) struct MembershipChanges {
    /// The term and start time of the current leadership.
    term: Option<(u64, Instant)>,
    silence: Option<FailureDetector>,
    members: BTreeSet<MemberId>,
    last_eviction: Option<u64>,
    last_hand_over: Option<u64>,
    change: Option<Change>,
    /// The members that `change` promotes to voters.
    promoted: BTreeSet<MemberId>,
    content: bool,
    /// Explanations of the current membership, for the status.
    pub(crate) reasons: Vec<membership::Reason>,
    /// Why this member did not join an announced charter.
    pub(crate) refused: Option<Refusal>,
}

pub(crate) type Change = BoxFuture<'static, Result<(), ChangeError>>;

impl MembershipChanges {
    /// Called when a new replica starts.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Waits until the change in flight completes. Stays pending if there is none.
    pub(crate) async fn completed(&mut self) {
        let Some(change) = &mut self.change else {
            return pending().await;
        };
        let result = change.await;
        self.change = None;
        self.promoted.clear();
        if let Err(error) = result {
            debug!(%error, "membership change failed");
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.change.is_some()
    }

    /// Runs `change` in place of a membership change.
    pub(super) fn occupy(&mut self, change: Change) {
        self.change = Some(change);
    }

    /// The members that the change in flight promotes to voters.
    pub(crate) fn promoted(&self) -> &BTreeSet<MemberId> {
        &self.promoted
    }

    /// Whether the leader is confirmed and has no change to make.
    pub(crate) fn is_content(&self) -> bool {
        self.content
    }

    /// Updates the term and the failure detector from `status`. Returns whether this member leads.
    fn lead(&mut self, status: &Status, me: MemberId, gap: Duration) -> bool {
        let Some(membership) = &status.membership else {
            return false;
        };
        if status.leader != Some(me) || status.role != raft::Role::Leader {
            if self.term.take().is_some() {
                self.silence = None;
                self.reasons.clear();
            }
            return false;
        }
        let now = rt::now();
        let members = membership.members();
        if self.term.is_none_or(|(term, _)| term != status.term) {
            self.term = Some((status.term, now));
            self.silence = Some(FailureDetector::new(0, gap, members.clone()));
            self.members = members;
            self.last_eviction = None;
            self.last_hand_over = None;
        } else if self.members != members {
            self.members = members.clone();
            self.update_detector(membership::Input::Members(members));
        }
        for (member, at) in &status.last_contact {
            let at = self.millis(*at);
            self.update_detector(membership::Input::Acked {
                member: *member,
                at,
            });
        }
        // A sole voter needs no confirmation.
        if let Some(at) = status
            .confirmed
            .or(membership.has_single_voter().then_some(now))
        {
            let at = self.millis(at);
            self.update_detector(membership::Input::Confirmed { at });
        }
        true
    }

    fn update_detector(&mut self, input: membership::Input) {
        if let Some(silence) = &mut self.silence {
            silence.handle(input);
        }
    }

    /// Milliseconds since this member began to lead.
    fn millis(&self, at: Instant) -> u64 {
        let began = self.term.map_or(at, |(_, began)| began);
        let since = at.saturating_duration_since(began).as_millis();
        u64::try_from(since).unwrap_or(u64::MAX)
    }
}

impl Driver {
    /// If this member leads, plans and starts the next membership change.
    pub(crate) fn plan(&mut self) {
        if self.is_quiesced() {
            // The membership needed no change when the group quiesced, and nothing has happened
            // since.
            return;
        }
        self.membership_changes.content = false;
        let Some((status, running)) = self.leading() else {
            return;
        };
        if self.membership_changes.change.is_some() {
            return;
        }
        let Some(membership) = status.membership.clone() else {
            return;
        };
        if let (Some(commit), true) = (status.committed, self.parts.resolved.durable) {
            let leads = (running.charter_id(), status.term);
            self.local_member
                .acknowledged(leads, commit, &status.replication);
        }
        let programs = self.programs(&membership);
        let view = self.view(&status, membership, &programs);
        self.evict(&view);
        let (change, reasons) = membership::decide(&view);
        self.membership_changes.reasons = reasons;
        let Some(change) = change else {
            self.membership_changes.content = view.confirmed;
            return;
        };
        info!(step = ?change.step, "changing the membership");
        if change.evicts() {
            self.membership_changes.last_eviction = Some(view.now);
        }
        if matches!(change.step, membership::Step::HandOver(_)) {
            self.membership_changes.last_hand_over = Some(view.now);
        }
        if let membership::Step::Voters { promote, .. } = &change.step {
            self.membership_changes.promoted.clone_from(promote);
            // The new voters must support every command proposed from now on.
            self.set_gate();
        }
        self.membership_changes.change = Some(self.make(change, running));
    }

    /// Returns the Raft status and the replica if this member leads.
    fn leading(
        &mut self,
    ) -> Option<(
        Status,
        std::sync::Arc<crate::groups::member::replica::Replica>,
    )> {
        let running = self.running.as_ref()?;
        let status = running.raft()?;
        let replica = running.replica().clone();
        let me = self.local_member.me();
        let timing = running.charter().timing;
        let gap = timing.election_max.max(timing.heartbeat * 4);
        self.membership_changes
            .lead(&status, me, gap)
            .then_some((status, replica))
    }

    fn view(&self, status: &Status, membership: Membership, programs: &Programs) -> View {
        let now = self.membership_changes.millis(rt::now());
        let silence = self.membership_changes.silence.as_ref();
        let me = self.local_member.me();
        let mut facts = BTreeMap::new();
        let members = membership.members();
        let charter_id = self
            .running
            .as_ref()
            .map(|running| running.charter().charter_id);
        // A peer that announces another charter is not a candidate for this charter.
        let apart = |session: &PeerSession| {
            session.announces().is_some() && session.announces() != charter_id
        };
        let sessions = self.local_member.peer_sessions().into_iter();
        let sessions =
            sessions.filter(|session| members.contains(&session.member) || !apart(session));
        let connected: BTreeMap<MemberId, _> =
            sessions.map(|session| (session.member, session)).collect();
        for member in members.iter().chain(connected.keys()) {
            let session = connected.get(member);
            let (lost, death, left) = self.local_member.departure(member);
            let silent_for = match silence {
                Some(silence) if members.contains(member) => silence.silent_for(member),
                _ => lost.map_or(Duration::ZERO, |at| rt::now().duration_since(at)),
            };
            let writer = session.is_none_or(|session| session.writer);
            let durable = session.map_or(self.parts.resolved.durable, |session| session.durable);
            let known = Facts {
                role: if writer { Role::Writer } else { Role::Observer },
                durable,
                matched: status.replication.get(member).copied().flatten(),
                silent_for,
                superseded: death == Some(membership::Death::Superseded),
                departed: death == Some(membership::Death::Departed),
                leaving: left,
                preference: session.map_or(Preference::Neutral, |it| self.repair.preference(it)),
                program: programs.get(member).copied().unwrap_or(Program::NoResponse),
                reach: self.reach(member, &membership),
            };
            facts.insert(*member, known);
        }
        let stop = *self.parts.stop.borrow();
        facts.insert(
            me,
            Facts {
                role: Role::Writer,
                durable: self.parts.resolved.durable,
                matched: status.last.map(|last| last.index),
                silent_for: Duration::ZERO,
                superseded: false,
                departed: stop != super::run::Stop::No || self.repair.is_needed(),
                leaving: stop == super::run::Stop::Leave,
                preference: self.parts.resolved.preference(),
                program: Program::Current,
                reach: Reach::Equal,
            },
        );
        View {
            now,
            leader: me,
            confirmed: silence.is_some_and(|silence| silence.confirmed(now)),
            commit: status.committed.map_or(0, |at| at.index),
            membership,
            facts,
            last_eviction: self.membership_changes.last_eviction,
            last_hand_over: self.membership_changes.last_hand_over,
            options: self.parts.resolved.voter_options.clone(),
        }
    }

    /// Sends `Removed` to connected peers that wrongly consider themselves members. They were
    /// removed while unreachable, or their disks were rolled back.
    fn evict(&self, view: &View) {
        if !view.confirmed || !view.membership.committed {
            return;
        }
        let members = view.membership.members();
        let group = self.local_member.group();
        let Some(charter_id) = self
            .running
            .as_ref()
            .map(|running| running.charter().charter_id)
        else {
            return;
        };
        let removed = |to: MemberId| Control::Removed {
            group,
            from: view.leader.boot,
            to: to.boot,
        };
        // A rolled-back disk still holds some data, so discard it only if the other members form a
        // quorum.
        if self.has_quorum(&view.membership) {
            for (member, conn) in self.local_member.rolled_back_peers() {
                conn.send(removed(member));
            }
        }
        for session in self.local_member.peer_sessions() {
            if session.announces() == Some(charter_id) && !members.contains(&session.member) {
                session.conn.send(removed(session.member));
            }
        }
    }

    /// The last membership that is known.
    pub(crate) fn membership(&self) -> Option<Membership> {
        match &self.running {
            Some(running) => running.membership(),
            None => self.recovery.membership().cloned(),
        }
    }
}
