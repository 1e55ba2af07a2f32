//! A replica: the local log and state of one charter, plus Raft if this node is in the membership.

use std::{fmt, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::{
    error_text::ErrorText,
    id::MemberId,
    rt::{self, Tasks},
};
use tracing::debug;

use super::{
    cached_results,
    comparison::Comparison,
    draft_keeper::DraftKeeper,
    expiry::{Expiry, Kept},
    extra_snapshots::{self, LastSnapshots},
    peers::PeerConnection,
    rights,
};
use crate::{
    common::right::GuardedCommand,
    leader::{
        alarm::{Alarm, AlarmState},
        clock::Clock,
        local_leader::LocalLeader,
        marker::{Marker, Turns},
        peer_clocks::Clocks,
        proposer::{Proposer, ReplyTo},
        reads::Reads,
        request_server::{RequestHandler, Responder, Work},
        sealer::Sealer,
        supported_commands::{Pause, SupportedCommands},
    },
    machine::{
        Item, Machine, QueryError, RestoreError, UsedCommands, applied_index::AppliedIndex,
        image::Image,
    },
    message::{
        result::{Declined, ReadIndexResult, SubmitError, SubmitResult},
        traces::Traces,
    },
    proto::{
        founding::charter::CharterId,
        log_id::LogId,
        membership::{Change, HAND_OVER_TIME, Step},
        seal::SealedBy,
        timers::Timers,
    },
    raft::{Applied, ChangeError, MachineStatus, Node, ReadError, Witness},
    schema::{Count, Selection, Switch},
    snapshot::store::SnapshotStore,
    storage::{GroupLog, Vote},
};

/// How long a leader keeps commands out while its successor matches the last entries, besides the time that the
/// successor has needed for the earlier ones.
const LAST_MATCH: Duration = Duration::from_secs(1);
/// The error of a request for the leader, on a replica that only follows another member's log.
const NO_RAFT: SubmitError = SubmitError::NotLeader { leader: None };

/// The handle through which a running replica serves requests.
pub struct Replica {
    /// The group's name.
    name: String,
    charter_id: CharterId,
    /// The [epoch](crate::proto::fencing) of the charter.
    epoch: u64,
    me: MemberId,
    log: GroupLog,
    store: SnapshotStore,
    applied: Applied,
    /// Answers queries from other nodes.
    checker: Arc<Machine>,
    comparison: Arc<Comparison>,
    gate: Arc<SupportedCommands>,
    raft: Option<Raft>,
}

pub(crate) struct ReplicaParts {
    pub(crate) name: String,
    pub(crate) charter_id: CharterId,
    pub(crate) epoch: u64,
    pub(crate) me: MemberId,
    pub(crate) log: GroupLog,
    pub(crate) store: SnapshotStore,
    pub(crate) applied: Applied,
    pub(crate) checker: Arc<Machine>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) turns: Turns,
    pub(crate) clocks: Clocks,
    pub(crate) alarm: Arc<AlarmState>,
    /// Whether commands and timers are refused until the driver has seen the state.
    pub(crate) is_barred: bool,
}

/// The components that exist only while Raft runs.
struct Raft {
    node: Node,
    clock: Clock,
    marker: Arc<Marker>,
    leader: Arc<LocalLeader>,
}

impl Raft {
    fn start(
        node: Node,
        parts: &ReplicaParts,
        gate: &Arc<SupportedCommands>,
        tasks: &Tasks,
    ) -> Self {
        let reading = node.clone();
        let round = move || read_index(reading.clone(), None);
        let source = parts.checker.time_source();
        let clock = Clock::new(parts.me, parts.clocks.clone(), node.status(), source);
        let applied = &parts.applied;
        let drafts = parts.comparison.drafts();
        let by = SealedBy {
            peer: parts.me.peer,
            build: parts.comparison.build(),
        };
        let checker = parts.checker.clone();
        let sealer = Sealer::new(drafts.clone(), node.clone(), applied.clone(), checker, by);
        let proposer = Proposer::start(
            node.clone(),
            applied.clone(),
            clock.clone(),
            gate.clone(),
            sealer,
            tasks,
        );
        let marker = Arc::new(Marker {
            node: node.clone(),
            applied: applied.clone(),
            gate: gate.clone(),
            proposer: proposer.clone(),
            drafts: parts.checker.is_drafted().then(|| drafts.clone()),
            turns: parts.turns.clone(),
            wanted: parts.comparison.mark_wanted().clone(),
            last: tokio::sync::Mutex::default(),
        });
        tasks.spawn(marker.clone().run());
        if parts.checker.is_drafted() {
            let keeper = DraftKeeper {
                node: node.clone(),
                applied: applied.clone(),
                drafts: drafts.clone(),
                store: parts.store.clone(),
                log: parts.log.clone(),
            };
            tasks.spawn(keeper.run());
        }
        let leader = Arc::new(LocalLeader {
            name: parts.name.clone(),
            charter_id: parts.charter_id,
            epoch: parts.epoch,
            me: parts.me,
            node: node.clone(),
            applied: applied.clone(),
            gate: gate.clone(),
            proposer,
            reads: Reads::start(round, tasks),
        });
        Self {
            node,
            clock,
            marker,
            leader,
        }
    }
}

