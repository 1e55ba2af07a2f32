//! Drives the [judgement](crate::groups::proto::health) whether the group works, and shares the result
//! with the other members.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::run::Driver;
use crate::{
    groups::{
        message::peer::Control,
        proto::{
            health::{Facts, Fault, Health, Judgement, Verdict, blame_leader},
            links,
            membership::{Membership, Reach},
            timing::Timing,
        },
    },
    id::MemberId,
    rt::{self, Instant},
};

/// How long a leader must lack a link before the lead moves. By then, the other members have lost their
/// connections to a voter that has crashed.
const BROKEN_FOR: Duration = Duration::from_secs(2);
/// The same time if the leader has not just lost the link. A voter that returns connects to the members one
/// after another, and a dial to its old address must time out first.
const RETURNS_WITHIN: Duration = Duration::from_secs(7);
/// How long a replica must run after a failure of its storage before it counts as recovered, unless it is
/// online earlier.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

impl Driver {
    /// Judges the group, and sends this member's health if it has changed.
    pub(super) fn check_health(&mut self) {
        self.health.judged = self.judge_members().unwrap_or_default();
        self.health.moves_at = self.plan_move();
        self.send_health();
        let is_recovered = || {
            self.parts.shared.status().borrow().online
                || self.health.began.elapsed() >= RECOVERED_AFTER
        };
        if self.health.sickness.is_some() && is_recovered() {
            self.health.sickness = None;
            let group = self.local_member.group();
            self.parts.peer_table.set_sickness(group, None);
        }
    }

    /// Returns `None` if there is nothing to judge.
    fn judge_members(&mut self) -> Option<Judgement> {
        // A quiesced group wakes if a node heartbeat is missing.
        if self.is_quiesced() {
            return None;
        }
        let has_rested = self.running.as_mut()?.quiesce_mut().take_rest();
        let began = self.health.began;
        let time = |at: Instant| at.saturating_duration_since(began);
        if has_rested {
            // A connection that has closed has woken the group just now.
            let session = |member: &MemberId| self.local_member.peer_session(member);
            let contact =
                |member: &MemberId| session(member).map_or(rt::now(), |it| it.conn.last_contact());
            self.health
                .monitor
                .resume(|member| Some(time(contact(member))));
        }
        let running = self.running.as_ref()?;
        let (node, me) = (running.replica().node()?, running.replica().me());
        let timing = self.leader_timing(running.leader()?)?;
        let status = running.raft_status()?;
        let leader = status.leader?;
        let contact = |member: &MemberId| match leader == me {
            true => node.last_answer(member).map(time),
            false => node.last_led(member).map(time),
        };
        // Raft reports a whole batch at once.
        let applied = self.parts.shared.progress().get();
        Some(self.health.monitor.judge(&Facts {
            now: time(rt::now()),
            me,
            leader,
            term: status.term,
            timing,
            membership: status.membership.as_ref()?,
            last: status.last.map(|last| last.index),
            applied: applied.max(status.applied.map(|last| last.index)),
            stored: &status.replication,
            contact: &contact,
        }))
    }

    /// The timing with which a leader sends its heartbeats.
    pub(super) fn leader_timing(&self, leader: MemberId) -> Option<Timing> {
        let running = self.running.as_ref()?;
        let (charter, own) = (running.charter(), self.measured.timing(running.charter()));
        if leader == running.replica().me() || charter.timing <= Timing::default() {
            return Some(own);
        }
        let health = self.health_of(&leader);
        Some(health.map_or(charter.timing, |it| own.max(it.timing.unwrap_or_default())))
    }

    /// The health that another member has sent under the running charter.
    fn health_of(&self, member: &MemberId) -> Option<Arc<Health>> {
        let charter_id = self.running.as_ref()?.charter().charter_id;
        self.local_member.health(member, charter_id)
    }

