//! Starts and stops the local replica, and reacts to its status.

use std::{future::pending, sync::Arc, time::Duration};

use tracing::{info, warn};

use super::{
    quiesce::QuiesceState,
    quorum_contact::QuorumContact,
    replica_events::ReplicaEvents,
    run::{Driver, DriverExit},
};
use crate::{
    groups::{
        client::route::LeaderRoute,
        leader::clock::Clock,
        machine::{FatalError, Superseded},
        member::{
            comparison::{Informers, Review, ReviewParts},
            follow::{self, FollowStatus},
            local_member::LocalMember,
            replica::{self, Replica},
        },
        message::peer::{GroupHeader, Kind},
        proto::{
            clock::Verdict,
            fencing,
            founding::{
                charter::{Charter, CharterId},
                message::Input,
                verdict::Claim,
            },
            health::Monitor,
            membership::Membership,
            timing::Timing,
        },
        raft::{
            Config, MachineStatus, MemberConnections, Node, OpenStreamError, Purpose, RaftLog,
            RaftMachine, Status,
        },
        snapshot::store::SnapshotStore,
        storage::{Op, log_metadata},
    },
    id::MemberId,
    rt::{self, Instant, Tasks, watch},
    transport::{Connection, RecvHalf, SendHalf},
};

/// How long the leader stays in an empty charter that has ended, so that the other members learn of
/// the end.
const LEAVES_LAST: Duration = Duration::from_secs(1);

/// The running local replica.
pub(in crate::groups) struct Running {
    charter: Charter,
    replica: Arc<Replica>,
    news: ReplicaEvents,
    tasks: Tasks,
    informers: Informers,
    committed: bool,
    verdict: bool,
    /// When the driver first saw that the charter had ended.
    ended: Option<Instant>,
    served: QuorumContact,
    /// When a connected member last announced the charter.
    announced: Instant,
    quiescence: QuiesceState,
    /// The last result of comparing the local clock with the voters' clocks.
    clock_verdict: Verdict,
    /// When the clock is compared again.
    pub(super) clock_due: Instant,
    /// Whether the log holds a copy of the stored schemas.
    pub(super) has_copied_types: bool,
}

impl Running {
    pub(super) fn charter(&self) -> &Charter {
        &self.charter
    }

    pub(super) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Sets the peers with which the replica is compared.
    pub(super) fn inform(&mut self, peers: Vec<(GroupHeader, u64, Connection)>) {
        let comparison = self.replica.comparison();
        self.informers.set(comparison, peers, &self.tasks);
    }

