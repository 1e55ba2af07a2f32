//! Drives the [judgement](crate::proto::health) whether the group works, and shares the result
//! with the other members. The roll call tracks which voters are missing, and logs their
//! [absences](crate::proto::absence).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    rt::{self, Instant},
};
use tracing::{info, warn};

use super::{
    host::Host,
    quiesce::Quiescence,
    timing::{Measured, to_majority},
};
use crate::{
    common::{error::Unavailable, problem::GroupProblem, status::GroupStatus},
    member::peers::PeerConnection,
    proto::{
        absence::{Absences, Attendance, Line},
        health::{Facts, Fault, Health, Judgement, Monitor, Verdict, blame_leader},
        links,
        log_id::LogId,
        membership::{Membership, Reach},
        stretch::is_much_longer,
        timing::Timing,
    },
};

/// How long a leader must lack a link before the lead moves. By then, the other members have lost their
/// connections to a voter that has crashed.
const BROKEN_FOR: Duration = Duration::from_secs(2);
/// The same time if the leader has not just lost the link. A voter that returns connects to the members one
/// after another, and a dial to its old address must time out first.
const RETURNS_WITHIN: Duration = Duration::from_secs(7);
/// How long a member that was handed the lead keeps it despite long round trips. On busy machines the work of
/// leading lengthens the round trips, so each leader would pass the lead on.
const KEEPS_LEAD_FOR: Duration = Duration::from_secs(60);
/// How long a replica must run after a failure of its storage before it counts as recovered, unless it is
/// online earlier.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

/// The driver's state for the judgement and the roll call.
pub(super) struct Checkup {
    began: Instant,
    monitor: Monitor,
    judged: Judgement,
    /// On a leader, the time from which the lead may move to a voter with better links.
    moves_at: Option<Instant>,
    /// The term in which this member leads, and since when.
    lead: Option<(u64, Instant)>,
    /// On a leader, the round trip to a majority that counts in favour of a nearer voter.
    handicap: Duration,
    /// The health as the other members know it.
    sent: Arc<Health>,
    /// The sickness that has ended the last driver, until this member has recovered.
    sickness: Option<String>,
    roll_call: RollCall,
}

/// The result of the last roll call.
#[derive(Default)]
struct RollCall {
    absences: Absences,
    /// The membership that was called.
    called: Option<LogId>,
    /// The voters to which this member has no connection, unless they are sick.
    unreached: BTreeSet<MemberId>,
    /// The voters whose replicas do not run, with the reasons.
    sick: VecMap<PeerId, String>,
}

impl Checkup {
    pub(super) fn new(sickness: Option<String>) -> Self {
        Self {
            began: rt::now(),
            monitor: Monitor::default(),
            judged: Judgement::default(),
            moves_at: None,
            lead: None,
            handicap: Duration::ZERO,
            sent: Arc::default(),
            sickness,
            roll_call: RollCall::default(),
        }
    }

