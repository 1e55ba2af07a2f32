//! A running Raft member: the interface to openraft for the rest of the crate.

use std::{
    collections::BTreeSet,
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    error_text::ErrorText,
    id::{GroupId, MemberId},
    rt::{self, Bundle, Instant, Tasks, watch},
};
use openraft::{
    Config as RaftConfig, LinearizerOption, Raft, SnapshotPolicy,
    errors::{
        ClientWriteError, ForwardReason, ForwardToLeader, InitializeError, LinearizableReadError,
        RaftError,
    },
    storage::RaftStateMachine,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{
    applied::Applied,
    backlog::Backlogs,
    clock::Scope,
    compact,
    connections::MemberConnections,
    dyn_raft::{self, DynRaft, Inspect, ScopedRaft, SnapshotSource},
    heartbeat::{Heartbeat, run_election_backoff, run_heartbeats},
    intake::Intake,
    last_contact::SentAt,
    latest_stream::LatestWins,
    log::RaftLog,
    membership,
    network::{Network, NetworkContext, Slots},
    power_cut::{self, Caution},
    probes::{Probes, Witness},
    rewrite, runtime,
    serve::Server,
    status::{self, Role, Status, StatusChannels},
    types::{self, Proposal, Reply, Types},
};
use crate::{
    machine::{Draft, image::Image},
    proto::{
        compaction::{Compaction, Limits},
        founding::charter::CharterId,
        membership::{Change, Step},
        session::Holder,
        timing::Timing,
    },
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{LogId, MAX_PAYLOAD, Vote},
};

/// Maximum number of entries per replication request.
const MAX_PAYLOAD_ENTRIES: u64 = 1024;
/// Capacity of each of openraft's API and notification channels.
const CHANNEL: u64 = 1024;
/// Capacity of the state machine's command channel.
const MACHINE_CHANNEL: u64 = 64;
/// The factor by which a confirmation may take longer while the followers wait for their disks. A follower
/// with a stuck disk confirms no heartbeat, and a follower of an older version first stores all earlier entries.
const SLOW_CONFIRMATION: u32 = 10;
/// Maximum total size of unresolved proposals, in KiB. Further proposals wait, but at least one is
/// always admitted.
const MAX_PENDING: u32 = 64 * 1024;

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) me: MemberId,
    pub(crate) group: GroupId,
    pub(crate) charter_id: CharterId,
    pub(crate) timing: Timing,
    /// When to take snapshots, and how much log to keep before a snapshot.
    pub(crate) limits: Limits,
    /// Whether the log may have lost acknowledged entries in a power cut.
    pub(crate) is_after_power_cut: bool,
}

impl Config {
    /// Creates a configuration with the default timing and limits.
    pub(crate) fn new(me: MemberId, group: GroupId, charter_id: CharterId) -> Self {
        Self {
            me,
            group,
            charter_id,
            timing: Timing::default(),
            limits: Limits::default(),
            is_after_power_cut: false,
        }
    }

    fn raft(&self) -> Result<RaftConfig, StartError> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let min = millis(self.timing.election_min);
        let max = millis(self.timing.election_max);
        self.timing.check().map_err(StartError::Timing)?;
        let config = RaftConfig {
            cluster_name: self.group.short(),
            election_timeout_min: min,
            election_timeout_max: max,
            // This interval is also the timeout of a heartbeat, so a slow link or disk could
            // cost a leader its lease. Use the largest allowed value. The `heartbeat` module
            // controls the real interval.
            heartbeat_interval: min.saturating_sub(1),
            enable_pre_vote: Some(true),
            // A follower that has lost an entry gets it again, and its lost copy counts for no commit.
            allow_log_reversion: Some(true),
            // A restarted leader would campaign without a pre-vote, and could depose its successor.
            enable_leader_restore: Some(false),
            // The `heartbeat` module sends heartbeats and decides when to go silent.
            enable_heartbeat: false,
            broadcast_submitted_on_append: Some(true),
            max_payload_entries: MAX_PAYLOAD_ENTRIES,
            // `compact` triggers snapshots and purges, because openraft does not count bytes.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(CHANNEL),
            notification_channel_size: Some(CHANNEL),
            state_machine_channel_size: Some(MACHINE_CHANNEL),
            ..RaftConfig::default()
        };
        let checked = config.validate();
        checked.map_err(|error| StartError::Timing(ErrorText::of(error)))
    }
}

