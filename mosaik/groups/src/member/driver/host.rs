//! The one owner of a member's log and running replica.
//!
//! A concern reads the member through `&Host`, and needs `&mut Host` to write to the log. Only the
//! [loop](super::run) starts and stops the replica, because several concerns must learn of both events.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::{GroupId, MemberId},
    rt::{self, watch},
    wire,
};
use mosaik_net::discovery::OtherProtocol;
use tracing::warn;

use super::{
    orphan,
    parts::{DriverExit, DriverParts, Stop},
    phase::{Damage, ReplicaPhase, Suspension},
    power_cut,
    running::{Request, Running},
};
use crate::common::assignment::Gate;
use crate::{
    client::local_group::LocalGroup,
    common::options::ResolvedOptions,
    machine::{FatalError, Judge},
    member::{local_member::LocalMember, peers::PeerTable, replica::Replica, stopped::Stopped},
    message::peer::{Control, LeaveReason},
    proto::{
        declaration::Voters,
        founding::{
            charter::{Charter, CharterId},
            message::Record,
            status::Status as FoundingStatus,
            verdict::Claim,
        },
        health::Health,
        membership::Membership,
        rollback::{DiskState, Extent},
        seal::{Behind, Build},
    },
    raft::{Node, RaftMachine, Status},
    schema::Selector,
    snapshot::store::SnapshotStore,
    storage::{GroupLog, GroupState, LogId, Op, OpenError, Vote, is_full, log_metadata},
};

/// Maximum number of replica rebuilds without progress before the driver stops.
const MAX_REBUILDS: u32 = 3;
/// Time limit for verifying and replacing the snapshot before a replica is restarted.
const BEFORE_RESTART: Duration = Duration::from_secs(60);
/// The same limit while the node stops, which gives its groups five seconds in all.
const BEFORE_SHUTDOWN: Duration = Duration::from_secs(1);

/// Holds the log and the replica of one member.
pub(super) struct Host {
    parts: DriverParts,
    member: Arc<LocalMember>,
    log: GroupLog,
    phase: ReplicaPhase,
    /// The snapshots of a group without a disk. Like the log, they outlive the replica that made them.
    snapshots: Option<SnapshotStore>,
    /// The charter that this node prefers: the last charter under which it was online, unless that
    /// charter is gone.
    kept: Option<CharterId>,
    /// The file that shows that this node has retired from the group before its last start.
    retired: Option<PathBuf>,
    /// The charter of a log that this writer keeps without a replica.
    dormant: Option<CharterId>,
    /// The charter that an operator has ended on this node. The node may follow it again, but does not remember it.
    forgotten: Option<CharterId>,
    /// The last charter under which this member was online.
    served: Option<CharterId>,
    announced: Option<CharterId>,
    announced_import: u64,
    /// The number of rebuilds since the replica last made progress, and the applied index at that
    /// time.
    rebuilds: (u32, Option<u64>),
    all_rebuilds: u32,
    build: Build,
}

/// The facts that the concerns read.
impl Host {
    pub(super) fn parts(&self) -> &DriverParts {
        &self.parts
    }

    pub(super) fn shared(&self) -> &Arc<LocalGroup> {
        &self.parts.shared
    }

    pub(super) fn resolved(&self) -> &ResolvedOptions {
        &self.parts.resolved
    }

    pub(super) fn peer_table(&self) -> &PeerTable {
        &self.parts.peer_table
    }

    pub(super) fn schemas(&self) -> &Arc<Selector> {
        self.parts.shared.program().schemas()
    }

    pub(super) fn member(&self) -> &Arc<LocalMember> {
        &self.member
    }

    pub(super) fn me(&self) -> MemberId {
        self.member.me()
    }

    pub(super) fn group(&self) -> GroupId {
        self.member.group()
    }

    pub(super) fn log(&self) -> &GroupLog {
        &self.log
    }

    /// The charter that the log belongs to.
    pub(super) fn log_charter(&self) -> Option<CharterId> {
        log_metadata::charter_id(&self.log.state().metadata)
    }

    pub(super) fn stop_request(&self) -> Stop {
        *self.parts.stop.borrow()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop_request() != Stop::No
    }

    /// Whether the group is in memory and in development mode, where a split brain ends without an operator.
    pub(super) fn is_unattended(&self) -> bool {
        self.member
            .declarations()
            .all(|declaration| declaration.founders == 1 && !declaration.durable)
    }