impl Replica {
    /// Creates a replica. Without `node`, the replica only follows another member's log.
    pub(crate) fn new(parts: ReplicaParts, node: Option<Node>, tasks: &Tasks) -> Arc<Self> {
        let gate = Arc::new(SupportedCommands::new(parts.me.peer, parts.checker.clone()));
        gate.set_barred(parts.is_barred);
        tasks.spawn(parts.comparison.clone().review());
        tasks.spawn(parts.comparison.clone().catch_up(node.clone()));
        let raft = node.map(|node| Raft::start(node, &parts, &gate, tasks));
        if let Some(raft) = raft.as_ref().filter(|_| parts.checker.timers().is_some()) {
            let alarm = Alarm {
                group: parts.name.clone(),
                peer: parts.me.peer,
                node: raft.node.clone(),
                applied: parts.applied.clone(),
                clock: raft.clock.clone(),
                gate: gate.clone(),
                proposer: raft.leader.proposer.clone(),
                state: parts.alarm,
            };
            tasks.spawn(alarm.run());
        }
        if let Some(raft) = &raft {
            let node = raft.node.clone();
            let applied = parts.applied.clone();
            tasks.spawn(extra_snapshots::run(
                node,
                applied,
                parts.store.clone(),
                parts.checker.clone(),
            ));
        }
        let replica = Arc::new(Self {
            name: parts.name,
            charter_id: parts.charter_id,
            epoch: parts.epoch,
            me: parts.me,
            log: parts.log,
            store: parts.store,
            applied: parts.applied,
            checker: parts.checker,
            comparison: parts.comparison,
            gate,
            raft,
        });
        if !replica.log.is_volatile() {
            tasks.spawn(replica.expiry().run());
            tasks.spawn(replica.clone().expire_results());
        }
        replica
    }

    async fn expire_results(self: Arc<Self>) {
        if let Some(node) = self.node() {
            let close = |session| self.submit(Item::Close { session }).boxed();
            cached_results::keep_expiring(self.log.group(), node, &close).await;
        }
    }

    /// Drops the results that the group caches for idle clients, before a compaction. Only the leader can do that.
    pub async fn drop_results(&self) -> Result<(), Kept> {
        if self.log.is_volatile() {
            return Ok(());
        }
        // The compaction would fail, and the clients would lose their sessions in vain.
        self.expiry().check_voters()?;
        let close = |session| self.submit(Item::Close { session }).boxed();
        cached_results::close_idle(self.node().ok_or(Kept::Results)?, &close).await
    }

    /// Replaces the log through `index` with a snapshot, and takes those entries off the disk.
    pub async fn compact_through(&self, index: u64) -> Result<(), Kept> {
        self.progress().wait_for(index).await;
        let expiry = self.expiry();
        let mut facts = self.applied.watch_facts();
        let failure = async {
            let failed = facts
                .wait_for(|facts| facts.snapshot_failure.is_some())
                .await;
            failed.ok()?.snapshot_failure.clone()
        };
        tokio::select! {
            biased;
            erased = expiry.erase_through(index) => erased,
            Some(failure) = failure => Err(Kept::Failed(failure.to_string())),
        }
    }

    fn expiry(&self) -> Expiry {
        Expiry {
            recorder: self.applied.recorder().clone(),
            checker: self.checker.clone(),
            store: self.store.clone(),
            log: self.log.clone(),
            node: self.node().cloned(),
        }
    }

    pub fn charter_id(&self) -> CharterId {
        self.charter_id
    }

    /// The [epoch](crate::proto::fencing) of the applied state.
    pub fn epoch(&self) -> u64 {
        self.epoch.max(self.applied.watch().borrow().floor)
    }

