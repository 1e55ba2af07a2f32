//! On nodes with many groups, a group quiesces without an absent minority, and still notices what an awake group does.

use std::time::Duration;

use futures::future::try_join_all;
use mosaik::{
    Group, Network,
    insight::{self, Role},
    sim::{Host, World},
};
use mosaik_tests::{groups::rests, machines::Counter, simulated};

use crate::{
    groups::quiesce::AWAKE,
    waits::{SIMULATION, WAIT, require},
};

const GROUPS: usize = 2 * AWAKE;
const EVICT_AFTER: Duration = Duration::from_secs(10);

#[test]
#[ignore = "heavy"]
fn quiesced_leader_names_absent_voter_until_it_returns() {
    SIMULATION.run_and_compare(async |world| {
        let nodes = start(world, 3).await;
        let (absent, present) = (&nodes[0], &nodes[1..]);
        // The connections outlast this pause, so no session reports the absence or the return.
        absent.host.pause();
        let began = world.elapsed();
        present[0].count(1).await;
        until_quiesced(world, present).await;
        until_leaders(present, |it| missing(it) == 1).await;
        check_took(world, began, Duration::from_millis(2500));

        absent.host.resume();
        let began = world.elapsed();
        until_leaders(&nodes, |it| missing(it) == 0).await;
        until_online(&nodes, true).await;
        check_took(world, began, Duration::from_secs(2));
        absent.count(2).await;
        nodes
    });
}

#[test]
#[ignore = "heavy"]
fn quiesced_majority_goes_offline_after_second_failure() {
    SIMULATION.run_and_compare(async |world| {
        let nodes = start(world, 3).await;
        nodes[0].host.crash().await;
        nodes[1].count(1).await;
        until_quiesced(world, &nodes[1..]).await;

        nodes[1].host.pause();
        let began = world.elapsed();
        until_online(&nodes[2..], false).await;
        check_took(world, began, Duration::from_millis(1500));
        assert!(!nodes[2].groups.iter().any(rests));
        nodes[1].host.resume();
        until_online(&nodes[1..], true).await;
        nodes[2].count(2).await;
        nodes
    });
}

#[test]
#[ignore = "heavy"]
fn quiesced_leader_replaces_absent_voter_on_time() {
    SIMULATION.run_and_compare(async |world| {
        let mut nodes = start(world, 3).await;
        nodes.push(Node::start(world, world.host("spare")).await);
        until_online(&nodes, true).await;
        let (absent, present) = (&nodes[0].host, &nodes[1..]);
        let votes = |it: &insight::Group| it.voters.iter().any(|it| it.peer == absent.peer());
        absent.crash().await;
        let began = world.elapsed();
        // The absence also counts across short rests.
        let mut count = 1;
        while world.elapsed() - began < EVICT_AFTER / 2 {
            present[0].count(count).await;
            until_quiesced(world, present).await;
            world.sleep(Duration::from_millis(500)).await;
            count += 1;
        }
        WAIT.find("a replacement", || {
            require(!leaders(present).iter().all(votes), "none")
        })
        .await;
        assert!(world.elapsed() - began >= EVICT_AFTER - Duration::from_millis(250));
        until_leaders(present, |it| !votes(it) && it.voters.len() == 3).await;
        check_took(world, began, EVICT_AFTER + Duration::from_secs(4));
        nodes[3].count(count).await;
        nodes
    });
}

/// A host with a member of each group.
struct Node {
    host: Host,
    network: Network,
    groups: Vec<Group<Counter>>,
}

impl Node {
    async fn start(world: &World, host: Host) -> Self {
        let network = simulated(world, &host).await;
        let joining = network.clone();
        let joined = host.run(async move {
            let join = |n| {
                let group = joining.groups().builder(format!("group {n}"));
                group.founders(3).evict_after(EVICT_AFTER).join()
            };
            (0..GROUPS).map(join).collect()
        });
        let groups = joined.await.unwrap();
        Self {
            host,
            network,
            groups,
        }
    }

    /// Adds one to each counter.
    async fn count(&self, expected: u64) {
        let counts = try_join_all(self.groups.iter().map(|it| it.execute(1))).await;
        assert_eq!(counts.unwrap(), [expected; GROUPS]);
    }
}

async fn start(world: &World, hosts: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for host in world.make_hosts(hosts) {
        nodes.push(Node::start(world, host).await);
    }
    until_online(&nodes, true).await;
    nodes
}

async fn until_online(nodes: &[Node], is_online: bool) {
    WAIT.find("all online, or all offline", || {
        let mut groups = nodes.iter().flat_map(|it| &it.groups);
        let odd = groups.find(|it| it.is_online() != is_online);
        odd.map_or(Ok(()), |it| Err(it.explain().to_string()))
    })
    .await;
}

async fn until_quiesced(world: &World, nodes: &[Node]) {
    let began = world.elapsed();
    WAIT.find("few awake groups", || {
        let awake = |node: &Node| node.groups.iter().filter(|it| !rests(it)).count();
        let most = nodes.iter().map(awake).max();
        require(most <= Some(AWAKE), most)
    })
    .await;
    check_took(world, began, Duration::from_millis(1500));
}

async fn until_leaders(nodes: &[Node], holds: impl Fn(&insight::Group) -> bool) {
    WAIT.find("the leaders' reports", || {
        let leaders = leaders(nodes);
        let odd = leaders.iter().find(|it| !holds(it));
        require(leaders.len() == GROUPS && odd.is_none(), odd)
    })
    .await;
}

fn leaders(nodes: &[Node]) -> Vec<insight::Group> {
    let groups = nodes.iter().flat_map(|it| it.network.status().groups);
    groups.filter(|it| it.role == Role::Leader).collect()
}

fn missing(group: &insight::Group) -> usize {
    group
        .voters
        .iter()
        .filter(|it| it.missing.is_some())
        .count()
}

#[track_caller]
fn check_took(world: &World, began: Duration, limit: Duration) {
    let took = world.elapsed() - began;
    assert!(took < limit, "took {took:?}");
}
