//! Groups and stores whose types change member by member, under load and with faults.

mod campaign;
mod early;
mod pauses;
pub(crate) mod programs;
mod revisions;
mod stores;

use std::{
    assert_matches,
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    GroupError, Network,
    groups::{Application, DeclaredGroup, GroupBuilder, SchemaReport, Upgrade, UpgradeError},
    sim::{Host, World},
};
use mosaik_tests::{Observed, Simulation, Wait};

use programs::{Desk, PATIENCE, fragile, v1, v2, v3};

pub(crate) type Program = fn(&Network) -> Arc<dyn Desk>;

fn desk<M: Application + DeclaredGroup>(network: &Network) -> GroupBuilder<M> {
    network
        .groups()
        .declared()
        .named("desk")
        .command_timeout(PATIENCE)
}

const V1: Program = |network| Arc::new(v1::StateGroup::from(desk(network).join()));
const V2: Program = |network| Arc::new(v2::StateGroup::from(desk(network).join()));
const V3: Program = |network| Arc::new(v3::StateGroup::from(desk(network).join()));
const READER_1: Program = |network| Arc::new(v1::StateGroup::from(desk(network).observe()));
const CLIENT_1: Program = |network| Arc::new(v1::StateClient::from(desk(network).connect()));
const CLIENT_2: Program = |network| Arc::new(v2::StateClient::from(desk(network).connect()));
const BOOK_1: Program = |network| Arc::new(v1::book(network));
const BOOK_2: Program = |network| Arc::new(v2::book(network));

type Node = (Network, Arc<dyn Desk>);

/// Hosts 0 to 2 are the members.
struct Deployment {
    world: World,
    hosts: Vec<Host>,
    is_durable: bool,
    nodes: Mutex<BTreeMap<usize, Node>>,
    /// The program that each host has started last.
    programs: Mutex<BTreeMap<usize, Program>>,
    /// The last order id. Every order must succeed.
    placed: AtomicU64,
}

/// Runs a scenario on three members. Afterwards, new nodes must be able to join with the release of host 1.
fn with_deployment(
    seed: u64,
    is_durable: bool,
    first: [Program; 3],
    scenario: impl AsyncFnOnce(&Deployment),
) {
    println!("durable: {is_durable}");
    Simulation::DEFAULT.seed(seed).hosts(5).run(async |world| {
        let deployment = Deployment::found(world, is_durable, first).await;
        scenario(&deployment).await;
        deployment.check_newcomers(1).await;
    });
}

/// Runs a scenario that starts its own nodes. Afterwards, new nodes must be able to join with the release of host 0.
fn with_hosts(scenario: impl AsyncFnOnce(&Deployment)) {
    with_idle_hosts(async |deployment| {
        scenario(deployment).await;
        deployment.check_newcomers(0).await;
    });
}

/// Runs a scenario that leaves no working group behind.
fn with_idle_hosts(scenario: impl AsyncFnOnce(&Deployment)) {
    Simulation::DEFAULT.hosts(3).run(async |world| {
        scenario(&Deployment::new(world, true)).await;
    });
}

impl Observed for Deployment {
    fn wait(&self) -> Wait {
        Wait::at_most(PATIENCE).every_millis(200)
    }

    fn explain(&self) -> String {
        let nodes = self.nodes.lock().unwrap();
        let texts = nodes.values().map(|(node, _)| node.explain().to_string());
        texts.collect()
    }
}

impl Deployment {
    fn new(world: &World, is_durable: bool) -> Self {
        Self {
            hosts: world.hosts(),
            world: world.clone(),
            is_durable,
            nodes: Mutex::default(),
            programs: Mutex::default(),
            placed: AtomicU64::new(0),
        }
    }

    async fn found(world: &World, is_durable: bool, first: [Program; 3]) -> Self {
        let deployment = Self::new(world, is_durable);
        for (at, program) in first.into_iter().enumerate() {
            deployment.start(at, program).await;
        }
        deployment.place(0).await;
        deployment.until_all_vote(0).await;
        deployment
    }

    fn node(&self, at: usize) -> Node {
        self.nodes.lock().unwrap()[&at].clone()
    }