    /// Whether the replica follows this charter's log without running Raft.
    pub(super) fn is_following(&self, charter_id: CharterId) -> bool {
        self.charter.charter_id == charter_id && self.news.raft().is_none()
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

    pub(super) fn quiescence(&self) -> &QuiesceState {
        &self.quiescence
    }

    pub(super) fn quiesce_mut(&mut self) -> &mut QuiesceState {
        &mut self.quiescence
    }

    /// This member's clock, if Raft runs.
    pub(super) fn clock(&self) -> Option<&Clock> {
        self.replica.clock()
    }

    pub(super) fn clock_verdict(&self) -> Verdict {
        self.clock_verdict
    }

    /// Returns the previous verdict.
    pub(super) fn set_clock_verdict(&mut self, verdict: Verdict) -> Verdict {
        std::mem::replace(&mut self.clock_verdict, verdict)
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

    /// Waits for the next replica event. Stays pending if no replica runs.
    pub(super) async fn news(running: Option<&mut Self>) {
        match running {
            Some(running) => running.news.next().await,
            None => pending().await,
        }
    }
}

impl Driver {
    /// Starts Raft for a charter, either as a founder or from the existing log.
    pub(super) async fn start_raft(
        &mut self,
        charter: Charter,
        recovers: Option<CharterId>,
    ) -> Result<(), DriverExit> {
        self.secure_snapshot().await;
        self.stop_running().await;
        if recovers.is_some() {
            self.descend(&charter, Vec::new()).await?;
        }
        self.name_log(charter.charter_id).await?;
        let Some(store) = self.open_sound_store(&charter).await? else {
            return Ok(());
        };
        let tasks = self.parts.tasks.nested();
        let (machine, parts, review) = self.open_machine(&charter, store)?;
        let is_new = self.log.ends() == (None, None);
        if self.parts.resolved.timing.is_none() {
            self.measured.resume(&charter);
        }
        let node = self
            .start_node(self.measured.timing(&charter), machine, &parts, &tasks)
            .await?;
        if is_new && charter.founders.contains(&parts.me) {
            let founders = tasks.scope(node.initialize(charter.founders.clone()));
            if let Err(error) = founders.await {
                warn!(%error, "the log could not be founded");
            }
        }
        let (_, followed) = watch::channel(FollowStatus::default());
        tasks.spawn(review.run());
        self.runs(charter, parts, Some(node), followed, tasks);
        Ok(())
    }

    /// Follows the log of an established charter.
    pub(super) async fn follow(&mut self, charter: Charter) -> Result<(), DriverExit> {
        info!(charter_id = %charter.charter_id, "joining the charter");
        self.stop_running().await;
        self.name_log(charter.charter_id).await?;
        let tasks = self.parts.tasks.nested();
        let store = self.open_store(charter.charter_id).await?;
        let (machine, parts, review) = self.open_machine(&charter, store)?;
        tasks.spawn(review.run());
        let (status_tx, followed) = watch::channel(FollowStatus::default());
        let spawning = tasks.clone();
        let replica = self.runs(charter, parts, None, followed, tasks);
        spawning.spawn(follow::run(
            self.local_member.clone(),
            replica,
            machine,
            status_tx,
        ));
        Ok(())
    }

    /// Switches from following a charter to running Raft on the same log.
    pub(super) async fn follow_to_raft(&mut self, charter: Charter) -> Result<(), DriverExit> {
        info!(charter_id = %charter.charter_id, "becoming a member");
        self.start_raft(charter, None).await
    }

    /// Stops the replica and waits for all its tasks to finish.
    pub(super) async fn stop_running(&mut self) {
        self.recovery.release();
        self.repair.reset(None);
        self.local_member.serving().send_replace(None);
        self.parts.shared.set_route(None);
        // Wake the quiesced members, which may have to elect another leader.
        self.wake();
        let Some(running) = self.running.take() else {
            return;
        };
        if let Some(node) = running.replica.node() {
            node.stop().await;
        }
        running.tasks.cancel();
        running.tasks.wait().await;
    }

    pub(super) async fn stop_charter(&mut self, charter_id: CharterId) {
        let runs = |running: &Running| running.charter.charter_id == charter_id;
        if self.running.as_ref().is_some_and(runs) || self.repair.is_damaged(charter_id) {
            self.stop_running().await;
        }
    }

    /// Turns the whole log into the initial state of a descendant charter. `also` is part of the
    /// same write.
    pub(super) async fn descend(
        &mut self,
        charter: &Charter,
        mut also: Vec<Op>,
    ) -> Result<(), DriverExit> {
        let halted = |error: &dyn std::fmt::Display| DriverExit::Halted(error.to_string());
        let Some(ancestor) = log_metadata::charter_id(&self.log.state().metadata) else {
            return Err(halted(&"the log does not say which charter it is of"));
        };
        if ancestor == charter.charter_id {
            return Ok(());
        }
        let store = self.open_store(ancestor).await?;
        let progress = self.parts.shared.progress().clone();
        let machine = (self.parts.machine)();
        let opened = RaftMachine::new(machine, store, self.log.clone(), progress);
        let (machine, _) = opened.map_err(|halt| halted(&halt))?;
        let store = match &self.parts.dir {
            Some(dir) => {
                SnapshotStore::fresh(Some(dir), self.local_member.group(), charter.charter_id)
            }
            None => self
                .snapshots
                .in_memory(self.local_member.group(), charter.charter_id),
        };
        let name = charter.charter_id.as_bytes().to_vec().into();
        also.push(Op::SetMetadata(log_metadata::CHARTER_KEY, Some(name)));
        let descended = machine.descend(&charter.founders, &store, also).await;
        descended.map_err(|error| halted(&error))
    }

    async fn name_log(&mut self, charter_id: CharterId) -> Result<(), DriverExit> {
        let name = charter_id.as_bytes().to_vec().into();
        let mut ops = vec![Op::SetMetadata(log_metadata::CHARTER_KEY, Some(name))];
        ops.extend(self.kernel_note());
        self.write(ops).await
    }

    pub(super) async fn open_store(
        &mut self,
        charter_id: CharterId,
    ) -> Result<SnapshotStore, DriverExit> {
        match &self.parts.dir {
            Some(dir) => SnapshotStore::open(dir, charter_id, &self.log)
                .await
                .map_err(|error| DriverExit::Halted(error.to_string())),
            None => Ok(self
                .snapshots
                .in_memory(self.local_member.group(), charter_id)),
        }
    }

    fn open_machine(
        &mut self,
        charter: &Charter,
        store: SnapshotStore,
    ) -> Result<(RaftMachine, replica::ReplicaParts, Box<Review>), DriverExit> {
        let charter_id = charter.charter_id;
        let progress = self.parts.shared.progress().clone();
        let (machine, log) = ((self.parts.machine)(), self.log.clone());
        let (machine, applied) = match std::mem::take(&mut self.repair.is_replacing) {
            true => RaftMachine::replacing(machine, store.clone(), log, progress.clone()),
            false => RaftMachine::new(machine, store.clone(), log, progress.clone())
                .map_err(|halt| DriverExit::Halted(halt.to_string()))?,
        };
        let shared = self.parts.shared.clone();
        let review = ReviewParts {
            me: self.local_member.me(),
            recorder: applied.recorder().clone(),
            checker: (self.parts.machine)().into(),
            log: self.log.clone(),
            progress: progress.clone(),
            turns: self.parts.turns.clone(),
            names: Box::new(move |number| shared.program().name(number)),
        };
        let first = store.current().map_or(0, |it| it.header().last.index + 1);
        let review = Review::new(review, charter, first);
        let parts = replica::ReplicaParts {
            charter_id,
            epoch: fencing::epoch(charter),
            me: self.local_member.me(),
            log: self.log.clone(),
            store,
            applied,
            progress,
            checker: (self.parts.machine)().into(),
            comparison: review.comparison().clone(),
            clocks: self.parts.peer_table.clocks().clone(),
        };
        Ok((machine, parts, review))
    }

    async fn start_node(
        &mut self,
        timing: Timing,
        machine: RaftMachine,
        parts: &replica::ReplicaParts,
        tasks: &Tasks,
    ) -> Result<Node, DriverExit> {
        let mut config = Config::new(parts.me, self.local_member.group(), parts.charter_id);
        config.timing = timing;
        config.is_after_power_cut = self.is_after_power_cut();
        let (local_member, charter_id) = (self.local_member.clone(), parts.charter_id);
        // The founding protocol is notified before the entry is acknowledged.
        let led = move || local_member.appended(charter_id);
        let log = RaftLog::new(self.log.clone()).on_leader_append(led);
        let lines = Arc::new(PeerStreams {
            local_member: self.local_member.clone(),
            charter_id,
        });
        let store = parts.store.clone();
        let slots = self.parts.slots.clone();
        let started = Node::start(config, log, machine, store, lines, slots, tasks);
        let node = Box::pin(tasks.scope(started)).await;
        node.map_err(|error| DriverExit::Halted(error.to_string()))
    }

    fn runs(
        &mut self,
        charter: Charter,
        parts: replica::ReplicaParts,
        node: Option<Node>,
        followed: watch::Receiver<FollowStatus>,
        tasks: Tasks,
    ) -> Arc<Replica> {
        let timing = self.measured.timing(&charter);
        let raft = node.as_ref().map(|node| (node.status(), node.awake()));
        let news = ReplicaEvents::new(raft, parts.applied.watch(), followed);
        let replica = Replica::new(parts, node, &tasks);
        self.running = Some(Running {
            charter,
            replica: replica.clone(),
            news,
            tasks,
            informers: Informers::default(),
            committed: false,
            verdict: false,
            ended: None,
            served: QuorumContact::No(rt::now()),
            announced: rt::now(),
            quiescence: QuiesceState::new(self.parts.resolved.options.quiesce_after, timing),
            clock_verdict: Verdict::default(),
            clock_due: rt::now(),
            has_copied_types: false,
        });
        let joined = (replica.charter_id(), replica.me());
        self.catch_up
            .begin(joined, &self.parts.shared, &self.parts.tasks);
        self.repair.reset(Some(replica.comparison().finding()));
        self.health.monitor = Monitor::default();
        self.membership_changes.reset();
        self.versions.reset();
        // Set the supported commands before anything can be proposed.
        self.set_gate();
        self.local_member
            .serving()
            .send_replace(Some(replica.clone()));
        replica
    }

    /// Reads the replica's status and passes changes to the founding protocol and the handles.
    pub(super) async fn refresh(&mut self) -> Result<(), DriverExit> {
        let me = self.local_member.me();
        let served = self.served();
        let Some(running) = &mut self.running else {
            if !self.recovery.is_bound() {
                self.announce(None);
            }
            return Ok(());
        };
        let (machine, raft) = (running.machine(), running.raft());
        match &machine.halted {
            Some(FatalError::Damaged { reason }) => return self.replace_lost_state(reason).await,
            Some(halt) => return Err(DriverExit::Halted(halt.to_string())),
            None => {}
        }
        if let Some(reason) = raft.as_ref().and_then(|raft| raft.stopped.clone()) {
            return self.rebuild(&reason).await;
        }
        let charter_id = running.charter.charter_id;
        let listed = machine.lists(&me);
        if !running.committed && raft.is_some() && machine.is_established() && listed {
            running.committed = true;
            self.local_member.send(Input::Committed(charter_id));
        }
        if let Some(Superseded { winner, commands }) = running.verdict() {
            let next = winner.charter_id;
            self.local_member
                .send(Input::VerdictCommitted { winner, commands });
            // The winner's announcements arrived earlier, so replay them.
            self.kept = None;
            self.local_member.replay_announcement(next);
        }
        let lives = machine.superseded.is_none();
        let is_shown = self.parts.shared.progress().get().is_some();
        if running.committed && lives && is_shown && self.local_member.is_superseded() {
            info!(%charter_id, "charter resumed");
            (running.verdict, running.ended) = (false, None);
            self.local_member.send(Input::Resumed);
            self.parts.shared.resume();
        }
        // A newcomer does not join a charter that has ended if there is any other.
        let claim = (running.committed && listed).then(|| Claim {
            charter: running.charter.clone(),
            commands: machine.commands && lives,
            served: if lives { served } else { Duration::ZERO },
        });
        // Once an empty charter has ended, commands wait for the leader of the one that its members join.
        let moves_on = machine
            .superseded
            .as_ref()
            .is_some_and(Superseded::moves_on);
        let leader = running
            .leader()
            .or_else(|| running.followed().last_leader)
            .filter(|_| !moves_on && !running.replica.is_withheld());
        let replica = running.replica.clone();
        self.announce(claim);
        self.route(replica, leader);
        Ok(())
    }

    /// How long the charter has had an uninterrupted quorum, according to this member and its
    /// peers. Zero if this member is not connected to a quorum.
    fn served(&mut self) -> Duration {
        let reached = self.reaches_quorum();
        let Some(running) = &mut self.running else {
            return Duration::ZERO;
        };
        let known = self.local_member.served(running.charter.charter_id);
        running.served = running.served.refresh(rt::now(), reached, known);
        running.served.duration()
    }

    fn route(&self, replica: Arc<Replica>, leader: Option<MemberId>) {
        let shared = &self.parts.shared;
        let charter_id = replica.charter_id();
        let reachable = leader
            .filter(|leader| *leader == replica.me() || self.local_member.is_connected(leader));
        let current = shared.routes().borrow().clone();
        let known = current.as_ref().ok().and_then(Option::as_ref);
        let known = known.map(|route| (route.charter_id(), route.leader()));
        if known == reachable.map(|leader| (charter_id, leader)) {
            return;
        }
        shared.set_route(reachable.map(|leader| {
            if leader == replica.me() {
                LeaderRoute::Local(replica)
            } else {
                LeaderRoute::peer_route(
                    self.local_member.clone(),
                    charter_id,
                    leader,
                    replica.node().is_none(),
                    &self.parts.tasks,
                )
            }
        }));
    }

    /// Announces the charter that this member is listed in, to members and in the catalog.
    fn announce(&mut self, claim: Option<Claim>) {
        let charter_id = claim.as_ref().map(|claim| claim.charter.charter_id);
        self.local_member.set_claim(claim);
        if self.announced != charter_id {
            self.announced = charter_id;
            self.parts.peer_table.announce();
        }
    }
}

/// Opens Raft streams to the other members.
#[derive(Debug)]
struct PeerStreams {
    local_member: Arc<LocalMember>,
    charter_id: CharterId,
}

impl MemberConnections for PeerStreams {
    fn open(
        &self,
        to: MemberId,
        purpose: Purpose,
    ) -> futures::future::BoxFuture<'static, Result<(SendHalf, RecvHalf), OpenStreamError>> {
        let local_member = self.local_member.clone();
        let header = GroupHeader {
            group: local_member.group(),
            charter_id: self.charter_id,
            from: local_member.me(),
            to,
            kind: Kind::Raft(purpose),
        };
        Box::pin(async move {
            if !local_member.is_connected(&to) {
                return Err(OpenStreamError::Down);
            }
            let (send, (recv, ahead)) = local_member.open(header).await?;
            debug_assert!(ahead.is_empty(), "nothing was read yet");
            Ok((send, recv))
        })
    }

    fn rtt(&self, to: MemberId) -> Option<Duration> {
        self.local_member.peer_session(&to)?.conn.connection.rtt()
    }

    fn last_contact(&self, from: MemberId) -> Option<Instant> {
        Some(self.local_member.peer_session(&from)?.conn.last_contact())
    }
}
