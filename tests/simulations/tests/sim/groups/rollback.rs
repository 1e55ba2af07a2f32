//! Durable members whose disks roll back, as when a machine is restored from a backup.

use std::time::Duration;

use mosaik::{
    Group,
    groups::{Durability, Event},
    sim::{DiskImage, Host, World},
};
use mosaik_tests::{machines::Counter, within};

/// Joins a durable group of three. The network lives as long as the host's process.
pub(crate) async fn join(world: &World, host: &Host) -> Group<Counter> {
    let builder = host.builder("rollback", &world.hosts()).data_dir("data");
    let (sender, received) = tokio::sync::oneshot::channel();
    host.spawn(async move {
        let network = builder.build().await.unwrap();
        let options = network.groups().builder("counter").founders(3);
        let group = options.durable(Durability::Required).join();
        assert!(sender.send(group).is_ok());
        std::future::pending::<()>().await;
    });
    received.await.unwrap()
}

/// Founds the group on three hosts and waits until all members vote.
pub(crate) async fn founded(world: &World, hosts: &[Host]) -> Vec<Group<Counter>> {
    let mut groups = Vec::new();
    for host in hosts {
        groups.push(join(world, host).await);
    }
    for group in &groups {
        within(group.when().voters(3)).await;
        within(group.when().online()).await;
    }
    groups
}

/// The index of the leader's host.
pub(crate) fn leader(hosts: &[Host], groups: &[Group<Counter>]) -> usize {
    let led = groups[0].leader().unwrap();
    hosts.iter().position(|host| host.peer() == led).unwrap()
}

pub(crate) async fn count(host: &Host, group: &Group<Counter>, times: u64) {
    let group = group.clone();
    let counted = host.run(async move {
        for _ in 0..times {
            group.execute(1).await.unwrap();
        }
    });
    within(counted).await.unwrap();
}

pub(crate) async fn value(host: &Host, group: &Group<Counter>) -> u64 {
    let group = group.clone();
    let asked = host.run(async move { group.query(()).await });
    within(asked).await.unwrap().unwrap()
}

/// Waits until `explain()` contains `words`.
pub(crate) async fn explained(world: &World, group: &Group<Counter>, words: &str) {
    let explained = async {
        while !group.explain().to_string().contains(words) {
            world.sleep(Duration::from_millis(10)).await;
        }
    };
    within(explained).await;
}

/// Crashes and restarts a host. If `image` is given, the disk is restored from it first.
async fn restart(world: &World, host: &Host, image: Option<&DiskImage>) -> Group<Counter> {
    host.crash().await;
    if let Some(image) = image {
        host.disk().restore(image);
    }
    join(world, host).await
}

#[test]
#[ignore = "long"]
fn rolled_back_member_rejoins_and_catches_up() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let mut groups = founded(&world, &hosts).await;
            let leads = leader(&hosts, &groups);
            let back = (leads + 1) % 3;
            count(&hosts[leads], &groups[leads], 10).await;
            let image = hosts[back].disk().image();
            count(&hosts[leads], &groups[leads], 10).await;
            // With an intact disk, the node restarts as the same member.
            groups[back] = restart(&world, &hosts[back], None).await;
            within(groups[back].when().online()).await;
            count(&hosts[back], &groups[back], 1).await;
            // With an older disk, the node becomes a new member and starts as a learner.
            groups[back] = restart(&world, &hosts[back], Some(&image)).await;
            let mut events = groups[back].events();
            let received =
                async { while !matches!(events.next().await, Some(Event::RolledBack(_))) {} };
            within(received).await;
            let learns = format!("({})", hosts[back].peer().short());
            explained(&world, &groups[leads], &learns).await;
            within(groups[back].when().voters(3)).await;
            within(groups[back].when().online()).await;
            assert_eq!(value(&hosts[back], &groups[back]).await, 21);
            count(&hosts[back], &groups[back], 1).await;
            assert_eq!(value(&hosts[leads], &groups[leads]).await, 22);
        });
    }
}

/// Only the previous leader knows which entries the member acknowledged.
#[test]
#[ignore = "long"]
fn new_leader_learns_of_rollback_from_peers() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let mut groups = founded(&world, &hosts).await;
            let leads = leader(&hosts, &groups);
            let (back, next) = ((leads + 1) % 3, (leads + 2) % 3);
            count(&hosts[leads], &groups[leads], 10).await;
            let image = hosts[back].disk().image();
            count(&hosts[leads], &groups[leads], 10).await;
            hosts[back].crash().await;
            let (group, peer) = (groups[leads].clone(), hosts[next].peer());
            let handed = hosts[leads].run(async move { group.transfer_leadership(peer).await });
            within(handed).await.unwrap().unwrap();
            within(groups[next].when().leader_is(peer)).await;
            groups[back] = restart(&world, &hosts[back], Some(&image)).await;
            let learns = format!("({})", hosts[back].peer().short());
            explained(&world, &groups[next], &learns).await;
            for group in &groups {
                within(group.when().voters(3)).await;
                within(group.when().online()).await;
            }
            assert_eq!(value(&hosts[back], &groups[back]).await, 20);
        });
    }
}

/// Otherwise the two followers could elect a leader and lose the commands acknowledged since their
/// backups.
#[test]
#[ignore = "long"]
fn rolled_back_majority_cannot_elect_leader() {
    for seed in 0..3 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let mut groups = founded(&world, &hosts).await;
            let leads = leader(&hosts, &groups);
            let others = [(leads + 1) % 3, (leads + 2) % 3];
            count(&hosts[leads], &groups[leads], 10).await;
            let images = others.map(|n| hosts[n].disk().image());
            count(&hosts[leads], &groups[leads], 10).await;
            for n in others {
                hosts[n].crash().await;
            }
            for (n, image) in others.into_iter().zip(&images) {
                groups[n] = restart(&world, &hosts[n], Some(image)).await;
            }
            for n in others {
                explained(&world, &groups[n], "it was restored from an older image").await;
                assert!(!groups[n].is_online());
            }
            let (host, group) = (&hosts[leads], groups[leads].clone());
            let recovered = host.run(async move { group.recover().await });
            within(recovered).await.unwrap().unwrap();
            for group in &groups {
                within(group.when().voters(3)).await;
                within(group.when().online()).await;
            }
            for (host, group) in hosts.iter().zip(&groups) {
                assert_eq!(value(host, group).await, 20);
            }
        });
    }
}

/// A stored vote names a leader from before the restart, so the vote does not prove that a leader
/// exists.
#[test]
#[ignore = "long"]
fn full_restart_stays_offline_until_election() {
    for seed in 0..5 {
        let world = World::new(seed);
        world.run(async {
            let hosts = world.make_hosts(3);
            let mut groups = founded(&world, &hosts).await;
            count(&hosts[0], &groups[0], 10).await;
            for host in &hosts {
                host.crash().await;
            }
            for (host, group) in hosts.iter().zip(&mut groups) {
                *group = join(&world, host).await;
            }
            while !groups.iter().all(Group::is_online) {
                let online = groups.iter().any(Group::is_online);
                assert!(!online || groups.iter().any(Group::is_leader));
                world.sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(value(&hosts[1], &groups[1]).await, 10);
        });
    }
}
