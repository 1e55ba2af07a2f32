//! The entry point for joining, observing and connecting to groups.

use std::{
    any::Any,
    io,
    marker::PhantomData,
    sync::{Arc, Weak},
    time::Duration,
};

use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, lock, watch},
};
use mosaik_groups::{
    client::local_group::LocalGroup,
    common::{
        error::Refusal,
        options::{Durability, Options, ResolvedOptions},
    },
    machine::{Application, Machine, Program, ProgramType, StateMachine, StateType},
    member::{driver::Stop, peers::PeerTable},
    remote::{Connected, Purpose},
    schema::{GroupTypes, Selector},
    storage::aside,
    supervisor::{
        facts::NodeFacts,
        member_task::{MemberTask, check_new_name},
        node::{Config, JoinedGroup, Node, Placement, Side},
        stored,
    },
};
use mosaik_net::{
    declare::Draft,
    mesh::Mesh,
    transport::{Connection, tcp::TcpCarrier},
};
use tokio::sync::mpsc;
use tracing::warn;

use super::{
    caller::Caller, condition::When, group::Group, group_client::GroupClient, lead::LeadTask,
    listing::Listing, setters::setters,
};
use crate::groups::admin;

/// The groups of a node, returned by [`Network::groups`](crate::Network::groups).
///
/// A type with [`#[mosaik::group]`](macro@crate::group) has its own constructors, such as `Bank::join(&network)`. Prefer those.
/// The constructors here are for a hand-written [`StateMachine`].
#[derive(Clone, Debug)]
pub struct Groups {
    pub(super) inner: Arc<Node>,
}

