//! The driver's main loop, which also executes all outputs of the founding protocol.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::{info, warn};

use super::{
    catch_up::CatchUp,
    health_state::{Checkup, RollCall},
    membership::MembershipChanges,
    quiesce::QuiesceState,
    recover::Recovery,
    repair::Repair,
    rivals::SplitBrain,
    running::Running,
    timing::Measured,
    types::survey::Survey,
    types::upgrade_state::Upgrading,
    types::versions::Versions,
};
use crate::{
    groups::{
        client::group_inner::{CloseReason, GroupInner, RecoveryRequests},
        common::{error::Refusal, options::ResolvedOptions},
        machine::Machine,
        member::{
            comparison::Turns,
            local_member::{LocalMember, Notice},
            peers::PeerTable,
            schema_status::StoredSchemas,
        },
        message::peer::{Control, LeaveReason},
        proto::{
            fencing,
            founding::{
                charter::{Charter, CharterId},
                message::{Awaited, Input, Output, Record, Timer},
            },
            rollback::{DiskState, Extent, Rollback},
        },
        raft::Slots,
        snapshot::store::SnapshotStore,
        storage::{Failure, GroupLog, GroupState, LogId, Op, Storage, WriteError, log_metadata},
    },
    id::{GroupId, MemberId, PeerId},
    rt::{self, Instant, Tasks, lock, watch},
    wire,
};

/// The interval at which the loop runs when there are no events.
const TICK: Duration = Duration::from_secs(1);
/// The tick interval while the group is quiesced.
const QUIET_TICK: Duration = Duration::from_secs(10);
/// The tick interval while the member is stopping or waits for peer discovery.
const FAST_TICK: Duration = Duration::from_millis(20);
/// The delay that limits how often events run the loop.
const PACE: Duration = Duration::from_millis(2);
/// How long the work of one turn may take before the member goes offline.
const BLOCKED: Duration = Duration::from_secs(1);
/// Maximum number of replica rebuilds without progress before the driver stops.
const MAX_REBUILDS: u32 = 3;

/// Makes the state machine's erased form, which shares its state with the handles.
pub(crate) type MakeMachine = Arc<dyn Fn() -> Box<dyn Machine> + Send + Sync>;

/// The dependencies of a driver.
pub(crate) struct DriverParts {
    pub(crate) shared: Arc<GroupInner>,
    pub(crate) resolved: ResolvedOptions,
    pub(crate) writer: bool,
    pub(crate) machine: MakeMachine,
    /// Makes a machine whose state the handles do not see.
    pub(crate) separate_machine: MakeMachine,
    pub(crate) peer_table: PeerTable,
    pub(crate) storage: Storage,
    /// In-memory storage, for a log that must not be written to disk.
    pub(crate) volatile: Storage,
    /// Where snapshots are kept, if on disk.
    pub(crate) dir: Option<PathBuf>,
    /// The marker that forbids founding durable groups, while it exists.
    pub(crate) marker: watch::Receiver<Option<PathBuf>>,
    pub(crate) slots: Slots,
    pub(crate) turns: Turns,
    pub(crate) tasks: Tasks,
    pub(crate) stop: watch::Receiver<Stop>,
}

impl DriverParts {
    /// Opens the group's log and reads the persisted founding record.
    async fn open(&self) -> Result<(GroupLog, Option<Record>), DriverExit> {
        let opened = self.storage.open_group(self.shared.id()).await;
        let log = opened.map_err(|error| DriverExit::Storage(error.to_string()))?;
        let state = log.state();
        let record = state.metadata.get(&log_metadata::FOUNDING_KEY);
        let record = record.map(|bytes| wire::decode::<Record>(bytes));
        let record = record.transpose().map_err(|error| {
            let why = format!("the founding record cannot be read: {error}");
            DriverExit::Halted(why)
        })?;
        Ok((log, record))
    }

    /// Explains why this member must not found the group, if it must not.
    pub(super) fn founding_ban(&self) -> Option<String> {
        let marker = self
            .marker
            .borrow()
            .clone()
            .filter(|_| self.resolved.durable)?;
        Some(format!(
            "this node's damaged logs were moved aside, so it joins groups but founds none; once \
             all its groups are online, remove {}",
            marker.display()
        ))
    }

    /// Switches to in-memory storage, even if the network has a disk.
    fn leave_disk(&mut self) {
        self.storage = self.volatile.clone();
        self.dir = None;
        self.resolved.durable = false;
        self.resolved.terms.durable = false;
        self.resolved.voter_options.durable = false;
    }
}

