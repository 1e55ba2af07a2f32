//! Simulates a group under faults, with clients on every host, and checks their history.

mod auction;
mod odd;
mod online;
mod restores;
mod scripts;
mod steering;

use std::{
    cell::Cell,
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Group, Network,
    groups::{
        Durability, Event, Events, GroupBuilder, GroupClient, GroupError, GroupExplanation,
        StateMachine,
    },
    sim::{
        Campaign, Conditions, DiskNemesis, Fault, Host, Nemesis, Schedule, World,
        history::{History, Model, check_linearizable},
    },
};

pub use self::scripts::Script;
use self::{
    odd::Odd,
    restores::{Restores, Standby},
};
use crate::{
    campaign_faults, campaign_size,
    machines::{Change, Registers},
};

/// Number of registers that the clients share.
const KEYS: u64 = 8;
/// Maximum number of commands per client.
const COMMANDS: u64 = 150;
/// Spacing between the client ids of one host. Larger than the number of hosts.
const CLIENTS: u64 = 1000;
/// Number of concurrent operations per client in a crowded campaign.
const CROWD: u64 = 40;
/// How long a call waits for its result.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
/// Idle time after which a lazy group quiesces.
const QUIESCE_AFTER: Duration = Duration::from_millis(100);
/// One-way latency between distant hosts.
const WAN_LATENCY: Duration = Duration::from_millis(60);
/// How long a process that could not start stays down.
const RESTART: Duration = Duration::from_millis(500);
/// How long the group may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the states may take to become equal. They are equal once the clients have finished.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(900);

/// Whether this member sees the group as quiesced.
pub fn rests<M: StateMachine>(group: &Group<M>) -> bool {
    group.explain().to_string().contains("rests")
}

/// The topology and workload of a simulated group.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of hosts that join as writers.
    pub writers: usize,
    /// Number of hosts that join as observers.
    pub observers: usize,
    /// Number of hosts that hold no replica.
    pub clients: usize,
    /// Number of members that found the group.
    pub founders: usize,
    /// Whether the log is on disk.
    pub durable: bool,
    /// Whether clients pause long enough for the group to quiesce.
    pub lazy: bool,
    /// Whether the links between hosts have high latency.
    pub far: bool,
    /// Number of concurrent operations per client. A node batches concurrent commands.
    pub at_once: u64,
    /// Whether one writer runs a build that handles some commands differently.
    pub has_odd_member: bool,
    /// Whether an operator keeps exporting the group, and importing it into a second group.
    pub restores: bool,
    /// Whether the group has timers and a leader task, and gets a new program meanwhile. All hosts are writers.
    pub has_timers: bool,
    /// Whether an operator keeps moving the leadership and changing the voters, while all hosts read often.
    pub is_steered: bool,
    /// The faults that are added to those of the nemesis.
    pub script: Script,
}

/// A kind of campaign: a group and the faults to inject.
#[derive(Clone, Debug)]
pub struct Kind {
    /// The name that `campaign --kind` selects.
    pub name: &'static str,
    /// The topology and workload.
    pub plan: Plan,
    /// The faults to inject.
    pub nemesis: Nemesis,
    /// The failed syncs and damaged files to add.
    pub disks: DiskNemesis,
}

/// Frequent, short faults.
fn hasty() -> Nemesis {
    Nemesis {
        every: Duration::from_secs(2),
        longest: Duration::from_secs(6),
        duration: Duration::from_secs(15),
        ..Nemesis::default()
    }
}

/// Frequent, short faults without crashes.
fn no_crash() -> Nemesis {
    Nemesis {
        crash: 0,
        ..hasty()
    }
}

