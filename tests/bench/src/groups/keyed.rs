//! The keys of a keyed group, against plain durable groups. All calls come from a node that hosts nothing.
//!
//! All nodes share the machine's cores. If the cores are full after a kill, the timeouts grow and delay the elections.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use mosaik::{Network, PeerId, keyed::KeyError};
use mosaik_tests::{Child, loopback, unique, within};

use super::{SUBJECT, child::KEYED};
use crate::{
    child::{self, line},
    measure::median_duration,
    nodes::Nodes,
    plan::Plan,
    process,
    table::{Figure, Row, Target},
};

/// Targets, as multiples of the figure of plain groups. The last allows for noise.
const CREATE_COST: f64 = 2.0;
const CALL_COST: f64 = 1.05;
const IDLE_COST: f64 = 1.1;
/// Target time from a kill until each key has applied a command.
const RECOVERY: Duration = Duration::from_secs(3);
/// Shorter than the default of `evict_after`, so no host is replaced yet.
const AFTER_KILL: Duration = Duration::from_secs(10);
const HOSTS: usize = 6;
/// The number of keys in a full run, which is also the limit of one node.
const KEYS: u32 = 256;
const QUICK_KEYS: u32 = 16;
/// The number of the plain group that stands for the directory.
const LIST: u32 = u32::MAX;
/// The number of concurrent foundings, where their time is not measured.
const IN_FLIGHT: usize = 8;
/// After a command to each group, the processor time takes about 15 s to reach its idle level.
const SETTLING: Duration = Duration::from_secs(20);

pub(super) async fn run(plan: &Plan) -> Result<()> {
    create_and_call(plan).await?;
    let keys = if plan.is_quick() { QUICK_KEYS } else { KEYS };
    let (ours, places) = many_keys(plan, keys).await?;
    let plain = many_groups(plan, &places).await?;
    Row {
        case: &format!("{keys} keys, kill -9 of 1 in 6 -> all serve"),
        reference: Some(("plain", Figure::Time(plain.recovery))),
        ours: Figure::Time(ours.recovery),
        target: Some(Target::AtMost(Figure::Time(RECOVERY))),
    }
    .print();
    Row {
        case: "  the next 10 s, all five nodes",
        reference: Some(("plain", Figure::Cores(plain.cores_after_kill))),
        ours: Figure::Cores(ours.cores_after_kill),
        target: None,
    }
    .print();
    let (cores, bytes) = ([plain.cores, ours.cores], [plain.bytes, ours.bytes]);
    print("  idle, all six nodes", Figure::Cores, cores, IDLE_COST);
    print("  memory, all six nodes", Figure::Size, bytes, IDLE_COST);
    refusal().await
}

fn print(case: &str, figure: fn(f64) -> Figure, [plain, ours]: [f64; 2], cost: f64) {
    Row {
        case,
        reference: Some(("plain", figure(plain))),
        ours: figure(ours),
        target: Some(Target::AtMost(figure(plain * cost))),
    }
    .print();
}

fn print_medians(case: &str, times: [Vec<Duration>; 2], cost: f64) {
    let seconds = times.map(|mut it| median_duration(&mut it).as_secs_f64());
    let figure = |it| Figure::Time(Duration::from_secs_f64(it));
    print(case, figure, seconds, cost);
}