/// A stop request from the group's handles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stop {
    /// Keep running.
    #[default]
    No,
    /// Transfer leadership, notify the peers and stop.
    Shutdown,
    /// Leave the group permanently, then stop.
    Leave,
}

/// Why a driver ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DriverExit {
    /// A stop was requested.
    Asked,
    /// The storage failed. The caller should reopen it and restart the driver.
    Storage(String),
    /// The replica had a fatal error.
    Halted(String),
    /// This program is incompatible with the data on disk.
    Refused(Refusal),
}

/// The in-memory snapshot store of the current charter.
#[derive(Debug, Default)]
pub(super) struct InMemory(Mutex<Option<SnapshotStore>>);

impl InMemory {
    /// Returns the store for this charter. Drops the store of any other charter.
    pub(super) fn in_memory(&self, group: GroupId, charter_id: CharterId) -> SnapshotStore {
        let mut held = lock(&self.0);
        let store = held.take().filter(|store| store.charter_id() == charter_id);
        let store = store.unwrap_or_else(|| SnapshotStore::memory(group, charter_id));
        *held = Some(store.clone());
        store
    }

    /// Replaces the store, after a repair. A store on disk is opened again instead.
    pub(super) fn replace(&self, store: SnapshotStore) {
        *lock(&self.0) = Some(store).filter(|store| store.shared.dir.is_none());
    }

    /// Drops the snapshots. Called when the log is erased.
    pub(super) fn clear(&self) {
        *lock(&self.0) = None;
    }
}

/// Drives one group on one node.
pub(crate) struct Driver {
    pub(super) parts: DriverParts,
    pub(super) local_member: Arc<LocalMember>,
    pub(super) log: GroupLog,
    pub(super) running: Option<Running>,
    pub(super) catch_up: CatchUp,
    pub(super) membership_changes: MembershipChanges,
    pub(super) versions: Versions,
    /// The schemas in the group's file.
    pub(super) stored: StoredSchemas,
    /// The schemas of the peers that have another base.
    pub(super) strangers: Survey,
    /// Why this program cannot read the types of such a peer.
    pub(super) misfits: BTreeMap<PeerId, String>,
    pub(super) upgrading: Upgrading,
    pub(super) conflicts: SplitBrain,
    /// The charter that this node prefers: the last charter under which it was online, unless that
    /// charter is gone.
    pub(super) kept: Option<CharterId>,
    pub(super) recovery: Recovery,
    pub(super) repair: Repair,
    pub(super) health: Checkup,
    pub(super) roll_call: RollCall,
    /// Whether the peer sessions have changed since the last turn.
    pub(super) has_new_peers: bool,
    /// Whether the last status that the driver has published named no obstacle.
    pub(super) was_available: bool,
    pub(super) measured: Measured,
    pub(super) asked: watch::Receiver<RecoveryRequests>,
    timers: BTreeMap<(Instant, u64), Timer>,
    timers_set: u64,
    /// The number of rebuilds since the replica last made progress, and the applied index at that
    /// time.
    pub(super) rebuilds: (u32, Option<u64>),
    pub(super) all_rebuilds: u32,
    pub(super) announced: Option<CharterId>,
    /// The peers whose answers founding waits for.
    awaited: Vec<Awaited>,
    /// In-memory snapshots. Like the log, they outlive the replica that made them.
    pub(super) snapshots: InMemory,
    /// Describes the rollback, if a peer has detected that this member's disk lost data.
    pub(super) rolled_back: Option<String>,
    /// The number of detected rollbacks, and the last description.
    pub(super) rollbacks: (u32, String),
    /// The number of times that the group has lost entries which this member had applied, and the last
    /// description.
    pub(super) lost_commands: (u32, String),
    /// When this member began to shut down or leave.
    pub(super) leaving: Option<Instant>,
}