/// The campaigns that groups have to survive.
///
/// With twice as many writers as founders, faults begin after the founding. Otherwise both sides of a
/// partition might never learn of each other, and each found a charter.
pub fn kinds() -> Vec<Kind> {
    let lazy = |plan| Plan { lazy: true, ..plan };
    let far = |plan| Plan { far: true, ..plan };
    let clients = |clients, plan| Plan { clients, ..plan };
    // An in-memory log does not survive a crash, so crash only one host at a time.
    let alone = Nemesis {
        partition: 0,
        one_way: 0,
        pause: 0,
        every: Duration::from_secs(90),
        duration: Duration::from_secs(100),
        ..hasty()
    };
    let no_crash = no_crash();
    // Elections between distant hosts take seconds.
    let patient = Nemesis {
        every: Duration::from_secs(10),
        longest: Duration::from_secs(20),
        duration: Duration::from_secs(60),
        ..hasty()
    };
    let broken_disks = Nemesis { disk: 4, ..hasty() };
    let mut kinds = vec![
        kind("durable, 3 and an observer", plan(3, 1, 3, true), hasty()),
        kind(
            "volatile, 5 and an observer",
            plan(5, 1, 3, false),
            no_crash.clone(),
        ),
        kind("volatile, 3, a crash", plan(3, 0, 3, false), alone),
        kind("durable, 3, bad disks", plan(3, 0, 3, true), broken_disks),
        kind("lazy, 3", lazy(plan(3, 1, 3, true)), hasty()),
        kind(
            "lazy, volatile, 5",
            lazy(plan(5, 0, 3, false)),
            no_crash.clone(),
        ),
        kind("far, durable, 3", far(plan(3, 1, 3, true)), patient),
        kind("durable, 2", plan(2, 0, 2, true), hasty()),
        kind("durable, 7", plan(7, 0, 4, true), hasty()),
        kind("durable, 1", plan(1, 2, 1, true), hasty()),
        kind(
            "durable, 3, and clients",
            clients(3, plan(3, 0, 3, true)),
            hasty(),
        ),
        kind(
            "lazy, volatile, 5, and clients",
            lazy(clients(2, plan(5, 0, 3, false))),
            no_crash,
        ),
    ];
    kinds.extend(
        crowds()
            .into_iter()
            .chain(failing_disks())
            .chain(accidents())
            .chain(broken_links()),
    );
    kinds.extend(with_timers(&kinds));
    kinds.extend(scripted());
    kinds.extend(steered());
    kinds
}

/// The campaigns that test reads, with an observer and a client. Among four writers, a learner replaces a drained voter.
/// Among five, the number of voters changes.
fn steered() -> [Kind; 3] {
    let steered = |writers, durable| Plan {
        is_steered: true,
        clients: 1,
        ..plan(writers, 1, 3, durable)
    };
    [
        kind("steered, durable, 4", steered(4, true), hasty()),
        kind("steered, volatile, 4", steered(4, false), no_crash()),
        kind("steered, volatile, 5", steered(5, false), no_crash()),
    ]
}

/// The campaigns with a [`Script`].
fn scripted() -> [Kind; 4] {
    let with = |script, writers| Plan {
        script,
        lazy: script == Script::Crowd,
        has_timers: script == Script::WrongClock,
        restores: script == Script::WrongClock,
        ..plan(writers, 0, 3, true)
    };
    let rare = Nemesis {
        every: Duration::from_secs(15),
        duration: Duration::from_secs(45),
        degrade: 0,
        clock: 0,
        ..hasty()
    };
    [
        kind("durable, 10", with(Script::Crowd, 10), rare.clone()),
        kind("durable, 20", with(Script::Crowd, 20), rare.clone()),
        kind(
            "steps in the round trip",
            with(Script::Steps, 3),
            rare.clone(),
        ),
        kind("timers, a wrong clock", with(Script::WrongClock, 3), rare),
    ]
}

/// The campaigns with timers and leader tasks. Each has the faults of another campaign.
fn with_timers(kinds: &[Kind]) -> [Kind; 6] {
    [
        ("timers, 3", "durable, 3, restores"),
        ("timers, bad disks", "durable, 3, bad disks"),
        ("timers, failed syncs", "durable, 3, failed syncs"),
        ("timers, damaged files", "durable, 3, damaged files"),
        ("timers, broken links", "broken links, lazy, 5"),
        ("timers, far", "far, durable, 3"),
    ]
    .map(|(name, other)| {
        let other = kinds
            .iter()
            .find(|kind| kind.name == other)
            .unwrap()
            .clone();
        let plan = Plan {
            has_timers: true,
            restores: true,
            far: other.plan.far,
            ..plan(other.plan.writers, 0, other.plan.founders, true)
        };
        Kind {
            name,
            plan,
            ..other
        }
    })
}

