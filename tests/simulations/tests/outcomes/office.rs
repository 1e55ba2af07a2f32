//! Nodes that run the builds, and the record of all that anybody has been told.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::{self, Write as _},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    GroupError, Network,
    insight::Code,
    sim::{Host, World},
};
use mosaik_tests::{Observed, Wait};
use tokio::time::Instant;
use tracing_subscriber::{EnvFilter, fmt::format::Writer};

use super::builds::{Bank, Build, Call, ENTROPY, GROUP, Replica};

/// The hosts of the founders.
pub(super) const ALL: &[usize] = &[0, 1, 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Orderly,
    Kill,
    PowerCut,
}

/// What a caller is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// Has the charge, if the command returns it.
    Done(Option<u64>),
    Panicked,
    /// Any other error, or the end of the caller's node.
    Failed(String),
}

/// Whose reads must agree with all that was told before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    Everyone,
    /// A follower of another build shows its own silent difference in a large state, until the next mark.
    Leader,
    /// If the leader crashes before that mark, the state of its successor stands.
    Nobody,
}

/// How the members are configured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    /// Whether they declare `recover_after`.
    pub(super) recovers: bool,
    pub(super) has_disks: bool,
}

type Node = (Network, Arc<dyn Replica>);

pub(super) struct Office {
    pub(super) world: World,
    pub(super) bank: Bank,
    setup: Setup,
    /// The build with which each host starts next.
    builds: Mutex<BTreeMap<usize, Build>>,
    observers: Mutex<BTreeSet<usize>>,
    nodes: Mutex<BTreeMap<usize, Node>>,
    trust: Mutex<Trust>,
    next_sale: AtomicU64,
    /// The first sale that no repair has changed.
    first_kept: AtomicU64,
    /// The first charge that anybody has seen for each sale, or `None` after a panic, and who saw it.
    told: Mutex<BTreeMap<u64, (Option<u64>, String)>>,
    acknowledged: Mutex<BTreeMap<u64, Call>>,
}

/// Starting and stopping.
impl Office {
    /// Founds the group on the first three hosts, or on the only one.
    pub(super) async fn open(world: &World, build: Build) -> Arc<Self> {
        let setup = Setup {
            recovers: false,
            has_disks: true,
        };
        Self::open_with(world, build, setup).await
    }

    pub(super) async fn open_with(world: &World, build: Build, setup: Setup) -> Arc<Self> {
        print_logs();
        ENTROPY.set(0);
        let office = Arc::new(Self {
            world: world.clone(),
            bank: Bank::default(),
            setup,
            builds: Mutex::default(),
            observers: Mutex::default(),
            nodes: Mutex::default(),
            trust: Mutex::new(Trust::Everyone),
            next_sale: AtomicU64::default(),
            first_kept: AtomicU64::default(),
            told: Mutex::default(),
            acknowledged: Mutex::default(),
        });
        let founders = 0..world.hosts().len().min(3);
        join_all(founders.map(|at| office.add(at, build))).await;
        office
    }

    /// Starts a member on a host that has had no node.
    pub(super) async fn add(self: &Arc<Self>, at: usize, build: Build) {
        self.builds.lock().unwrap().insert(at, build);
        let office = self.clone();
        let program = move |host| office.clone().program(host, at);
        self.host(at).start(program);
        self.until_online(at).await;
    }

    pub(super) async fn add_observer(self: &Arc<Self>, at: usize, build: Build) {
        self.observers.lock().unwrap().insert(at);
        self.add(at, build).await;
    }

    async fn program(self: Arc<Self>, host: Host, at: usize) {
        self.nodes.lock().unwrap().remove(&at);
        let hosts = self.world.hosts();
        let mut builder = host.builder("outcomes", &hosts);
        if self.setup.has_disks {
            builder = builder.data_dir("data");
        }
        let builder = builder.founders(if hosts.len() == 1 { 1 } else { 3 });
        let network = builder.resource(self.bank.clone()).build().await.unwrap();
        let build = self.build(at);
        let replica = match self.observers.lock().unwrap().contains(&at) {
            true => (build.observe)(&network),
            false => (build.join)(&network, self.setup.recovers),
        };
        self.nodes.lock().unwrap().insert(at, (network, replica));
    }

