//! The groups and clients of one node, and the storage that they share.

use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    compact::{VecMap, VecSet},
    id::{GroupId, PeerId},
    rt::{self, Tasks, join_all, lock, watch},
};
use tracing::{Instrument as _, info_span, warn};

use super::{
    disk::{Disk, DiskSupervisor, REOPEN},
    resources::Resources,
    task_set::TaskSet,
    unjoined::Unjoined,
};
use crate::{
    client::{
        local_group::{CloseReason, LocalGroup, Setup},
        session::ClientSession,
    },
    common::{
        error::{Refusal, Unavailable},
        hooks::Placer,
        options::{Names, Options, ResolvedOptions},
        status::{GroupStatus, LocalState, Phase},
    },
    leader::marker::Turns,
    machine::{AnyLocal, Program, event_budget::EventBudget},
    member::{
        driver::Stop,
        extra_snapshots::LastSnapshots,
        peers::{OperatorSecret, PeerTable, RestoreConfig},
    },
    message::client::Version,
    proto::founding::message::Awaited,
    raft::Slots,
    remote::{Client, Connected, Connector, Dialer, KeptClients, Purpose},
    storage::Storage,
};

/// How long a graceful stop waits for groups to hand over their leads and votes.
const HAND_OVER: Duration = Duration::from_secs(5);
/// How long a stopping node waits for its sessions to close, and for its peers to receive its leave messages.
const GOODBYE: Duration = Duration::from_millis(250);
/// While no group needs the disk, this number of pauses lies between two attempts to open it. Each attempt reads all logs.
const UNNEEDED_PAUSES: usize = 30;

/// The network's settings that concern groups.
#[derive(Debug)]
pub struct Config {
    pub resources: Resources,
    /// How long a shutdown waits for jobs, the steps of tasks, and the last snapshots together.
    pub task_grace: Duration,
    /// The memory for the events of all groups, in bytes.
    pub event_memory: usize,
    /// The memory for the newest data of the layers that keep files, in bytes.
    pub tail_memory: usize,
    /// The number of founders for groups that declare none.
    pub founders: usize,
    pub names: Names,
    /// The directory for logs and snapshots, if they are kept on disk.
    pub dir: Option<PathBuf>,
    /// Whether damaged logs are replaced from the peers.
    pub heal: bool,
    pub restore: RestoreConfig,
    pub operator_secret: Option<OperatorSecret>,
    /// Peers to ask before founding alone.
    pub bootstrap: Vec<PeerId>,
    /// Whether every peer source must finish a lookup before this node founds a group alone.
    pub rendezvous: bool,
}

/// The hooks of the layer that places groups on nodes.
pub trait Placement: Send + Sync {
    /// The placer of a group whose options say that it is placed.
    fn placer_of(&self, name: &str) -> Option<Placer>;

    /// Runs for each new member or client that has a placer.
    fn on_open(&self, shared: &Arc<LocalGroup>);

    /// Runs after the log of a placed member was erased.
    fn on_erase(&self);

    /// Whether a drained host certainly keeps its member of this group.
    fn outlasts_drain(&self, name: &str) -> bool;

    /// Whether the group is placed, and its former host no longer lists it. The leader or the seal has the last word.
    fn has_moved_off<'a>(&'a self, host: PeerId, name: &'a str) -> BoxFuture<'a, bool>;
}

/// Asks the members of the named group whether it has a leader with a quorum.
pub(crate) type IsLed = fn(&PeerTable, String) -> BoxFuture<'_, bool>;

