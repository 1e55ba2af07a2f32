//! Manages the membership on the leader: gathers facts about the members and executes planned
//! changes.

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{self, Instant},
};
use tracing::{debug, info};

use super::{
    goals::Goals,
    health::Checkup,
    host::Host,
    leave,
    placement::{self, Placement},
    repair::Repair,
    types::versions::{Change, Programs, Versions},
};
use crate::{
    member::{local_member::PeerSession, replica::Replica},
    message::peer::Control,
    proto::membership::{
        self, Facts, FailureDetector, Membership, Preference, Program, Reach, Reason, Role, Step,
        View,
    },
    raft::{self, Status},
};

/// The leader's state for membership changes.
#[derive(Default)]
pub(super) struct MembershipChanges {
    /// The term and start time of the current leadership.
    term: Option<(u64, Instant)>,
    silence: Option<FailureDetector>,
    members: BTreeSet<MemberId>,
    last_eviction: Option<u64>,
    last_hand_over: Option<u64>,
    change: Option<Change>,
    /// The members that `change` promotes to voters.
    promoted: BTreeSet<MemberId>,
    goals: Goals,
    placement: Placement,
    content: bool,
    /// Whether a member has acknowledged nothing for the failure detector's gap.
    has_silent_member: bool,
    /// Explanations of the current membership, for the status.
    reasons: Vec<Reason>,
}

impl MembershipChanges {
    /// Waits until the change in flight completes. Stays pending if there is none.
    pub(super) async fn completed(&mut self) {
        let Some(change) = &mut self.change else {
            return pending().await;
        };
        let result = change.await;
        self.change = None;
        self.promoted.clear();
        if let Err(error) = result {
            debug!(%error, "membership change failed");
            self.placement.back_off();
        }
    }