/// Alternates between plain groups and keys on the same three nodes, so that noise hits both alike.
async fn create_and_call(plan: &Plan) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let nodes = Nodes::start(Some(dir.path())).await?;
    for node in nodes.networks() {
        Shard::group_builder(node).host_keys();
    }
    let caller = nodes.build(None).await?;
    let shards = Shard::keyed(&caller);
    let [mut creates, mut commands, mut queries] = <[[Vec<Duration>; 2]; 3]>::default();
    for key in 0..3 * plan.rounds() as u32 {
        let founding = async {
            nodes.networks().iter().for_each(|node| join(node, key));
            let client = connect(&caller, key);
            client.add().await.map(|_| client)
        };
        let plain = timed(&mut creates[0], founding).await?;
        let creating = async {
            shards.create(key).await?;
            anyhow::Ok(shards.get(key).add().await?)
        };
        timed(&mut creates[1], creating).await?;
        for count in (2..).take(plan.samples() / 25) {
            let counts = [
                timed(&mut commands[0], plain.add()).await?,
                timed(&mut queries[0], plain.count()).await?,
                timed(&mut commands[1], async { shards.get(key).add().await }).await?,
                timed(&mut queries[1], async { shards.get(key).count().await }).await?,
            ];
            ensure!(counts == [count; 4], "counted {counts:?}, not {count}");
        }
    }
    print_medians("create a key -> first command, p50", creates, CREATE_COST);
    print_medians("get(key) and a command, p50", commands, CALL_COST);
    print_medians("get(key) and a query, p50", queries, CALL_COST);
    caller.shutdown().await;
    nodes.stop().await;
    Ok(())
}

async fn timed<F: IntoFuture>(times: &mut Vec<Duration>, work: F) -> F::Output {
    let started = Instant::now();
    let output = work.await;
    times.push(started.elapsed());
    output
}

/// Also returns the hosts of each key, by their numbers.
async fn many_keys(plan: &Plan, keys: u32) -> Result<(Costs, Vec<Vec<usize>>)> {
    let mut hosts = Hosts::start().await?;
    hosts.children.iter_mut().for_each(|it| it.tell("host"));
    // A host answers once it reaches the directory.
    hosts.ask_all("keys")?;
    let shards = Shard::keyed(&hosts.caller);
    create_all(&hosts.caller, keys).await?;
    let mut places = Vec::new();
    for key in shards.operator().list().await? {
        let is_host = |at: &usize| key.hosts.contains(&hosts.ids[*at]);
        places.push((0..HOSTS).filter(is_host).collect());
    }
    let clients = Vec::from_iter((0..keys).map(|key| shards.get(key)));
    let add = || {
        try_join_all(
            clients
                .iter()
                .map(|it| async { Ok((it.add().await?, it.leader())) }),
        )
    };
    Ok((hosts.measure(plan, add).await?, places))
}

async fn create_all(network: &Network, keys: u32) -> Result<()> {
    let shards = Shard::keyed(network);
    let creating = stream::iter(0..keys).map(|key| shards.create(key));
    Ok(creating.buffer_unordered(IN_FLIGHT).try_collect().await?)
}

async fn many_groups(plan: &Plan, places: &[Vec<usize>]) -> Result<Costs> {
    let (mut hosts, mut clients) = (Hosts::start().await?, Vec::new());
    // The keys have their directory, so the plain groups get a list too: one more group on all hosts.
    let list = connect(&hosts.caller, LIST);
    for child in &mut hosts.children {
        child.tell(&LIST.to_string());
    }
    within(list.when().online()).await;
    for (key, place) in (0..).zip(places) {
        list.add().await?;
        for at in place {
            hosts.children[*at].tell(&key.to_string());
        }
        clients.push(connect(&hosts.caller, key));
        if let Some(earlier) = clients.len().checked_sub(IN_FLIGHT) {
            within(clients[earlier].when().online()).await;
        }
    }
    let add = || {
        try_join_all(
            clients
                .iter()
                .map(|it| async { Ok((it.add().await?, it.leader())) }),
        )
    };
    hosts.measure(plan, add).await
}

/// Fills one node, which must refuse a further key and serve all others.
async fn refusal() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let builder = loopback(&unique("bench")).data_dir(dir.path());
    let node = builder.build().await?;
    let shards = Shard::group_builder(&node).founders(1).host_keys();
    create_all(&node, KEYS).await?;
    let started = Instant::now();
    let refusal = shards.create(u32::MAX).await;
    let took = started.elapsed();
    let is_full = matches!(refusal, Err(KeyError::TooFewHosts { full: 1, .. }));
    ensure!(is_full, "a full node answered {refusal:?}");
    for key in 0..KEYS {
        shards.get(key).add().await?;
    }
    Row {
        case: "the 257th key of a node -> refused",
        reference: None,
        ours: Figure::Time(took),
        target: None,
    }
    .print();
    node.shutdown().await;
    Ok(())
}