impl Drop for Driver {
    /// Breaks the reference cycles between the peer table, the served replica and the leader route,
    /// however the driver ends.
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl Driver {
    /// Opens the group's log and registers the local member.
    ///
    /// A reader does not touch the log that a member has left on the disk: the log may be the last copy of its charter.
    pub(crate) async fn start(mut parts: DriverParts) -> Result<Self, DriverExit> {
        parts.peer_table.set_stopped(parts.shared.id(), None);
        let (mut log, mut record) = parts.open().await?;
        if !parts.writer && record.as_ref().is_some_and(Record::is_bound) {
            info!("the disk holds the log of a member, so this reader keeps its own in memory");
            parts.leave_disk();
            (log, record) = parts.open().await?;
        }
        if is_orphan(&log, record.as_ref()) {
            // No founding record names this log, and the member that knew of it in memory is gone.
            let erase = Op::Erase {
                boot: rt::random_u64(),
            };
            let erased = log.write(vec![erase]).await;
            erased.map_err(|error| DriverExit::Storage(error.to_string()))?;
            (log, _) = parts.open().await?;
        }
        let state = log.state();
        let stored = super::types::file::open(&parts, &log, record.as_ref()).await?;
        let me = MemberId {
            peer: parts.shared.peer(),
            boot: state.boot,
        };
        let (shared, resolved) = (parts.shared.clone(), parts.resolved.clone());
        let found = resolved.durable.then(|| found(&state));
        let local_member = LocalMember::new(shared, resolved, parts.writer, me, record, found);
        local_member.set_may_found(parts.founding_ban().is_none());
        parts.peer_table.add(&local_member);
        let sickness = parts.peer_table.sickness(&parts.shared.id());
        Ok(Self {
            awaited: parts.shared.awaited(),
            asked: parts.shared.asked().subscribe(),
            local_member,
            log,
            running: None,
            catch_up: CatchUp::default(),
            membership_changes: MembershipChanges::default(),
            versions: Versions::restore(&state),
            stored,
            strangers: Survey::default(),
            misfits: BTreeMap::new(),
            upgrading: Upgrading::default(),
            conflicts: SplitBrain::default(),
            kept: None,
            recovery: Recovery::restore(&state),
            repair: Repair::default(),
            health: Checkup::new(sickness.map(|it| it.why)),
            roll_call: RollCall::new(),
            has_new_peers: true,
            was_available: false,
            measured: Measured::restore(&state),
            timers: BTreeMap::new(),
            timers_set: 0,
            rebuilds: (0, None),
            all_rebuilds: 0,
            announced: None,
            rolled_back: None,
            rollbacks: (0, String::new()),
            lost_commands: (0, String::new()),
            leaving: None,
            snapshots: InMemory::default(),
            parts,
        })
    }

    /// Drives the group until it ends.
    pub(crate) async fn run(mut self) -> DriverExit {
        let ending = loop {
            if let Err(ending) = self.turn().await {
                break ending;
            }
        };
        Box::pin(self.end(&ending)).await;
        ending
    }

    async fn end(&mut self, ending: &DriverExit) {
        self.withdraw();
        let known = self.known_members();
        if *ending == DriverExit::Asked {
            self.secure_snapshot().await;
        }
        self.stop_running().await;
        match ending {
            DriverExit::Asked => {
                self.announce_departure(known).await;
                self.note_clean_stop().await;
            }
            DriverExit::Halted(_) => self.offer_export().await,
            DriverExit::Storage(_) | DriverExit::Refused(_) => {}
        }
    }

    /// Takes this member offline for its peers and for the group's handles.
    fn withdraw(&self) {
        self.parts.peer_table.remove(&self.local_member.group());
        self.local_member.serving().send_replace(None);
        self.parts.shared.set_route(None);
        let mut status = self.parts.shared.status().borrow().clone();
        (status.online, status.leader) = (false, None);
        self.parts.shared.set_status(status);
    }

    /// Does the pending work, and waits for more. While the work waits for the disk, nobody judges the
    /// group, so this member is not online.
    async fn turn(&mut self) -> Result<(), DriverExit> {
        let shared = self.parts.shared.clone();
        {
            // Boxed, so that a group that waits does not keep the memory of the work.
            let mut work = Box::pin(self.work());
            match rt::timeout(BLOCKED, &mut work).await {
                Ok(done) => done?,
                Err(_) => {
                    shared.set_blocked();
                    work.await?;
                }
            }
        }
        self.wait().await
    }

    async fn work(&mut self) -> Result<(), DriverExit> {
        // This must run before a notice can erase the log.
        self.check_history().await?;
        while let Some(output) = self.local_member.next_output() {
            self.execute(output).await?;
        }
        while let Some(notice) = self.local_member.next_notice() {
            self.notice(notice).await?;
        }
        self.agree_on_base().await?;
        self.local_member
            .set_may_found(self.parts.founding_ban().is_none());
        self.answer_awaited();
        self.upgrade();
        // This must run before the handles learn of the leader.
        self.compare_versions().await?;
        // This must run before the route is set.
        self.repair().await?;
        self.refresh().await?;
        self.note_compared_log().await?;
        self.update_rivals().await?;
        self.handle_charter_requests().await?;
        self.recover().await?;
        self.remeasure().await?;
        self.judge_clock();
        self.arbitrate();
        self.call_roll();
        self.plan();
        self.poll_quiesce();
        self.check_health();
        self.describe();
        self.has_new_peers = false;
        if *self.parts.stop.borrow() != Stop::No && self.leave() {
            return Err(DriverExit::Asked);
        }
        Ok(())
    }

    /// Waits for the next event or timer.
    async fn wait(&mut self) -> Result<(), DriverExit> {
        let timer = self.timers.first_key_value().map(|(at, _)| at.0);
        let is_due = self.parts.shared.is_led()
            && self.parts.shared.program().schemas().upgrade().is_imminent;
        let hurry = self.leaving.is_some() || !self.awaited.is_empty() || is_due;
        let rest = self.running.as_ref().map(Running::quiescence);
        let tick = match rest {
            _ if hurry => FAST_TICK,
            Some(rest) if rest.is_quiesced() && !self.recovery.is_lost() => QUIET_TICK,
            _ => TICK,
        };
        let tick = rt::now() + tick;
        let refresh = rest.and_then(QuiesceState::deadline);
        let deadlines = [timer, refresh, self.health.deadline()];
        let until = deadlines.into_iter().flatten().fold(tick, Instant::min);
        let mut failure = self.parts.storage.failure();
        let Self {
            local_member,
            running,
            catch_up,
            membership_changes,
            conflicts,
            parts,
            asked,
            strangers,
            upgrading,
            repair,
            ..
        } = self;
        tokio::select! {
            biased;
            reason = failed(&mut failure) => return Err(DriverExit::Storage(reason)),
            changed = parts.stop.changed() => {
                if changed.is_err() {
                    return Err(DriverExit::Asked);
                }
            }
            // Poll these before the replica events, which would starve them in a busy group.
            () = membership_changes.completed() => rt::sleep(PACE).await,
            () = conflicts.completed() => rt::sleep(PACE).await,
            () = strangers.answered() => {}
            () = upgrading.news() => {}
            () = catch_up.changed() => {}
            () = repair.news() => {}
            () = local_member.news() => {}
            () = parts.shared.charter_requests().news() => {}
            // The sender lives as long as the group's handles.
            Ok(()) = asked.changed() => {}
            () = Running::news(running.as_mut()) => rt::sleep(PACE).await,
            () = rt::sleep_until(until) => {}
        }
        self.fire();
        Ok(())
    }

    fn fire(&mut self) {
        let now = rt::now();
        while let Some(entry) = self.timers.first_entry()
            && entry.key().0 <= now
        {
            let timer = entry.remove();
            let charter_id = new_charter_id(self.parts.resolved.durable, 0);
            let timing = self.local_member.timing();
            self.local_member.send(Input::TimerFired {
                timer,
                charter_id,
                timing,
            });
        }
    }

    /// Executes an output of the founding protocol.
    async fn execute(&mut self, output: Output) -> Result<(), DriverExit> {
        match output {
            Output::SetTimer(delay, timer) => {
                self.timers_set += 1;
                self.timers
                    .insert((rt::now() + delay, self.timers_set), timer);
            }
            Output::Persist(record) => {
                self.write(vec![founding_note(&record)?]).await?;
                self.local_member.send(Input::Persisted);
            }
            Output::Send { to, message } => {
                if let Some(peer_session) = self.local_member.peer_session(&to) {
                    peer_session.conn.send(Control::Founding {
                        group: self.local_member.group(),
                        from: self.local_member.me().boot,
                        to: to.boot,
                        message,
                    });
                }
            }
            Output::Announce { to } => self.local_member.announce(&to),
            Output::StartRaft { charter, recovers } => {
                info!(charter_id = %charter.charter_id, "starting Raft");
                self.start_raft(charter, recovers).await?;
            }
            Output::StopRaft(charter_id) => {
                info!(%charter_id, "left the charter, stopping Raft");
                self.stop_charter(charter_id).await;
                self.erase_keeping_boot().await?;
            }
            Output::Join {
                charter,
                fresh_boot,
            } => self.join(charter, fresh_boot).await?,
            Output::Leave(charter_id) => {
                info!(%charter_id, "no longer joining the charter");
                self.stop_charter(charter_id).await;
                self.replace_boot(self.kept).await?;
            }
            Output::Supersede { winner } => {
                warn!(winner = %winner.charter_id, "the charter is superseded: no more commands");
                self.parts.shared.end(CloseReason::Superseded);
            }
        }
        Ok(())
    }

    async fn notice(&mut self, notice: Notice) -> Result<(), DriverExit> {
        self.has_new_peers |= matches!(notice, Notice::PeersChanged | Notice::PeerConnected(_));
        match notice {
            Notice::PeersChanged => self.wake(),
            Notice::Quiesce {
                charter_id,
                from,
                message,
            } => self.on_quiesce_message(charter_id, from, message),
            Notice::Silent => self.on_silence(),
            Notice::PeerConnected(member) => {
                self.wake();
                let node = self
                    .running
                    .as_ref()
                    .and_then(|running| running.replica().node());
                if let Some(node) = node {
                    node.reachable(member).await;
                }
            }
            Notice::RaftCalled(charter_id) => {
                let follows = |running: &&Running| running.is_following(charter_id);
                if let Some(running) = self.running.as_ref().filter(follows) {
                    let charter = running.charter().clone();
                    self.follow_to_raft(charter).await?;
                }
            }
            // Every turn already checks whether to follow a different charter.
            Notice::Announced(_) if self.running.is_some() || self.repair.is_needed() => {}
            Notice::Announced(charter) => {
                let first = self.local_member.joins_first(self.held());
                self.observe(first.unwrap_or(charter)).await?;
            }
            // Ignore notices for an earlier incarnation.
            Notice::Removed { boot } | Notice::RolledBack { boot, .. }
                if boot != self.local_member.me().boot => {}
            Notice::Removed { .. } => {
                info!("removed from the membership, rejoining");
                self.replace_boot(self.held()).await?;
            }
            Notice::RolledBack { from, rollback, .. } => {
                self.on_disk_rollback(from, rollback).await
            }
        }
        Ok(())
    }

    /// Stops the replica after a peer detected that this member's disk was rolled back. Notifies
    /// all peers, because the leader may not know.
    async fn on_disk_rollback(&mut self, from: PeerId, rollback: Rollback) {
        let why = format!("{} says that {rollback}", from.short());
        if self.rolled_back.is_none() {
            warn!(why, "disk rolled back, waiting to be readmitted");
            self.stop_running().await;
            self.local_member.set_claim(None);
            self.local_member.set_rolled_back();
            self.parts.peer_table.present_again(&self.local_member);
            self.rollbacks = (self.rollbacks.0.saturating_add(1), why.clone());
        }
        self.rolled_back = Some(why);
    }

    /// Joins an established charter as a new member. Data from a rolled-back disk is erased first.
    pub(super) async fn join(
        &mut self,
        charter: Charter,
        fresh_boot: bool,
    ) -> Result<(), DriverExit> {
        if fresh_boot || self.rolled_back.is_some() {
            return self.replace_boot(self.kept).await;
        }
        if let Err(why) = self.parts.resolved.joins(&charter.terms) {
            warn!(charter_id = %charter.charter_id, %why, "cannot join the charter");
            self.membership_changes.refused = Some(why);
            return Ok(());
        }
        self.follow(charter).await
    }

    /// The charter that the local log belongs to.
    fn held(&self) -> Option<CharterId> {
        log_metadata::charter_id(&self.log.state().metadata)
    }

    /// Erases the log and becomes a new incarnation. The new member prefers to join the charter
    /// `kept` or a descendant of it.
    pub(super) async fn replace_boot(&mut self, kept: Option<CharterId>) -> Result<(), DriverExit> {
        self.stop_running().await;
        let before = self.local_member.me();
        let me = MemberId {
            boot: rt::random_u64(),
            ..before
        };
        self.write(vec![Op::Erase { boot: me.boot }]).await?;
        self.snapshots.clear();
        self.timers.clear();
        self.rolled_back = None;
        self.local_member.set_claim(None);
        self.local_member.forgive();
        self.kept = kept;
        self.local_member.begin(me, None, kept);
        let group = self.local_member.group();
        self.parts.peer_table.broadcast(
            group,
            &Control::Absent {
                group,
                boot: before.boot,
                leave_reason: Some(LeaveReason::Replaced),
                last_membership: None,
            },
        );
        self.parts.peer_table.present_again(&self.local_member);
        Ok(())
    }

    /// Erases the log but keeps the incarnation.
    async fn erase_keeping_boot(&mut self) -> Result<(), DriverExit> {
        let boot = self.local_member.me().boot;
        self.snapshots.clear();
        self.local_member.erased();
        self.local_member.forgive();
        let mut ops = vec![Op::Erase { boot }];
        if self.parts.resolved.durable {
            ops.push(founding_note(&self.local_member.record())?);
        }
        self.write(ops).await
    }

    pub(super) async fn write(&mut self, ops: Vec<Op>) -> Result<(), DriverExit> {
        let written = self.log.write(ops).await;
        written.map_err(|error| DriverExit::Storage(error.to_string()))
    }

    /// Notifies the founding protocol of peers and lookups that it no longer needs to wait for.
    fn answer_awaited(&mut self) {
        if self.awaited.is_empty() {
            return;
        }
        let (peer_table, local_member) = (&self.parts.peer_table, &self.local_member);
        let catalog = peer_table.catalog();
        let mut refused = local_member.refusals();
        refused.retain(|(peer, _)| !self.is_examining(peer));
        let answered = |awaited: &Awaited| match awaited {
            Awaited::Peer(peer) => {
                let elsewhere = catalog
                    .get(peer)
                    .is_some_and(|entry| entry.group(local_member.group()).is_none());
                elsewhere
                    || local_member.has_spoken(peer)
                    || refused.iter().any(|(other, _)| other == peer)
            }
            Awaited::Rendezvous(_) => peer_table.has_looked_up(),
        };
        self.awaited.retain(|awaited| {
            let done = answered(awaited);
            if done {
                local_member.send(Input::Answered(awaited.clone()));
            }
            !done
        });
    }

    /// Rebuilds a failed replica, unless it keeps failing without progress.
    pub(super) async fn rebuild(&mut self, reason: &str) -> Result<(), DriverExit> {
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
        let Some(running) = &self.running else {
            return Ok(());
        };
        let charter = running.charter().clone();
        self.stop_running().await;
        let failed = |error: WriteError| DriverExit::Storage(error.to_string());
        let group = self.local_member.group();
        self.log = self.parts.storage.open_group(group).await.map_err(failed)?;
        self.start_raft(charter, None).await
    }
}

/// Generates the id of a charter that is founded now.
pub(super) fn new_charter_id(durable: bool, least_epoch: u64) -> CharterId {
    let charter_id = fencing::charter_id(rt::unix_millis().max(least_epoch), rt::random_bytes());
    if durable {
        charter_id
    } else {
        charter_id.in_memory()
    }
}

/// Waits until the storage fails, and returns the reason.
async fn failed(failure: &mut watch::Receiver<Option<Failure>>) -> String {
    match failure.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(failure)) => failure.to_string(),
        _ => "the storage is closed".into(),
    }
}