    /// Status messages that explain the current membership.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.reasons.iter().map(ToString::to_string)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.change.is_some()
    }

    /// Runs `change` in place of a membership change.
    pub(super) fn occupy(&mut self, change: Change) {
        self.change = Some(change);
    }

    /// The members that the change in flight promotes to voters.
    pub(super) fn promoted(&self) -> &BTreeSet<MemberId> {
        &self.promoted
    }

    /// Whether the leader is confirmed and has no change to make.
    pub(super) fn is_content(&self) -> bool {
        self.content
    }

    /// Whether this leader must follow the log positions closely. The failure detector counts a member's silence only between
    /// two close confirmations, so it would never evict that member otherwise.
    pub(super) fn awaits_positions(&self) -> bool {
        let is_catching_up = |reason: &Reason| {
            matches!(reason, Reason::Behind { .. } | Reason::NothingReplicated(_))
        };
        !self.content || self.has_silent_member || self.reasons.iter().any(is_catching_up)
    }

    /// Returns once that a move has become due, for which a quiesced group must wake.
    pub(super) fn take_due(&mut self) -> bool {
        self.placement.take_due()
    }

    /// Adds the time of a quiescence to the silence of the members that this leader has left out.
    pub(super) fn count_rest(&mut self, absent: &BTreeSet<MemberId>) {
        let now = self.millis(rt::now());
        if let Some(silence) = &mut self.silence {
            silence.count_rest(now, absent);
        }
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
        let is_silent = |member: &MemberId| {
            let acked = status.last_contact.get(member);
            *member != me && acked.is_none_or(|at| now.duration_since(*at) >= gap)
        };
        self.has_silent_member = members.iter().any(is_silent);
        if self.term.is_none_or(|(term, _)| term != status.term) {
            self.term = Some((status.term, now));
            self.silence = Some(FailureDetector::new(0, gap, members.clone()));
            self.members = members;
            self.last_eviction = None;
            self.last_hand_over = None;
            self.placement = Placement::default();
        } else if self.members != members {
            self.members = members.clone();
            self.update_detector(membership::Input::Members(members));
        }
        if let Some(silence) = &mut self.silence {
            silence.set_gap(gap);
        }
        for (&member, at) in &status.last_contact {
            let at = self.millis(*at);
            self.update_detector(membership::Input::Acked { member, at });
        }
        // A sole voter needs no confirmation.
        let alone = membership.has_single_voter().then_some(now);
        if let Some(at) = status.confirmed.or(alone) {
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

    /// If this member leads, plans and starts the next membership change. A quiesced leader starts nothing,
    /// and only finds out whether it is still [content](Self::is_content).
    pub(super) fn plan(
        &mut self,
        host: &Host,
        health: &Checkup,
        repair: &Repair,
        versions: &mut Versions,
        is_quiesced: bool,
    ) {
        self.content = false;
        let Some((running, status)) = host
            .running()
            .and_then(|running| Some((running, running.raft()?)))
        else {
            return;
        };
        let replica = running.replica();
        let timing = running.charter().timing;
        let current = host.node().map_or(timing, raft::Node::timing);
        let lease = current.election_max;
        let heartbeat = timing.heartbeat.max(current.heartbeat);
        let gap = lease.max(timing.election_max).max(heartbeat * 4);
        if !self.lead(&status, host.me(), gap) {
            return self.goals.abandon(host);
        }
        let Some(membership) = status.membership.clone().filter(|_| !self.is_busy()) else {
            return;
        };
        if let (Some(commit), true) = (status.committed, host.resolved().durable) {
            let leads = (replica.charter_id(), status.term);
            host.member()
                .acknowledged(leads, commit, &status.replication);
        }
        let programs = versions.programs(host, &membership);
        let mut view = self.view(host, health, repair, &status, membership, &programs);
        self.placement.complete(host, status.term, &mut view);
        for (member, facts) in &mut view.facts {
            // Such a member is not replaced. It does not count as live either, because it stores no entry.
            if replica.store().transfers().is_sending_to(*member) {
                facts.silent_for = facts.silent_for.min(view.options.live_within);
            }
        }
        evict(host, &view);
        let is_own_time = view.options.evict_after == host.resolved().options.evict_after;
        if host.resolved().replaces_soon() && is_own_time && !host.is_on_disk(running.charter()) {
            let answered = |member: &MemberId| replica.node()?.last_answer(member);
            view.replace_soon(lease, |member| {
                answered(member).map_or(Duration::MAX, |at| at.elapsed())
            });
        }
        if is_quiesced {
            // A majority must confirm the leader before the change starts, but not for this forecast.
            view.confirmed = true;
            let (change, reasons) = membership::decide(&view);
            (self.content, self.reasons) = (change.is_none(), reasons);
            return;
        }
        let based_on = view.membership.log_id;
        let ordered = self.goals.next_step(host, &mut view);
        let ordered = ordered.map(|step| membership::Change { based_on, step });
        let (change, reasons) = membership::decide(&view);
        self.placement.schedule(&reasons);
        let is_paused = |reason: &_| matches!(reason, Reason::HandOverPaused { .. });
        let is_paused = reasons.iter().any(is_paused);
        // The next leader would not know the operator's goal.
        let change = change
            .filter(|change| self.goals.is_idle() || !matches!(change.step, Step::MoveLead(_)));
        self.reasons = reasons;
        let has_lease = status.confirmed.is_some() || view.membership.has_single_voter();
        if ordered.is_none() && !has_lease {
            // Raft refuses each change until a majority has answered the new leader.
            return;
        }
        let Some(change) = ordered.or(change) else {
            self.content = view.confirmed && self.goals.is_idle() && !is_paused;
            return;
        };
        self.start(host, &view, change, replica, versions);
    }

    fn start(
        &mut self,
        host: &Host,
        view: &View,
        change: membership::Change,
        replica: &Arc<Replica>,
        versions: &mut Versions,
    ) {
        let step = change.step.clone();
        if change.evicts() {
            self.last_eviction = Some(view.now);
        }
        match &step {
            Step::HandOver(_) => self.last_hand_over = Some(view.now),
            Step::Voters { promote, .. } => self.promoted.clone_from(promote),
            Step::Swap { promote, .. } => self.promoted = [*promote].into(),
            Step::MoveToDisks(voters) => self.promoted = voters - &view.membership.voters,
            _ => {}
        }
        if matches!(
            step,
            Step::Voters { .. } | Step::Swap { .. } | Step::MoveToDisks(_)
        ) {
            // The new voters must support every command proposed from now on.
            versions.set_gate(host, &self.promoted);
        }
        let change = versions.make(host, change, &self.promoted, replica.clone());
        self.change = placement::guard(host, view, &step, replica.clone(), change);
        if self.is_busy() {
            info!(?step, "changing the membership");
        }
    }

    fn view(
        &self,
        host: &Host,
        health: &Checkup,
        repair: &Repair,
        status: &Status,
        membership: Membership,
        programs: &Programs,
    ) -> View {
        let now = self.millis(rt::now());
        let silence = self.silence.as_ref();
        let me = host.me();
        let mut facts = VecMap::new();
        let members = membership.members();
        let charter_id = host.charter_id();
        // A peer that announces another charter is not a candidate for this charter.
        let apart = |session: &PeerSession| {
            session.announces().is_some() && session.announces() != charter_id
        };
        let sessions = host.member().peer_sessions().into_iter();
        let sessions =
            sessions.filter(|session| members.contains(&session.member) || !apart(session));
        let connected: VecMap<MemberId, _> =
            sessions.map(|session| (session.member, session)).collect();
        let rolled_back = host.member().with_roster(|roster| roster.rolled_back());
        let declarations = host.member().declarations();
        for member in members.iter().chain(connected.keys()) {
            let session = connected.get(member);
            let (lost, death, left) = host.member().departure(member);
            let silent_for = match silence {
                Some(silence) if members.contains(member) => silence.silent_for(member),
                _ => lost.map_or(Duration::ZERO, |at| rt::now().duration_since(at)),
            };
            let writer = session.is_none_or(|session| session.writer);
            let durable = match (session, declarations.voters.get(member)) {
                (Some(session), _) => session.durable,
                (None, Some(Some(declaration))) => declaration.durable,
                (None, _) => host.resolved().durable,
            };
            // With a vote, such a writer would lift the class for the whole group. As `Outdated`, it would lose its state.
            let program = match host.member().class_omitted_by(member) {
                Some(_) => Program::NoResponse,
                None => programs.get(member).copied().unwrap_or(Program::NoResponse),
            };
            let known = Facts {
                role: if writer { Role::Writer } else { Role::Observer },
                durable,
                matched: status.replication.get(member).copied().flatten(),
                silent_for,
                superseded: death == Some(membership::Death::Superseded),
                departed: death == Some(membership::Death::Departed),
                leaving: left || rolled_back.iter().any(|(affected, _)| affected == member),
                // Placement sets this from the member's standing.
                preference: Preference::Neutral,
                is_unfit: false,
                site: None,
                is_steady: false,
                is_complete: host.member().is_complete(member),
                program,
                reach: match membership.votes(member) {
                    true => health.reach(host, member),
                    false => Reach::Equal,
                },
            };
            facts.insert(*member, known);
        }
        facts.insert(me, own_facts(host, repair, status));
        let options = declarations.plan_options(membership.voters.len());
        View {
            now,
            leader: me,
            confirmed: silence.is_some_and(|silence| silence.confirmed(now)),
            commit: status.committed.map_or(0, |at| at.index),
            membership,
            facts,
            last_eviction: self.last_eviction,
            last_hand_over: self.last_hand_over,
            is_pinned: false,
            options,
        }
    }
}

/// Sends `Removed` to connected peers that wrongly consider themselves members. They were
/// removed while unreachable, or their disks were rolled back.
fn evict(host: &Host, view: &View) {
    if !view.confirmed || !view.membership.committed {
        return;
    }
    let members = view.membership.members();
    let group = host.group();
    let removed = |to: MemberId| Control::Removed {
        group,
        from: view.leader.boot,
        to: to.boot,
    };
    // A rolled-back disk still holds some data, so it is discarded only once the removal of its member is committed.
    for (member, conn) in host.member().with_roster(|roster| roster.rolled_back()) {
        if !members.contains(&member) {
            conn.send(removed(member));
        }
    }
    for session in host.member().peer_sessions() {
        let is_ours = match session.announces() {
            Some(charter_id) => Some(charter_id) == host.charter_id(),
            // A learner can resign before it announces the charter. The notice would erase a disk of any charter.
            None => {
                !session.durable
                    && view
                        .facts
                        .get(&session.member)
                        .is_some_and(|facts| facts.leaving)
            }
        };
        if is_ours && !members.contains(&session.member) {
            session.conn.send(removed(session.member));
        }
    }
}

/// The facts about the leader. A leader that needs a repair hands over like one that shuts down.
fn own_facts(host: &Host, repair: &Repair, status: &Status) -> Facts {
    Facts {
        role: Role::Writer,
        durable: host.resolved().durable,
        matched: status.last.map(|last| last.index),
        silent_for: Duration::ZERO,
        superseded: false,
        departed: host.is_stopping() || repair.is_needed(host),
        leaving: leave::resigns(host),
        preference: host.member().standing().preference,
        is_unfit: false,
        site: None,
        is_steady: false,
        is_complete: host.shared().incomplete().is_none(),
        program: Program::Current,
        reach: Reach::Equal,
    }
}