/// The campaigns in which syncs fail, or the logs of a minority are damaged.
fn failing_disks() -> [Kind; 3] {
    let logs = ["redb", "wal", "mark"].map(|extension| format!("data/groups/groups.{extension}"));
    let damage = |count| DiskNemesis::default().damage(count, logs.clone());
    let with = |disks, kind| Kind { disks, ..kind };
    let syncs = DiskNemesis::default().failed_syncs(4);
    [
        with(
            syncs,
            kind("durable, 3, failed syncs", plan(3, 0, 3, true), hasty()),
        ),
        with(
            damage(3),
            kind("durable, 3, damaged files", plan(3, 0, 3, true), hasty()),
        ),
        with(
            damage(4),
            kind("durable, 5, damaged files", plan(5, 0, 5, true), hasty()),
        ),
    ]
}

/// The campaigns with a member of another behaviour, and with exports and imports.
fn accidents() -> [Kind; 3] {
    let odd = |plan| Plan {
        has_odd_member: true,
        ..plan
    };
    let restores = Plan {
        restores: true,
        ..plan(3, 0, 3, true)
    };
    [
        kind(
            "durable, 3, an odd member",
            odd(plan(3, 0, 3, true)),
            hasty(),
        ),
        kind(
            "volatile, 5, an odd member",
            odd(plan(5, 0, 3, false)),
            no_crash(),
        ),
        kind("durable, 3, restores", restores, hasty()),
    ]
}

/// The campaigns in which single links break for a long time.
fn broken_links() -> [Kind; 2] {
    let links = Nemesis {
        partition: 1,
        one_way: 12,
        degrade: 0,
        crash: 0,
        pause: 0,
        clock: 0,
        every: Duration::from_secs(6),
        shortest: Duration::from_secs(2),
        longest: Duration::from_secs(30),
        duration: Duration::from_secs(25),
        ..Nemesis::default()
    };
    let watched = Plan {
        clients: 1,
        ..plan(3, 1, 3, true)
    };
    let lazy = Plan {
        lazy: true,
        ..plan(5, 0, 3, false)
    };
    [
        kind(
            "broken links, 3, an observer and a client",
            watched,
            links.clone(),
        ),
        kind("broken links, lazy, 5", lazy, links),
    ]
}

/// The campaigns in which a node batches many concurrent commands.
fn crowds() -> [Kind; 2] {
    let crowded = |plan| Plan {
        at_once: CROWD,
        ..plan
    };
    let durable = Plan {
        clients: 1,
        ..plan(3, 0, 3, true)
    };
    [
        kind(
            "crowded, durable, 3, and a client",
            crowded(durable),
            hasty(),
        ),
        kind(
            "crowded, volatile, 5",
            crowded(plan(5, 0, 3, false)),
            no_crash(),
        ),
    ]
}

fn plan(writers: usize, observers: usize, founders: usize, durable: bool) -> Plan {
    Plan {
        writers,
        observers,
        clients: 0,
        founders,
        durable,
        lazy: false,
        far: false,
        at_once: 1,
        has_odd_member: false,
        restores: false,
        has_timers: false,
        is_steered: false,
        script: Script::None,
    }
}

fn kind(name: &'static str, plan: Plan, nemesis: Nemesis) -> Kind {
    Kind {
        name,
        plan,
        nemesis,
        disks: DiskNemesis::default(),
    }
}

/// Runs a campaign and returns the number of seeds run and the operation counts.
pub fn campaign(kind: &Kind, seeds: Range<u64>) -> (u64, Seen) {
    let seen = Cell::new(Seen::default());
    let hosts = kind.plan.writers + kind.plan.observers + kind.plan.clients;
    let campaign = Campaign::new(hosts)
        .seeds(seeds)
        .nemesis(campaign_faults(kind.nemesis.clone()))
        .disk_nemesis(kind.disks.clone());
    let seeds = campaign.run(|world, schedule| {
        seen.set(seen.get().and(run(world, schedule, kind.plan)));
    });
    (seeds, seen.get())
}