    fn send_health(&mut self) {
        let Some(running) = &self.running else {
            return;
        };
        let me = running.replica().me();
        let leads = running.leader() == Some(me);
        let unreached = self.roll_call.unreached.clone();
        let is_unled = !unreached.is_empty() && !self.parts.shared.is_led();
        let timing = self.measured.timing(running.charter());
        let health = Health {
            unreached,
            last: (running.raft_status().filter(|_| is_unled)).and_then(|status| status.last),
            verdict: match leads {
                true => self.health.judged.verdict.clone(),
                false => Verdict::default(),
            },
            timing: (leads && timing != Timing::default()).then_some(timing),
        };
        if health == *self.health.sent && !(self.has_new_peers && self.health.has_sent) {
            return;
        }
        self.health.has_sent = true;
        self.health.sent = Arc::new(health);
        let sessions = self.local_member.peer_sessions().into_iter();
        for session in sessions.filter(|it| it.writer && it.conn.knows_health()) {
            session.conn.send(Control::Health {
                group: self.local_member.group(),
                charter_id: running.charter().charter_id,
                from: me.boot,
                health: self.health.sent.clone(),
            });
        }
    }

    /// Why calls are not served, although the leader and a quorum are connected.
    pub(super) fn why_no_progress(&self, leader: MemberId) -> Option<String> {
        let running = self.running.as_ref()?;
        let (me, charter_id) = (running.replica().me(), running.charter().charter_id);
        if running.is_following(charter_id) {
            let route = self.parts.shared.routes().borrow().clone();
            let is_silent = route.is_ok_and(|route| route.is_some_and(|it| it.is_silent()));
            return is_silent.then(|| blame_leader(leader, Fault::Silent));
        }
        // The leader's verdict comes first, because a member with a stuck disk takes the leader for silent.
        let inherited = self.health_of(&leader);
        let inherited = inherited.and_then(|health| health.verdict.obstacle(me, leader));
        inherited.or_else(|| self.health.judged.verdict.obstacle(me, leader))
    }

    /// Whether a leader on another node vouches for its majority. This member then needs no connection to
    /// a majority itself.
    pub(super) fn is_vouched_for(&self, leader: MemberId) -> bool {
        self.health_of(&leader).is_some() && self.why_no_progress(leader).is_none()
    }

    /// On the leader, compares the links of a voter with its own links. Better links count only once they
    /// have lasted.
    pub(super) fn reach(&self, voter: &MemberId, membership: &Membership) -> Reach {
        if !membership.votes(voter) {
            return Reach::Equal;
        }
        let is_due = self.health.moves_at.is_some_and(|at| at <= rt::now());
        match self.current_reach(voter) {
            Reach::Better if !is_due => Reach::Equal,
            reach => reach,
        }
    }

    fn current_reach(&self, voter: &MemberId) -> Reach {
        let is_failing = self.health.judged.verdict.failing.contains_key(voter);
        if is_failing || self.repair.is_out(voter) || !self.local_member.is_connected(voter) {
            return Reach::Worse;
        }
        self.health_of(voter).map_or(Reach::Equal, |it| {
            links::reach(&it.unreached, &self.roll_call.unreached)
        })
    }

    /// Returns the time at which the lead may move, if this member leads and a voter has better links.
    fn plan_move(&self) -> Option<Instant> {
        let (running, unreached) = (self.running.as_ref()?, &self.roll_call.unreached);
        if unreached.is_empty() || running.leader() != Some(running.replica().me()) {
            return None;
        }
        let voters = running.membership()?.voters;
        voters
            .iter()
            .find(|it| self.current_reach(it) == Reach::Better)?;
        let is_just_lost = |voter: &MemberId| {
            let (lost, ..) = self.local_member.departure(voter);
            lost.is_some_and(|at| at.elapsed() < BROKEN_FOR)
        };
        let delay = match unreached.iter().any(is_just_lost) {
            true => BROKEN_FOR,
            false => RETURNS_WITHIN,
        };
        self.health.moves_at.or(Some(rt::now() + delay))
    }

    /// Describes the missing links between the voters.
    pub(super) fn link_notes(&self, membership: Option<&Membership>) -> Vec<String> {
        let (Some(running), Some(membership)) = (&self.running, membership) else {
            return Vec::new();
        };
        let me = running.replica().me();
        if self.roll_call.unreached.is_empty() && !self.local_member.has_unhealthy_peers() {
            return Vec::new();
        }
        let voters = membership.configs().flatten();
        // A sick member's last report is out of date.
        let voters = voters.filter(|it| !self.roll_call.sick.contains_key(&it.peer));
        let healths = voters.filter_map(|it| Some((*it, self.health_of(it)?)));
        let healths: Vec<_> = healths.chain([(me, self.health.sent.clone())]).collect();
        let known: BTreeMap<_, _> = healths
            .iter()
            .map(|(it, health)| (*it, &**health))
            .collect();
        links::describe(me, membership, &known)
    }
}