/// The state that all groups of a node share.
pub struct Node {
    pub config: Config,
    pub peer_table: PeerTable,
    pub peer: PeerId,
    pub tasks: Tasks,
    pub state: Mutex<State>,
    pub placement: Arc<dyn Placement>,
    kept: Arc<KeptClients>,
    /// The members and clients that were refused or have stopped for good, until the program makes another.
    pub failed: Mutex<VecMap<(GroupId, Side), Arc<LocalGroup>>>,
    /// Notified once the handle of a failed member shows the reason, and when such a member is replaced or erased.
    pub has_failed: watch::Sender<()>,
    /// Whether the program has joined a durable group that declares `recover_after`.
    has_recovery_timeout: AtomicBool,
    /// The node that leader tasks get, whose type belongs to a higher layer.
    pub network: OnceLock<Weak<dyn std::any::Any + Send + Sync>>,
    /// The values that the handles of a higher layer share.
    pub singletons: Mutex<Vec<Weak<dyn std::any::Any + Send + Sync>>>,
    /// The leader tasks of the groups that serve jobs.
    pub job_tasks: TaskSet,
    /// All other leader tasks, and the lock tasks.
    pub turn_tasks: TaskSet,
    is_led: IsLed,
    pub(super) durable: watch::Sender<Disk>,
    /// Held while the disk storage is being opened. Opening writes and cannot be cancelled, so a stop waits for it.
    disk_opening: tokio::sync::Mutex<()>,
    /// The marker that forbids founding durable groups, while it exists.
    pub(super) marker: watch::Sender<Option<PathBuf>>,
    /// The number of failures of the disk other than a lack of space, and the latest failure.
    pub(super) disk_failures: watch::Sender<(u32, String)>,
    pub(super) volatile: Storage,
    /// Each outgoing snapshot transfer holds a slot.
    pub(super) slots: Slots,
    pub(super) turns: Turns,
    pub(super) event_budget: Arc<EventBudget>,
    pub(super) last_snapshots: LastSnapshots,
}

impl fmt::Debug for Node {
    /// Omits the groups, whose proofs and digests would let a reader test guesses of a key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

/// Whether a handle holds a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Member,
    Client,
}

#[derive(Debug, Default)]
pub struct State {
    pub joined: VecMap<GroupId, JoinedGroup>,
    pub(super) unjoined: watch::Sender<Unjoined>,
    /// Whether the search for those groups has been started.
    pub(super) seeks_unjoined: bool,
    /// The groups of an unfinished erasure, which cannot be joined.
    pub deleting: VecSet<GroupId>,
    /// Whether the program has joined a durable group.
    needs_disk: bool,
    /// Whether the task that opens the disk storage has been started.
    opening: bool,
    /// Whether the node is stopping. If so, nothing more is opened.
    stopping: bool,
    /// The shared state of each client on this node.
    clients: Vec<Weak<LocalGroup>>,
}

/// A group that this node takes part in.
#[derive(Clone, Debug)]
pub struct JoinedGroup {
    pub shared: Arc<LocalGroup>,
    pub options: Arc<Options>,
    /// Whether this node may become a voter.
    pub writer: bool,
    pub stop: watch::Sender<Stop>,
    /// `None` if the group is refused.
    pub dialer: Option<Arc<Dialer>>,
    /// Dangles if the group is refused.
    pub node: Weak<Node>,
    /// The state, for further handles.
    pub local: Arc<AnyLocal>,
}

impl JoinedGroup {
    /// Closes the member's session, and then makes the member leave.
    pub fn leave(&self) {
        let shared = self.shared.clone();
        let stop = self.stop.clone();
        let mut leaving = Box::pin(async move {
            if shared.status().borrow().online && shared.is_led() {
                ClientSession::close(&shared, GOODBYE).await;
            }
            stop.send_replace(Stop::Leave);
        });
        // Without a session, nothing waits. The departure then precedes a shutdown that follows at once.
        if leaving.as_mut().now_or_never().is_none() {
            self.shared.tasks().spawn_boxed(leaving);
        }
    }
}

impl State {
    pub fn on_durable_join(&mut self, group: GroupId) {
        self.needs_disk = true;
        self.forget_unjoined(group);
    }

    pub(super) fn forget_unjoined(&self, group: GroupId) {
        self.unjoined.send_modify(|logs| logs.forget(group));
    }
}

impl Node {
    pub fn new(
        config: Config,
        peer_table: PeerTable,
        is_led: IsLed,
        placement: Arc<dyn Placement>,
    ) -> Arc<Self> {
        let peer = peer_table.mesh().me;
        let tasks = peer_table.mesh().tasks.clone();
        let node = Arc::new(Self {
            event_budget: Arc::new(EventBudget::new(config.event_memory)),
            config,
            peer_table,
            peer,
            volatile: Storage::volatile(&tasks),
            has_failed: watch::Sender::new(()),
            has_recovery_timeout: AtomicBool::new(false),
            network: OnceLock::new(),
            singletons: Mutex::default(),
            kept: KeptClients::new(&tasks),
            job_tasks: TaskSet::new(&tasks),
            turn_tasks: TaskSet::new(&tasks),
            last_snapshots: LastSnapshots::new(&tasks),
            tasks,
            state: Mutex::default(),
            placement,
            failed: Mutex::default(),
            is_led,
            durable: watch::Sender::new(Disk::Opening),
            disk_opening: tokio::sync::Mutex::default(),
            marker: watch::Sender::new(None),
            disk_failures: watch::Sender::default(),
            slots: Slots::default(),
            turns: Turns::default(),
        });
        let directory = Arc::downgrade(&node);
        node.peer_table.own_writers().set_directory(directory);
        node
    }