    async fn on<F: Future<Output: Send> + Send + 'static>(
        &self,
        at: usize,
        run: impl FnOnce(Node) -> F,
    ) -> F::Output {
        self.hosts[at].run(run(self.node(at))).await.unwrap()
    }

    async fn stop(&self, at: usize) {
        if self.hosts[at].is_up() {
            self.on(at, async |(network, _)| network.shutdown().await)
                .await;
            self.hosts[at].crash().await;
        }
    }

    async fn start(&self, at: usize, program: Program) {
        self.start_beside(at, program, &self.hosts[..3]).await;
    }

    /// Like [`start`](Self::start), with these bootstrap peers.
    async fn start_beside(&self, at: usize, program: Program, peers: &[Host]) {
        self.stop(at).await;
        let node = self.launch_beside(&self.hosts[at], program, peers).await;
        self.nodes.lock().unwrap().insert(at, node);
        self.programs.lock().unwrap().insert(at, program);
    }

    async fn launch(&self, host: &Host, program: Program) -> Node {
        self.launch_beside(host, program, &self.hosts[..3]).await
    }

    async fn launch_beside(&self, host: &Host, program: Program, peers: &[Host]) -> Node {
        let mut builder = host.builder("deployment", peers);
        if self.is_durable {
            builder = builder.data_dir("/data");
        }
        host.run(async move {
            let network = builder.build().await.unwrap();
            let desk = program(&network);
            (network, desk)
        })
        .await
        .unwrap()
    }

    /// Checks that a new member, a new observer and a new client read the same orders as the host `at`, whose release they run.
    async fn check_newcomers(&self, at: usize) {
        // Memos are left out, because no snapshot holds an early value.
        let ids = async |host: &Host, (network, desk): Node| {
            let orders = host.run(desk.orders()).await.unwrap();
            let orders = orders.unwrap_or_else(|error| panic!("{error}: {}", network.explain()));
            let mut ids = Vec::from_iter(orders.into_iter().map(|(id, _)| id));
            ids.sort();
            ids
        };
        let expected = ids(&self.hosts[at], self.node(at)).await;
        let mut programs = self.node(at).1.readers();
        programs.push(self.programs.lock().unwrap()[&at]);
        for (number, program) in programs.into_iter().enumerate() {
            let host = self.world.host(&format!("newcomer{number}"));
            let node = self.launch(&host, program).await;
            assert_eq!(ids(&host, node).await, expected, "{}", host.name());
        }
    }

    async fn until_all_vote(&self, at: usize) {
        self.until_async("three voters", async || {
            let report = self
                .on(at, async |(network, _)| {
                    network.groups().report("desk").await
                })
                .await;
            report.is_ok_and(|report| {
                report
                    .answers()
                    .filter(|one| one.online && one.role == mosaik::groups::MemberRole::Voter)
                    .count()
                    == 3
            })
        })
        .await;
    }

    async fn deploy(&self, program: Program) {
        for at in 0..3 {
            self.start(at, program).await;
            // The clients call in every mix of versions.
            for caller in [at, 3, 4]
                .into_iter()
                .filter(|caller| self.hosts[*caller].is_up())
            {
                self.place(caller).await;
                self.until_all_vote(caller).await;
            }
        }
    }

    async fn place(&self, at: usize) {
        self.place_with(at, None).await;
    }

    async fn place_with(&self, at: usize, memo: Option<&str>) {
        let id = self.placed.fetch_add(1, Relaxed) + 1;
        let placed = self.on(at, |(_, desk)| desk.place(id, memo)).await;
        assert_eq!(
            placed.unwrap_or_else(|error| panic!("{error}: {}", self.node(at).0.explain())),
            id
        );
    }

    /// Runs `steps` while an old and a new client place orders, in bursts that are batched.
    fn under_load(&self, steps: impl Future<Output = ()>) -> impl Future<Output = ()> {
        Box::pin(async move {
            self.start(3, CLIENT_1).await;
            self.start(4, CLIENT_2).await;
            let done = AtomicBool::new(false);
            let load = async |at| {
                while !done.load(Relaxed) {
                    join_all((0..20).map(|_| self.place(at))).await;
                    self.world
                        .sleep(self.world.random_duration(Duration::from_millis(500)))
                        .await;
                }
            };
            futures::join!(load(3), load(4), async {
                steps.await;
                done.store(true, Relaxed);
            });
        })
    }

    /// Checks that each order is there once, and returns the number of memos.
    async fn memos(&self, at: usize) -> usize {
        let mut orders = self.on(at, |(_, desk)| desk.orders()).await.unwrap();
        orders.sort();
        assert!(
            orders
                .iter()
                .map(|order| order.0)
                .eq(1..=self.placed.load(Relaxed))
        );
        orders.iter().filter(|order| order.1.is_some()).count()
    }

    async fn refusal(&self, at: usize) -> String {
        self.on(at, |(_, desk)| desk.place(0, Some("early")))
            .await
            .unwrap_err()
            .to_string()
    }

    async fn upgrade(&self, at: usize, order: Upgrade) -> Result<u32, UpgradeError> {
        self.on(at, async move |(network, _)| {
            network.groups().upgrade("desk", order, None).await
        })
        .await
    }

    async fn schema(&self, at: usize) -> SchemaReport {
        self.on(at, async |(network, _)| {
            network.groups().schema("desk").await
        })
        .await
        .unwrap()
    }
}

