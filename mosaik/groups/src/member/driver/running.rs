//! The running replica, and the facts that the driver derives from its status.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant, Tasks, watch},
};
use tracing::{info, warn};

use super::{
    quorum_contact::QuorumContact,
    replica_events::{RaftWatch, ReplicaEvents},
};
use crate::{
    client::route::LeaderRoute,
    machine::Superseded,
    member::{
        follow::FollowStatus,
        local_member::LocalMember,
        peer_route,
        replica::{Replica, ReplicaParts},
    },
    message::peer::{GroupHeader, Kind},
    proto::{
        clock::Verdict,
        founding::{
            charter::{Charter, CharterId},
            message::Input,
            verdict::Claim,
        },
        membership::Membership,
    },
    raft::{Contradiction, MachineStatus, Node, Status},
};

/// How long the leader stays in an empty charter that has ended, so that the other members learn of
/// the end.
const LEAVES_LAST: Duration = Duration::from_secs(1);
/// How long a new learner gets no message from a leader before it joins again.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// Minimum time between two comparisons of the clock. A leader also compares its clock before each entry.
const CLOCK_PACE: Duration = Duration::from_millis(500);

/// A change of the replica that a concern asks the driver for.
pub(super) enum Request {
    /// Run Raft for this charter, on the existing log.
    StartRaft(Charter),
    /// Follow this charter, on the existing log.
    Follow(Charter),
    /// Follow this charter as an observer, and discard the log of any other charter.
    Observe(Charter),
    /// Discard the log, and join this charter as a new incarnation.
    Rejoin(CharterId),
    /// Rebuild the replica from its log, after the given failure.
    Rebuild(Charter, String),
    /// Wake the group if it is quiesced.
    Wake,
}

/// The running local replica.
pub(super) struct Running {
    charter: Charter,
    replica: Arc<Replica>,
    news: ReplicaEvents,
    tasks: Tasks,
    started: Instant,
    committed: bool,
    verdict: bool,
    /// When the driver first saw that the charter had ended.
    ended: Option<Instant>,
    served: QuorumContact,
    /// When a connected member last announced the charter.
    announced: Instant,
    /// The last result of comparing the local clock with the voters' clocks.
    clock_verdict: Verdict,
    time_doubt: Option<&'static str>,
    /// When the clock is compared again.
    clock_due: Instant,
}

impl Running {
    /// Creates the replica. Without `node`, the replica only follows another member's log.
    pub(super) fn new(
        charter: Charter,
        parts: ReplicaParts,
        node: Option<Node>,
        followed: watch::Receiver<FollowStatus>,
        tasks: Tasks,
    ) -> Self {
        let raft = node.as_ref().map(RaftWatch::of);
        Self {
            charter,
            news: ReplicaEvents::new(
                raft,
                parts.applied.watch(),
                parts.applied.watch_facts(),
                followed,
            ),
            replica: Replica::new(parts, node, &tasks),
            tasks,
            started: rt::now(),
            committed: false,
            verdict: false,
            ended: None,
            served: QuorumContact::No(rt::now()),
            announced: rt::now(),
            clock_verdict: Verdict::default(),
            time_doubt: None,
            clock_due: rt::now(),
        }
    }

    /// Stops the replica and waits for all its tasks to finish.
    pub(super) async fn stop(&mut self) {
        if let Some(node) = self.replica.node() {
            node.stop().await;
        }
        self.tasks.cancel();
        self.tasks.wait().await;
    }

    /// The request that starts a replica of the same kind on the same log.
    pub(super) fn restart(&self) -> Request {
        match self.has_raft() {
            true => Request::StartRaft(self.charter.clone()),
            false => Request::Follow(self.charter.clone()),
        }
    }

    /// The request after the replica has found its snapshot damaged, with no sound state in memory. The state
    /// must then come from a peer.
    pub(super) fn replace_lost_state(&self, reason: &str) -> Request {
        if self.has_raft() {
            return Request::Rebuild(self.charter.clone(), reason.into());
        }
        warn!(reason, "copying the state from a member again");
        Request::Rejoin(self.charter.charter_id)
    }

    pub(super) fn charter(&self) -> &Charter {
        &self.charter
    }

    pub(super) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Whether Raft runs. Otherwise the replica follows another member's log.
    pub(super) fn has_raft(&self) -> bool {
        self.news.raft().is_some()
    }

    /// The conflict between a leader's log and the entries that this replica has applied, if any.
    pub(super) fn contradiction(&self) -> Option<Contradiction> {
        match self.replica.node() {
            Some(node) => node.status().borrow().contradiction,
            None => self.followed().contradiction,
        }
    }