    /// Whether this member and all voters declare one founder.
    pub(super) fn is_development(&self) -> bool {
        self.member.declarations().is_development()
    }

    /// Whether the running charter outlives its processes. A volatile charter does, once a voter or this writer has a disk.
    pub(super) fn is_on_disk(&self, charter: &Charter) -> bool {
        charter.terms.durable || self.remembers() || self.member.has_disk()
    }

    /// Whether only a writer with a disk may vote in the running charter, or continue it.
    pub(super) fn needs_disk(&self, charter: &Charter) -> bool {
        charter.terms.durable || self.member.declarations().are_voters_durable()
    }

    /// Whether the last published status was online.
    pub(super) fn is_online(&self) -> bool {
        self.parts.shared.status().borrow().works()
    }

    /// Whether this member announces a charter.
    pub(super) fn is_announced(&self) -> bool {
        self.announced.is_some()
    }

    pub(super) fn phase(&self) -> &ReplicaPhase {
        &self.phase
    }

    pub(super) fn suspension(&self) -> Option<&Suspension> {
        match &self.phase {
            ReplicaPhase::Suspended(suspension) => Some(suspension),
            _ => None,
        }
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.suspension().is_some()
    }

    pub(super) fn damage(&self) -> Option<&Damage> {
        match &self.phase {
            ReplicaPhase::Damaged(damage) => Some(damage),
            _ => None,
        }
    }

    pub(super) fn kept(&self) -> Option<CharterId> {
        self.kept
    }

    pub(super) fn rebuilds(&self) -> u32 {
        self.all_rebuilds
    }

    pub(super) fn build(&self) -> Build {
        self.build
    }