struct Costs {
    recovery: Duration,
    cores_after_kill: f64,
    cores: f64,
    bytes: f64,
}

/// A process for each host, and a caller in this process.
struct Hosts {
    children: Vec<Child>,
    ids: Vec<PeerId>,
    caller: Network,
    _dir: tempfile::TempDir,
}

impl Hosts {
    async fn start() -> Result<Self> {
        let (name, dir) = (unique("bench"), tempfile::tempdir()?);
        let caller = loopback(&name).build().await?;
        let ticket = caller.local().ticket().to_string();
        let (mut children, mut ids) = (Vec::new(), Vec::new());
        for at in 0..HOSTS {
            let dir = format!("{}/{at}", dir.path().display());
            let child = child::start(SUBJECT, &[KEYED, &name, &dir, &ticket]);
            ids.push(child.line().context("a host has ended")?.parse()?);
            children.push(child);
        }
        Ok(Self {
            children,
            ids,
            caller,
            _dir: dir,
        })
    }

    /// Returns the sum of the answers.
    fn ask_all(&mut self, request: &str) -> Result<f64> {
        let ask = |child: &mut Child| {
            child.tell(request);
            Ok(child.line().context("a host has ended")?.parse::<f64>()?)
        };
        self.children.iter_mut().map(ask).sum()
    }

    /// Measures the processor time of all hosts for `span`.
    async fn cores(&mut self, span: Duration) -> Result<f64> {
        let (before, started) = (self.ask_all("cpu")?, Instant::now());
        tokio::time::sleep(span).await;
        Ok((self.ask_all("cpu")? - before) / started.elapsed().as_secs_f64())
    }

    /// Lets the groups quiesce, and then kills the host with the most leads.
    ///
    /// `add` calls each group, and returns its count and its leader.
    async fn measure<F>(mut self, plan: &Plan, add: impl Fn() -> F) -> Result<Costs>
    where
        F: Future<Output = Result<Vec<(u64, Option<PeerId>)>>>,
    {
        let groups = add().await?;
        tokio::time::sleep(SETTLING).await;
        let cores = self.cores(20 * plan.span()).await?;
        let bytes = self.ask_all("memory")?;

        let leads = |id| groups.iter().filter(|it| it.1 == Some(id)).count();
        let busiest = (0..HOSTS).max_by_key(|at| leads(self.ids[*at]));
        let started = Instant::now();
        self.children.remove(busiest.context("no hosts")?).kill();
        let groups = add().await?;
        let recovery = started.elapsed();
        ensure!(groups.iter().all(|it| it.0 == 2), "counted {groups:?}");
        let cores_after_kill = self.cores(AFTER_KILL).await?;
        self.caller.shutdown().await;
        Ok(Costs {
            recovery,
            cores_after_kill,
            cores,
            bytes,
        })
    }
}

/// Follows the parent's requests until standard input closes. A number names a plain group to join.
pub(super) async fn run_host(network: &Network) -> Result<()> {
    println!("{}", network.local().id());
    while let Some(request) = line().await? {
        match request.as_str() {
            "host" => drop(Shard::group_builder(network).host_keys()),
            "keys" => println!("{}", Shard::keyed(network).keys().await?.len()),
            "cpu" => println!("{}", process::cpu()?.as_secs_f64()),
            "memory" => println!("{}", process::private_memory()?),
            number => join(network, number.parse()?),
        }
    }
    Ok(())
}

fn join(network: &Network, number: u32) {
    let builder = Single::group_builder(network);
    builder.named(format!("single {number}")).join();
}

fn connect(network: &Network, number: u32) -> SingleClient {
    let builder = Single::group_builder(network);
    builder.named(format!("single {number}")).connect().into()
}

#[mosaik::group(name = "single", founders = 3, durable = required)]
#[derive(Default)]
struct Single {
    count: u64,
}

#[mosaik::group]
impl Single {
    #[command]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

#[mosaik::group(name = "shard", per = u32, founders = 3)]
#[derive(Default)]
struct Shard {
    count: u64,
}

#[mosaik::group]
impl Shard {
    #[command]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}