/// The operation counts of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Commands that were acknowledged.
    pub acknowledged: u64,
    /// Commands whose outcome was never known.
    pub unknown: u64,
    /// Queries that were answered.
    pub queries: u64,
    /// Imports that were acknowledged.
    pub imports: u64,
}

impl Seen {
    /// Returns the field-wise sum.
    pub fn and(self, other: Self) -> Self {
        Self {
            acknowledged: self.acknowledged + other.acknowledged,
            unknown: self.unknown + other.unknown,
            queries: self.queries + other.queries,
            imports: self.imports + other.imports,
        }
    }
}

/// An operation on the registers.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    /// Adds to a register.
    Change(Change),
    /// Reads the register with this key.
    Get(u64),
}

/// The sequential specification of the registers, for the linearizability check.
#[derive(Clone, Copy, Debug)]
pub struct Sequential;

impl Model for Sequential {
    type Op = Op;
    type Ret = u64;
    type Key = u64;
    type State = u64;

    fn key(&self, op: &Op) -> u64 {
        match op {
            Op::Change(change) => change.key,
            Op::Get(key) => *key,
        }
    }

    fn initial(&self, _: &u64) -> u64 {
        0
    }

    fn apply(&self, state: &mut u64, op: &Op) -> u64 {
        if let Op::Change(change) = op {
            *state += change.add;
        }
        *state
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Get(_))
    }
}

#[derive(Clone)]
enum Handle {
    Member(Group<Registers>),
    Odd(Group<Odd>),
    Client(GroupClient<Registers>),
}

impl Handle {
    /// Reads the state of a member. Returns `None` for a client.
    async fn state(&self) -> Option<Result<Registers, GroupError>> {
        match self {
            Self::Member(group) => Some(group.read(Registers::clone).await),
            Self::Odd(group) => Some(group.read(|odd| odd.0.clone()).await),
            Self::Client(_) => None,
        }
    }

    async fn online(&self) {
        match self {
            Self::Member(group) => group.when().online().await,
            Self::Odd(group) => group.when().online().await,
            Self::Client(client) => client.when().online().await,
        }
    }

    async fn offline(&self) {
        match self {
            Self::Member(group) => group.when().offline().await,
            Self::Odd(group) => group.when().offline().await,
            Self::Client(client) => client.when().offline().await,
        }
    }

    fn is_leader(&self) -> bool {
        match self {
            Self::Member(group) => group.is_leader(),
            Self::Odd(group) => group.is_leader(),
            Self::Client(_) => false,
        }
    }

    fn is_online(&self) -> bool {
        match self {
            Self::Member(group) => group.is_online(),
            Self::Odd(group) => group.is_online(),
            Self::Client(client) => client.is_online(),
        }
    }

    fn events(&self) -> Events {
        match self {
            Self::Member(group) => group.events(),
            Self::Odd(group) => group.events(),
            Self::Client(client) => client.events(),
        }
    }

    fn explain(&self) -> GroupExplanation {
        match self {
            Self::Member(group) => group.explain(),
            Self::Odd(group) => group.explain(),
            Self::Client(client) => client.explain(),
        }
    }

    async fn execute(&self, change: Change) -> Result<u64, GroupError> {
        match self {
            Self::Member(group) => group.execute(change).await,
            Self::Odd(group) => group.execute(change).await,
            Self::Client(client) => client.execute(change).await,
        }
    }

    async fn query(&self, key: u64) -> Result<u64, GroupError> {
        match self {
            Self::Member(group) => group.query(key).await,
            Self::Odd(group) => group.query(key).await,
            Self::Client(client) => client.query(key).await,
        }
    }
}