#[track_caller]
fn check_words(text: &str, words: &str) {
    assert!(text.contains(words), "{text}");
}

#[test]
#[ignore = "heavy"]
fn new_field_rolls_out_back_and_out_without_failed_call() {
    for is_durable in [true, false] {
        with_deployment(1, is_durable, [V1; 3], async |deployment| {
            deployment
                .under_load(async {
                    deployment.deploy(V2).await;
                    for at in [0, 4] {
                        check_words(&deployment.refusal(at).await, "`Order.memo` has a value");
                    }
                    deployment.deploy(V1).await;
                    deployment.deploy(V2).await;
                    assert_eq!(deployment.upgrade(4, Upgrade::Now).await, Ok(1));
                    for at in [4, 0, 1, 2] {
                        deployment.place_with(at, Some("memo")).await;
                    }
                    deployment.deploy(V2).await;
                })
                .await;
            for (at, memos) in [4, 4, 4, 0, 4].into_iter().enumerate() {
                assert_eq!(deployment.memos(at).await, memos);
            }
            deployment.start(2, V1).await;
            check_words(&deployment.refusal(2).await, "has switched to schema 1");
        });
    }
}

#[test]
#[ignore = "heavy"]
fn mixed_founders_agree_on_digests() {
    with_deployment(2, false, [V2, V1, V2], async |deployment| {
        // Replicas compare a digest every 1,024 entries.
        for n in 0..1100 {
            deployment.place(n % 3).await;
        }
        for at in 0..3 {
            assert_eq!(deployment.memos(at).await, 0);
        }
        let older = deployment.hosts[1].peer();
        assert_eq!(deployment.schema(1).await.waits_for, [older]);
        check_words(&deployment.refusal(0).await, &older.short().to_string());
        check_words(
            &deployment
                .upgrade(0, Upgrade::Now)
                .await
                .unwrap_err()
                .to_string(),
            &older.short().to_string(),
        );
    });
}

#[test]
#[ignore = "heavy"]
fn switch_waits_for_readers_hold_and_ten_minutes() {
    with_deployment(3, true, [V1; 3], async |deployment| {
        let minutes = |n: u64| deployment.world.sleep(Duration::from_secs(60 * n));
        deployment.start(3, READER_1).await;
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.deploy(V2).await;
        assert_eq!(
            deployment.schema(0).await.waits_for,
            [deployment.hosts[3].peer()]
        );
        deployment.stop(3).await;
        minutes(11).await;
        check_words(&deployment.refusal(0).await, "is held back");
        deployment.start(1, V2).await;
        deployment.until_all_vote(0).await;
        deployment.upgrade(0, Upgrade::Release).await.unwrap();
        minutes(9).await;
        let member = |network: &Network| v2::StateGroup::from(desk(network).join());
        let early = deployment
            .on(0, async move |(network, _)| {
                member(&network).take_counts().await
            })
            .await;
        assert_matches!(early, Err(GroupError::Unsupported(_)));
        let counts = |at| {
            deployment.on(at, async move |(network, _)| {
                member(&network).counts().await.unwrap()
            })
        };
        assert_eq!(counts(0).await, 0);
        deployment
            .until_async("switched", async || deployment.schema(0).await.number == 1)
            .await;
        deployment.place(0).await;
        for at in 0..3 {
            assert_eq!(counts(at).await, 1);
        }
    });
}