    pub(super) fn running(&self) -> Option<&Running> {
        match &self.phase {
            ReplicaPhase::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(super) fn replica(&self) -> Option<&Arc<Replica>> {
        self.running().map(Running::replica)
    }

    pub(super) fn node(&self) -> Option<&Node> {
        self.replica()?.node()
    }

    /// Borrows Raft's status. Raft waits while the guard is held.
    pub(super) fn raft_status(&self) -> Option<watch::Ref<'_, Status>> {
        self.running()?.raft_status()
    }

    /// The charter of the running replica.
    pub(super) fn charter_id(&self) -> Option<CharterId> {
        self.running().map(|running| running.charter().charter_id)
    }

    /// The charter of the running or suspended replica.
    pub(super) fn own_charter(&self) -> Option<CharterId> {
        match &self.phase {
            ReplicaPhase::Running(running) => Some(running.charter().charter_id),
            ReplicaPhase::Suspended(suspension) => Some(suspension.lost.charter.charter_id),
            ReplicaPhase::Stopped | ReplicaPhase::Damaged(_) => None,
        }
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        self.running()?.leader()
    }

    pub(super) fn leads(&self) -> bool {
        self.leader() == Some(self.me())
    }

    /// The last membership that is known.
    pub(super) fn membership(&self) -> Option<Membership> {
        match &self.phase {
            ReplicaPhase::Running(running) => running.membership(),
            ReplicaPhase::Suspended(suspension) => Some(suspension.lost.membership.clone()),
            ReplicaPhase::Stopped | ReplicaPhase::Damaged(_) => None,
        }
    }

    /// Returns this member and all connected members that do not run another charter.
    pub(super) fn live(&self) -> BTreeSet<MemberId> {
        let sessions = self.member.peer_sessions().into_iter();
        let members = sessions.map(|session| session.member).chain([self.me()]);
        let is_live = |member: &MemberId| self.member.is_live(member, self.own_charter());
        members.filter(is_live).collect()
    }

    /// Whether the live members are a quorum. Each turn asks this several times, so it allocates nothing.
    pub(super) fn has_quorum(&self, membership: &Membership) -> bool {
        membership.is_quorum(|member| self.member.is_live(member, self.own_charter()))
    }

    /// Whether Raft runs, and the live members are a quorum.
    fn reaches_quorum(&self) -> bool {
        let status = self.raft_status();
        let membership = status
            .as_ref()
            .and_then(|status| status.membership.as_ref());
        membership.is_some_and(|membership| self.has_quorum(membership))
    }

    /// The health that another member has sent under the running charter.
    pub(super) fn health_of(&self, member: &MemberId) -> Option<Arc<Health>> {
        self.member.health(member, self.charter_id()?)
    }
}

/// The member and its replica.
impl Host {
    /// Creates the local member, and presents it to the peers.
    pub(super) fn new(
        parts: DriverParts,
        log: GroupLog,
        record: Option<Record>,
        retired: Option<PathBuf>,
        dormant: Option<CharterId>,
        build: Build,
        voters: Voters,
    ) -> Self {
        let state = log.state();
        let me = MemberId {
            peer: parts.shared.peer(),
            boot: state.boot,
        };
        let shared = parts.shared.clone();
        let resolved = parts.resolved.clone();
        let found = resolved.durable.then(|| found(&state));
        let member = LocalMember::new(shared, resolved, parts.writer, me, record, found);
        member.set_voter_declarations(voters);
        let host = Self {
            build,
            parts,
            member,
            log,
            phase: ReplicaPhase::Stopped,
            snapshots: None,
            kept: None,
            retired,
            dormant,
            forgotten: None,
            served: None,
            announced: None,
            announced_import: 0,
            rebuilds: (0, None),
            all_rebuilds: 0,
        };
        host.member.set_may_found(host.may_found());
        host.peer_table().add(&host.member);
        host
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut Running> {
        self.phase.running_mut()
    }

    /// The sources of events that the loop waits for at the same time.
    pub(super) fn events(&mut self) -> (&mut watch::Receiver<Stop>, Option<&mut Running>) {
        (&mut self.parts.stop, self.phase.running_mut())
    }

    pub(super) fn keep(&mut self, charter_id: Option<CharterId>) {
        self.kept = charter_id;
        self.forgotten
            .take_if(|forgotten| Some(*forgotten) == charter_id);
    }

    /// Takes a new replica, calls `prepare`, and then lets the replica serve requests.
    pub(super) fn serve(&mut self, running: Running, prepare: impl FnOnce(&Self)) {
        let replica = running.replica().clone();
        self.phase.enter(ReplicaPhase::Running(Box::new(running)));
        prepare(self);
        self.member.serving().send_replace(Some(replica));
    }

    /// Keeps the requests of peers and handles away from the replica.
    pub(super) fn stop_serving(&mut self) {
        self.member.serving().send_replace(None);
        self.parts.shared.set_route(None);
    }

    /// Returns to [`ReplicaPhase::Stopped`] from any phase, and waits for the replica's tasks.
    pub(super) async fn stop_replica(&mut self) {
        if let ReplicaPhase::Running(mut running) = std::mem::take(&mut self.phase) {
            running.stop().await;
        }
    }

    /// Keeps this member in the charter of its stopped replica.
    pub(super) fn suspend(&mut self, suspension: Box<Suspension>) {
        self.phase.enter(ReplicaPhase::Suspended(suspension));
    }

    /// Records that the stopped replica cannot start from its snapshot.
    pub(super) fn mark_damaged(&mut self, charter: Charter, error: &OpenError) {
        let damage = Damage {
            charter,
            why: error.to_string(),
        };
        self.phase.enter(ReplicaPhase::Damaged(Box::new(damage)));
    }

    /// Verifies the snapshot, and replaces it if it is damaged. Call this before the state in memory
    /// is dropped, because the next replica starts from the snapshot.
    pub(super) async fn secure_snapshot(&self) {
        let Some(node) = self.node() else {
            return;
        };
        let limit = match self.is_stopping() {
            true => BEFORE_SHUTDOWN,
            false => BEFORE_RESTART,
        };
        if rt::timeout(limit, node.secure_snapshot()).await.is_err() {
            tracing::debug!("the snapshot was not verified in time");
        }
    }

    /// Reads the replica's status and passes changes to the founding protocol and the handles.
    pub(super) fn refresh(&mut self) -> Result<Option<Request>, DriverExit> {
        let reaches_quorum = self.reaches_quorum();
        let Some(running) = self.phase.running_mut() else {
            // A suspended member still holds its charter, and may resume it.
            if !self.is_suspended() {
                self.announce(None);
            }
            return Ok(None);
        };
        running.note_quorum(&self.member, reaches_quorum);
        let machine = running.machine();
        match &machine.halted {
            Some(FatalError::Damaged { reason }) => {
                return Ok(Some(running.replace_lost_state(reason)));
            }
            Some(halt) => return Err(DriverExit::halted(halt)),
            None => {}
        }
        if let Some(reason) = running
            .raft_status()
            .and_then(|status| status.stopped.clone())
        {
            return Ok(Some(Request::Rebuild(running.charter().clone(), reason)));
        }
        if running.report(&self.member, &machine) {
            self.kept = None;
        }
        if running.is_abandoned(&self.member) {
            return Ok(Some(Request::Rejoin(running.charter().charter_id)));
        }
        let claim = running.claim(self.member.me(), &machine);
        self.announce(claim);
        if std::mem::replace(&mut self.announced_import, machine.import) != machine.import {
            self.parts.peer_table.announce();
        }
        if let Some(running) = self.running() {
            running.route(&self.member, &machine, &self.parts.tasks);
        }
        Ok(None)
    }

    /// Announces the charter that this member is listed in, to members and in the catalog.
    fn announce(&mut self, claim: Option<Claim>) {
        let charter_id = claim.as_ref().map(|claim| claim.charter.charter_id);
        self.member.set_claim(claim);
        if self.announced != charter_id {
            self.announced = charter_id;
            self.parts.peer_table.announce();
        }
    }

    /// Counts a rebuild of the replica. Fails if the replica keeps failing without progress.
    pub(super) fn count_rebuild(&mut self, reason: &str) -> Result<(), DriverExit> {
        let applied = self.parts.shared.progress().get();
        self.all_rebuilds = self.all_rebuilds.saturating_add(1);
        let (count, at) = self.rebuilds;
        let count = if at == applied { count + 1 } else { 1 };
        self.rebuilds = (count, applied);
        if count > MAX_REBUILDS {
            return Err(DriverExit::Halted(format!(
                "failed {count} times without progress, the last time with: {reason}"
            )));
        }
        warn!(
            reason,
            count, "the replica failed and is rebuilt from its log"
        );
        Ok(())
    }

    /// Tells all peers that this incarnation must be removed, because the leader may not know.
    pub(super) fn present_rolled_back(&mut self) {
        self.member.set_rolled_back();
        self.parts.peer_table.present_again(&self.member);
    }

    /// Takes this member offline for its peers and for the group's handles.
    pub(super) fn withdraw(&mut self) {
        self.parts.peer_table.remove(&self.member.group());
        self.stop_serving();
        let mut status = self.parts.shared.status().borrow().clone();
        (status.online, status.leader) = (false, None);
        self.parts.shared.set_status(status);
    }
}

/// The memory of a charter, which keeps a writer from founding the group again.
impl Host {
    pub(super) fn remembers(&self) -> bool {
        self.parts.remembers(&self.log)
    }