    /// Creates the state that the handles of a newly joined group share.
    pub fn host(
        &self,
        name: &str,
        program: Program,
        resolved: &ResolvedOptions,
    ) -> Arc<LocalGroup> {
        for hazard in program.hazards() {
            warn!(group = name, "{hazard}");
        }
        if let Some(warning) = resolved.overruled_voters() {
            warn!(group = name, "{warning}");
        }
        if resolved.durable && resolved.options.recover_after.is_some() {
            self.has_recovery_timeout.store(true, Ordering::Relaxed);
        }
        let generation = resolved.options.generation;
        let awaited = if resolved.founders == 1 && generation.is_none() {
            warn!(
                group = name,
                "founded by one node alone: development mode; set `founders = 3` for production"
            );
            self.awaited()
        } else {
            Vec::new()
        };
        let setup = Setup {
            program,
            awaited,
            responder: resolved.options.responder.0.clone(),
            has_assignment: generation.is_some(),
            placer: generation.and_then(|_| self.placement.placer_of(name)),
            ..self.setup(&resolved.options)
        };
        let shared = self.open(name, setup, &self.tasks);
        shared.status().send_modify(|status| {
            status.durable = resolved.durable;
            if resolved.durable {
                status.local_state = LocalState::Loading;
            }
        });
        // The member before this one may have stopped.
        self.peer_table.set_sickness(shared.id(), None);
        lock(&self.failed).remove(&(shared.id(), Side::Member));
        shared
    }

    fn setup(&self, options: &Options) -> Setup {
        Setup {
            discovery: Some(self.peer_table.discovery().clone()),
            fail_fast: options.fail_fast,
            locator: options.locator.0.clone(),
            ..Setup::default()
        }
    }

    fn open(&self, name: &str, setup: Setup, tasks: &Tasks) -> Arc<LocalGroup> {
        let shared = LocalGroup::hosting(name, self.peer, setup, tasks);
        if shared.placer().is_some() {
            self.placement.on_open(&shared);
        }
        shared
    }

    /// Keeps a handle that has failed in the node's status, so that the node is not ready without its group.
    pub fn note_failed(&self, shared: &Arc<LocalGroup>, side: Side) {
        lock(&self.failed).insert((shared.id(), side), shared.clone());
    }

    /// Waits until a failed member has been replaced by a new one, or its data has been erased.
    pub(super) async fn failure_forgotten(&self, member: &Arc<LocalGroup>) {
        let is_forgotten = |(): &()| {
            let failed = lock(&self.failed);
            let listed = failed.get(&(member.id(), Side::Member));
            listed.is_none_or(|listed| !Arc::ptr_eq(listed, member))
        };
        // `self` owns the sender, so the channel stays open.
        let _ = self.has_failed.subscribe().wait_for(is_forgotten).await;
    }

    /// Waits until the member of a needed group is refused.
    pub async fn refused_member(&self, is_needed: impl Fn(&str) -> bool) -> Arc<LocalGroup> {
        let mut changes = self.has_failed.subscribe();
        loop {
            for ((_, side), shared) in &*lock(&self.failed) {
                let is_refused = match &*shared.routes().borrow() {
                    // If the process ended, the other members would take its voter for lost, and recover without its commands.
                    Err(CloseReason::Refused(Refusal::StoredTypes { .. })) => {
                        !self.has_recovery_timeout.load(Ordering::Relaxed)
                    }
                    route => matches!(route, Err(CloseReason::Refused(_))),
                };
                // One placed group must not stop the node with all the others.
                if *side == Side::Member
                    && is_refused
                    && shared.assignment().is_none()
                    && is_needed(shared.name())
                {
                    return shared.clone();
                }
            }
            // `self` owns the sender, so the channel stays open.
            let _ = changes.changed().await;
        }
    }

