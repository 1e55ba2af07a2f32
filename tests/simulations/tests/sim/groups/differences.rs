//! Members whose builds behave differently.

use std::time::Duration;

use mosaik::{
    Ctx, Group, Network,
    groups::{Cursor, Durability, Followed, StateMachine},
    sim::{Damage, Host, World},
};
use mosaik_tests::{build_on, within};
use serde::{Deserialize, Serialize};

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

    async fn explains(&self, world: &World, words: &str) {
        let explained = async {
            while !self.group.explain().to_string().contains(words) {
                world.sleep(Duration::from_millis(10)).await;
            }
        };
        within(explained).await;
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
#[ignore = "long"]
fn odd_member_is_repaired_from_the_majority() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let mut hosts = world.make_hosts(3);
            hosts.rotate_left(seed as usize);
            let (odd, b, c) = founded::<1, 0, 0>(&world, &hosts).await;
            b.add(10).await;
            odd.explains(&world, "repaired since its start").await;
            assert_eq!([odd.sum().await, b.sum().await, c.sum().await], [10; 3]);
            b.until_verified(&world).await;
            assert!(!b.group.explain().to_string().contains("repaired since"));
        });
    }
}

#[test]
fn members_without_majority_serve_until_repair() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, b, c) = founded::<0, 1, 2>(&world, &hosts).await;
        a.add(10).await;
        a.explains(&world, "differ").await;
        assert!(!a.is_verified().await);
        assert_eq!([a.sum().await, b.sum().await, c.sum().await], [10, 11, 12]);
        let (groups, from) = (a.network.groups().clone(), b.host.peer());
        let repaired = (a.host).run(async move { groups.repair("ledger", from, None).await });
        assert_eq!(within(repaired).await.unwrap().unwrap().len(), 2);
        assert_eq!([a.sum().await, b.sum().await, c.sum().await], [11; 3]);
        assert!(a.is_verified().await);
    });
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
fn member_that_was_away_during_repair_is_outvoted() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, _b, _c) = founded::<0, 1, 2>(&world, &hosts).await;
        a.add(10).await;
        a.explains(&world, "differ").await;
        hosts[2].crash().await;
        within(a.group.when().online()).await;
        let (groups, from) = (a.network.groups().clone(), a.host.peer());
        let repaired = (a.host).run(async move { groups.repair("ledger", from, None).await });
        assert_eq!(within(repaired).await.unwrap().unwrap(), [hosts[1].peer()]);
        let c = Member::<2>::start(&world, &hosts[2]).await;
        c.explains(&world, "repaired since its start").await;
        assert_eq!(c.sum().await, 10);
    });
}

#[test]
#[ignore = "long"]
fn replays_of_a_new_build_outvote_nobody() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, _b, sound) = founded::<0, 0, 0>(&world, &hosts).await;
        a.add(10).await;
        a.until_verified(&world).await;
        // The members store their digests after the comparison.
        world.sleep(Duration::from_secs(1)).await;
        hosts[0].crash().await;
        hosts[1].crash().await;
        let a = Member::<1>::start(&world, &hosts[0]).await;
        let b = Member::<1>::start(&world, &hosts[1]).await;
        a.explains(&world, "before the restart").await;
        b.explains(&world, "before the restart").await;
        sound.explains(&world, "differ").await;
        assert_eq!(sound.sum().await, 10);
        world.sleep(Duration::from_secs(1)).await;
        hosts[0].crash().await;
        let a = Member::<0>::start(&world, &hosts[0]).await;
        b.explains(&world, "repaired since its start").await;
        assert_eq!([a.sum().await, b.sum().await], [10; 2]);
        a.explains(&world, "may now have other effects").await;
    });
}

#[test]
fn member_with_damaged_snapshot_keeps_its_incarnation() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let (a, b, _c) = founded::<1, 0, 0>(&world, &hosts).await;
        b.add(10).await;
        // The repair leaves a snapshot in place of the log.
        a.explains(&world, "repaired since its start").await;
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
    ($build:ident, $skew:literal) => {
        mod $build {
            #[mosaik::group(name = "tally", founders = 3, event = u64)]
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

tally!(sound, 0);
tally!(odd, 1);
tally!(odder, 2);

#[test]
#[ignore = "long"]
fn client_of_a_repaired_member_gets_a_reset() {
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
            let _odd = odd::Tally::join(&nodes[1]);
            let _third = match is_ordered {
                true => (None, Some(odder::Tally::join(&nodes[2]))),
                false => (Some(sound::Tally::join(&nodes[2])), None),
            };
            within(first.when().online().voters(3)).await;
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
            assert_eq!(next().await, Some(11));
            if is_ordered {
                let repair = nodes[0].groups().repair("tally", hosts[0].peer(), None);
                within(Box::pin(repair)).await.unwrap();
            }
            assert_eq!(next().await, None);
        }));
    }
}