/// A shared handle to a running member. The member runs until it is stopped or its tasks are
/// cancelled.
#[derive(Clone, Debug)]
pub struct Node {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    server: Arc<Server>,
    status: watch::Receiver<Status>,
    facts: watch::Receiver<Status>,
    is_steady: watch::Sender<bool>,
    heartbeat: Arc<Heartbeat>,
    probes: Arc<Probes>,
    pending: Arc<Semaphore>,
    /// Runs openraft without its state machine, the upkeep, and the streams from a leader.
    bundle: Bundle,
    tasks: Tasks,
}

/// Starts openraft's tasks.
async fn run_raft<SM>(raft: &Raft<Types, SM>, me: MemberId, log: &RaftLog, heartbeat: &Heartbeat)
where
    SM: RaftStateMachine<Types>,
{
    if log.is_volatile() {
        heartbeat.early_commit.begin(raft.server_metrics());
    }
    heartbeat.role_metrics.get_or_init(|| raft.server_metrics());
    let has_followed = log.leader().is_some_and(|leader| leader != me);
    runtime::with_machine_apart(|| raft.run());
    // Before its first answer, openraft renews the lease of the last leader. No read relies on that lease, and it
    // would delay the election after a restart of the whole group.
    if has_followed && raft.with_raft_state(|_| ()).await.is_ok() {
        heartbeat.clock.skip_lease();
    }
}

/// Starts the tasks that publish the status, time heartbeats and elections, and keep the snapshot sound.
fn spawn_upkeep(server: &Arc<Server>, bundle: &Bundle) -> StatusChannels {
    let (channels, publishing) = status::start(server.clone());
    let facts = &channels.facts;
    let heartbeat = &server.heartbeat;
    bundle.spawn(publishing);
    let sending = run_heartbeats(server.clone(), facts.clone(), heartbeat.clone());
    bundle.spawn(sending);
    let backoff = run_election_backoff(facts.clone(), heartbeat.clone());
    bundle.spawn(backoff);
    let member = server.clone();
    bundle.spawn(async move {
        let Heartbeat {
            elections, clock, ..
        } = &*member.heartbeat;
        elections.run(&*member.core, clock).await;
    });
    if !server.log.is_volatile() {
        bundle.spawn(rewrite::run(server.clone()));
    }
    channels
}