    pub fn dialer(&self, program: &Program, resolved: &ResolvedOptions) -> Arc<Dialer> {
        Arc::new(Dialer {
            peer_table: self.peer_table.downgrade(),
            keys: resolved.keys,
            tickets: resolved.member_tickets.clone().into(),
            version: Version::of(program, resolved.terms.fingerprint),
        })
    }

    /// Takes a client whose last handle was dropped a short time ago.
    pub fn kept_client(&self, purpose: &Purpose) -> Option<Arc<Connected>> {
        let connected = self.kept.take(purpose, &self.peer_table)?;
        lock(&self.failed).remove(&(purpose.group, Side::Client));
        Some(connected)
    }

    /// Starts a client, which runs until the returned guard is dropped. With a `purpose`, the node may keep it longer.
    pub fn connect(
        &self,
        name: &str,
        program: Program,
        resolved: ResolvedOptions,
        purpose: Option<Purpose>,
    ) -> Arc<Connected> {
        let tasks = self.tasks.child();
        let dialer = self.dialer(&program, &resolved);
        let is_placed = resolved.options.is_placed.0;
        let setup = Setup {
            program,
            placer: self.placement.placer_of(name).filter(|_| is_placed),
            ..self.setup(&resolved.options)
        };
        let shared = self.open(name, setup, &tasks);
        shared
            .as_client
            .has_optional_proof
            .store(resolved.keys.is_optional(), Ordering::Relaxed);
        lock(&self.failed).remove(&(shared.id(), Side::Client));
        let stopping = {
            let mut state = lock(&self.state);
            state.clients.retain(|client| client.strong_count() > 0);
            state.clients.push(Arc::downgrade(&shared));
            state.stopping
        };
        if stopping {
            shared.end(CloseReason::Closed);
        }
        let connector = Connector {
            shared: shared.clone(),
            peer_table: self.peer_table.clone(),
            dialer: dialer.clone(),
            progress: shared.progress().clone(),
            tasks: tasks.clone(),
        };
        let span = info_span!("client", name);
        tasks.spawn(connector.run().instrument(span));
        let client = Client {
            shared,
            dialer,
            purpose,
        };
        self.kept.lend(Arc::new(client), &self.peer_table)
    }

    /// The clients that have a handle.
    pub fn clients(&self) -> Vec<Arc<LocalGroup>> {
        let mut clients = self.all_clients();
        clients.retain(|client| !client.as_client.is_unused.load(Ordering::Acquire));
        clients
    }

    fn all_clients(&self) -> Vec<Arc<LocalGroup>> {
        let state = lock(&self.state);
        state.clients.iter().filter_map(Weak::upgrade).collect()
    }

    /// Starts the time for stopping, and returns its length. The last snapshots get at most `for_snapshots` of that time.
    pub fn begin_grace(&self, for_snapshots: Duration) -> Duration {
        let grace = self.config.task_grace;
        self.last_snapshots.allow(grace.min(for_snapshots));
        grace
    }

    /// Stops all groups gracefully: each group hands over and notifies its peers first.
    pub async fn stop(&self) {
        let joined: Vec<JoinedGroup> = {
            let mut state = lock(&self.state);
            state.stopping = true;
            state.joined.values().cloned().collect()
        };
        // The session of a client may need a member on this node, so all sessions close first.
        let clients = self.all_clients();
        let callers = joined.iter().map(|joined| &joined.shared).chain(&clients);
        let closing: Vec<_> = callers.map(|caller| self.close_session(caller)).collect();
        join_all(closing).await;
        for group in &joined {
            group
                .stop
                .send_modify(|stop| *stop = (*stop).max(Stop::Shutdown));
        }
        let ended = async {
            for group in &joined {
                let mut status = group.shared.status().subscribe();
                let ended = |status: &GroupStatus| matches!(status.phase, Phase::Ended(_));
                // A driver that is gone has ended too.
                drop(status.wait_for(ended).await);
            }
        };
        if rt::timeout(HAND_OVER, ended).await.is_err() {
            warn!("not every group was handed over in time");
        }
        for client in self.all_clients() {
            client.end(CloseReason::Closed);
            client
                .status()
                .send_modify(|status| status.end("left".into()));
        }
        self.kept.clear();
        let says_goodbye = !joined.is_empty();
        for group in joined {
            group.shared.end(CloseReason::Closed);
        }
        if says_goodbye {
            self.peer_table.flush(GOODBYE).await;
        }
    }