/// State shared by the tasks of a run.
#[derive(Clone)]
struct Run {
    world: World,
    plan: Plan,
    allows_rollback: bool,
    /// The periods in which a lost packet may still be in flight. They are known once the faults begin.
    lossy: Arc<OnceLock<Vec<Range<Duration>>>>,
    history: History<Op, u64>,
    ids: Arc<AtomicU64>,
    /// The handle of each host's current process.
    handles: Arc<Mutex<BTreeMap<String, Handle>>>,
    /// The node of each host's current process, if the plan is steered.
    networks: Arc<Mutex<BTreeMap<String, Network>>>,
    acknowledged: Arc<Mutex<Vec<u64>>>,
    /// The key of the last acknowledged command.
    last_changed: Arc<AtomicU64>,
    /// The number of acknowledged results that only the odd build returns.
    odd_results: Arc<AtomicU64>,
    /// The reason why the last health probe failed.
    last_error: Arc<Mutex<String>>,
    standbys: Arc<Mutex<BTreeMap<String, Standby>>>,
    restores: Arc<Mutex<Restores>>,
}

/// Runs one world with a schedule of faults and checks all guarantees.
///
/// # Panics
/// Panics if a guarantee is violated.
pub fn run(world: &World, schedule: &Schedule, plan: Plan) -> Seen {
    if !plan.has_odd_member {
        // No fault may look like a difference.
        world.require_equal_replicas();
    }
    if plan.far {
        world.set_conditions(Conditions {
            latency: WAN_LATENCY,
            jitter: WAN_LATENCY / 4,
            ..Conditions::default()
        });
    }
    let schedule = &plan.script.extend(world, schedule);
    match plan.has_timers {
        true => auction::run(world, schedule, plan),
        false => run_registers(world, schedule, plan),
    }
}

fn run_registers(world: &World, schedule: &Schedule, plan: Plan) -> Seen {
    let run = Run {
        world: world.clone(),
        plan,
        allows_rollback: has_damage_in_power_cut(schedule),
        lossy: Arc::default(),
        history: History::new(),
        ids: Arc::default(),
        handles: Arc::default(),
        networks: Arc::default(),
        acknowledged: Arc::default(),
        last_changed: Arc::default(),
        odd_results: Arc::default(),
        last_error: Arc::default(),
        standbys: Arc::default(),
        restores: Arc::default(),
    };
    let hosts = world.hosts();
    world.run(async {
        join_all(hosts.iter().enumerate().map(async |(n, host)| {
            if let Some(delay) = plan.script.start(world) {
                world.sleep(delay).await;
            }
            let run = run.clone();
            host.start(move |host| run.clone().run_process(host, n));
        }))
        .await;
        if has_damage(schedule) || plan.writers >= 2 * plan.founders {
            run.healed(&hosts).await;
        }
        run.note_losses(schedule);
        let is_over = Cell::new(false);
        let faults = async {
            schedule.carry_out(world).await;
            is_over.set(true);
        };
        let steering = async {
            if plan.is_steered {
                Box::pin(run.keep_steering(&hosts, &is_over)).await;
            }
        };
        let healing = async {
            tokio::join!(faults, run.keep_restoring(&hosts, &is_over), steering);
            tokio::time::timeout(RECOVERY_TIMEOUT, run.healed(&hosts)).await
        };
        let healed = tokio::select! {
            biased;
            never = run.check_returns(schedule) => never,
            healed = healing => healed,
        };
        let last_error = run.last_error.lock().unwrap().clone();
        assert!(
            healed.is_ok(),
            "did not recover: {last_error}; {}",
            run.explain()
        );
        let checked = tokio::time::timeout(SETTLING_TIMEOUT, async {
            let last = run.check_states(&hosts).await;
            if plan.restores {
                run.check_restores(&last).await;
            }
        });
        let checked = Box::pin(checked).await;
        assert!(
            checked.is_ok(),
            "the states stay different: {}",
            run.explain()
        );
    });
    run.check_history()
}

/// Builds a node. A full or broken disk makes the build fail, so this retries like a process
/// supervisor.
async fn network(world: &World, plan: Plan, host: &Host) -> Network {
    loop {
        let mut builder = host.builder("groups", &world.hosts());
        if plan.durable {
            builder = builder.data_dir("data");
        }
        if let Ok(network) = builder.build().await {
            return network;
        }
        world.sleep(RESTART).await;
    }
}

