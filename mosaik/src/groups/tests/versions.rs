//! Tests a group with two program versions, where only the later version knows some commands.

use std::{marker::PhantomData, time::Duration};

use mosaik_groups::machine::{Application, fixtures::Sum, number};

use crate::{
    Group, Network,
    groups::{GroupBuilder, GroupError, Options},
    sim::{Conditions, Host, World},
};

/// A group that has applied a command, and whose founders know all commands.
struct Mixed {
    world: World,
    hosts: Vec<Host>,
    groups: Vec<Group<Sum<2>>>,
    /// Keeps the nodes running.
    networks: Vec<Network>,
}

fn builder<M: Application>(network: &Network) -> GroupBuilder<M> {
    GroupBuilder {
        groups: network.groups().clone(),
        name: "sum".into(),
        options: Options::default(),
        refused: None,
        machine: PhantomData,
    }
}

impl Mixed {
    async fn new(world: &World) -> Self {
        let mut group = Self {
            world: world.clone(),
            hosts: world.make_hosts(6),
            groups: Vec::new(),
            networks: Vec::new(),
        };
        for at in 0..3 {
            let joined = group.join::<2>(at).await;
            group.groups.push(joined);
        }
        for member in &group.groups {
            member.when().voters(3).await;
            member.when().online().await;
        }
        group.call("add", 100).await.unwrap();
        group
    }

    async fn join<const VERSION: u8>(&mut self, at: usize) -> Group<Sum<VERSION>> {
        let host = &self.hosts[at];
        let network = host.builder("versions", &self.world.hosts()).build();
        let network = host.run(network).await.unwrap().unwrap();
        let joined = builder(&network).founders(3).join();
        self.networks.push(network);
        joined
    }

    async fn call(&self, command: &str, amount: u64) -> Result<u64, GroupError> {
        self.groups[0].call(number(command), &(amount,)).await
    }

    /// Whether host `at` votes, according to the first member. `None` if the host is not a
    /// member.
    fn votes(&self, at: usize) -> Option<bool> {
        let peer = self.hosts[at].peer();
        let mut members = self.groups[0].members().into_iter();
        members
            .find(|member| member.peer == peer)
            .map(|member| member.voter)
    }

    async fn until(&self, what: &str, at: usize, votes: Option<bool>) {
        let late = self.world.elapsed() + Duration::from_secs(20);
        while self.votes(at) != votes {
            let explain = || self.groups[0].explain().to_string();
            assert!(self.world.elapsed() < late, "not {what}: {}", explain());
            self.world.sleep(Duration::from_millis(1)).await;
        }
    }
}

#[test]
fn outdated_learner_is_replaced() {
    let world = World::new(1);
    world.run(async {
        let mut group = Mixed::new(&world).await;
        let _old = group.join::<1>(3).await;
        group.until("a learner", 3, Some(false)).await;
        group.call("take", 1).await.unwrap();
        // The learner is removed long before the failure detector would remove it.
        group.until("dropped", 3, None).await;
        for at in [4, 5] {
            let _new = group.join::<2>(at).await;
        }
        group.until("a voter", 4, Some(true)).await;
        group.until("a voter", 5, Some(true)).await;
        assert_eq!(group.votes(3), None);
        assert_eq!(group.call("take", 1).await.unwrap(), 98);
    });
}

/// The first use of the command races with the learner's promotion. Only one of them may
/// succeed.
#[test]
#[ignore = "long"]
fn promotion_and_first_use_exclude_each_other() {
    let mut used = 0;
    let mut voted = 0;
    for seed in 0..12 {
        let world = World::new(seed);
        world.set_conditions(Conditions {
            latency: Duration::from_millis(15),
            ..Conditions::default()
        });
        world.run(async {
            let mut group = Mixed::new(&world).await;
            let _old = group.join::<1>(3).await;
            group.until("a learner", 3, Some(false)).await;
            let _new = group.join::<2>(4).await;
            group.until("a learner", 4, Some(false)).await;
            world
                .sleep(world.random_duration(Duration::from_millis(200)))
                .await;
            let outcome = group.call("take", 1).await;
            world.sleep(Duration::from_secs(5)).await;
            match outcome {
                Ok(left) => {
                    assert_eq!(left, 99);
                    assert_eq!(group.votes(3), None, "seed {seed}");
                    used += 1;
                }
                Err(GroupError::Unsupported(_)) => voted += u32::from(group.votes(3) == Some(true)),
                Err(error) => panic!("seed {seed}: {error}"),
            }
        });
    }
    assert!(used > 0 && voted > 0, "{used} {voted}");
}