    /// The charter that this writer holds or has held on its disk.
    pub(super) fn held(&self) -> Option<CharterId> {
        if !self.remembers() {
            return None;
        }
        let known = [
            orphan::logged_charter(&self.log),
            orphan::noted_charter(&self.log),
        ];
        known
            .into_iter()
            .flatten()
            .find(|charter_id| !self.has_forgotten(*charter_id))
    }

    /// A writer that has held a charter never founds again, because that history may live on elsewhere.
    pub(super) fn may_found(&self) -> bool {
        if self.other_protocol().is_some() {
            return false;
        }
        if let Some(assignment) = self.shared().assignment() {
            // The bans below are needless here. The host grants this gate only after a linearizable read has shown the
            // generation as unfounded, and the member serves nothing until that founding is committed.
            return assignment.gate == Gate::MayFound && self.held().is_none();
        }
        !self.is_banned() && self.silent_bootstrap().is_none()
    }

    /// Whether this writer leaves the founding to other nodes.
    pub(super) fn is_banned(&self) -> bool {
        // A node with lost logs may have forgotten a charter, and `founded_by` reserves the founding for other nodes.
        self.held().is_some() || self.founding_ban().is_some() || self.parts.name_ban().is_some()
    }

    /// Names the bootstrap peers, if the group may exist among them without this node's knowledge.
    pub(super) fn silent_bootstrap(&self) -> Option<String> {
        self.peer_table().discovery().silent_bootstrap()
    }

    /// A peer that may hold the group, but cannot say so. Nothing is founded or recovered while it runs.
    pub(super) fn other_protocol(&self) -> Option<OtherProtocol> {
        self.peer_table().discovery().other_protocol()
    }