    /// The time by which the driver must take its next turn.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.judged.deadline.map(|at| self.began + at)
    }

    /// Whether the last judgement has found every member that it covers at work.
    pub(super) fn is_faultless(&self) -> bool {
        self.judged.verdict.failing.is_empty()
    }

    /// Forgets the progress that the members have made beside an earlier replica.
    pub(super) fn reset(&mut self) {
        self.monitor = Monitor::default();
    }

    /// Adds the missing voters and links to a status, and whether the other members may have another leader.
    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        status.is_doubtful = match status.unavailable {
            // A client never fails fast while its member doubts, so a lost quorum is no doubt.
            Some(Unavailable::NoQuorum { .. }) => false,
            Some(_) => status.leader.is_some(),
            None => self.judged.is_doubtful,
        };
        if let Some(why) = &self.sickness
            && !status.online
        {
            status.problems.push(GroupProblem::Sick(why.clone()));
        }
        if let Some(membership) = &status.membership {
            for problem in self.missing(host, membership).into_values() {
                status.problems.push(problem);
            }
            let notes = self.link_notes(host, membership);
            status.membership_notes.extend(notes);
        }
    }

    /// Updates the missing voters, if the peers or the membership have changed.
    pub(super) fn call_roll(&mut self, host: &Host, has_new_peers: bool) {
        let roll = &mut self.roll_call;
        let status = host.raft_status();
        let membership = status
            .as_ref()
            .and_then(|status| status.membership.as_ref());
        let called = membership.map(|membership| membership.log_id);
        let is_new = std::mem::replace(&mut roll.called, called) != called;
        if !has_new_peers && !is_new && !roll.absences.is_pending() {
            return;
        }
        let configs = membership.into_iter().flat_map(Membership::configs);
        let mut voters: BTreeSet<_> = configs.flatten().copied().collect();
        drop(status);
        let local_member = host.member();
        let me = host.me();
        voters.retain(|voter| voter.peer != me.peer);
        let unreached = voters
            .iter()
            .filter(|voter| !local_member.is_connected(voter));
        roll.unreached = unreached.copied().collect();
        roll.sick.clear();
        if called.is_none() {
            return;
        }
        let voters: BTreeSet<_> = voters.iter().map(|voter| voter.peer).collect();
        let mut peers = voters.clone();
        peers.extend(roll.absences.retain(|peer| voters.contains(peer)));
        for peer in peers {
            let mut state = local_member.with_roster(|roster| roster.take_attendance(&peer));
            if let Some(sickness) = host.peer_table().sickness_of(&peer, &host.group()) {
                // No link is at fault.
                roll.unreached.retain(|voter| voter.peer != peer);
                roll.sick.insert(peer, sickness.why.clone());
                state = Attendance::Sick(sickness.why);
            }
            let group = host.shared().name();
            let member = peer.short();
            for line in roll.absences.note(self.began.elapsed(), peer, &state) {
                match line {
                    Line::Missing(why) => warn!(group, %member, why, "a voter is missing"),
                    Line::Back => info!(group, %member, "the voter is back"),
                }
            }
        }
    }

    /// Judges the group, and sends this member's health if it has changed.
    pub(super) fn check(
        &mut self,
        host: &Host,
        measured: &Measured,

        quiescence: Option<&mut Quiescence>,
    ) {
        let judged = quiescence.and_then(|quiescence| {
            if !quiescence.is_quiesced() {
                return self.judge(host, measured, quiescence.take_rest());
            }
            // A quiesced group wakes if a node heartbeat is missing, or is not acknowledged.
            let absent = quiescence.left_out()?;
            let timing = host.node()?.timing();
            Some(
                self.monitor
                    .judge_absent(self.began.elapsed(), timing, absent),
            )
        });
        self.judged = judged.unwrap_or_default();
        self.handicap = self.measure_handicap(host).unwrap_or_default();
        self.moves_at = self.plan_move(host);
        self.send_health(host, measured);
        let is_recovered = || host.is_online() || self.began.elapsed() >= RECOVERED_AFTER;
        if self.sickness.is_some() && is_recovered() {
            self.sickness = None;
            host.peer_table().set_sickness(host.group(), None);
        }
    }

    /// Returns `None` if there is nothing to judge. After a quiescence, `rested_without` has the members
    /// that were left out.
    fn judge(
        &mut self,
        host: &Host,
        measured: &Measured,
        rested_without: Option<BTreeSet<MemberId>>,
    ) -> Option<Judgement> {
        let began = self.began;
        let time = |at: Instant| at.saturating_duration_since(began);
        if let Some(absent) = rested_without {
            // A connection that has closed has woken the group just now.
            let session = |member: &MemberId| host.member().peer_session(member);
            let leads = host.leads();
            let contact = |member: &MemberId| match session(member) {
                // A quiesced follower's node only acknowledges packets.
                Some(session) if leads => session.conn.last_packet(),
                Some(session) => session.conn.last_contact(),
                None => rt::now(),
            };
            self.monitor
                .resume(|member| (!absent.contains(member)).then(|| time(contact(member))));
        }
        let running = host.running()?;
        let node = running.replica().node()?;
        let me = running.replica().me();
        let timing = measured.leader_timing(host, running.leader()?)?;
        let status = running.raft_status()?;
        let leader = status.leader?;
        let contact = |member: &MemberId| match leader == me {
            true => node.last_answer(member).map(time),
            false => node.last_led(member).map(time),
        };
        // Raft reports a whole batch at once.
        let applied = host.shared().progress().get();
        Some(self.monitor.judge(&Facts {
            now: time(rt::now()),
            me,
            leader,
            term: status.term,
            timing,
            membership: status.membership.as_ref()?,
            last: status.last.map(|last| last.index),
            applied: applied.max(status.applied.map(|last| last.index)),
            committed: status.committed.map(|last| last.index),
            stored: &status.replication,
            confirmed: status.confirmed.map(time),
            contact: &contact,
            transfer: &|member| node.last_transfer(member).map(time),
        }))
    }

    fn send_health(&mut self, host: &Host, measured: &Measured) {
        let Some(running) = host.running() else {
            return;
        };
        let me = running.replica().me();
        let leads = running.leader() == Some(me);
        let unreached = self.roll_call.unreached.clone();
        let is_leaderless = !unreached.is_empty() && !host.shared().is_led();
        let timing = measured.timing(running.charter());
        let health = Health {
            unreached,
            last: (running.raft_status().filter(|_| is_leaderless)).and_then(|status| status.last),
            verdict: match leads {
                true => self.judged.verdict.clone(),
                false => Verdict::default(),
            },
            timing: (leads && timing != Timing::default()).then_some(timing),
        };
        if health != *self.sent {
            self.sent = Arc::new(health);
        }
        let charter_id = running.charter().charter_id;
        if host.member().set_health(charter_id, &self.sent) {
            host.peer_table().send_profile_to_writers(host.member());
        }
    }

    /// Why calls are not served, although the leader and a quorum are connected.
    pub(super) fn why_no_progress(&self, host: &Host, leader: MemberId) -> Option<String> {
        let running = host.running()?;
        let me = running.replica().me();
        if !running.has_raft() {
            let route = host.shared().routes().borrow().clone();
            let is_silent = route.is_ok_and(|route| route.is_some_and(|route| route.is_silent()));
            return is_silent.then(|| blame_leader(leader, Fault::Silent));
        }
        // The leader's verdict comes first, because a member with a stuck disk takes the leader for silent.
        let inherited = host.health_of(&leader);
        let inherited = inherited.and_then(|health| health.verdict.obstacle(me, leader));
        inherited.or_else(|| self.judged.verdict.obstacle(me, leader))
    }

    /// Whether [`why_no_progress`](Self::why_no_progress) only says that this member has to catch up.
    pub(super) fn only_lags(&self, host: &Host, leader: MemberId) -> bool {
        let me = host.me();
        match host.health_of(&leader) {
            Some(health) if health.verdict.obstacle(me, leader).is_some() => {
                health.verdict.only_lags(me, leader)
            }
            _ => self.judged.verdict.only_lags(me, leader),
        }
    }

    /// Whether a leader on another node vouches for its majority. This member then needs no connection to
    /// a majority itself.
    pub(super) fn is_vouched_for(&self, host: &Host, leader: MemberId) -> bool {
        host.health_of(&leader).is_some() && self.why_no_progress(host, leader).is_none()
    }

    /// On the leader, compares the links of a voter with its own links. Better links count only once they
    /// have lasted.
    pub(super) fn reach(&self, host: &Host, voter: &MemberId) -> Reach {
        match self.current_reach(host, voter) {
            Reach::Better if !self.is_move_due() => Reach::Equal,
            reach => reach,
        }
    }

    /// Whether a voter has had better links than this leader for long enough.
    pub(super) fn is_move_due(&self) -> bool {
        self.moves_at.is_some_and(|at| at <= rt::now())
    }

    fn current_reach(&self, host: &Host, voter: &MemberId) -> Reach {
        let is_failing = self.judged.verdict.failing.contains_key(voter);
        if is_failing || !host.member().is_connected(voter) {
            return Reach::Worse;
        }
        let by_links = host.health_of(voter).map_or(Reach::Equal, |health| {
            links::reach(&health.unreached, &self.roll_call.unreached)
        });
        let own = host.member().stance().distance;
        match (by_links, host.member().stance_of(voter)) {
            (Reach::Equal, Some(theirs)) if is_much_longer(self.handicap, theirs.distance) => {
                Reach::Better
            }
            (Reach::Equal, Some(theirs)) if is_much_longer(theirs.distance, own) => Reach::Farther,
            _ => by_links,
        }
    }

    /// Returns `None` if the round trips of this member are no reason to move the lead.
    fn measure_handicap(&mut self, host: &Host) -> Option<Duration> {
        let known = self.lead.take();
        let node = host.node().filter(|_| host.leads())?;
        let term = node.term();
        let since = known
            .filter(|(of, _)| *of == term)
            .map_or_else(rt::now, |(_, since)| since);
        self.lead = Some((term, since));
        let is_just_handed = node.campaigned_in() != term && since.elapsed() < KEEPS_LEAD_FOR;
        let distance = host.member().stance().distance;
        if is_just_handed || distance.is_zero() {
            return None;
        }
        // The distance holds a peak for seconds.
        let fastest = to_majority(host, PeerConnection::fastest_probe);
        Some(fastest.map_or(distance, |fastest| fastest.min(distance)))
    }

    /// Returns the time at which the lead may move, if this member leads and a voter has better links.
    fn plan_move(&self, host: &Host) -> Option<Instant> {
        let running = host.running()?;
        let unreached = &self.roll_call.unreached;
        let is_well_linked = unreached.is_empty() && self.handicap.is_zero();
        if is_well_linked || running.leader() != Some(running.replica().me()) {
            return None;
        }
        let voters = running.membership()?.voters;
        voters
            .iter()
            .find(|voter| self.current_reach(host, voter) == Reach::Better)?;
        let is_just_lost = |voter: &MemberId| {
            let (lost, ..) = host.member().departure(voter);
            lost.is_some_and(|at| at.elapsed() < BROKEN_FOR)
        };
        let delay = match unreached.iter().any(is_just_lost) {
            true => BROKEN_FOR,
            false => RETURNS_WITHIN,
        };
        self.moves_at.or(Some(rt::now() + delay))
    }

    /// The other voters that are not connected or do not work, each with the reason.
    fn missing(&self, host: &Host, membership: &Membership) -> VecMap<PeerId, GroupProblem> {
        let roll = &self.roll_call;
        let me = host.me();
        let leads = host.leads();
        let mut missing = VecMap::new();
        for voter in membership.configs().flatten() {
            // A follower cannot tell whether the leader is silent, or its own disk is stuck.
            let fault = self.judged.verdict.failing.get(voter).filter(|_| leads);
            let (why, is_catching_up) = match (roll.sick.get(&voter.peer), fault) {
                _ if voter.peer == me.peer => continue,
                (Some(why), _) => (why.clone(), false),
                (None, _) if roll.unreached.contains(voter) => {
                    ("it is not connected".into(), false)
                }
                (None, Some(fault)) => {
                    (format!("it {}", fault.describe()), *fault == Fault::Behind)
                }
                (None, None) => continue,
            };
            let peer = voter.peer;
            missing.insert(
                peer,
                GroupProblem::VoterMissing {
                    peer,
                    why,
                    is_catching_up,
                },
            );
        }
        missing
    }

    /// Describes the missing links between the voters.
    fn link_notes(&self, host: &Host, membership: &Membership) -> Vec<String> {
        let is_whole = self.roll_call.unreached.is_empty()
            && !host
                .member()
                .with_roster(|roster| roster.has_unhealthy_peers());
        let Some(me) = host
            .replica()
            .filter(|_| !is_whole)
            .map(|replica| replica.me())
        else {
            return Vec::new();
        };
        let voters = membership.configs().flatten();
        // A sick member's last report is out of date.
        let voters = voters.filter(|voter| !self.roll_call.sick.contains_key(&voter.peer));
        let healths = voters.filter_map(|voter| Some((*voter, host.health_of(voter)?)));
        let healths: Vec<_> = healths.chain([(me, self.sent.clone())]).collect();
        let known = healths.iter().map(|(voter, health)| (*voter, &**health));
        links::describe(me, membership, &known.collect())
    }
}