impl Groups {
    pub(crate) fn start(
        config: Config,
        mesh: Mesh,
        connections: mpsc::Receiver<Connection>,
        tcp: TcpCarrier,
        placement: Arc<dyn Placement>,
    ) -> Self {
        let peer_table = PeerTable::start(
            mesh,
            connections,
            tcp,
            admin::serve,
            config.restore.clone(),
            config.operator_secret.clone(),
        );
        Self {
            inner: Node::new(config, peer_table, admin::is_led, placement),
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

    /// The groups of the node that holds `member`, unless that node has stopped.
    pub(crate) fn of_member(member: &Group<()>) -> Option<Self> {
        member.joined().node.upgrade().map(|inner| Self { inner })
    }

    /// The options of this node's member of a group.
    pub(crate) fn joined_options(&self, name: &str) -> Option<Options> {
        let state = lock(&self.inner.state);
        state
            .joined
            .get(&GroupId::from_name(name))
            .map(|joined| (*joined.options).clone())
    }

    /// The caller of this node's member of a group, if that member runs with these options.
    pub(crate) fn joined_caller(&self, name: &str, options: &Options) -> Option<Caller> {
        let joined = lock(&self.inner.state)
            .joined
            .get(&GroupId::from_name(name))?
            .clone();
        let is_usable = *joined.options == *options && joined.shared.routes().borrow().is_ok();
        is_usable.then(|| Group::stateless(joined).caller())
    }

    /// The node, for a handle that must not keep it alive.
    pub(crate) fn node(&self) -> Weak<Node> {
        Arc::downgrade(&self.inner)
    }

    pub(crate) fn data_dir(&self) -> Option<&std::path::Path> {
        self.inner.config.dir.as_deref()?.parent()
    }

    /// See [`Builder::tail_memory`](crate::Builder::tail_memory).
    pub(crate) fn tail_memory(&self) -> u64 {
        self.inner.config.tail_memory as u64
    }

    pub(crate) fn peer_table(&self) -> &PeerTable {
        &self.inner.peer_table
    }

    /// Whether this node is being drained, or is drained.
    pub(crate) fn is_draining(&self) -> bool {
        self.peer_table().own_writers().is_draining()
    }

    /// Describes the clients of this node, and then its members.
    pub(crate) fn listings(&self) -> Vec<Listing> {
        let listing = |group: &LocalGroup, options: Option<&Options>| Listing {
            state_type: None,
            name: group.name().into(),
            types: GroupTypes::of(group.program().schemas()),
            is_placed: group.placer().is_some(),
            has_data_dir: Some(self.data_dir().is_some()),
            options: options.map(|options| {
                options.with(|own| own.founders = own.founders.or(Some(self.inner.config.founders)))
            }),
        };
        let clients = self.inner.clients();
        let members: Vec<_> = lock(&self.inner.state).joined.values().cloned().collect();
        let clients = clients.iter().map(|client| listing(client, None));
        let members = members
            .iter()
            .map(|member| listing(&member.shared, Some(&member.options)));
        clients.chain(members).collect()
    }

    /// Begins the description of a group in which this node takes part.
    pub(crate) fn draft(&self, name: &str) -> Option<Draft> {
        let member = self.peer_table().local_member(&GroupId::from_name(name))?;
        Some(member.shared().program().schemas().get().running.draft())
    }

    /// Whether a peer has a client's tickets, and has proved the group's key to this node.
    pub(crate) fn has_admitted(&self, name: &str, peer: &PeerId) -> bool {
        let table = self.peer_table();
        let Some(member) = table.local_member(&GroupId::from_name(name)) else {
            return false;
        };
        let tickets = member.client_tickets();
        let has_key = member.keys().is_open() || table.has_proved(peer, member.keys());
        has_key && (tickets.is_empty() || table.mesh().authorize(peer, tickets).is_ok())
    }

    /// Gathers the facts for the node's status and its explanation.
    pub(crate) fn facts(&self) -> NodeFacts {
        NodeFacts::of(&self.inner)
    }

    /// Reads the data directory, so that the status covers the groups that the program does not join.
    pub(crate) fn find_unjoined(&self) {
        stored::find_unjoined(self.inner.clone());
    }

    /// Closes the logs that were still being opened during `stop`.
    pub(crate) async fn close_disk(&self) {
        self.inner.close_disk().await;
    }

    /// Sets the node that leader tasks get.
    pub(crate) fn belong_to(&self, network: Weak<dyn Any + Send + Sync>) {
        self.inner.network.get_or_init(|| network);
    }

    /// Waits until the member of a needed group is refused. Returns the group and the reason.
    pub(crate) async fn refused_member(
        &self,
        is_needed: &(dyn Fn(&str) -> bool + Sync),
    ) -> (String, String) {
        let shared = self.inner.refused_member(is_needed).await;
        let name = shared.name().into();
        (name, When::new(shared, None).closed().await)
    }

    /// Starts the time for stopping, and returns its length. The last snapshots get at most `for_snapshots` of that time.
    pub(crate) fn begin_grace(&self, for_snapshots: Duration) -> Duration {
        self.inner.begin_grace(for_snapshots)
    }

    /// Ends the leader tasks and the lock tasks. A lock is released through its group, so this precedes `stop`.
    pub(crate) async fn stop_tasks(&self, grace: Duration) {
        self.inner.turn_tasks.stop(grace).await;
    }

    /// Ends the leader tasks of the groups that serve jobs, which `stop_tasks` spares.
    pub(crate) async fn stop_job_tasks(&self, grace: Duration) {
        self.inner.job_tasks.stop(grace).await;
    }

    /// Lets other members take the leads, while the groups continue. This follows `stop_tasks`.
    pub(crate) fn yield_leads(&self) {
        let joined: Vec<_> = lock(&self.inner.state).joined.values().cloned().collect();
        for group in joined {
            let mut records = lock(&group.shared.task_state.records);
            records.has_stopped = true;
            group
                .shared
                .wish(|wishes| wishes.is_failing = records.is_unfit());
        }
    }

    /// Stops all groups gracefully.
    pub(crate) async fn stop(&self) {
        self.inner.stop().await;
    }

    fn enter(
        &self,
        of: &'static StateType,
        name: String,
        options: Options,
        writer: bool,
    ) -> JoinedGroup {
        let id = GroupId::from_name(&name);
        let mut state = lock(&self.inner.state);
        if let Some(joined) = state.joined.get(&id) {
            // A running observer cannot be upgraded to a writer.
            let same = *joined.options == options && (joined.writer || !writer);
            return match same && joined.local.state_type == of.program.id {
                true => joined.clone(),
                false => self.refused(of, &name, options, Refusal::Declared),
            };
        }
        if state.deleting.contains(&id) {
            let why = "its deletion is not finished; if that lasts, check the disk and restart";
            return self.refused(of, &name, options, Refusal::BadOptions(why.into()));
        }
        let has_dir = self.inner.config.dir.is_some();
        let (mut program, resolved) =
            match self.resolve(of.program, &name, options.clone(), has_dir) {
                Ok(_) if cfg!(panic = "abort") => {
                    return self.refused(of, &name, options, Refusal::PanicAbort);
                }
                Ok(resolved) => resolved,
                Err(why) => return self.refused(of, &name, options, why),
            };
        let resources = &self.inner.config.resources;
        let tasks = match writer.then(|| LeadTask::all(of, resources)).transpose() {
            Ok(tasks) => tasks.unwrap_or_default(),
            Err(why) => return self.refused(of, &name, options, why),
        };
        program.assigned_name = options.generation.map(|_| name.as_str().into());
        if let Some(relation) = options.relation.0.clone() {
            program.schemas().relate(relation);
        }
        let machine = Machine::new(of, &program);
        let dialer = Some(self.inner.dialer(&program, &resolved));
        let shared = self.inner.host(&name, program, &resolved);
        let stop = watch::Sender::new(Stop::No);
        let joined = JoinedGroup {
            shared: shared.clone(),
            options: Arc::new(options),
            writer,
            stop: stop.clone(),
            dialer,
            node: Arc::downgrade(&self.inner),
            local: Arc::new(machine.local()),
        };
        state.joined.insert(id, joined.clone());
        if resolved.durable {
            state.on_durable_join(id);
        }
        let writers = self.peer_table().own_writers();
        writers.enter(&name, writer, resolved.is_guarded());
        drop(state);
        let hosting = shared.clone();
        let driving = MemberTask {
            node: self.inner.clone(),
            shared,
            resolved,
            hosted: Arc::new(move || machine.share()),
            separate: Arc::new(move || Machine::new(of, hosting.program())),
            stop,
        };
        for task in tasks {
            task.start(&joined, resources);
        }
        // Timers wait only for the tasks that are known by now.
        driving.start(&name);
        joined
    }

    /// Returns the schemas of this type. Fails if this node would refuse each of its writers.
    pub(crate) fn check_member<M: Application>(
        &self,
        name: &str,
        options: &Options,
    ) -> Result<Arc<Selector>, Refusal> {
        self.check_writer(StateType::of::<M>(), name, options)
    }

    fn check_writer(
        &self,
        of: &StateType,
        name: &str,
        options: &Options,
    ) -> Result<Arc<Selector>, Refusal> {
        let voters = options.founders.unwrap_or(self.inner.config.founders) | 1;
        let (program, _) = self.resolve(
            of.program,
            name,
            options.with(|own| own.voters = voters),
            true,
        )?;
        LeadTask::all(of, &self.inner.config.resources)?;
        Ok(program.schemas().clone())
    }

    /// Validates a group's name, program and options.
    fn resolve(
        &self,
        of: &ProgramType,
        name: &str,
        options: Options,
        has_dir: bool,
    ) -> Result<(Program, ResolvedOptions), Refusal> {
        let (program, fingerprint) =
            Program::of_type(of).map_err(|why| Refusal::BadOptions(why.to_string()))?;
        let resolved = options.resolve(self.inner.config.founders, has_dir, fingerprint)?;
        // The disk may hold a group of any name. The member's task checks that.
        if self.inner.config.dir.is_none() {
            check_new_name(name)?;
        }
        Ok((program, resolved))
    }

    /// Connects a client to a group.
    fn client(&self, of: &ProgramType, name: &str, options: &Options) -> Caller {
        let timeout = options.command_timeout;
        // Durability concerns only the members.
        let options = options.with(|own| own.durable = Durability::IfPossible);
        // The layer that places a group keeps its clients itself.
        let purpose = (!options.is_placed.0).then(|| Purpose {
            group: GroupId::from_name(name),
            program: of.id,
            // Each handle has its own timeout.
            options: options.with(|own| own.command_timeout = Duration::ZERO),
        });
        if let Some(kept) = purpose
            .as_ref()
            .and_then(|purpose| self.inner.kept_client(purpose))
        {
            return caller_of(kept, timeout);
        }
        match self.resolve(of, name, options, false) {
            Ok((program, resolved)) => caller_of(
                self.inner.connect(name, program, resolved, purpose),
                timeout,
            ),
            Err(why) => self.refused_client(name, timeout, why),
        }
    }

    /// Connects a client whose program is made at run time.
    pub(super) fn client_of(
        &self,
        name: &str,
        program: Program,
        options: Options,
    ) -> Result<Caller, Refusal> {
        let timeout = options.command_timeout;
        let resolved = options.resolve(self.inner.config.founders, false, [0; 32])?;
        let connected = self.inner.connect(name, program, resolved, None);
        Ok(caller_of(connected, timeout))
    }

    /// Creates a client on which every call fails with the refusal.
    pub(crate) fn refused_client(&self, name: &str, timeout: Duration, why: Refusal) -> Caller {
        warn!(group = name, %why, "the client is refused");
        let caller = self.failing_client(name, timeout, why);
        self.inner.note_failed(&caller.shared, Side::Client);
        caller
    }

    /// Like `refused_client`, for a mistake that says nothing about the node's health.
    pub(crate) fn failing_client(&self, name: &str, timeout: Duration, why: Refusal) -> Caller {
        let shared = LocalGroup::new(name, self.inner.peer, Vec::new(), &self.inner.tasks);
        shared.refuse(why);
        Caller {
            shared,
            timeout,
            connected: None,
            permit: None,
            principal: None,
        }
    }

    /// Creates a handle on which every call fails with the refusal.
    fn refused(&self, of: &StateType, name: &str, options: Options, why: Refusal) -> JoinedGroup {
        warn!(group = name, %why, "the group is refused");
        let shared = LocalGroup::new(name, self.inner.peer, Vec::new(), &self.inner.tasks);
        // With `Declared`, the node has a member of this group already.
        if why != Refusal::Declared {
            self.inner.note_failed(&shared, Side::Member);
        }
        shared.refuse(why);
        self.inner.has_failed.send_replace(());
        JoinedGroup {
            shared,
            options: Arc::new(options),
            writer: false,
            stop: watch::Sender::new(Stop::Shutdown),
            dialer: None,
            node: Weak::new(),
            local: Arc::new((of.share)()),
        }
    }
}

fn caller_of(connected: Arc<Connected>, timeout: Duration) -> Caller {
    Caller {
        shared: connected.shared().clone(),
        timeout,
        connected: Some(connected),
        permit: None,
        principal: None,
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
    ///
    /// A node has only one member of each group, so joining again with the same options returns another
    /// handle to that member. If the options differ, or if the node already observes the group, all calls of
    /// the new handle fail with `Refusal::Declared`.
    pub fn join(self) -> Group<M> {
        Group::typed(self.cast().enter(const { StateType::of::<M>() }, true))
    }

    /// Follows the group as an observer, which never votes.
    pub fn observe(self) -> Group<M> {
        Group::typed(self.cast().enter(const { StateType::of::<M>() }, false))
    }

    /// Connects to the group as a client, which holds no replica and is not a member.
    ///
    /// The relevant options are `command_timeout`, `fail_fast`, `key`, `ticket` and `member_ticket`. The key and the tickets must
    /// match the members' settings.
    pub fn connect(self) -> GroupClient<M> {
        GroupClient::new(self.cast().caller(const { ProgramType::of::<M>() }))
    }
}

impl<M> GroupBuilder<M> {
    /// Changes the type of the state. A user's crate does not compile the methods of `GroupBuilder<()>`.
    pub(super) fn cast<N>(self) -> GroupBuilder<N> {
        GroupBuilder {
            groups: self.groups,
            name: self.name,
            options: self.options,
            refused: self.refused,
            machine: PhantomData,
        }
    }
}

impl GroupBuilder<()> {
    fn caller(self, of: &ProgramType) -> Caller {
        let timeout = self.options.command_timeout;
        match self.refused {
            Some(why) => self.groups.refused_client(&self.name, timeout, why),
            None => self.groups.client(of, &self.name, &self.options),
        }
    }

    fn enter(self, of: &'static StateType, writer: bool) -> JoinedGroup {
        match self.refused {
            Some(why) => self.groups.refused(of, &self.name, self.options, why),
            None if self.options.is_placed.0 && self.options.generation.is_none() => {
                let why =
                    "the directory opens the members of a keyed group; call `host_keys` or `keyed`";
                self.groups.refused(
                    of,
                    &self.name,
                    self.options,
                    Refusal::BadOptions(why.into()),
                )
            }
            None => self.groups.enter(of, self.name, self.options, writer),
        }
    }
}