    pub(super) async fn stop(&self, at: usize, stop: Stop) {
        println!("{:?}: {stop:?} of host {at}", self.world.elapsed());
        let host = self.host(at);
        if let (Stop::Orderly, Some((network, _))) = (stop, self.node(at)) {
            // A fault may crash the host first.
            host.run(async move { network.shutdown().await }).await.ok();
        }
        match stop {
            Stop::Orderly | Stop::Kill => host.kill().await,
            Stop::PowerCut => host.crash().await,
        }
        self.nodes.lock().unwrap().remove(&at);
    }

    /// Starts a build on a stopped host.
    pub(super) async fn launch(&self, at: usize, build: Build) {
        let now = self.world.elapsed();
        println!("{now:?}: host {at} starts `{}`", build.name);
        self.builds.lock().unwrap().insert(at, build);
        self.host(at).restart().await;
    }

    /// Stops all of these hosts, and then starts a build on them.
    pub(super) async fn replace(&self, hosts: &[usize], stop: Stop, build: Build) {
        join_all(hosts.iter().map(|at| self.stop(*at, stop))).await;
        join_all(hosts.iter().map(|at| self.launch(*at, build))).await;
    }

    /// Like `replace`, and waits until those hosts are online.
    pub(super) async fn deploy(&self, hosts: &[usize], stop: Stop, build: Build) {
        self.replace(hosts, stop, build).await;
        join_all(hosts.iter().map(|at| self.until_online(*at))).await;
    }

    pub(super) async fn until_online(&self, at: usize) {
        let what = format!("host {at} online");
        self.watch_until(&what, || self.is_online(at)).await;
    }

    pub(super) async fn give_lead(&self, to: usize) {
        let (_, leader) = self.node(self.leader()).unwrap();
        leader.hand_over(self.host(to).peer()).await;
    }

    /// Retires a member, as `mosaik drain` does. It joins again at its next start.
    pub(super) async fn drain(&self, at: usize) -> Result<(), String> {
        println!("{:?}: drain of host {at}", self.world.elapsed());
        let (network, _) = self.node(at).ok_or("the host is down")?;
        let drain = async move { Box::pin(network.drain()).await.map(drop) };
        let drained = self.host(at).run(drain).await;
        let drained = drained.map_err(|_| "the host has crashed")?;
        drained.map_err(|error| error.to_string())
    }

    pub(super) async fn repair_from(&self, at: usize) -> Result<(), String> {
        println!("{:?}: repair from host {at}", self.world.elapsed());
        let (network, _) = self.node(at).unwrap();
        let groups = network.groups();
        let repaired = Box::pin(groups.repair(GROUP, self.host(at).peer(), None)).await;
        repaired.map(drop).map_err(|error| error.to_string())
    }
}

/// The present state.
impl Office {
    pub(super) fn host(&self, at: usize) -> Host {
        self.world.hosts()[at].clone()
    }

    pub(super) fn build(&self, at: usize) -> Build {
        self.builds.lock().unwrap()[&at]
    }

    pub(super) fn node(&self, at: usize) -> Option<Node> {
        if !self.host(at).is_up() {
            return None;
        }
        self.nodes.lock().unwrap().get(&at).cloned()
    }

    fn running(&self) -> Vec<(usize, Node)> {
        let hosts = 0..self.world.hosts().len();
        hosts.filter_map(|at| Some((at, self.node(at)?))).collect()
    }

    pub(super) fn is_online(&self, at: usize) -> bool {
        self.node(at).is_some_and(|(_, replica)| replica.serves())
    }

    pub(super) fn leader(&self) -> usize {
        let mut running = self.running().into_iter();
        let leader = running.find(|(_, (_, replica))| replica.leads());
        let (at, _) = leader.unwrap_or_else(|| panic!("no leader\n{}", self.explain()));
        at
    }

    /// Whether the host `at` votes, as far as the host `asked` knows. `None` if it is no member.
    pub(super) fn votes(&self, asked: usize, at: usize) -> Option<bool> {
        let (_, replica) = self.node(asked)?;
        replica.roster().get(&self.host(at).peer()).copied()
    }

    /// The cause of a host's problem of this kind.
    pub(super) fn problem(&self, at: usize, code: Code) -> Option<String> {
        let mut problems = self.node(at)?.0.health().problems.into_iter();
        Some(problems.find(|problem| problem.code == code)?.cause)
    }