#[test]
#[ignore = "long"]
fn member_away_over_switch_takes_snapshot() {
    with_deployment(4, true, [V1; 3], async |deployment| {
        deployment.stop(2).await;
        for (number, program) in [(1, V2), (2, V3)] {
            for at in 0..2 {
                deployment.start(at, program).await;
                deployment.place(at).await;
            }
            assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(number));
            deployment.place_with(0, Some("memo")).await;
            deployment.start(2, program).await;
            assert_eq!(deployment.memos(2).await, number as usize);
            deployment.stop(2).await;
        }
        deployment.start(3, V3).await;
        assert_eq!(deployment.memos(3).await, 2);
        deployment.start(4, V2).await;
        check_words(&deployment.refusal(4).await, "has switched to schema 2");
    });
}

fn lose_leader_at_switch(seed: u64) {
    let (old, new) = if seed.is_multiple_of(3) {
        (V2, V3)
    } else {
        (V1, V2)
    };
    with_deployment(seed, true, [old; 3], async |deployment| {
        deployment
            .under_load(async {
                deployment.deploy(new).await;
                let report = deployment
                    .on(3, async |(network, _)| {
                        network.groups().report("desk").await
                    })
                    .await
                    .unwrap();
                let leader = report.best().unwrap().leader;
                let at = deployment
                    .hosts
                    .iter()
                    .position(|host| Some(host.peer()) == leader)
                    .unwrap();
                let fault = async {
                    deployment
                        .world
                        .sleep(deployment.world.random_duration(Duration::from_millis(25)))
                        .await;
                    match seed % 2 {
                        0 => deployment.hosts[at].crash().await,
                        _ => deployment
                            .world
                            .partition(&deployment.hosts[at..=at], &deployment.hosts),
                    }
                };
                let calls = async {
                    for _ in 0..10 {
                        deployment.place((at + 1) % 3).await;
                    }
                };
                let (first, ..) = futures::join!(deployment.upgrade(3, Upgrade::Now), fault, calls);
                println!("the first order gave {first:?}");
                deployment
                    .until_async("switched", async || {
                        deployment.upgrade(3, Upgrade::Now).await == Ok(1)
                    })
                    .await;
                deployment.place_with(4, Some("memo")).await;
                deployment.world.heal_all();
                if !deployment.hosts[at].is_up() {
                    deployment.start(at, new).await;
                }
            })
            .await;
        for at in 0..3 {
            assert_eq!(deployment.memos(at).await, 1);
        }
    });
}

#[test]
#[ignore = "heavy"]
fn leader_lost_at_switch_loses_no_order() {
    (0..3).for_each(lose_leader_at_switch);
}

#[test]
#[ignore = "heavy"]
fn leader_lost_at_switch_with_many_seeds() {
    (3..10).for_each(lose_leader_at_switch);
}

#[test]
#[ignore = "longest"]
fn longest_leader_lost_at_switch() {
    (10..30).for_each(lose_leader_at_switch);
}

#[test]
#[ignore = "long"]
fn panic_in_from_leaves_way_back() {
    with_deployment(5, true, [V2; 3], async |deployment| {
        deployment.deploy(V3).await;
        assert_eq!(deployment.memos(1).await, 0);
        deployment
            .on(0, |(_, desk)| desk.place(0, None))
            .await
            .unwrap();
        check_words(
            &deployment
                .upgrade(0, Upgrade::Now)
                .await
                .unwrap_err()
                .to_string(),
            "an order has no id",
        );
        deployment.deploy(V2).await;
        assert_eq!(deployment.schema(0).await.number, 0);
    });
}