/// Whether the faults must wait for the founding. A founder that is damaged before its group exists has no
/// peers to heal from.
fn has_damage(schedule: &Schedule) -> bool {
    let damages = |it: &Fault| matches!(it, Fault::DamageFile(..) | Fault::RollBackFile(..));
    schedule.steps().iter().any(|step| damages(&step.fault))
}

/// Whether a file is damaged while its host has no power. The last commits may then look torn, so that
/// only the peers notice their loss.
fn has_damage_in_power_cut(schedule: &Schedule) -> bool {
    let steps = schedule.steps();
    steps.iter().any(|damage| {
        let (Fault::DamageFile(host, ..) | Fault::RollBackFile(host, _)) = &damage.fault else {
            return false;
        };
        steps.iter().any(|cut| {
            matches!(&cut.fault, Fault::Crash(down) if down == host)
                && (cut.at..=cut.at + cut.lasts).contains(&damage.at)
        })
    })
}

/// Panics on a rollback that is not `allowed`. A member must notice any other loss by itself.
async fn assert_no_rollback(mut events: Events, allowed: bool) {
    while let Some(event) = events.next().await {
        if let Event::RolledBack(why) = event {
            assert!(allowed, "acknowledged data was rolled back: {why}");
        }
    }
}

impl Run {
    /// Runs one process: a member, and a client that uses it.
    async fn run_process(self, host: Host, n: usize) {
        // The handle of a killed process no longer responds.
        self.handles.lock().unwrap().remove(host.name());
        self.standbys.lock().unwrap().remove(host.name());
        self.networks.lock().unwrap().remove(host.name());
        let network = network(&self.world, self.plan, &host).await;
        if self.plan.is_steered {
            let mut networks = self.networks.lock().unwrap();
            networks.insert(host.name().into(), network.clone());
        }
        if self.plan.restores {
            let standby = (
                network.clone(),
                self.builder(&network, restores::COPY).join(),
            );
            self.standbys
                .lock()
                .unwrap()
                .insert(host.name().into(), standby);
        }
        let builder = self.builder::<Registers>(&network, "registers");
        let odd = self.world.seed() as usize % self.plan.writers;
        let members = self.plan.writers + self.plan.observers;
        let handle = if self.plan.has_odd_member && n == odd {
            Handle::Odd(self.builder(&network, "registers").join())
        } else if n < self.plan.writers {
            Handle::Member(builder.join())
        } else if n < members {
            Handle::Member(builder.observe())
        } else {
            Handle::Client(builder.connect())
        };
        let name = host.name().to_owned();
        self.handles.lock().unwrap().insert(name, handle.clone());
        let (events, used) = (handle.events(), self.run_client(&handle, n as u64));
        tokio::join!(assert_no_rollback(events, self.allows_rollback), used);
        std::future::pending::<()>().await;
    }

    fn builder<M: StateMachine>(&self, network: &Network, name: &str) -> GroupBuilder<M> {
        let durable = if self.plan.durable {
            Durability::Required
        } else {
            Durability::Volatile
        };
        let builder = network
            .groups()
            .builder(name)
            .founders(self.plan.founders)
            .evict_after(Duration::from_secs(10))
            .command_timeout(COMMAND_TIMEOUT)
            .durable(durable);
        match self.plan.lazy {
            true => builder.quiesce_after(QUIESCE_AFTER),
            false => builder,
        }
    }

    async fn run_client(&self, group: &Handle, client: u64) {
        group.online().await;
        for _ in 0..campaign_size(COMMANDS, COMMANDS / 5) {
            let at_once = (0..self.plan.at_once).map(|n| self.operate(group, client + n * CLIENTS));
            join_all(at_once).await;
            let longest = match self.plan {
                Plan { lazy: true, .. } => 3000,
                Plan { at_once: 1, .. } => 200,
                _ => 1000,
            };
            let pause = self.world.random_duration(Duration::from_millis(longest));
            self.world.sleep(pause).await;
        }
    }

    /// Reads or changes a register and records the outcome in the history.
    async fn operate(&self, group: &Handle, client: u64) {
        let key = self.world.random(0..KEYS * self.plan.at_once);
        if self.world.random(0..3) > 0 {
            self.check_served(group, self.change(group, client, key))
                .await;
            return;
        }
        self.check_served(group, self.get(group, client, key)).await;
    }