    /// Waits until each of these hosts reports an entry that it cannot pass.
    pub(super) async fn until_stuck(&self, hosts: &[usize]) {
        let is_stuck = |at: &usize| self.problem(*at, Code::ReplicasDiffer).is_some();
        let are_stuck = || hosts.iter().all(is_stuck);
        self.watch_until("members that wait", are_stuck).await;
    }
}

/// Calls and their record.
impl Office {
    /// Makes a new sale through a host, and reads it back.
    pub(super) async fn call(&self, at: usize, call: Call) -> Answer {
        let Some((_, replica)) = self.node(at) else {
            return Answer::Failed("the host is down".into());
        };
        let sale = self.next_sale.fetch_add(1, Relaxed);
        let caller = replica.clone();
        let made = async move { caller.make(sale, call).await };
        let charge = match self.host(at).run(made).await {
            Ok(Ok(charge)) => charge,
            Ok(Err(GroupError::Panicked { .. })) => {
                self.note(sale, None, "the caller", at);
                return Answer::Panicked;
            }
            Ok(Err(error)) => return Answer::Failed(error.to_string()),
            Err(_) => return Answer::Failed("the host has crashed".into()),
        };
        self.acknowledged.lock().unwrap().insert(sale, call);
        if charge.is_some() {
            self.note(sale, charge, "the caller", at);
        }
        self.watch();

        let is_stored = !matches!(call, Call::BillLater { .. });
        if is_stored && *self.trust.lock().unwrap() == Trust::Everyone && self.node(at).is_some() {
            let query = async move { replica.query_charge(sale).await };
            if let Ok(Ok(charge)) = self.host(at).run(query).await {
                assert!(charge.is_some(), "a query on host {at} misses sale {sale}");
                self.note(sale, charge, "a query", at);
            }
        }
        Answer::Done(charge)
    }

    /// Makes a call that must get this answer.
    pub(super) async fn expect(&self, at: usize, call: Call, expected: Answer) {
        let answer = self.call(at, call).await;
        assert_eq!(answer, expected, "{call:?} on {at}\n{}", self.explain());
    }

    /// Bills three sales at this fee, and waits until all charges are collected.
    pub(super) async fn work(&self, at: usize, fee: u64) {
        for _ in 0..3 {
            self.expect(at, Call::BILL, Answer::Done(Some(fee))).await;
        }
        self.check().await;
    }

    /// Runs `operation` while each host makes calls, with random pauses up to `pause`. Returns the longest time in
    /// which no call was answered.
    pub(super) async fn under_load(
        &self,
        pause: Duration,
        next_call: &dyn Fn() -> Call,
        operation: impl Future<Output = ()>,
    ) -> Duration {
        let is_over = AtomicBool::new(false);
        let answered_at = Mutex::new(vec![self.world.elapsed()]);
        let note_time = || answered_at.lock().unwrap().push(self.world.elapsed());
        let caller = async |at| {
            while !is_over.load(Relaxed) {
                if !matches!(self.call(at, next_call()).await, Answer::Failed(_)) {
                    note_time();
                }
                let pause = self.world.random_duration(pause) + Duration::from_millis(1);
                self.world.sleep(pause).await;
            }
        };
        let operate = async {
            Box::pin(operation).await;
            note_time();
            is_over.store(true, Relaxed);
        };
        let callers = join_all((0..self.world.hosts().len()).map(&caller));
        futures::join!(operate, callers);
        let times = answered_at.into_inner().unwrap();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap()
    }

    /// Waits until the load has had this many further calls acknowledged.
    pub(super) async fn until_served(&self, count: usize) {
        let goal = self.served() + count;
        let is_served = || self.served() >= goal;
        self.watch_until("further answers", is_served).await;
    }