#[test]
#[ignore = "long"]
fn switch_that_fails_on_one_member_loses_no_order() {
    const FRAGILE: Program = |network| Arc::new(fragile::StateGroup::from(desk(network).join()));
    with_deployment(11, true, [V2; 3], async |deployment| {
        deployment.deploy(V3).await;
        // A member that has just restarted follows.
        deployment.start(2, FRAGILE).await;
        deployment.until_all_vote(2).await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.place_with(2, Some("memo")).await;
        deployment.place(0).await;
        for at in 0..3 {
            assert_eq!(deployment.memos(at).await, 1);
        }
        let explained = deployment.node(2).0.explain().to_string();
        check_words(&explained, "cannot reproduce entry");
    });
}

#[test]
#[ignore = "heavy"]
fn store_translates_writes_transactions_and_snapshots() {
    with_deployment(6, true, [BOOK_1; 3], async |deployment| {
        deployment.deploy(BOOK_2).await;
        check_words(&deployment.refusal(0).await, "`Order.memo` has a value");
        // An export and an import pass the whole state through the old schema.
        let export = deployment
            .on(0, async |(network, _)| {
                network
                    .groups()
                    .export("desk", None, None)
                    .await
                    .unwrap()
                    .collect()
                    .await
                    .unwrap()
            })
            .await;
        deployment.start(1, BOOK_1).await;
        deployment.until_all_vote(1).await;
        deployment
            .on(1, async |(network, _)| {
                let mut import = network
                    .groups()
                    .import(export, None, None, true)
                    .await
                    .unwrap();
                while import.next().await.unwrap().is_some() {}
            })
            .await;
        for at in 0..3 {
            deployment.place(at).await;
            assert_eq!(deployment.memos(at).await, 0);
        }
        deployment.deploy(BOOK_2).await;
        assert_eq!(deployment.upgrade(0, Upgrade::Now).await, Ok(1));
        deployment.place_with(2, Some("memo")).await;
        deployment.start(3, BOOK_2).await;
        for at in 0..4 {
            assert_eq!(deployment.memos(at).await, 1);
        }
    });
}

#[test]
#[ignore = "heavy"]
fn reads_see_acknowledged_writes_across_switch_and_faults() {
    for seed in 0..12 {
        with_deployment(seed, true, [V2; 3], async |deployment| {
            let world = &deployment.world;
            deployment.upgrade(0, Upgrade::Hold).await.unwrap();
            deployment.deploy(V3).await;
            let done = AtomicBool::new(false);
            let write_then_read = async |writer, reader| {
                while !done.load(Relaxed) {
                    let id = deployment.placed.load(Relaxed) + 1;
                    deployment.place(writer).await;
                    let orders = deployment
                        .on(reader, |(_, desk)| desk.orders())
                        .await
                        .unwrap();
                    assert!(orders.iter().any(|order| order.0 == id), "{id} is missing");
                    world.sleep(Duration::from_millis(2)).await;
                }
            };
            let fault = async {
                let delay = world.random_duration(Duration::from_millis(150));
                world.sleep(delay).await;
                let at = seed as usize % 3;
                let [victim, a, b] = [0, 1, 2].map(|n| deployment.hosts[(at + n) % 3].clone());
                match seed % 2 {
                    0 => victim.pause(),
                    _ => world.partition(std::slice::from_ref(&victim), &[a, b]),
                }
                let length = world.random_duration(Duration::from_secs(2));
                world.sleep(length).await;
                victim.resume();
                world.heal_all();
            };
            let is_switched = async || deployment.upgrade(0, Upgrade::Now).await == Ok(1);
            let switch = async {
                futures::join!(fault, deployment.until_async("switched", is_switched));
                world.sleep(Duration::from_millis(200)).await;
                done.store(true, Relaxed);
            };
            futures::join!(write_then_read(1, 2), write_then_read(2, 0), switch);
            assert_eq!(deployment.memos(1).await, 0);
        });
    }
}