    async fn get(&self, group: &Handle, client: u64, key: u64) -> Result<(), GroupError> {
        let pending = self.history.invoke(client, Op::Get(key));
        let result = group.query(key).await;
        match result {
            Ok(value) => pending.ok(value),
            Err(_) => pending.failed(),
        }
        result.map(drop)
    }

    async fn change(&self, group: &Handle, client: u64, key: u64) -> Result<(), GroupError> {
        let change = Change {
            id: self.ids.fetch_add(1, Ordering::Relaxed),
            key,
            add: self.world.random(1..10),
        };
        let id = change.id;
        let pending = self.history.invoke(client, Op::Change(change.clone()));
        let mut result = group.execute(change).await;
        if let Err(GroupError::Timeout(pending)) = result {
            // Half of the clients keep waiting. The others never learn the outcome.
            result = if self.world.random(0..2) == 0 {
                pending.outcome().await
            } else {
                Err(GroupError::Timeout(pending))
            };
        }
        match &result {
            Ok(value) => {
                self.acknowledged.lock().unwrap().push(id);
                self.last_changed.store(key, Ordering::Relaxed);
                let is_odd = *value & odd::MARK != 0;
                self.odd_results.fetch_add(is_odd.into(), Ordering::Relaxed);
                pending.ok(*value & !odd::MARK);
            }
            Err(GroupError::Unavailable(_) | GroupError::Busy) => pending.failed(),
            Err(_) => pending.unknown(),
        }
        // A `Timeout` would keep the command's retries alive, and the client has given up.
        result.map(drop).map_err(|error| match error {
            GroupError::Timeout(_) => GroupError::Stopped {
                why: "the client has given up after a timeout".into(),
                may_be_applied: true,
            },
            error => error,
        })
    }

    /// Waits until every host applies the same commands.
    async fn healed(&self, hosts: &[Host]) {
        while let Err(why) = self.probe(hosts).await {
            *self.last_error.lock().unwrap() = why;
            self.world.sleep(Duration::from_millis(500)).await;
        }
    }

    /// Executes one command from each host, and returns the reason for the first failure.
    async fn probe(&self, hosts: &[Host]) -> Result<(), String> {
        let groups = self.handles.lock().unwrap().clone();
        if groups.len() < hosts.len() {
            return Err("not every host has joined".into());
        }
        for (n, (name, group)) in groups.iter().enumerate() {
            if !group.is_online() {
                return Err(format!("{name} is not online"));
            }
            // The handle of a killed process never gets an answer.
            let change = self.change(group, CLIENTS - 1 - n as u64, 0);
            let result = tokio::time::timeout(Duration::from_secs(10), change).await;
            let result = result.map_err(|_| format!("{name}: no answer"))?;
            result.map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(())
    }

    /// Checks that all replicas are equal and have applied each acknowledged command exactly once.
    /// Returns their state.
    async fn check_states(&self, hosts: &[Host]) -> Registers {
        let handles: Vec<_> = self.handles.lock().unwrap().values().cloned().collect();
        assert_eq!(handles.len(), hosts.len());
        let members = self.plan.writers + self.plan.observers;
        // A read brings each replica up to date with all acknowledged commands. The clients keep
        // running meanwhile.
        let mut states = Vec::new();
        let acknowledged = loop {
            let acknowledged = self.acknowledged.lock().unwrap().clone();
            states.clear();
            for handle in &handles {
                states.extend(handle.state().await.and_then(Result::ok));
            }
            let same = states.windows(2).all(|pair| pair[0] == pair[1]);
            if same && states.len() == members {
                break acknowledged;
            }
            let lengths: Vec<_> = states.iter().map(|s| s.applied().len()).collect();
            let shortest = states
                .iter()
                .map(Registers::applied)
                .min_by_key(|s| s.len());
            if let Some(shortest) = shortest {
                for state in &states {
                    let (ours, _) = state.applied().split_at(shortest.len());
                    assert_eq!(ours, shortest, "replicas differ: {lengths:?}");
                }
            }
            self.world.sleep(Duration::from_millis(100)).await;
        };
        let state = states.swap_remove(0);
        // The odd build decides while it leads. A result of it then has to come with its state.
        assert!(
            self.odd_results.load(Ordering::Relaxed) == 0 || state.get(odd::SPOILED) != 0,
            "a caller has got a result of the odd build, which the state lacks"
        );
        let mut times = BTreeMap::<u64, u64>::new();
        for id in state.applied() {
            *times.entry(*id).or_default() += 1;
        }
        let doubled: Vec<_> = times.iter().filter(|(_, times)| **times != 1).collect();
        assert!(doubled.is_empty(), "applied twice: {doubled:?}");
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|id| !times.contains_key(id))
            .collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
        state
    }