    pub(super) fn raft(&self) -> Option<Status> {
        self.news.raft().map(|raft| raft.borrow().clone())
    }

    /// Borrows Raft's status. Raft waits while the guard is held.
    pub(super) fn raft_status(&self) -> Option<watch::Ref<'_, Status>> {
        self.news.raft().map(|raft| raft.borrow())
    }

    pub(super) fn membership(&self) -> Option<Membership> {
        match self.news.raft() {
            Some(raft) => raft.borrow().membership.clone(),
            None => self.news.machine().borrow().membership.as_deref().cloned(),
        }
    }

    /// Compares this member's clock with the voters' clocks. Logs a warning when the clock becomes
    /// wrong or correct again.
    ///
    /// No other action is needed, because a leader with a wrong clock writes the voters' median time
    /// into entries.
    pub(super) fn judge_clock(&mut self) {
        let now = rt::now();
        let Some(clock) = self.replica.clock().filter(|_| self.clock_due <= now) else {
            return;
        };
        self.clock_due = now + CLOCK_PACE;
        self.time_doubt = self.replica.time_doubt();
        let verdict = clock.judge();
        if std::mem::replace(&mut self.clock_verdict, verdict).is_sound() != verdict.is_sound() {
            warn!("{verdict}");
        }
    }

    /// Returns a status message if this member's clock or the group's time is wrong.
    pub(super) fn clock_trouble(&self) -> Option<String> {
        let verdict = self.clock_verdict;
        let wrong = matches!(verdict, Verdict::Wrong { .. });
        wrong
            .then(|| format!("{verdict}; while it leads, commands see the median"))
            .or(self.time_doubt.map(Into::into))
    }

    /// Records whether this member is connected to a quorum.
    pub(super) fn note_quorum(&mut self, member: &LocalMember, is_reached: bool) {
        let known = member.served(self.charter.charter_id);
        self.served = self.served.refresh(rt::now(), is_reached, known);
    }

    /// How long this member has been without a quorum, or `None` if it has one.
    pub(super) fn lacks_quorum_for(&self) -> Option<Duration> {
        self.served.lacking(rt::now())
    }

    /// Records whether a connected member announces the charter now. Returns the time since the
    /// charter was last announced.
    pub(super) fn unannounced_for(&mut self, is_announced: bool) -> Duration {
        let now = rt::now();
        if is_announced {
            self.announced = now;
        }
        now.duration_since(self.announced)
    }

    /// Tells the founding protocol when the charter is committed, ends or resumes. Returns whether the charter
    /// has ended just now.
    pub(super) fn report(&mut self, member: &LocalMember, machine: &MachineStatus) -> bool {
        let charter_id = self.charter.charter_id;
        let listed = machine.lists(&member.me());
        if !self.committed && self.has_raft() && machine.is_established() && listed {
            self.committed = true;
            member.send(Input::Committed(charter_id));
        }
        let verdict = self.verdict();
        let has_ended = verdict.is_some();
        if let Some(Superseded { winner, commands }) = verdict {
            let next = winner.charter_id;
            member.send(Input::VerdictCommitted { winner, commands });
            // The winner's announcements arrived earlier, so replay them.
            member.replay_announcement(next);
        }
        let is_shown = member.shared().progress().get().is_some();
        if self.committed && machine.superseded.is_none() && is_shown && member.is_superseded() {
            info!(%charter_id, "charter resumed");
            (self.verdict, self.ended) = (false, None);
            member.send(Input::Resumed);
            member.shared().resume();
        }
        has_ended
    }

    /// Whether the leader seems to have dropped this learner before it has applied its admission. Such a learner
    /// announces no charter, so the leader does not notify it.
    pub(super) fn is_abandoned(&self, member: &LocalMember) -> bool {
        let Some(node) = self.replica.node().filter(|_| !self.committed) else {
            return false;
        };
        self.last_led().unwrap_or(self.started).elapsed()
            >= ABANDONED_AFTER.max(node.timing().election_max * 4)
            && !self.replica.store().transfers().is_receiving()
            && !member.record().is_bound()
            && !self
                .membership()
                .is_some_and(|membership| membership.votes(&member.me()))
            && !member.served(self.charter.charter_id).is_zero()
    }

    /// The claim with which a listed member announces its committed charter.
    pub(super) fn claim(&self, me: MemberId, machine: &MachineStatus) -> Option<Claim> {
        // A newcomer does not join a charter that has ended if there is any other.
        let lives = machine.superseded.is_none();
        let served = self.served.duration();
        (self.committed && machine.lists(&me)).then(|| Claim {
            charter: self.charter.clone(),
            commands: machine.commands && lives,
            served: if lives { served } else { Duration::ZERO },
        })
    }

    /// Routes the calls of the handles to the leader, if it is reachable.
    pub(super) fn route(&self, member: &Arc<LocalMember>, machine: &MachineStatus, tasks: &Tasks) {
        let shared = member.shared();
        let replica = &self.replica;
        // Once an empty charter has ended, commands wait for the leader of the one that its members join.
        let ended = machine.superseded.as_ref();
        let moves_on = ended.is_some_and(Superseded::moves_on);
        let leader = self.leader().or_else(|| self.followed().last_leader);
        let leader = leader.filter(|_| !moves_on && !replica.is_withheld());
        let charter_id = replica.charter_id();
        let reachable = leader.filter(|leader| match *leader == replica.me() {
            // Without Raft, this member cannot propose, even if a peer still names it as the leader.
            true => self.has_raft(),
            false => member.is_connected(leader),
        });
        let current = shared.routes().borrow().clone();
        let known = current.as_ref().ok().and_then(Option::as_ref);
        let known = known.map(|route| (route.charter_id(), route.leader()));
        if known == reachable.map(|leader| (charter_id, leader)) {
            return;
        }
        let reachable = reachable.filter(|leader| !self.may_have_to_wait(member, leader));
        if known.is_none() && reachable.is_none() {
            return;
        }
        shared.set_route(reachable.and_then(|leader| {
            if leader == replica.me() {
                return replica.local_leader().cloned().map(LeaderRoute::Local);
            }
            let node = replica.node().cloned();
            let route = peer_route::to_leader(member.clone(), charter_id, leader, node, tasks);
            Some(LeaderRoute::Peer(Arc::new(route)))
        }));
    }

    /// Whether this writer would serve an empty state, although `leader` may await a restore. The log can overtake
    /// the leader's stance.
    fn may_have_to_wait(&self, member: &LocalMember, leader: &MemberId) -> bool {
        member.writer()
            && !self.replica.has_commands()
            && !member.shared().holds_calls()
            && member
                .peer_session(leader)
                .is_some_and(|session| session.writer)
            && member
                .stance_of(leader)
                .is_none_or(|stance| stance.is_withheld)
    }

    /// Returns the end of the charter once, when this member should act on it.
    ///
    /// Members leave an empty charter that has ended. The leader leaves last, because the followers
    /// learn from it that the end is committed. Otherwise they would be left without a quorum.
    fn verdict(&mut self) -> Option<Superseded> {
        let machine = self.machine();
        // Wait until the charter is committed, because a descendant inherits any verdict in its
        // log.
        let ended = machine
            .superseded
            .filter(|_| self.committed && !self.verdict)?;
        let now = rt::now();
        let since = *self.ended.get_or_insert(now);
        let others = machine.membership.is_some_and(|m| m.members().len() > 1);
        let is_last = ended.moves_on() && others && self.leader() == Some(self.replica.me());
        if is_last && now.duration_since(since) < LEAVES_LAST {
            return None;
        }
        self.verdict = true;
        Some(ended)
    }

    pub(super) fn followed(&self) -> FollowStatus {
        self.news.followed().borrow().clone()
    }

    pub(super) fn machine(&self) -> MachineStatus {
        self.news.machine().borrow().clone()
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        match self.news.raft() {
            Some(raft) => raft.borrow().leader,
            None => self.news.followed().borrow().leader,
        }
    }

    /// When the last message of the current leader has reached this replica.
    pub(super) fn last_led(&self) -> Option<Instant> {
        self.replica.node()?.last_led(&self.leader()?)
    }

    /// Sets the pace of the log positions at the end of a turn, which `is_calm` if no decision waits for them.
    pub(super) fn note_turn(&mut self, is_calm: bool) {
        let is_steady = self.news.note_turn(is_calm);
        if let Some(node) = self.replica.node() {
            node.set_steady(is_steady);
        }
    }

    /// Waits for the next replica event. This method is cancel safe.
    pub(super) async fn news(&mut self) {
        self.news.next().await;
    }
}

/// The header of a stream from the local member to another member of the charter.
pub(super) fn header(member: &LocalMember, id: CharterId, to: MemberId, kind: Kind) -> GroupHeader {
    GroupHeader {
        group: member.group(),
        charter_id: id,
        from: member.me(),
        to,
        kind,
    }
}