    pub fn me(&self) -> MemberId {
        self.me
    }

    pub fn log(&self) -> &GroupLog {
        &self.log
    }

    pub fn store(&self) -> &SnapshotStore {
        &self.store
    }

    pub fn progress(&self) -> &Arc<AppliedIndex> {
        self.applied.visible()
    }

    pub fn comparison(&self) -> &Arc<Comparison> {
        &self.comparison
    }

    /// Has the state of a durable member saved once the replica has stopped.
    pub(super) fn plan_last_snapshot(&self, snapshots: &LastSnapshots) {
        if self.raft.is_some() && !self.log.is_volatile() {
            snapshots.take(
                &self.name,
                &self.applied,
                self.comparison.drafts().clone(),
                self.store.clone(),
                self.log.clone(),
            );
        }
    }

    /// Whether the state is wrong or torn, so that the replica must answer nothing.
    pub fn is_withheld(&self) -> bool {
        !self.comparison.recorder().is_sound()
    }

    /// Whether the state will be replaced with the state of a peer. Its answers and events may have been wrong.
    pub(crate) fn is_disowned(&self) -> bool {
        self.comparison.recorder().standing().is_disowned()
    }

    /// Returns an image of the state, which may already hold some entries after its last entry. Returns
    /// `None` before the first entry.
    pub fn image(&self) -> Option<Image> {
        let index = self.comparison.recorder().position().index?;
        // An export names no term.
        Some(self.image_at(LogId { term: 0, index }))
    }

    /// Returns an image of the current state, and names `last` as its last entry.
    pub(crate) fn image_at(&self, last: LogId) -> Image {
        let mut image = Image::of(last, self.checker.export(self.uptime()));
        image.floor = self.epoch();
        image
    }

    /// The group's uptime at the applied state, in milliseconds.
    fn uptime(&self) -> u64 {
        let uptime = self.applied.watch().borrow().uptime;
        u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn open_sessions(&self) -> usize {
        self.applied.watch().borrow().open_sessions
    }

    pub(crate) fn pending_timers(&self) -> usize {
        self.applied.watch().borrow().timers.pending
    }

    /// Blocks while an item is being applied. Returns `None` while the state is being rebuilt.
    pub fn copy_timers(&self) -> Option<Timers> {
        self.checker.copy_timers()
    }

    /// Whether a command, a timer or an import was ever applied.
    pub(crate) fn has_commands(&self) -> bool {
        self.applied.watch().borrow().commands
    }

    /// The time for which a copy of the state holds the commands up.
    pub(crate) fn copy_time(&self) -> Duration {
        self.applied.recorder().copy_budget().usual()
    }

    /// Identifies the last import, and is 0 if there was none.
    pub fn import(&self) -> u64 {
        self.applied.watch().borrow().import
    }

    /// Raft, if it runs.
    pub fn node(&self) -> Option<&Node> {
        self.raft.as_ref().map(|raft| &raft.node)
    }

    /// The end of a route to this member, if Raft runs.
    pub(crate) fn local_leader(&self) -> Option<&Arc<LocalLeader>> {
        self.raft.as_ref().map(|raft| &raft.leader)
    }

    /// This member's clock, if Raft runs.
    pub(crate) fn clock(&self) -> Option<&Clock> {
        self.raft.as_ref().map(|raft| &raft.clock)
    }

    /// The group time that an entry would get now, if Raft runs.
    pub fn time(&self) -> Option<u64> {
        Some(self.clock()?.peek(self.applied.time()))
    }

    /// The time of day, checked against the voters' clocks, if Raft runs.
    pub fn time_of_day(&self) -> Option<u64> {
        Some(self.clock()?.time_of_day())
    }

    /// Describes a group time that most clocks do not confirm.
    pub(crate) fn time_doubt(&self) -> Option<&'static str> {
        self.clock()?.doubt(self.applied.time())
    }

    /// The commands that this replica may propose.
    pub fn gate(&self) -> &SupportedCommands {
        &self.gate
    }

    /// Proposes an item of this member, if it leads and all voters know the commands.
    pub async fn submit(&self, item: Item) -> SubmitResult {
        self.local_leader().ok_or(NO_RAFT)?.submit(item).await
    }

    /// Proposes to hold the next switch back, or to end that hold.
    pub async fn set_held(&self, is_held: bool) -> SubmitResult {
        self.submit(Item::Hold(is_held)).await
    }

