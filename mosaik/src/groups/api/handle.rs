//! The entry point for joining, observing and connecting to groups.

use std::{
    collections::BTreeMap,
    io,
    marker::PhantomData,
    path::PathBuf,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::join_all;
use tokio::sync::mpsc;
use tracing::{Instrument as _, info_span, warn};

use super::{caller::Caller, group::Group, group_client::GroupClient};
use crate::{
    discovery::Discovery,
    groups::{
        client::group_inner::{CloseReason, GroupInner},
        common::{
            error::{Refusal, Unavailable},
            options::{Durability, Options, ResolvedOptions, setters},
            status::{GroupExplanation, Phase},
        },
        machine::{Application, ErasedMachine, Local, Program, StateMachine, host},
        member::{
            comparison::Turns,
            driver::{Driver, DriverExit, DriverParts, Stop},
            peers::{PeerTable, Sickness},
        },
        message::client::Version,
        proto::founding::message::Awaited,
        raft::Slots,
        remote::{Connected, Connector, Dialer, close},
        schema::GroupTypes,
        storage::{
            Failure, Storage,
            aside::{self, SNAPSHOTS},
        },
        supervisor::disk::{Disk, DiskKeeper, REOPEN},
    },
    id::{GroupId, PeerId},
    rt::{self, Tasks, lock, watch},
    tickets::{self, RequiredTickets},
    transport::{Connection, Pool},
};

/// How long a graceful stop waits for groups to hand over.
const HAND_OVER: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its peers to receive its leave messages.
const GOODBYE: Duration = Duration::from_millis(250);

/// The groups of a node, returned by [`Network::groups`](crate::Network::groups).
#[derive(Clone, Debug)]
pub struct Groups {
    inner: Arc<Inner>,
}

/// The network's settings that concern groups.
#[derive(Debug)]
pub(crate) struct Config {
    /// The number of founders for groups that declare none.
    pub(crate) founders: usize,
    /// The directory for logs and snapshots, if they are kept on disk.
    pub(crate) dir: Option<PathBuf>,
    /// Whether damaged logs are replaced from the peers.
    pub(crate) heal: bool,
    /// Peers to ask before founding alone.
    pub(crate) bootstrap: Vec<PeerId>,
    /// Whether every peer source must finish a lookup before this node founds a group alone.
    pub(crate) rendezvous: bool,
}

#[derive(Debug)]
struct Inner {
    config: Config,
    peer_table: PeerTable,
    peer: PeerId,
    tasks: Tasks,
    state: Mutex<State>,
    durable: watch::Sender<Disk>,
    /// The marker that forbids founding durable groups, while it exists.
    marker: watch::Sender<Option<PathBuf>>,
    volatile: Storage,
    /// Each outgoing snapshot transfer holds a slot.
    slots: Slots,
    turns: Turns,
}

#[derive(Debug, Default)]
struct State {
    joined: BTreeMap<GroupId, JoinedGroup>,
    /// Whether the task that opens the disk storage has been started.
    opening: bool,
    /// Whether the node is stopping. If so, nothing more is opened.
    stopping: bool,
    /// The shared state of each client on this node.
    clients: Vec<Weak<GroupInner>>,
}

/// A group that this node takes part in.
#[derive(Clone, Debug)]
pub(crate) struct JoinedGroup {
    pub(crate) shared: Arc<GroupInner>,
    pub(crate) options: Arc<Options>,
    /// Whether this node may become a voter.
    writer: bool,
    pub(crate) stop: watch::Sender<Stop>,
    /// `None` if the group is refused.
    pub(crate) dialer: Option<Arc<Dialer>>,
    /// The typed state, for further handles.
    local: Arc<dyn std::any::Any + Send + Sync>,
}

impl Groups {
    pub(crate) fn start(
        config: Config,
        pool: Pool,
        connections: mpsc::Receiver<Connection>,
        discovery: Discovery,
        tasks: Tasks,
    ) -> Self {
        let peer = discovery.me().peer();
        let volatile = Storage::volatile(&tasks);
        let peer_table = PeerTable::start(pool, connections, discovery, tasks.clone());
        let inner = Inner {
            config,
            peer_table,
            peer,
            tasks,
            state: Mutex::default(),
            durable: watch::Sender::new(Disk::Opening),
            marker: watch::Sender::new(None),
            volatile,
            slots: Slots::default(),
            turns: Turns::default(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Returns a builder for the named group, with a hand-written state machine.
    pub fn builder<M: StateMachine>(&self, name: impl Into<String>) -> GroupBuilder<M> {
        self.of(name.into())
    }

    /// Returns a builder for the named group, with any kind of application.
    pub(crate) fn of<M>(&self, name: String) -> GroupBuilder<M> {
        GroupBuilder {
            groups: self.clone(),
            name,
            options: Options::default(),
            refused: None,
            machine: PhantomData,
        }
    }

    /// Joins the named group as a writer, with default options and a hand-written state machine. A
    /// writer may be chosen as a voter.
    pub fn join<M: StateMachine>(&self, name: impl Into<String>) -> Group<M> {
        self.builder(name).join()
    }

    /// Connects to the named group as a client, with default options and a hand-written state
    /// machine. A client holds no replica.
    pub fn connect<M: StateMachine>(&self, name: impl Into<String>) -> GroupClient<M> {
        self.builder(name).connect()
    }

    /// Follows the named group as an observer, with default options and a hand-written state
    /// machine. An observer never votes.
    pub fn observe<M: StateMachine>(&self, name: impl Into<String>) -> Group<M> {
        self.builder(name).observe()
    }

    /// Lets this node found durable groups again, after its damaged logs were moved aside.
    ///
    /// Call this only once every group of the node is online again. A group that no other node holds
    /// is founded again with an empty state. Removing the file `groups/groups.no-founding` from the
    /// data directory has the same effect.
    ///
    /// # Errors
    /// Fails if that file cannot be removed.
    pub async fn allow_founding(&self) -> io::Result<()> {
        match self.inner.config.dir.clone() {
            Some(dir) => rt::blocking(move || aside::allow_founding(&dir)).await,
            None => Ok(()),
        }
    }

    pub(crate) fn peer_table(&self) -> &PeerTable {
        &self.inner.peer_table
    }

    /// The types of every group that this node has joined or connected to.
    pub(crate) fn types(&self) -> BTreeMap<String, GroupTypes> {
        let mut all = self.clients();
        all.extend(
            lock(&self.inner.state)
                .joined
                .values()
                .map(|joined| joined.shared.clone()),
        );
        all.iter()
            .map(|group| {
                (
                    group.name().into(),
                    GroupTypes::of(group.program().schemas()),
                )
            })
            .collect()
    }

    /// Describes the status of every group.
    pub(crate) fn explain(&self) -> Vec<GroupExplanation> {
        let joined: Vec<Arc<GroupInner>> = {
            let state = lock(&self.inner.state);
            let joined = state.joined.values();
            joined.map(|joined| joined.shared.clone()).collect()
        };
        // Online clients are left out, as they have nothing to report.
        let clients = self.clients().into_iter();
        let clients = clients.filter(|client| !client.status().borrow().online);
        let explained = joined.into_iter().chain(clients);
        explained.map(|shared| explanation(&shared)).collect()
    }

    /// Stops all groups gracefully: each group hands over and notifies its peers first.
    pub(crate) async fn stop(&self) {
        let joined: Vec<JoinedGroup> = {
            let mut state = lock(&self.inner.state);
            state.stopping = true;
            state.joined.values().cloned().collect()
        };
        for group in &joined {
            group
                .stop
                .send_modify(|stop| *stop = (*stop).max(Stop::Shutdown));
        }
        let ended = async {
            for group in &joined {
                let mut status = group.shared.status().subscribe();
                let ended = |status: &crate::groups::common::status::GroupStatus| {
                    matches!(status.phase, Phase::Ended(_))
                };
                // A driver that is gone has ended too.
                drop(status.wait_for(ended).await);
            }
        };
        if rt::timeout(HAND_OVER, ended).await.is_err() {
            warn!("not every group was handed over in time");
        }
        let clients = self.clients().into_iter();
        join_all(clients.map(|client| close(client, GOODBYE))).await;
        let says_goodbye = !joined.is_empty();
        for group in joined {
            group.shared.end(CloseReason::Closed);
        }
        if says_goodbye {
            self.inner.peer_table.flush(GOODBYE).await;
        }
        let durable = self.inner.durable.borrow().clone();
        if let Disk::Open(storage) = durable {
            storage.close().await;
        }
    }

    fn enter<M: Application>(&self, name: String, options: Options, writer: bool) -> Group<M> {
        let id = GroupId::from_name(&name);
        let mut state = lock(&self.inner.state);
        if let Some(joined) = state.joined.get(&id) {
            // A running observer cannot be upgraded to a writer.
            let same = *joined.options == options && (joined.writer || !writer);
            let local = joined.local.clone().downcast::<Local<M>>();
            return match local {
                Ok(local) if same => Group::new(joined.clone(), (*local).clone()),
                _ => self.refused(&name, options, Refusal::Declared),
            };
        }
        let has_dir = self.inner.config.dir.is_some();
        let (program, resolved) = match self.resolve::<M>(options.clone(), has_dir) {
            Ok(_) if cfg!(panic = "abort") => {
                return self.refused(&name, options, Refusal::PanicAbort);
            }
            Ok(resolved) => resolved,
            Err(why) => return self.refused(&name, options, why),
        };
        let (local, hosted) = host::<M>(&program);
        let dialer = Some(self.dialer(&program, &resolved));
        let shared = self.host(&name, program, &resolved);
        let stop = watch::Sender::new(Stop::No);
        let joined = JoinedGroup {
            shared: shared.clone(),
            options: Arc::new(options),
            writer,
            stop: stop.clone(),
            dialer,
            local: Arc::new(local.clone()),
        };
        state.joined.insert(id, joined.clone());
        drop(state);
        let hosting = shared.clone();
        let driving = DriverHandle {
            groups: self.clone(),
            shared,
            resolved,
            writer,
            hosted: Arc::new(hosted),
            separate: Arc::new(move || host::<M>(hosting.program()).1()),
            stop,
        };
        driving.start(&name);
        Group::new(joined, local)
    }

    /// Creates the state that the handles of a newly joined group share.
    fn host(&self, name: &str, program: Program, resolved: &ResolvedOptions) -> Arc<GroupInner> {
        for hazard in program.hazards() {
            warn!(group = name, "{hazard}");
        }
        let awaited = if resolved.founders == 1 {
            warn!(
                group = name,
                "founded by one node alone: development mode; say `founders = 3` for production"
            );
            self.awaited()
        } else {
            Vec::new()
        };
        let (peer, tasks) = (self.inner.peer, &self.inner.tasks);
        let shared = GroupInner::hosting(name, peer, program, awaited, tasks);
        shared.explained_by(
            self.inner.peer_table.discovery(),
            resolved.options.fail_fast,
        );
        shared
            .status()
            .send_modify(|it| it.durable = resolved.durable);
        // The member before this one may have stopped.
        self.inner.peer_table.set_sickness(shared.id(), None);
        shared
    }

    fn dialer(&self, program: &Program, resolved: &ResolvedOptions) -> Arc<Dialer> {
        Arc::new(Dialer {
            peer_table: self.inner.peer_table.downgrade(),
            key: resolved.key,
            tickets: resolved.options.tickets.clone(),
            version: Version::of(program, resolved.terms.fingerprint),
        })
    }

    /// Validates an application's program and options.
    fn resolve<M: Application>(
        &self,
        options: Options,
        has_dir: bool,
    ) -> Result<(Program, ResolvedOptions), Refusal> {
        let (program, fingerprint) =
            Program::of::<M>().map_err(|why| Refusal::BadOptions(why.to_string()))?;
        let resolved = options.resolve(self.inner.config.founders, has_dir, fingerprint)?;
        Ok((program, resolved))
    }

    /// Connects a client to a group.
    fn client<M: Application>(&self, name: &str, options: &Options) -> Caller {
        let timeout = options.command_timeout;
        // Durability concerns only the members.
        let options = Options {
            durable: Durability::IfPossible,
            ..options.clone()
        };
        let (program, resolved) = match self.resolve::<M>(options, false) {
            Ok(resolved) => resolved,
            Err(why) => return self.refused_client(name, timeout, why),
        };
        self.serve(name, program, resolved, timeout)
    }

    /// Connects a client after validation. This part is not generic over the application.
    fn serve(
        &self,
        name: &str,
        program: Program,
        resolved: ResolvedOptions,
        timeout: Duration,
    ) -> Caller {
        let tasks = self.inner.tasks.child();
        let dialer = self.dialer(&program, &resolved);
        let shared = GroupInner::hosting(name, self.inner.peer, program, Vec::new(), &tasks);
        shared.explained_by(
            self.inner.peer_table.discovery(),
            resolved.options.fail_fast,
        );
        let stopping = {
            let mut state = lock(&self.inner.state);
            state.clients.retain(|client| client.strong_count() > 0);
            state.clients.push(Arc::downgrade(&shared));
            state.stopping
        };
        if stopping {
            shared.end(CloseReason::Closed);
        }
        let connector = Connector {
            shared: shared.clone(),
            peer_table: self.inner.peer_table.clone(),
            dialer: dialer.clone(),
            progress: shared.progress().clone(),
            tasks: tasks.clone(),
        };
        let span = info_span!("client", name);
        tasks.spawn(connector.run().instrument(span));
        Caller {
            timeout,
            connected: Some(Connected::new(shared.clone(), dialer, tasks)),
            shared,
        }
    }

    /// Creates a client on which every call fails with the refusal.
    fn refused_client(&self, name: &str, timeout: Duration, why: Refusal) -> Caller {
        warn!(group = name, %why, "the client is refused");
        let shared = GroupInner::new(name, self.inner.peer, Vec::new(), &self.inner.tasks);
        shared.refuse(why);
        Caller {
            shared,
            timeout,
            connected: None,
        }
    }

    fn clients(&self) -> Vec<Arc<GroupInner>> {
        let state = lock(&self.inner.state);
        state.clients.iter().filter_map(Weak::upgrade).collect()
    }

    /// Creates a handle on which every call fails with the refusal.
    fn refused<M: Application>(&self, name: &str, options: Options, why: Refusal) -> Group<M> {
        warn!(group = name, %why, "the group is refused");
        let shared = GroupInner::new(name, self.inner.peer, Vec::new(), &self.inner.tasks);
        shared.refuse(why);
        let local = ErasedMachine::<M>::new().local();
        let joined = JoinedGroup {
            shared,
            options: Arc::new(options),
            writer: false,
            stop: watch::Sender::new(Stop::Shutdown),
            dialer: None,
            local: Arc::new(local.clone()),
        };
        Group::new(joined, local)
    }

    /// The peers and peer sources to ask before founding alone.
    fn awaited(&self) -> Vec<Awaited> {
        let config = &self.inner.config;
        let peers = config.bootstrap.iter().copied().map(Awaited::Peer);
        let rendezvous = config
            .rendezvous
            .then_some(Awaited::Rendezvous("a source of peers"));
        peers.chain(rendezvous).collect()
    }

    /// Waits until this node has the tickets that the group requires. Meanwhile, the group's status
    /// names the missing ticket.
    ///
    /// Without this wait, the peers would refuse the node, and the node would found a separate
    /// group.
    async fn admitted(&self, required: &RequiredTickets, shared: &GroupInner) {
        let discovery = self.inner.peer_table.discovery();
        let mut edits = discovery.edits();
        loop {
            edits.mark_unchanged();
            let Err(denial) = required.check_now(&discovery.me()) else {
                break;
            };
            let again = denial.again;
            shared.wait_for(Unavailable::Ticket {
                class: denial.class,
                why: denial.why,
            });
            tokio::select! {
                biased;
                // The network owns the sender, so the channel stays open.
                _ = edits.changed() => {}
                () = tickets::sleep_until_recheck(again) => {}
            }
        }
        shared.status().send_modify(|status| {
            if matches!(status.unavailable, Some(Unavailable::Ticket { .. })) {
                status.unavailable = None;
            }
        });
    }

    /// Waits for a group's storage, which is opened on first use and reopened after a failure.
    /// While opening fails, the group's status has the error.
    async fn storage(&self, group: &DriverHandle) -> Option<Storage> {
        if !group.resolved.durable {
            return Some(self.inner.volatile.clone());
        }
        let dir = self.inner.config.dir.clone()?;
        let opens = !std::mem::replace(&mut lock(&self.inner.state).opening, true);
        if opens {
            let (groups, dir) = (self.clone(), dir.clone());
            self.inner
                .tasks
                .spawn(async move { groups.keep_open(dir).await });
        }
        let mut open = self.inner.durable.subscribe();
        loop {
            let opened = open.borrow_and_update().clone();
            match opened {
                // The status keeps the storage error until the driver runs again, because even a
                // full disk can be opened.
                Disk::Open(storage) if storage.failure().borrow().is_none() => {
                    return Some(storage);
                }
                Disk::Open(_) | Disk::Opening => {}
                Disk::OpenFailed { why, is_full } => {
                    let (dir, text) = (dir.clone(), why.clone());
                    group.wait_for_storage(Some(Unavailable::Storage { dir, why }), is_full, &text);
                }
            }
            open.changed().await.ok()?;
        }
    }

    /// Keeps the disk storage open. After a failure, reopens the storage, which verifies its
    /// contents.
    async fn keep_open(&self, dir: PathBuf) {
        let mut keeper = DiskKeeper {
            dir,
            heals: self.inner.config.heal,
            disk: self.inner.durable.clone(),
            marker: self.inner.marker.clone(),
            tasks: self.inner.tasks.clone(),
            damage: None,
            refused: None,
        };
        while !lock(&self.inner.state).stopping {
            if let Some(damage) = keeper.serve().await
                && self.is_led_elsewhere().await
                && !lock(&self.inner.state).stopping
                && keeper.replace(damage).await
            {
                continue;
            }
            rt::sleep(rt::jitter(REOPEN)).await;
        }
    }

    /// Whether a group that waits for the disk has a leader with a quorum. This node runs no member of
    /// such a group, so the quorum consists of other voters.
    async fn is_led_elsewhere(&self) -> bool {
        let joined: Vec<JoinedGroup> = lock(&self.inner.state).joined.values().cloned().collect();
        let waiting = joined.iter().filter(|joined| {
            let status = joined.shared.status().borrow();
            matches!(status.unavailable, Some(Unavailable::Storage { .. }))
        });
        let names: Vec<String> = waiting.map(|joined| joined.shared.name().into()).collect();
        let reports = join_all(names.into_iter().map(|name| self.report(name))).await;
        let mut reports = reports.into_iter().flatten();
        reports.any(|report| report.has_leader_with_quorum())
    }
}

/// Runs a group's driver, and restarts it after a storage failure.
struct DriverHandle {
    groups: Groups,
    shared: Arc<GroupInner>,
    resolved: ResolvedOptions,
    writer: bool,
    hosted: crate::groups::member::driver::MakeMachine,
    separate: crate::groups::member::driver::MakeMachine,
    stop: watch::Sender<Stop>,
}

impl DriverHandle {
    /// Spawns the driver. This function is not generic, so that user crates do not have to compile
    /// the driver for each application.
    fn start(self, name: &str) {
        let span = info_span!("group", name);
        let tasks = self.groups.inner.tasks.clone();
        tasks.spawn(self.run().instrument(span));
    }

    async fn run(self) {
        let mut stop = self.stop.subscribe();
        loop {
            let storage = async {
                let tickets = &self.resolved.options.tickets;
                self.groups.admitted(tickets, &self.shared).await;
                self.groups.storage(&self).await
            };
            let storage = tokio::select! {
                biased;
                storage = storage => Some(storage),
                // A group that never opened has no peers to notify. `self` owns the sender, so the
                // channel stays open.
                _ = stop.wait_for(|stop| *stop != Stop::No) => None,
            };
            let (ending, failure) = match storage {
                Some(Some(storage)) => {
                    let ending = Box::pin(self.drive(storage.clone())).await;
                    let failure = storage.failure().borrow().clone();
                    (blamed(ending, failure.as_ref()), failure)
                }
                Some(None) => return,
                None => (DriverExit::Asked, None),
            };
            let (text, ended) = match ending {
                DriverExit::Asked => ("left".to_owned(), Some(CloseReason::Closed)),
                DriverExit::Halted(why) => (why.clone(), Some(CloseReason::Stopped(why))),
                DriverExit::Refused(why) => (why.to_string(), Some(CloseReason::Refused(why))),
                DriverExit::Storage(why) => (why, None),
            };
            let Some(ended) = ended else {
                warn!(why = text, "the group waits for its storage");
                let full = self.full(failure.as_ref(), &text);
                let is_full = full.is_some();
                self.wait_for_storage(full, is_full, &text);
                rt::sleep(rt::jitter(REOPEN)).await;
                continue;
            };
            let is_stopped = matches!(ended, CloseReason::Stopped(_));
            self.set_sickness(is_stopped.then(|| format!("stopped: {text}")), true);
            match &ended {
                CloseReason::Stopped(why) => warn!(why, "the replica stopped for good"),
                CloseReason::Refused(why) => warn!(%why, "the group is refused"),
                CloseReason::Superseded | CloseReason::Closed => {}
            }
            // Remove the group first: a caller that sees the status end may rejoin immediately, and
            // finds the old handle closed.
            lock(&self.groups.inner.state)
                .joined
                .remove(&self.shared.id());
            self.shared.close(ended, text);
            return;
        }
    }

    /// Publishes a failure of the storage, to the handles and to the peers. With an `error`, calls fail at once.
    fn wait_for_storage(&self, error: Option<Unavailable>, is_full: bool, text: &str) {
        let kind = if is_full {
            "disk full"
        } else {
            "storage failed"
        };
        let why = format!("{kind}: {text}");
        let mut status = self.shared.status().borrow().clone();
        status.wait_for_storage(error.unwrap_or_else(|| Unavailable::NoProgress(why.clone())));
        self.shared.set_status(status);
        self.set_sickness(Some(why), false);
    }

    fn set_sickness(&self, why: Option<String>, is_final: bool) {
        let sickness = why.map(|why| Sickness {
            name: self.shared.name().into(),
            writer: self.writer,
            durable: self.resolved.durable,
            boot: self.shared.status().borrow().me.map(|me| me.boot),
            is_final,
            why,
        });
        let peer_table = &self.groups.inner.peer_table;
        peer_table.set_sickness(self.shared.id(), sickness);
    }

    /// The error that calls return immediately while the disk is full. After other failures, calls
    /// wait until the storage is reopened.
    fn full(&self, failure: Option<&Failure>, why: &str) -> Option<Unavailable> {
        let dir = self.groups.inner.config.dir.clone()?;
        let is_full = failure.is_some_and(Failure::is_disk_full);
        let why = why.to_owned();
        is_full.then_some(Unavailable::Storage { dir, why })
    }

    async fn drive(&self, storage: Storage) -> DriverExit {
        let inner = &self.groups.inner;
        let dir = inner.config.dir.as_ref().map(|dir| dir.join(SNAPSHOTS));
        let parts = DriverParts {
            shared: self.shared.clone(),
            resolved: self.resolved.clone(),
            writer: self.writer,
            machine: self.hosted.clone(),
            separate_machine: self.separate.clone(),
            peer_table: inner.peer_table.clone(),
            storage,
            volatile: inner.volatile.clone(),
            dir: dir.filter(|_| self.resolved.durable),
            marker: inner.marker.subscribe(),
            slots: inner.slots.clone(),
            turns: inner.turns.clone(),
            tasks: inner.tasks.clone(),
            stop: self.stop.subscribe(),
        };
        let started = Box::pin(Driver::start(parts)).await;
        match started.map(|driver| Box::pin(driver.run())) {
            Ok(running) => running.await,
            Err(ending) => ending,
        }
    }
}

/// Attributes the end of a driver to the storage failure, if there was one.
///
/// Another group may have hit the failure first. A read error or a closed storage then says nothing
/// about this group's data.
fn blamed(ending: DriverExit, failure: Option<&Failure>) -> DriverExit {
    match (ending, failure) {
        (DriverExit::Halted(_) | DriverExit::Storage(_), Some(failure)) => {
            DriverExit::Storage(failure.to_string())
        }
        (ending, _) => ending,
    }
}

/// Configures how this node takes part in a group. Returned by [`Groups::builder`].
#[derive(Debug)]
#[must_use = "call `join` or `observe` to take part"]
pub struct GroupBuilder<M> {
    pub(crate) groups: Groups,
    pub(crate) name: String,
    pub(crate) options: Options,
    /// If set, every handle from this builder is refused.
    pub(crate) refused: Option<Refusal>,
    pub(crate) machine: PhantomData<fn() -> M>,
}

impl<M: Application> GroupBuilder<M> {
    /// Makes every handle from this builder fail with `why`.
    pub(crate) fn refused(mut self, why: Refusal) -> Self {
        self.refused = Some(why);
        self
    }

    setters!();

    /// Replaces the declared name. Two types with different declared names can thus be versions of one
    /// group, as a test of a deployment needs.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Joins the group as a writer, which may be chosen as a voter.
    pub fn join(self) -> Group<M> {
        self.enter(true)
    }

    /// Follows the group as an observer, which never votes.
    pub fn observe(self) -> Group<M> {
        self.enter(false)
    }

    /// Connects to the group as a client, which holds no replica and is not a member.
    ///
    /// The relevant options are `command_timeout`, `key` and `ticket`. The key and the tickets must
    /// match the members' settings.
    pub fn connect(self) -> GroupClient<M> {
        let Options {
            command_timeout, ..
        } = self.options;
        GroupClient::new(match self.refused {
            Some(why) => self.groups.refused_client(&self.name, command_timeout, why),
            None => self.groups.client::<M>(&self.name, &self.options),
        })
    }

    fn enter(self, writer: bool) -> Group<M> {
        match self.refused {
            Some(why) => self.groups.refused(&self.name, self.options, why),
            None => self.groups.enter(self.name, self.options, writer),
        }
    }
}

pub(crate) fn explanation(shared: &GroupInner) -> GroupExplanation {
    let status = shared.status().borrow().clone();
    let is_over = status.online || matches!(status.phase, Phase::Ended(_) | Phase::Superseded);
    GroupExplanation {
        name: shared.name().into(),
        id: shared.id(),
        version: shared.progress().get(),
        obstacle: if is_over { None } else { shared.obstacle() },
        status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A starting group must not stop permanently because another group has just found the disk
    /// full.
    #[test]
    fn read_error_is_blamed_on_failed_storage() {
        let halted = || DriverExit::Halted("the log cannot be read".into());
        let failure = Failure::Io {
            path: "groups.redb".into(),
            kind: io::ErrorKind::StorageFull,
            reason: "no space".into(),
        };
        let closed = DriverExit::Storage(Failure::Closed.to_string());
        for ending in [halted(), closed] {
            let DriverExit::Storage(why) = blamed(ending, Some(&failure)) else {
                panic!("expected a storage failure");
            };
            assert!(
                why.contains("groups.redb") && why.contains("disk is full"),
                "{why}"
            );
        }
        assert!(matches!(blamed(halted(), None), DriverExit::Halted(_)));
        assert!(matches!(
            blamed(DriverExit::Asked, Some(&failure)),
            DriverExit::Asked
        ));
    }
}