    /// Records that this writer joins an established charter, before it can serve a call.
    pub(super) async fn remember(&mut self, id: CharterId) -> Result<(), DriverExit> {
        let has_disk = self.parts.writer && self.parts.resolved.durable;
        let is_new = orphan::noted_charter(&self.log) != Some(id) && !self.has_forgotten(id);
        match has_disk && is_new && (self.remembers() || !self.is_development()) {
            true => self.write(vec![log_metadata::holds(id)]).await,
            false => Ok(()),
        }
    }

    /// Begins or ends the memory of the running charter, after an edit of `founders` or of the durability.
    pub(super) async fn revise_memory(&mut self) -> Result<(), DriverExit> {
        // A replica that is not online may know only earlier voters.
        let Some(charter) = self
            .running()
            .filter(|_| self.is_online())
            .map(Running::charter)
        else {
            return Ok(());
        };
        let id = charter.charter_id;
        let resolved = &self.parts.resolved;
        if !resolved.durable || (resolved.founders > 1 && charter.terms.durable) {
            // Either nothing is stored, or the log itself is the memory.
            Ok(())
        } else if self.is_development() && self.remembers() {
            self.write(vec![Op::SetMetadata(log_metadata::HELD_KEY, None)])
                .await
        } else {
            self.remember(id).await
        }
    }

    /// Ends the memory at an operator's request. The caller must erase the log next.
    pub(super) async fn forget(&mut self) -> Result<(), DriverExit> {
        self.forgotten = self.log_charter().or(self.held());
        self.write(vec![Op::SetMetadata(log_metadata::HELD_KEY, None)])
            .await
    }

    pub(super) fn note_online(&mut self, charter_id: CharterId) {
        self.served = Some(charter_id);
        self.keep(self.served);
    }

    /// The unfinished charter that this founder has pledged against, and from which it is not released yet.
    pub(super) fn abandoned(&self) -> Option<CharterId> {
        match self.member.status()? {
            FoundingStatus::Pledged { charter, .. } => Some(charter),
            _ => None,
        }
    }

    pub(super) fn was_online(&self, charter_id: CharterId) -> bool {
        self.served == Some(charter_id)
    }

    pub(super) fn has_forgotten(&self, charter_id: CharterId) -> bool {
        self.forgotten == Some(charter_id)
    }

    pub(super) fn dormant(&self) -> Option<CharterId> {
        self.dormant
    }

    /// The charter of the log, if this writer remembers that charter.
    pub(super) fn remembered_log(&self) -> Option<CharterId> {
        orphan::logged_charter(&self.log).filter(|logged| self.held() == Some(*logged))
    }

    /// Keeps the log of the stopped replica, if it is of a remembered charter. Returns whether it is.
    pub(super) fn make_dormant(&mut self) -> bool {
        self.dormant = self.remembered_log();
        self.dormant.is_some()
    }
}

/// The log and the snapshots.
impl Host {
    pub(super) async fn write(&mut self, ops: Vec<Op>) -> Result<(), DriverExit> {
        self.log.write(ops).await.map_err(DriverExit::storage)
    }

    /// Opens the log again. The replica must have stopped.
    pub(super) async fn reopen_log(&mut self) -> Result<(), DriverExit> {
        debug_assert!(self.phase.is_stopped());
        let opened = self.parts.storage.open_group(self.group()).await;
        self.log = opened.map_err(DriverExit::storage)?;
        Ok(())
    }

    /// Records the group and the charter of the log, and the kernel's boot id, before a replica starts.
    pub(super) async fn name_log(&mut self, charter_id: CharterId) -> Result<(), DriverExit> {
        let name = charter_id.as_bytes().to_vec().into();
        let mut ops = vec![Op::SetMetadata(log_metadata::CHARTER_KEY, Some(name))];
        if self.parts.resolved.durable {
            let group = self.shared().name().to_owned().into();
            ops.push(Op::SetMetadata(log_metadata::NAME_KEY, Some(group)));
            ops.push(Op::SetMetadata(log_metadata::LEFT_KEY, None));
        }
        if self.parts.resolved.durable && !power_cut::is_suspected(&self.log) {
            ops.push(power_cut::kernel_note());
        }
        self.write(ops).await
    }