impl Node {
    /// Starts a member from its log and state. The member only campaigns once it is in a
    /// membership.
    pub(crate) async fn start<SM>(
        config: Config,
        log: RaftLog,
        machine: SM,
        store: SnapshotStore,
        connections: Arc<dyn MemberConnections>,
        slots: Slots,
        tasks: &Tasks,
    ) -> Result<Self, StartError>
    where
        SM: RaftStateMachine<Types, SnapshotData = Snapshot> + SnapshotSource,
    {
        let raft_config = Arc::new(config.raft()?);
        let me = config.me;
        let timing = config.timing;
        let may_lack_entries = config.is_after_power_cut && log.last().is_some();
        let caution = Arc::new(Caution::new(may_lack_entries));
        let heartbeat = Arc::new(Heartbeat::new(timing));
        let mut scope = Scope::new(heartbeat.clock.clone(), slots.log_filter.current());
        let backlogs = Arc::new(Backlogs::default());
        let network = Network::new(NetworkContext {
            me,
            connections: connections.clone(),
            slots,
            heartbeat: heartbeat.clone(),
            store: store.clone(),
            caution: caution.clone(),
            backlogs: backlogs.clone(),
        });
        let applied = machine.applied();
        let log = log.applied_by(applied.as_ref().map(Applied::watch));
        let raft = Raft::build(me, raft_config, network.clone(), log.clone(), machine);
        let raft = scope.boxed(raft).await;
        let raft = raft.map_err(|error| StartError::Storage(error.to_string()))?;
        let tasks = tasks.child();
        let bundle = Bundle::start(&tasks);
        scope.bundle = Some(bundle.clone());
        scope.boxed(run_raft(&raft, me, &log, &heartbeat)).await;
        let server = Arc::new(Server {
            me,
            group: config.group,
            charter_id: config.charter_id,
            core: Box::new(ScopedRaft { raft, scope }),
            log,
            store,
            progress: applied.as_ref().map(|applied| applied.visible().clone()),
            turns: LatestWins::default(),
            intake: Intake::default(),
            heartbeat: heartbeat.clone(),
            connections,
            caution: caution.clone(),
            backlogs,
            contradiction: watch::Sender::new(None),
        });
        let StatusChannels {
            status,
            facts,
            is_steady,
        } = spawn_upkeep(&server, &bundle);
        let compaction = Compaction::new(config.limits);
        let compacting = compact::compact(server.clone(), compaction, status.clone(), applied);
        bundle.spawn(compacting);
        let ask = move |voter| network.clone().last_of(voter);
        bundle.spawn(power_cut::survey(caution, me, status.clone(), ask));
        let inner = Inner {
            probes: Arc::new(Probes::new(me, server.connections.clone(), &bundle)),
            server,
            status,
            facts,
            is_steady,
            heartbeat,
            pending: Arc::new(Semaphore::new(MAX_PENDING as usize)),
            bundle,
            tasks,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Initializes the group's log with these voters, which must include this member.
    ///
    /// Does nothing if the log has entries or the member has seen a term, because the group is then
    /// already founded.
    pub(crate) async fn initialize(
        &self,
        founders: BTreeSet<MemberId>,
    ) -> Result<(), InitializeFailed> {
        match self.core().initialize(founders).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(
                InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_),
            )) => Err(InitializeFailed::NotAFounder),
            Err(RaftError::Fatal(_)) => Err(InitializeFailed::Stopped),
        }
    }

    #[cfg(test)]
    pub(crate) async fn propose(&self, proposal: Proposal) -> Result<Proposed, ProposeError> {
        self.propose_in(None, None, proposal).await
    }

    /// Proposes an entry, and returns once it is submitted to openraft. Entries are logged in
    /// submission order.
    ///
    /// Waits while unresolved proposals exceed `MAX_PENDING`. With a `term`, the entry is refused in any other term.
    /// With `after`, it is refused unless the log ends with that entry.
    pub(crate) async fn propose_in(
        &self,
        term: Option<u64>,
        after: Option<LogId>,
        proposal: Proposal,
    ) -> Result<Proposed, ProposeError> {
        let len = proposal.bytes.len();
        if len > MAX_PAYLOAD {
            return Err(ProposeError::TooLarge { len });
        }
        let weight = u32::try_from(len / 1024).unwrap_or(u32::MAX);
        let weight = weight.saturating_add(1).min(MAX_PENDING);
        let permit = self.inner.pending.clone().acquire_many_owned(weight).await;
        let permit = permit.map_err(|_| ProposeError::Stopped)?;
        self.confirm_lead().await?;
        let after = after.map(types::raft_log_id);
        let proposed = self.core().propose(term, after, proposal).await;
        Ok(Proposed {
            outcome: proposed.map_err(|_| ProposeError::Stopped)?,
            _permit: permit,
        })
    }

    /// Waits until openraft would probably accept a proposal.
    pub(crate) async fn confirm_lead(&self) -> Result<(), ProposeError> {
        self.confirm().await?;
        if self.lacks_lease() {
            Box::pin(self.wait_for_lease()).await;
        }
        Ok(())
    }

    /// The last entry of the log, once all earlier proposals are appended or rejected.
    pub(crate) async fn log_end(&self) -> Result<Option<LogId>, ReadError> {
        let end = self.core().log_end().await;
        Ok(end
            .map_err(|_| ReadError::Stopped)?
            .as_ref()
            .map(types::log_id))
    }

    /// Copies the replica's state for the leader's draft. The inner error says why the state has no copy.
    pub async fn draft(&self) -> Result<Result<Draft, ErrorText>, ReadError> {
        let draft = self.core().draft().await;
        draft.map_err(|_| ReadError::Stopped)
    }

    /// Replaces the state of a replica that is behind. The log must have committed the copy's last entry.
    pub async fn catch_up(&self, copy: Snapshot) -> std::io::Result<()> {
        let installed = self.core().catch_up(copy).await;
        installed.map_err(|_| std::io::Error::other(ReadError::Stopped))?
    }

    /// Takes no further entries from any leader. Returns the last entry that this member has taken.
    pub(crate) fn close_intake(&self) -> Option<LogId> {
        self.server().intake.close()
    }

    /// Whether the last confirmation by a majority is older than the lease. openraft then refuses proposals.
    fn lacks_lease(&self) -> bool {
        let confirmed = self.inner.status.borrow().confirmed;
        confirmed.is_some_and(|at| at.elapsed() >= self.timing().election_max)
    }

    /// Waits while slow disks delay the next confirmation. The lease then holds only between two syncs, and
    /// callers that retry could miss that moment each time.
    async fn wait_for_lease(&self) {
        // The status may be out of date, which would delay the first command after each quiescence.
        let mut positions = self.core().positions();
        loop {
            let confirmed = positions.borrow_and_update().last_quorum_acked;
            let age = confirmed.map(|at| self.inner.heartbeat.clock.real_instant(*at).elapsed());
            if age.is_none_or(|age| age < self.timing().election_max) || !self.is_answered() {
                return;
            }
            let changed = rt::timeout(self.timing().heartbeat, positions.changed()).await;
            if matches!(changed, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Returns a read index. A replica that has applied this entry sees every write acknowledged
    /// before the call.
    ///
    /// Each call confirms leadership with a majority, so the caller should batch reads.
    pub async fn read_index(&self) -> Result<LogId, ReadError> {
        self.witnessed_index(None).await
    }

    /// Like `read_index`, but `witness` counts towards the majority. The index then covers the writes that were acknowledged
    /// before the witness read its vote, so it must serve no other query.
    pub(crate) async fn witnessed_index(
        &self,
        witness: Option<Witness>,
    ) -> Result<LogId, ReadError> {
        // Any entry that a follower has committed early is already in this log.
        let may_commit_early = self.inner.heartbeat.early_commit.may_know_first();
        let held = may_commit_early.then(|| self.server().log.last()).flatten();
        let upto = match self.probed_index(witness).await {
            Some(upto) => upto,
            // Boxed here and below, so that the usual read has a small future.
            None => Box::pin(self.confirmed_index()).await?,
        };
        match held {
            Some(held) if held > upto => Box::pin(self.committed(held, upto)).await,
            Some(_) | None => Ok(upto),
        }
    }

    /// Returns the leader's commit index, if [probes](super::probes) confirm its leadership.
    async fn probed_index(&self, witness: Option<Witness>) -> Option<LogId> {
        self.inner.heartbeat.ask();
        if self.inner.heartbeat.is_silent() {
            return None;
        }
        let probes = self.inner.probes.clone();
        let (confirmed, index) = oneshot::channel();
        let confirm: Inspect = Box::new(move |state| probes.confirm(state, witness, confirmed));
        self.core().inspect(confirm).await.ok()?;
        index.await.ok()
    }

    /// The vote in this member's log, which has every vote before it is granted. Returns `None` once the member has stopped.
    pub(crate) fn stored_vote(&self) -> Option<Vote> {
        let vote = self.server().log.stored().vote();
        // After a stop, the member may vote through another handle of the log, or under another charter.
        if self.inner.tasks.is_cancelled() {
            return None;
        }
        vote
    }

    /// Whether the published membership has `member` as a voter.
    pub(crate) fn has_voter(&self, member: &MemberId) -> bool {
        let status = self.inner.status.borrow();
        let membership = status.membership.as_ref();
        membership.is_some_and(|membership| membership.votes(member))
    }

    /// Waits until both `held` and `upto` are committed, and returns the last committed entry.
    ///
    /// Fails once a majority no longer confirms this member as leader in the term of `upto`.
    async fn committed(&self, held: LogId, mut upto: LogId) -> Result<LogId, ReadError> {
        let term = upto.term;
        loop {
            let committed = self.committed_in(term, held);
            match rt::timeout(self.confirmation_limit(), committed).await {
                Ok(committed) => return Ok(upto.max(committed?)),
                // Either the backlog is large or the majority is lost. Confirm leadership again.
                Err(_) => upto = self.confirmed_index().await?,
            }
        }
    }

    /// How long a majority may take to confirm that this member leads.
    fn confirmation_limit(&self) -> Duration {
        self.timing().election_max.saturating_mul(2)
    }

    /// Returns the leader's commit index, after a majority has acknowledged a round of heartbeats.
    async fn confirmed_index(&self) -> Result<LogId, ReadError> {
        self.inner.heartbeat.ask();
        if self.inner.heartbeat.is_silent() {
            return Err(ReadError::NotConfirmed);
        }
        let since = rt::now();
        let limit = self.confirmation_limit();
        let longest = limit.saturating_mul(SLOW_CONFIRMATION);
        let longest = self.inner.heartbeat.clock.raft_duration(longest);
        let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(longest);
        loop {
            let mut read = self.core().read(option.clone());
            let read = loop {
                match rt::timeout(limit, &mut read).await {
                    Ok(read) => break read,
                    Err(_) if self.is_answered() => {}
                    Err(_) => return Err(ReadError::NotConfirmed),
                }
            };
            match read {
                Ok(read) => {
                    // The id has the term in which this member led at the time of the read, even if
                    // leadership has changed since.
                    let upto = types::log_id(read.log_id());
                    let term = upto.term;
                    let at = since;
                    if self.is_acked_since(SentAt { term, at }) {
                        self.inner.heartbeat.confirmed();
                        return Ok(upto);
                    }
                    if rt::now().duration_since(since) >= limit {
                        return Err(ReadError::NotConfirmed);
                    }
                }
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    let leader = forward.leader_id;
                    return Err(ReadError::NotLeader { leader });
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(ReadError::NotConfirmed);
                }
                Err(RaftError::Fatal(_)) => return Err(ReadError::Stopped),
            }
        }
    }

    /// Whether this member leads, and a majority has answered within the lease, if only to say that it works.
    fn is_answered(&self) -> bool {
        let status = self.inner.status.borrow();
        let lease = self.timing().election_max;
        let answers = |member: &MemberId| {
            *member == self.server().me
                || self
                    .last_answer(member)
                    .is_some_and(|at| at.elapsed() < lease)
        };
        status.role == Role::Leader
            && status
                .membership
                .as_ref()
                .is_some_and(|membership| membership.is_quorum(answers))
    }

    /// Waits until the commit index reaches the index of `upto`, and returns the last committed
    /// entry. Fails if this member stops leading in `term`.
    async fn committed_in(&self, term: u64, upto: LogId) -> Result<LogId, ReadError> {
        let mut positions = self.core().positions();
        let mut role_metrics = self.core().role_metrics();
        loop {
            let committed = positions.borrow_and_update().local_committed;
            let committed = committed.as_ref().map(types::log_id);
            if let Some(committed) = committed
                && upto.index <= committed.index
            {
                return Ok(committed);
            }
            let leads = {
                let role_metrics = role_metrics.borrow_and_update();
                role_metrics.state.is_leader() && role_metrics.vote.leader_id.term == term
            };
            if !leads {
                // The new leader's log may end before `upto`.
                return Err(ReadError::NotConfirmed);
            }
            let changed = tokio::select! {
                biased;
                changed = role_metrics.changed() => changed,
                changed = positions.changed() => changed,
            };
            changed.map_err(|_| ReadError::Stopped)?;
        }
    }

    /// Whether a majority has acknowledged, as followers, a request sent at or after `since` in the
    /// same term.
    ///
    /// openraft's own check is not enough, because it also counts the answer to an offered snapshot. A follower that
    /// needs no snapshot answers from its published vote, which may be outdated.
    fn is_acked_since(&self, since: SentAt) -> bool {
        let me = self.inner.server.me;
        let acked_heartbeats = &self.inner.heartbeat.acked_heartbeats;
        let status = self.inner.status.borrow();
        let membership = status.membership.as_ref();
        membership.is_some_and(|among| acked_heartbeats.is_majority_since(among, me, since))
    }

    /// Applies a membership change, if this member leads and the change is based on the current
    /// membership.
    ///
    /// A voter change takes two entries. If the future is dropped between them, the membership
    /// stays joint until [`Step::FinishJoint`] completes the change.
    pub async fn change(&self, change: &Change) -> Result<(), ChangeError> {
        let status = self.inner.status.borrow().clone();
        if status.role != Role::Leader {
            let leader = status.leader;
            return Err(ChangeError::NotLeader { leader });
        }
        let current = status
            .membership
            .filter(|current| current.log_id == change.based_on);
        let current = current.ok_or(ChangeError::Outdated)?;
        self.confirm().await?;
        if let Step::HandOver(to) | Step::MoveLead(to) = change.step {
            return self.hand_over(to).await;
        }
        let entries = membership::entries(&current, &change.step);
        let entries = entries.map_err(|error| ChangeError::Refused(error.to_string()))?;
        if status.committed.is_none_or(|last| last.term < status.term) {
            // openraft refuses each change until the term's first entry is committed. A read index covers that entry.
            let first = self.confirmed_index().await?;
            self.committed(first, first).await?;
        }
        let mut based_on = types::raft_log_id(change.based_on);
        for entry in entries {
            // Early commit needs metrics that lag by at most one membership.
            let mut role_metrics = self.core().role_metrics();
            let shown = role_metrics.wait_for(|role| {
                *role.membership_config.log_id() >= Some(based_on) || !role.state.is_leader()
            });
            shown.await.map(drop).map_err(|_| ChangeError::Stopped)?;
            let appended = self.core().append_membership(status.term, based_on, entry);
            based_on = appended.await.map_err(ChangeError::of)?;
        }
        Ok(())
    }

    /// Returns an image of the applied state, or `None` if no entry has been applied. Writes
    /// nothing to disk, and a failure does not stop the member.
    pub async fn image(&self) -> Result<Option<Image>, ReadError> {
        let image = self.core().image().await;
        image.map_err(|_| ReadError::Stopped)
    }

    /// The sessions whose cached results may hold deleted values.
    pub async fn holders(&self) -> Result<Vec<Holder>, ReadError> {
        let holders = self.core().holders().await;
        holders.map_err(|_| ReadError::Stopped)
    }

    /// Starts a snapshot, unless one is being written.
    pub async fn snapshot(&self) -> Result<(), ReadError> {
        let started = self.core().snapshot().await;
        started.map_err(|_| ReadError::Stopped)
    }

    /// Verifies the snapshot. If it is damaged, waits until a new snapshot has replaced it.
    pub(crate) async fn secure_snapshot(&self) {
        self.server().store.verify().await;
        rewrite::if_damaged(self.server()).await;
    }

    /// The followers that recently fell so far behind this leader that they needed a snapshot.
    pub(crate) fn slow_followers(&self) -> Vec<MemberId> {
        self.server().backlogs.too_slow()
    }

    /// Describes how a power cut or a lost entry restricts this member's votes, until the restriction ends.
    pub(crate) fn caution(&self) -> Option<String> {
        self.server().caution.describe(self.server().log.last())
    }

    /// Starts a leadership transfer to a voter. The status shows whether the transfer succeeded.
    pub async fn hand_over(&self, to: MemberId) -> Result<(), ChangeError> {
        let handed = self.core().hand_over(to).await;
        handed.map_err(|_| ChangeError::Stopped)
    }

    /// Completes once this member is not the leader of the term that is current at the call.
    pub fn leads_no_longer(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let mut status = self.watch_facts();
        let term = status.borrow().term;
        async move {
            // A closed channel means that the member has stopped.
            drop(status.wait_for(|status| !status.leads_in(term)).await);
        }
    }

    pub fn term(&self) -> u64 {
        self.inner.status.borrow().term
    }

    pub fn status(&self) -> watch::Receiver<Status> {
        self.inner.status.clone()
    }

    /// Like [`status`](Self::status), with an update only if [a fact](Status::differs_in_facts) changes.
    pub(crate) fn watch_facts(&self) -> watch::Receiver<Status> {
        self.inner.facts.clone()
    }

    /// Sets whether no decision waits for a log position, so that the status may show the positions later.
    pub(crate) fn set_steady(&self, is_steady: bool) {
        self.inner.is_steady.send_if_changed(is_steady);
    }

    /// Quiesces the member: it sends no heartbeats and does not campaign, but still answers
    /// requests.
    ///
    /// A leader wakes automatically on a request. Any member wakes when it receives a pre-vote
    /// request.
    pub(crate) fn quiesce(&self) {
        self.inner.heartbeat.elections.set_paused(true);
        self.inner.heartbeat.quiesce();
    }

    /// Wakes the member, so that a leader resumes heartbeats. Timers stay paused until
    /// [`Node::run`], so that a follower does not campaign before a heartbeat can arrive.
    pub fn wake(&self) {
        self.inner.heartbeat.wake();
    }

    /// Resumes the election timer.
    pub fn run(&self) {
        self.inner.heartbeat.elections.set_paused(false);
    }

    /// Watches the member quiesce and wake.
    pub(crate) fn awake(&self) -> watch::Receiver<bool> {
        self.inner.heartbeat.awake()
    }

    pub(crate) fn is_awake(&self) -> bool {
        self.inner.heartbeat.is_awake()
    }

    pub(crate) fn timing(&self) -> Timing {
        self.inner.heartbeat.timing()
    }

    /// Changes the timing at once. Raft keeps the first ratio of the two election timeouts.
    pub(crate) fn set_timing(&self, timing: Timing) {
        self.inner.heartbeat.clock.set_timing(timing);
    }

    /// The last term in which this member has campaigned after a timeout, or 0.
    pub(crate) fn campaigned_in(&self) -> u64 {
        self.inner.heartbeat.campaigned_in()
    }

    /// Returns the longest gap between leader messages since the last call, or `None` if no such
    /// message ever arrived.
    pub(crate) fn longest_pause(&self) -> Option<Duration> {
        self.inner.heartbeat.longest_pause()
    }

    /// When the last message of a leader arrived, if `leader` has sent it.
    pub(crate) fn last_led(&self, leader: &MemberId) -> Option<Instant> {
        self.inner.heartbeat.last_led(leader)
    }

    /// A voter to which this member has no connection.
    pub(crate) fn absent_voter(&self) -> Option<MemberId> {
        let server = self.server();
        let membership = self.inner.status.borrow().membership.clone()?;
        let mut voters = membership.configs().flatten().copied();
        voters
            .find(|voter| *voter != server.me && server.connections.last_contact(*voter).is_none())
    }

    /// When a member last answered this leader.
    pub(crate) fn last_answer(&self, member: &MemberId) -> Option<Instant> {
        self.inner.heartbeat.last_contact.get(member)
    }

    /// When a member last reported that a slow transfer from this leader advances.
    pub(crate) fn last_transfer(&self, member: &MemberId) -> Option<Instant> {
        self.inner.heartbeat.last_transfer.get(member)
    }

    /// Records that a member has a caller, so that this leader notifies the member of commits without delay.
    pub fn note_call(&self, from: MemberId) {
        // Only a leader prunes the record.
        if self.inner.status.borrow().role == Role::Leader {
            self.inner.heartbeat.last_call.note(from, rt::now());
        }
    }

    /// Awaits `write`, which must append an entry, and waits until a member has stored the log up to that
    /// entry. Returns `false` if that takes too long for a transfer of leadership.
    pub async fn is_ready(&self, member: &MemberId, write: impl Future<Output = bool>) -> bool {
        let ready = async {
            let is_written = write.await;
            let last = self.server().log.last();
            let has_stored = |status: &Status| {
                status.replication.get(member).copied().flatten() >= last.map(|last| last.index)
            };
            is_written && self.status().wait_for(has_stored).await.is_ok()
        };
        matches!(
            rt::timeout(self.confirmation_limit(), ready).await,
            Ok(true)
        )
    }

    /// The number of requests so far that created no log entry.
    pub(crate) fn asked(&self) -> u64 {
        self.inner.heartbeat.asked()
    }

    /// If the leader has quiesced, confirms its leadership with a majority. This must precede any
    /// proposal.
    async fn confirm(&self) -> Result<(), ReadError> {
        if self.inner.heartbeat.lease_may_hold() {
            return Ok(());
        }
        self.confirmed_index().await.map(drop)
    }

    /// Resets the back-off for a member that has become reachable again.
    pub(crate) async fn reachable(&self, member: MemberId) {
        self.inner.heartbeat.reachable();
        if self.core().retry(member).await.is_err() {
            tracing::debug!(%member, "not retrying, because this member has stopped");
        }
    }

    /// Stops the member, and waits until it has stopped.
    pub async fn stop(&self) {
        self.inner.pending.close();
        self.core().stop().await;
        let mut status = self.inner.status.clone();
        // The status task may have been cancelled already.
        drop(status.wait_for(|status| status.stopped.is_some()).await);
        self.inner.tasks.cancel();
    }

    pub(super) fn server(&self) -> &Server {
        &self.inner.server
    }

    pub(super) fn bundle(&self) -> &Bundle {
        &self.inner.bundle
    }

    fn core(&self) -> &dyn DynRaft {
        &*self.inner.server.core
    }
}

/// Resolves to the result of a proposal. Dropping the future does not cancel the proposal.
pub(crate) struct Proposed {
    outcome: dyn_raft::Proposed,
    _permit: OwnedSemaphorePermit,
}

impl Future for Proposed {
    type Output = Result<(LogId, Reply), ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // A leader that stops midway sends no result, but may have replicated the entry.
        let Ok(outcome) = ready!(self.outcome.poll_unpin(cx)) else {
            return Poll::Ready(Err(ProposeError::Unknown));
        };
        Poll::Ready(match outcome {
            Ok(applied) => Ok((types::log_id(&applied.log_id), applied.data)),
            Err(ClientWriteError::ForwardToLeader(forward)) => Err(ProposeError::NotLeader {
                leader: leader(&forward),
            }),
            // An earlier proposal was rejected, so this one would have got another index than its draft has seen.
            Err(ClientWriteError::PreconditionFailed(_)) => {
                Err(ProposeError::NotLeader { leader: None })
            }
            Err(_) => Err(ProposeError::Unknown),
        })
    }
}