    /// Closes a session, unless no leader is in sight. A group that is down must not delay a shutdown.
    async fn close_session(&self, shared: &LocalGroup) {
        let may_elect = matches!(
            shared.status().borrow().unavailable,
            None | Some(Unavailable::NoLeader { .. })
        );
        if shared.is_led() || (may_elect && self.peer_table.catalog().has_holder(shared.id())) {
            ClientSession::close(shared, GOODBYE).await;
        }
    }

    /// Waits for the last snapshots and for a storage that is being opened, and closes the storage. Until then, the
    /// data directory must stay locked.
    pub async fn close_disk(&self) {
        self.last_snapshots.finish().await;
        drop(self.disk_opening.lock().await);
        let durable = self.durable.borrow().clone();
        if let Disk::Open(storage) = durable {
            storage.close().await;
        }
    }

    /// The peers and peer sources to ask before founding alone.
    fn awaited(&self) -> Vec<Awaited> {
        let config = &self.config;
        let peers = config.bootstrap.iter().copied().map(Awaited::Peer);
        let rendezvous = config
            .rendezvous
            .then_some(Awaited::Rendezvous("a source of peers"));
        peers.chain(rendezvous).collect()
    }

    /// Waits for the disk storage, which is opened on first use and reopened after a failure.
    /// Reports the directory, the cause, and whether the disk is full, each time that opening fails.
    pub(super) async fn disk(
        self: &Arc<Self>,
        failed: impl Fn(PathBuf, String, bool),
    ) -> Option<Storage> {
        let dir = self.config.dir.clone()?;
        let opens = !std::mem::replace(&mut lock(&self.state).opening, true);
        if opens {
            let node = self.clone();
            let dir = dir.clone();
            self.tasks.spawn(async move { node.keep_open(dir).await });
        }
        let mut open = self.durable.subscribe();
        loop {
            let opened = open.borrow_and_update().clone();
            match opened {
                // The status keeps the storage error until the driver runs again, because even a
                // full disk can be opened.
                Disk::Open(storage) if storage.failure().borrow().is_none() => {
                    return Some(storage);
                }
                Disk::Open(_) | Disk::Opening => {}
                Disk::OpenFailed { why, is_full } => failed(dir.clone(), why, is_full),
            }
            open.changed().await.ok()?;
        }
    }

    /// Keeps the disk storage open. After a failure, reopens the storage, which verifies its
    /// contents.
    async fn keep_open(&self, dir: PathBuf) {
        let mut disk_supervisor = DiskSupervisor {
            dir,
            heals: self.config.heal,
            disk: self.durable.clone(),
            marker: self.marker.clone(),
            failures: self.disk_failures.clone(),
            tasks: self.tasks.clone(),
            damage: None,
            refused: None,
        };
        loop {
            let opening = self.disk_opening.lock().await;
            if lock(&self.state).stopping {
                return;
            }
            if let Some(damage) = disk_supervisor.serve(opening).await
                && self.is_led_elsewhere().await
                && !lock(&self.state).stopping
                && disk_supervisor.replace(damage).await
            {
                continue;
            }
            for _ in 0..UNNEEDED_PAUSES {
                rt::sleep(rt::jitter(REOPEN)).await;
                if lock(&self.state).needs_disk {
                    break;
                }
            }
        }
    }

    /// Whether a group that waits for the disk has a leader with a quorum. This node runs no member of
    /// such a group, so the quorum consists of other voters.
    async fn is_led_elsewhere(&self) -> bool {
        let joined: Vec<JoinedGroup> = lock(&self.state).joined.values().cloned().collect();
        let waiting = joined.iter().filter(|joined| {
            let status = joined.shared.status().borrow();
            matches!(status.unavailable, Some(Unavailable::Storage { .. }))
        });
        let asked =
            waiting.map(|joined| (self.is_led)(&self.peer_table, joined.shared.name().into()));
        join_all(asked.collect::<Vec<_>>()).await.contains(&true)
    }
}
