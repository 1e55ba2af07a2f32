//! Members whose builds behave differently.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mosaik::{
    Ctx, Group, Network,
    groups::{Cursor, Durability, Followed, StateMachine},
    sim::{Damage, Host, World},
};
use mosaik_tests::{build_on, until, within};
use serde::{Deserialize, Serialize};

/// Returns another result in each run of its command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dice;

impl StateMachine for Dice {
    type Command = ();
    type Output = u64;
    type Query = ();
    type Answer = ();
    type Snapshot = ();

    fn apply(&mut self, _: &Ctx, (): ()) -> u64 {
        roll()
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) {}

    fn restore((): ()) -> Self {
        Self
    }
}

/// Never returns the same number twice.
pub(crate) fn roll() -> u64 {
    static ROLLS: AtomicU64 = AtomicU64::new(0);
    ROLLS.fetch_add(1, Ordering::Relaxed)
}

/// Each command adds its amount and the build's `SKEW`. No result shows the sum.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger<const SKEW: u64>(u64);

impl<const SKEW: u64> StateMachine for Ledger<SKEW> {
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, _: &Ctx, amount: u64) {
        self.0 += amount + SKEW;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(sum: u64) -> Self {
        Self(sum)
    }
}

struct Member<const SKEW: u64> {
    host: Host,
    network: Network,
    group: Group<Ledger<SKEW>>,
}

impl<const SKEW: u64> Member<SKEW> {
    async fn start(world: &World, host: &Host) -> Self {
        let builder = host.builder("differences", &world.hosts()).data_dir("data");
        let started = host.run(async move {
            let network = builder.build().await.unwrap();
            let options = network.groups().builder("ledger").founders(3);
            let group = options.durable(Durability::Required).join();
            (network, group)
        });
        let (network, group) = started.await.unwrap();
        let host = host.clone();
        Self {
            host,
            network,
            group,
        }
    }

    async fn add(&self, amount: u64) {
        let group = self.group.clone();
        let added = self.host.run(async move { group.execute(amount).await });
        within(added).await.unwrap().unwrap();
    }

    async fn sum(&self) -> u64 {
        let group = self.group.clone();
        let asked = self.host.run(async move { group.query(()).await });
        within(asked).await.unwrap().unwrap()
    }

    /// A member that has just started may not be connected yet.
    async fn until_verified(&self, world: &World) {
        let verified = async {
            while !self.is_verified().await {
                world.sleep(Duration::from_millis(100)).await;
            }
        };
        within(Box::pin(verified)).await;
    }

    async fn is_verified(&self) -> bool {
        let groups = self.network.groups().clone();
        let verified = (self.host).run(async move { groups.verify("ledger", None).await });
        within(verified).await.unwrap().unwrap().is_equal()
    }
}

async fn founded<const A: u64, const B: u64, const C: u64>(
    world: &World,
    hosts: &[Host],
) -> (Member<A>, Member<B>, Member<C>) {
    let a = Member::start(world, &hosts[0]).await;
    let b = Member::start(world, &hosts[1]).await;
    let c = Member::start(world, &hosts[2]).await;
    within(a.group.when().online()).await;
    within(b.group.when().online()).await;
    within(c.group.when().online()).await;
    (a, b, c)
}

#[test]
fn members_of_three_builds_take_the_state_of_the_leader() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let mut hosts = world.make_hosts(3);
            hosts.rotate_left(seed as usize);
            let (a, b, c) = founded::<0, 1, 2>(&world, &hosts).await;
            let leader = a.group.leader();
            let skew = hosts.iter().position(|it| Some(it.peer()) == leader);
            b.add(10).await;
            let sum = 10 + skew.unwrap() as u64;
            assert_eq!([a.sum().await, b.sum().await, c.sum().await], [sum; 3]);
            b.until_verified(&world).await;
        });
    }
}

#[test]
#[should_panic(expected = "replicas differ")]
fn difference_in_last_command_fails_the_run() {
    let world = World::new(1);
    world.require_equal_replicas();
    world.run(async {
        let members = founded::<0, 0, 1>(&world, &world.make_hosts(3)).await;
        members.0.add(10).await;
        members
    });
}

#[test]
#[ignore = "long"]
fn queries_during_an_ordered_repair_miss_no_command() {
    let world = World::new(1);
    world.require_equal_replicas();
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, b, c) = founded::<0, 0, 0>(&world, &hosts).await;
        a.add(1).await;
        let (groups, from) = (a.network.groups().clone(), a.host.peer());
        let repairing = (a.host).run(async move { groups.repair("ledger", from, None).await });
        let calling = async {
            for sum in 2.. {
                a.add(1).await;
                assert_eq!(tokio::join!(b.sum(), c.sum()), (sum, sum));
            }
        };
        tokio::select! {
            biased;
            repaired = within(repairing) => assert_eq!(repaired.unwrap().unwrap().len(), 2),
            () = calling => {}
        }
        (a, b, c)
    });
}