    /// After a [power cut](power_cut), replaces the id of the earlier boot once Raft has compared the logs.
    pub(super) async fn note_compared_log(&mut self) -> Result<(), DriverExit> {
        let is_compared = |node: &Node| node.caution().is_none();
        if power_cut::is_suspected(&self.log) && self.node().is_some_and(is_compared) {
            self.write(vec![power_cut::kernel_note()]).await?;
        }
        Ok(())
    }

    /// Erases the log and becomes a new incarnation. The new member prefers to join the charter
    /// `kept` or a descendant of it. The replica must have stopped.
    pub(super) async fn replace_boot(&mut self, kept: Option<CharterId>) -> Result<(), DriverExit> {
        debug_assert!(self.phase.is_stopped());
        let before = self.member.me();
        let me = MemberId {
            boot: rt::random_u64(),
            ..before
        };
        self.write(orphan::erasure(me.boot, self.held())).await?;
        self.dormant = None;
        self.schemas().upgrade().has_values = false;
        self.member.set_may_found(self.may_found());
        self.snapshots = None;
        self.member.set_claim(None);
        self.member.forgive();
        self.kept = kept;
        self.member.begin(me, None, kept);
        let group = self.group();
        let absent = Control::Absent {
            group,
            boot: before.boot,
            leave_reason: Some(LeaveReason::Replaced),
            last_membership: None,
        };
        self.peer_table().broadcast(group, &absent);
        self.peer_table().present_again(&self.member);
        Ok(())
    }

    /// Explains why this member must not found the group, if it must not.
    pub(super) fn founding_ban(&self) -> Option<String> {
        let retired = self
            .retired
            .as_ref()
            .filter(|_| !self.member.record().is_bound());
        let retired = retired.map(|file| {
            format!(
                "this node has retired from the group, so it joins the group but does not found it; if the group is \
                 gone for good, remove {} and restart",
                file.display()
            )
        });
        self.parts.founding_ban().or(retired)
    }

    /// Cuts the log of a retired member back to its committed entries, from which an observer can continue.
    ///
    /// Without the founding record, a restart erases the log. This incarnation thus never runs Raft again.
    pub(super) async fn keep_committed_log(
        &mut self,
        snapshot: Option<LogId>,
    ) -> Result<(), DriverExit> {
        debug_assert!(self.phase.is_stopped());
        self.write(vec![Op::SetMetadata(log_metadata::FOUNDING_KEY, None)])
            .await?;
        let committed = self.log.committed().max(self.log.ends().0).max(snapshot);
        if self.log.ends().1 > committed {
            self.write(vec![Op::Truncate(committed)]).await?;
        }
        self.announce(None);
        Ok(())
    }

    /// Erases the log but keeps the incarnation.
    pub(super) async fn erase_keeping_boot(&mut self) -> Result<(), DriverExit> {
        let boot = self.member.me().boot;
        self.snapshots = None;
        self.member.erased();
        self.member.forgive();
        let mut ops = orphan::erasure(boot, orphan::noted_charter(&self.log));
        if self.parts.resolved.durable {
            ops.push(founding_note(&self.member.record())?);
        }
        self.write(ops).await
    }

    /// Turns the whole log into the initial state of a descendant charter. `also` is part of the
    /// same write. If `judge` finds an entry that this build cannot reproduce, nothing changes.
    pub(super) async fn descend(
        &mut self,
        charter: &Charter,
        judge: Judge,
        mut also: Vec<Op>,
    ) -> Result<Result<(), Behind>, DriverExit> {
        debug_assert!(self.phase.is_stopped());
        let unnamed = || DriverExit::halted("the log does not name its charter");
        let ancestor = self.log_charter().ok_or_else(unnamed)?;
        if ancestor == charter.charter_id {
            return Ok(Ok(()));
        }
        let before = self.open_store(ancestor).await;
        let before = before.map_err(DriverExit::halted)?;
        let name = charter.charter_id.as_bytes().to_vec().into();
        also.push(Op::SetMetadata(log_metadata::CHARTER_KEY, Some(name)));
        // A writer outside the membership has no vote, and the descendant's terms must follow those of the log.
        let (purged, last) = self.log.ends();
        let term = last.or(purged).map_or(0, |last| last.term);
        if self.log.vote().map_or(0, |vote| vote.term) < term {
            also.push(Op::Vote(Vote {
                term,
                candidate: self.me(),
                committed: false,
            }));
        }
        let mut backoff = rt::shortage::BACKOFF;
        loop {
            // The replay includes entries that may never commit, so readers must not see it.
            let machine = (self.parts.separate_machine)();
            let opened = RaftMachine::new(
                machine,
                before.clone(),
                self.log.clone(),
                Arc::default(),
                judge,
            );
            let (machine, _) = opened.map_err(DriverExit::halted)?;
            let dir = self.parts.dir.as_deref();
            let store = SnapshotStore::fresh(dir, self.group(), charter.charter_id);
            // The log changes in one write, so another attempt or the next driver can start over.
            let descended = machine.descend(&charter.founders, &store, also.clone());
            match descended.await {
                Ok(Ok(())) => {
                    // Without a disk, the ancestor's store has had the only copy of the state until now.
                    self.replace_snapshots(store);
                    self.dormant = None;
                    return Ok(Ok(()));
                }
                Err(error) if rt::is_transient(&error) => rt::sleep(backoff.delay()).await,
                Err(error) if is_full(error.kind()) => return Err(DriverExit::storage(error)),
                descended => return descended.map_err(DriverExit::halted),
            }
            if let Some(failure) = &*self.parts.storage.failure().borrow() {
                return Err(DriverExit::storage(failure));
            }
        }
    }