    fn check_history(&self) -> Seen {
        let operations = self.history.operations();
        if let Err(violation) = check_linearizable(&Sequential, &operations) {
            // A search that gives up fails too, or the run would pass without having been checked.
            panic!("{violation}");
        }
        let mut seen = Seen {
            imports: self.restores.lock().unwrap().count,
            ..Seen::default()
        };
        for operation in &operations {
            match (operation.op(), operation.ret()) {
                (Op::Change(_), Some(_)) => seen.acknowledged += 1,
                (Op::Change(_), None) => seen.unknown += 1,
                (Op::Get(_), Some(_)) => seen.queries += 1,
                (Op::Get(_), None) => {}
            }
        }
        seen
    }

    fn explain(&self) -> String {
        let handles = self.handles.lock().unwrap();
        let explain = |(host, handle): (&String, &Handle)| format!("{host}: {}", handle.explain());
        handles.iter().map(explain).collect()
    }
}

/// Simulates three voters and `count` observers, and checks that a command reaches all of them.
///
/// The check is repeated after a crash of a voter that many observers follow. Returns the virtual
/// propagation time before and after the crash.
///
/// # Panics
/// Panics if a check fails.
pub fn followers(count: usize) -> (Duration, Duration) {
    let world = World::new(count as u64);
    world.set_limit(Duration::from_secs(600));
    world.run(async {
        let hosts = world.make_hosts(3 + count);
        let groups: Arc<Mutex<BTreeMap<String, Group<Registers>>>> = Arc::default();
        for (n, host) in hosts.iter().enumerate() {
            let (world, groups) = (world.clone(), groups.clone());
            host.start(move |host| {
                let (world, groups) = (world.clone(), groups.clone());
                async move {
                    // All hosts bootstrap from the first three.
                    let known = &world.hosts()[..3];
                    let network = host.builder("followers", known).build().await.unwrap();
                    let builder = network.groups().builder("registers").founders(3);
                    let group = if n < 3 {
                        builder.join()
                    } else {
                        builder.observe()
                    };
                    groups.lock().unwrap().insert(host.name().into(), group);
                    std::future::pending::<()>().await;
                }
            });
        }
        let of = |host: &Host| groups.lock().unwrap().get(host.name()).cloned();
        let mut all = Vec::new();
        for host in &hosts {
            let group = loop {
                match of(host) {
                    Some(group) => break group,
                    None => world.sleep(Duration::from_millis(10)).await,
                }
            };
            group.when().online().await;
            all.push(group);
        }
        let members = all[0].members();
        assert_eq!(
            members.len(),
            3,
            "observers are listed as members: {members:?}"
        );
        let before = spread(&world, &all, 1).await;
        // Crash a follower, so that only its observers have to find another source.
        let gone = all[..3]
            .iter()
            .position(|group| !group.is_leader())
            .unwrap();
        hosts[gone].crash().await;
        all.remove(gone);
        let after = spread(&world, &all, 2).await;
        (before, after)
    })
}

/// Returns the time until all replicas have applied a command.
async fn spread(world: &World, groups: &[Group<Registers>], id: u64) -> Duration {
    let change = Change { id, key: 0, add: 1 };
    let began = world.elapsed();
    groups[0].execute(change).await.unwrap();
    let version = groups[0].version();
    for group in groups {
        group.when().reaches(version).await;
        assert_eq!(group.local(|state| state.get(0)), Some(id));
    }
    world.elapsed() - began
}