#[test]
#[ignore = "long"]
fn majority_on_new_build_keeps_state() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, _b, old) = founded::<0, 0, 0>(&world, &hosts).await;
        a.add(10).await;
        a.until_verified(&world).await;
        hosts[0].crash().await;
        hosts[1].crash().await;
        let a = Member::<1>::start(&world, &hosts[0]).await;
        let b = Member::<1>::start(&world, &hosts[1]).await;
        within(a.group.when().online()).await;
        within(b.group.when().online()).await;
        assert_eq!([a.sum().await, b.sum().await, old.sum().await], [10; 3]);
    });
}

#[test]
fn member_with_damaged_snapshot_keeps_its_incarnation() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, b, _c) = founded::<0, 0, 0>(&world, &hosts).await;
        b.add(10).await;
        // The repair leaves a snapshot in place of the log.
        let (groups, from) = (b.network.groups().clone(), b.host.peer());
        let repaired = (b.host).run(async move { groups.repair("ledger", from, None).await });
        within(repaired).await.unwrap().unwrap();
        assert_eq!(a.sum().await, 10);
        let voters = |text: String| {
            text.lines()
                .find(|it| it.contains("voters:"))
                .map(String::from)
        };
        let before = voters(b.group.explain().to_string()).unwrap();
        hosts[0].crash().await;
        let mut files = hosts[0].disk().files();
        files.retain(|file| file.extension().is_some_and(|it| it == "snapshot"));
        assert!(!files.is_empty());
        for file in files {
            hosts[0].disk().damage(file, Damage::Cut);
        }
        b.add(5).await;
        let a = Member::<0>::start(&world, &hosts[0]).await;
        within(a.group.when().online()).await;
        assert_eq!(a.sum().await, 15);
        assert_eq!(voters(a.group.explain().to_string()), Some(before));
    });
}

/// Declares one build of a group, whose events carry the sum.
macro_rules! tally {
    ($build:ident, $skew:literal, $preference:ident) => {
        mod $build {
            #[mosaik::group(name = "tally", founders = 3, event = u64, preference = $preference)]
            #[derive(Debug, Default)]
            pub(super) struct Tally(u64);

            #[mosaik::group]
            impl Tally {
                #[command]
                pub(super) fn add(&mut self, ctx: &mosaik::Ctx, amount: u64) {
                    self.0 += amount + $skew;
                    ctx.emit(self.0);
                }
            }
        }
    };
}

tally!(sound, 0, prefer);
tally!(odd, 1, avoid);

#[test]
#[ignore = "long"]
fn client_of_a_member_that_copies_gets_a_reset() {
    for (is_ordered, is_local) in [(false, false), (false, true), (true, false)] {
        println!("ordered: {is_ordered}, local: {is_local}");
        let world = World::new(1);
        world.run(Box::pin(async {
            let hosts = world.make_hosts(4);
            let start = async |host: &Host| {
                let builder = host.builder("differences", &hosts);
                build_on(host, builder).await
            };
            let nodes = futures::future::join_all(hosts.iter().map(start)).await;
            let first = sound::Tally::join(&nodes[0]);
            let _second = match is_ordered {
                true => (Some(sound::Tally::join(&nodes[1])), None),
                false => (None, Some(odd::Tally::join(&nodes[1]))),
            };
            let _third = sound::Tally::join(&nodes[2]);
            within(first.when().online().voters(3)).await;
            until(|| is_ordered || first.leader().is_some_and(|it| it != hosts[1].peer())).await;
            for other in [0, 2] {
                world.cut(&hosts[3], &hosts[other]);
            }
            let client = odd::Tally::connect(&nodes[if is_local { 1 } else { 3 }]);
            within(client.when().online()).await;
            let mut follower = client.follow_from(Cursor::START);
            within(first.add(10)).await.unwrap();
            let mut next = async || match within(follower.recv()).await.unwrap() {
                Followed::Events { events, .. } => Some(events[0]),
                Followed::Reset(_) => None,
            };
            if is_ordered {
                assert_eq!(next().await, Some(10));
                let repair = nodes[0].groups().repair("tally", hosts[0].peer(), None);
                within(Box::pin(repair)).await.unwrap();
            }
            assert_eq!(next().await, None);
        }));
    }
}