    /// Opens the snapshots of a charter, and outlasts transient errors.
    pub(super) async fn open_store(&mut self, id: CharterId) -> Result<SnapshotStore, OpenError> {
        let Some(dir) = &self.parts.dir else {
            return Ok(self.memory_store(id));
        };
        let mut backoff = rt::shortage::BACKOFF;
        loop {
            match SnapshotStore::open(dir, id, &self.log).await {
                Err(error) if error.is_transient() => rt::sleep(backoff.delay()).await,
                opened => return opened,
            }
        }
    }

    /// Returns the in-memory store of this charter. Drops the store of any other charter.
    fn memory_store(&mut self, id: CharterId) -> SnapshotStore {
        let store = self
            .snapshots
            .take()
            .filter(|store| store.charter_id() == id);
        let store = store.unwrap_or_else(|| SnapshotStore::memory(self.group(), id));
        self.snapshots.insert(store).clone()
    }

    /// Replaces the in-memory store, after a repair or a recovery. A store on disk is opened again instead.
    pub(super) fn replace_snapshots(&mut self, store: SnapshotStore) {
        self.snapshots = Some(store).filter(|store| store.shared.dir.is_none());
    }

    /// Leaves the files available for exports, after a fatal error has stopped the replica.
    pub(super) async fn offer_export(&mut self) {
        let Some(charter_id) = self.log_charter() else {
            return;
        };
        // Opening removes stale files, so it must not happen once the group may run again.
        let store = self.open_store(charter_id).await;
        let files = self.files(charter_id, store.map_err(ErrorText::of));
        self.parts.peer_table.set_stopped(self.group(), Some(files));
    }

    /// The files of this member, whose replica must have stopped.
    pub(super) fn files(
        &self,
        charter_id: CharterId,
        store: Result<SnapshotStore, ErrorText>,
    ) -> Stopped {
        Stopped {
            shared: self.parts.shared.clone(),
            keys: *self.member.keys(),
            tickets: self.member.tickets().clone(),
            charter_id,
            log: self.log.clone(),
            store,
            machine: self.parts.separate_machine.clone(),
            exporting: tokio::sync::Mutex::default(),
        }
    }
}

impl Drop for Host {
    /// Breaks the reference cycles between the peer table, the served replica and the leader route,
    /// however the driver ends.
    fn drop(&mut self) {
        self.withdraw();
    }
}

pub(super) fn founding_note(record: &Record) -> Result<Op, DriverExit> {
    let bytes = wire::encode(record).map_err(DriverExit::halted)?;
    let bytes = Some(bytes.into());
    Ok(Op::SetMetadata(log_metadata::FOUNDING_KEY, bytes))
}

/// Summarizes a freshly opened log for rollback detection.
fn found(state: &GroupState) -> DiskState {
    let last = state.last.max(state.purged);
    DiskState {
        process: rt::random_u64(),
        charter_id: log_metadata::charter_id(&state.metadata),
        extent: Extent {
            term: state.vote.map_or(0, |vote| vote.term),
            entries: LogId::next_index(last),
        },
        committed: LogId::next_index(state.committed),
    }
}