pub(super) fn founding_note(record: &Record) -> Result<Op, DriverExit> {
    let bytes = wire::encode(record).map_err(|error| DriverExit::Halted(error.to_string()))?;
    Ok(Op::SetMetadata(
        log_metadata::FOUNDING_KEY,
        Some(bytes.into()),
    ))
}

/// Summarizes a freshly opened log for rollback detection.
fn found(state: &GroupState) -> DiskState {
    let last = state.last.max(state.purged);
    DiskState {
        process: rt::random_u64(),
        charter_id: log_metadata::charter_id(&state.metadata),
        extent: Extent {
            term: state.vote.map_or(0, |vote| vote.term),
            entries: LogId::behind(last),
        },
        committed: LogId::behind(state.committed),
    }
}

/// Whether the log belongs to a charter that the founding record does not name.
fn is_orphan(log: &GroupLog, record: Option<&Record>) -> bool {
    let state = log.state();
    let Some(charter_id) = state.metadata.get(&log_metadata::CHARTER_KEY) else {
        return state.last.is_some();
    };
    let named = |record: &Record| {
        let bound = record.bound.as_ref().map(|binding| &binding.charter);
        let established = record.established.as_ref();
        [bound, established]
            .into_iter()
            .flatten()
            .any(|charter| charter.charter_id.as_bytes() == &charter_id[..])
    };
    !record.is_some_and(named)
}