    /// Fails if the item needs the operator's secret, and the peer has not proved it.
    pub(super) fn check_right(
        &self,
        item: &Item,
        conn: &PeerConnection,
        guarded: &[GuardedCommand],
        is_member: impl Fn() -> bool,
    ) -> Result<(), SubmitError> {
        if conn.operator.is_missing() {
            let right = rights::needed(item, guarded, &self.checker);
            if !rights::is_granted(right, conn, self.charter_id, is_member) {
                let action = rights::action(item, guarded);
                conn.operator
                    .log
                    .lacks_secret(&self.name, action.as_deref().unwrap_or("a hold or upkeep"));
                return Err(Declined::NeedsOperator { by: self.me.peer }.into());
            }
        }
        Ok(())
    }

    /// See [`LocalLeader::fence`].
    pub async fn fence(&self) -> Result<Arc<UsedCommands>, ChangeError> {
        self.local_leader()
            .ok_or(ChangeError::Stopped)?
            .fence()
            .await
    }

    /// Applies a change of the membership or of the leader, if this member leads.
    pub async fn change(&self, change: &Change) -> Result<(), ChangeError> {
        let raft = self.raft.as_ref().ok_or(ChangeError::Stopped)?;
        if !self.checker.is_drafted() {
            return raft.node.change(change).await;
        }
        let drafts = self.comparison.drafts();
        if let Step::HandOver(to) | Step::MoveLead(to) = change.step {
            let _pause = Box::pin(self.prepare_successor(raft, to)).await?;
            let deposed = raft.node.leads_no_longer();
            raft.node.change(change).await?;
            // Raft would reject a further entry, and that costs a clone. After a failed transfer, the planner tries again.
            _ = rt::timeout(HAND_OVER_TIME, deposed).await;
            return Ok(());
        }
        // The draft has not run the membership's entry, and must not predict an index meanwhile.
        let _appending = drafts.append_lock().await;
        drafts.spoil();
        Box::pin(drafts.discard_if_rejected(&raft.node)).await;
        raft.node.change(change).await
    }

    /// Waits until a voter has matched the whole log, and returns the pause that keeps further commands out.
    ///
    /// Otherwise the successor's build could silently change a large state, or be unable to reproduce the last entries
    /// when this member is gone.
    async fn prepare_successor(
        &self,
        raft: &Raft,
        to: MemberId,
    ) -> Result<Option<Pause<'_>>, ChangeError> {
        let recorder = self.comparison.recorder();
        // A member that cannot serve has nothing to wait for, and must not keep the leadership.
        if recorder.is_behind() || !recorder.is_sound() || !self.has_commands() {
            return Ok(None);
        }
        let unmatched = || ChangeError::Refused("the successor has not matched the log".into());
        // Callers need not wait while the successor catches up.
        let began = rt::now();
        // Nor need they wait for a restarted successor's first clone, which is slow because it takes fresh memory. After this
        // mark, the successor knows that it should digest in place, and its draft can reuse that memory.
        if recorder.copy_budget().is_costly() {
            let limit = LAST_MATCH + recorder.cost() * 4;
            let marked = rt::timeout(limit, raft.marker.mark(true)).await;
            if !matches!(marked, Ok(Ok(_))) {
                debug!(?marked, "no mark was set before the pause");
            }
        }
        let shown = self.progress().get().unwrap_or(0);
        if !self.comparison.has_shown(to, shown).await {
            return Err(unmatched());
        }
        let limit = LAST_MATCH + began.elapsed() * 2 + recorder.cost() * 4;
        debug!(%to, prepared = ?began.elapsed(), ?limit, "commands pause for a hand-over");
        let pause = self.gate.pause();
        let matched = async {
            let drafts = self.comparison.drafts();
            // The proposer may have admitted a last batch before the pause.
            drop(drafts.append_lock().await);
            if drafts.facts().is_some_and(|facts| !facts.is_small) {
                raft.marker.mark(true).await.ok()?;
            }
            let end = raft.node.log_end().await.ok()??;
            self.comparison.has_shown(to, end.index).await.then_some(())
        };
        let matched = rt::timeout(limit, matched).await;
        debug!(?matched, "the wait for the successor has ended");
        match matched {
            Ok(Some(())) => Ok(Some(pause)),
            Ok(None) | Err(_) => Err(unmatched()),
        }
    }

    /// Checks that `bytes` decodes as a state of the local program.
    pub fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.checker.check_state(bytes)
    }

    /// Converts an exported state from an older schema to the current types.
    pub fn convert_export(&self, from: &Selection, bytes: &[u8]) -> Result<Vec<u8>, ErrorText> {
        self.checker.convert_export(from, bytes)
    }

    /// Adapts an exported state to the group's time and uptime. Returns `None` if the state can be
    /// imported as it is.
    pub fn rebase(&self, bytes: &[u8]) -> Result<Option<Vec<u8>>, ErrorText> {
        let clock = self.applied.time().map_or(0, |(clock, _)| clock);
        let rebased = self.checker.rebase(bytes, (clock, self.uptime()));
        let rebased = rebased.map_err(ErrorText::of)?;
        let bytes = rebased.map(|state| state.into_bytes()).transpose();
        bytes.map_err(ErrorText::of)
    }

    /// Waits until the published status covers the entry at `index`, or the replica has stopped.
    pub async fn has_applied(&self, index: u64) -> bool {
        let covers = |known: &MachineStatus| known.applied.is_some_and(|at| at.index >= index);
        self.applied.watch().wait_for(covers).await.is_ok()
    }

    /// The slots of a store's collections that are not empty.
    pub(crate) fn filled_slots(&self) -> Result<Vec<usize>, ErrorText> {
        self.checker.filled_slots(None).map_err(ErrorText::of)
    }

    /// See [`Machine::is_drafted`].
    pub(crate) fn is_drafted(&self) -> bool {
        self.checker.is_drafted()
    }

    /// Tries a switch on a copy of the state.
    pub(crate) async fn check_switch(&self, switch: Switch) -> Result<(), ErrorText> {
        let checker = self.checker.clone();
        rt::blocking(move || checker.check_switch(&switch))
            .await
            .map_err(ErrorText::of)
    }

    /// Counts the early values in a copy of the state.
    pub(crate) async fn count_early_values(&self) -> Count {
        let checker = self.checker.clone();
        rt::blocking(move || checker.early_values()).await
    }

    /// Answers a query from the current local state.
    pub fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        let answer = self.checker.query(query);
        // An undo may have left the state before an entry that callers have seen.
        match self.progress().covers(0) {
            true => answer,
            false => Err(QueryError::Restoring),
        }
    }

    /// Returns the index that must be applied before a linearizable query can be answered.
    pub async fn read_index(&self) -> ReadIndexResult {
        self.local_leader().ok_or(NO_RAFT)?.read_index().await
    }
}