    pub(super) fn served(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    pub(super) async fn enlarge(&self) {
        self.node(0).unwrap().1.enlarge().await.unwrap();
    }

    pub(super) fn trust(&self, trust: Trust) {
        *self.trust.lock().unwrap() = trust;
    }

    /// Forgets all sales so far, because an operator is about to give their results up.
    pub(super) fn give_up_the_past(&self) {
        self.first_kept.store(self.next_sale.load(Relaxed), Relaxed);
    }

    /// Waits for a condition, and meanwhile compares all local states with the record.
    pub(super) async fn watch_until(&self, what: &str, holds: impl Fn() -> bool) {
        let watch = || {
            self.watch();
            holds()
        };
        self.until(what, watch).await;
    }

    fn watch(&self) {
        let trust = *self.trust.lock().unwrap();
        for (at, (_, replica)) in self.running() {
            if trust == Trust::Everyone || (trust == Trust::Leader && replica.leads()) {
                let (charges, _) = replica.local_books().unwrap_or_default();
                for (sale, charge) in charges {
                    self.note(sale, Some(charge), "a local read", at);
                }
            }
        }
    }

    /// Fails if anybody was told something else about this sale.
    fn note(&self, sale: u64, charge: Option<u64>, reader: &str, at: usize) {
        if sale < self.first_kept.load(Relaxed) {
            return;
        }
        let witness = || format!("{reader} on host {at} after {:?}", self.world.elapsed());
        let mut told = self.told.lock().unwrap();
        let (first, first_witness) = told.entry(sale).or_insert_with(|| (charge, witness()));
        assert!(
            *first == charge,
            "sale {sale} has {first:?} for {first_witness}, but {charge:?} for {}\n{}",
            witness(),
            self.explain(),
        );
    }

    /// Waits until all replicas are equal. Checks that they have all that was told, and that each charge was collected
    /// under one key of its own.
    pub(super) async fn check(&self) {
        let books = || {
            let running = self.running().into_iter();
            Vec::from_iter(running.map(|(_, (_, replica))| replica.local_books()))
        };
        let is_calm = || {
            let mut all = books();
            all.dedup();
            let are_online = self.running().iter().all(|(at, _)| self.is_online(*at));
            are_online && matches!(all[..], [Some((_, 0))])
        };
        self.watch_until("equal replicas without a backlog", is_calm)
            .await;
        let (charges, _) = books().remove(0).unwrap();
        let kept = self.first_kept.load(Relaxed)..;
        for (sale, (charge, witness)) in self.told.lock().unwrap().range(kept.clone()) {
            assert_eq!(charges.get(sale), charge.as_ref(), "sale {sale}: {witness}");
        }

        let mut paid = BTreeSet::new();
        for (key, payments) in &*self.bank.0.lock().unwrap() {
            for (sale, charge) in payments.iter().filter(|(sale, _)| kept.contains(sale)) {
                assert_eq!(payments.len(), 1, "{key:?} has paid {payments:?}");
                assert_eq!(charges.get(sale), Some(charge), "payment of sale {sale}");
                assert!(paid.insert(*sale), "sale {sale} was paid under two keys");
            }
        }
        for (sale, call) in self.acknowledged.lock().unwrap().range(kept) {
            let is_kept = match call {
                Call::Sell | Call::Stamp => charges.contains_key(sale),
                Call::Bill { .. } | Call::Draw => paid.contains(sale),
                // The timer may have panicked, or be pending.
                Call::BillLater { .. } => charges.contains_key(sale) == paid.contains(sale),
            };
            assert!(is_kept, "sale {sale} ({call:?}) is lost or unpaid");
        }
    }

    /// Like `check`, and no member blames a command.
    pub(super) async fn check_healthy(&self) {
        self.check().await;
        for (at, _) in self.running() {
            assert_eq!(self.problem(at, Code::ReplicasDiffered), None, "host {at}");
        }
    }
}

impl Observed for Office {
    fn wait(&self) -> Wait {
        Wait::secs(120).backing_off()
    }

    fn explain(&self) -> String {
        let mut text = String::new();
        for (at, (network, replica)) in self.running() {
            let build = self.build(at).name;
            let books = replica.local_books();
            let books = books.map(|(charges, due)| (charges.len(), due));
            writeln!(
                text,
                "host {at} runs `{build}`, with (sales, due) {books:?}"
            )
            .unwrap();
            writeln!(text, "{}", network.explain()).unwrap();
        }
        text
    }
}

/// Prints the logs of the nodes with their virtual time, if `RUST_LOG` is set.
fn print_logs() {
    thread_local! {
        static START: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    if env::var_os("RUST_LOG").is_none() {
        return;
    }
    START.set(Some(Instant::now()));
    let timer: fn(&mut Writer<'_>) -> fmt::Result = |writer| {
        let elapsed = START.get().map(|start| start.elapsed());
        write!(writer, "{:.3?}", elapsed.unwrap_or_default())
    };
    let logs = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    // An earlier simulation may have installed the subscriber.
    drop(logs.with_timer(timer).with_ansi(false).try_init());
}