impl fmt::Debug for Proposed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposed").finish_non_exhaustive()
    }
}

/// Returns the leader to redirect to. The target of a pending transfer is not a leader yet.
fn leader(forward: &ForwardToLeader<Types>) -> Option<MemberId> {
    match forward.reason {
        ForwardReason::NotLeader => forward.leader_id,
        ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => None,
    }
}

/// Why a member could not be started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum StartError {
    /// Correct the timing of the group.
    #[error("the timing cannot be used: {0}")]
    Timing(ErrorText),
    /// The stored log or state is unusable.
    #[error("the log or the state cannot be read: {0}")]
    Storage(String),
}

/// Why a group's log was not founded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum InitializeFailed {
    /// Only a founder may initialize the log.
    #[error("this member is not among the founders")]
    NotAFounder,
    /// The status holds the reason.
    #[error("this member has stopped")]
    Stopped,
}

/// Why a proposal failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The proposal will never be applied. Retry on the leader, once there is one.
    #[error("this member does not lead")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<MemberId>,
    },
    /// The proposal may have been applied, or may be applied later. Only a client session can
    /// determine the outcome.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// The proposal was not applied. Propose less data per entry.
    #[error("{len} bytes are over the limit of {MAX_PAYLOAD} for an entry")]
    TooLarge { len: usize },
    /// The proposal was not applied. The status holds the reason for the stop.
    #[error("this member has stopped")]
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Ask the leader, once there is one.
    #[error("this member does not lead")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<MemberId>,
    },
    /// No majority answered in time; ask again.
    #[error("no majority confirmed in time that this member leads")]
    NotConfirmed,
    /// The status holds the reason.
    #[error("this member has stopped")]
    Stopped,
}

/// Why a membership change failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// Nothing was changed. The leader plans the change again.
    #[error("this member does not lead")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<MemberId>,
    },
    /// The membership has changed, possibly through the first step of this change. Plan again.
    #[error("the change is based on an outdated membership")]
    Outdated,
    /// The change is invalid, and nothing was changed.
    #[error("the change cannot be made: {0}")]
    Refused(String),
    /// The change may have taken effect, or may do so later. Check the membership.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// The status holds the reason.
    #[error("this member has stopped")]
    Stopped,
}

impl From<ReadError> for ProposeError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader { leader },
            ReadError::NotConfirmed => Self::NotLeader { leader: None },
            ReadError::Stopped => Self::Stopped,
        }
    }
}

impl From<ReadError> for ChangeError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader { leader },
            ReadError::NotConfirmed => Self::NotLeader { leader: None },
            ReadError::Stopped => Self::Stopped,
        }
    }
}

impl ChangeError {
    fn of(error: RaftError<Types, ClientWriteError<Types>>) -> Self {
        match error {
            RaftError::Fatal(_) => Self::Stopped,
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => Self::NotLeader {
                leader: leader(&forward),
            },
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Self::Unknown,
            RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => Self::Outdated,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
                Self::Refused(error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests;