async fn read_index(node: Node, witness: Option<Witness>) -> ReadIndexResult {
    match node.witnessed_index(witness).await {
        Ok(at) => Ok(Some(at.index)),
        Err(ReadError::NotLeader { leader }) => Err(SubmitError::NotLeader { leader }),
        Err(ReadError::NotConfirmed) => Err(SubmitError::NotLeader { leader: None }),
        Err(ReadError::Stopped) => Err(SubmitError::Stopped),
    }
}

/// Handles the commands and queries that another member forwards.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) replica: Arc<Replica>,
    pub(crate) from: MemberId,
    pub(crate) conn: PeerConnection,
    pub(crate) guarded: Vec<GuardedCommand>,
}

impl Forwarded {
    /// Records a call, and returns the replica that answers it.
    fn called(&self) -> &Arc<Replica> {
        if let Some(node) = self.replica.node() {
            node.note_call(self.from);
        }
        &self.replica
    }
}

impl RequestHandler for Forwarded {
    const CLIENT_HAS_REPLICA: bool = true;

    fn answer_submit(self: &Arc<Self>, item: Item, traces: Traces, responder: Responder) -> Work {
        if let Err(refusal) = self
            .replica
            .check_right(&item, &self.conn, &self.guarded, || true)
        {
            responder.respond(Err(refusal));
            return None;
        }
        let Some(leader) = self.called().local_leader() else {
            responder.respond(Err(NO_RAFT));
            return None;
        };
        leader.submit_for(item, &traces, ReplyTo::Stream(responder))
    }

    async fn answer_read(self: Arc<Self>, vote: Option<Vote>) -> ReadIndexResult {
        let replica = self.called();
        let node = replica.node().ok_or(NO_RAFT)?;
        let member = self.from;
        match vote {
            // The vote counts only for the sender's own queries, so they get a round of their own.
            Some(vote) if node.has_voter(&member) => {
                read_index(node.clone(), Some(Witness { member, vote })).await
            }
            Some(_) | None => replica.read_index().await,
        }
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("charter_id", &self.charter_id)
            .field("me", &self.me)
            .field("raft", &self.raft.is_some())
            .finish_non_exhaustive()
    }
}
