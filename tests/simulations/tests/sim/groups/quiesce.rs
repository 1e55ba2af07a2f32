//! Idle groups quiesce, and wake up on requests and failures.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{
    Group,
    sim::{Conditions, Host, World},
};
use mosaik_tests::{Observed, groups::rests, machines::Counter, simulated};

use crate::groups::three_voters::Trio;

/// The number of idle single-site groups that may keep sending heartbeats on one node.
pub(crate) const AWAKE: usize = 12;

async fn until_quiesced(trio: &Trio<Counter>) {
    trio.until("quiesced", || trio.all(rests)).await;
}

#[test]
#[ignore = "heavy"]
fn idle_group_quiesces_and_wakes_on_request() {
    let trio = Trio::<Counter>::new(1);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let leader = trio.leader();
        trio.world.sleep(Duration::from_secs(60)).await;
        assert!(trio.all(|group| rests(group) && group.is_online()));
        // Send requests from the leader, then from a follower.
        for n in [leader, (leader + 1) % 3] {
            let group = trio.group(&trio.hosts[n]).unwrap();
            let began = trio.world.elapsed();
            group.execute(1).await.unwrap();
            let took = trio.world.elapsed() - began;
            assert!(took < Duration::from_millis(50), "{took:?}");
            until_quiesced(&trio).await;
            let began = trio.world.elapsed();
            group.query(()).await.unwrap();
            let took = trio.world.elapsed() - began;
            assert!(took < Duration::from_millis(50), "{took:?}");
            until_quiesced(&trio).await;
        }
        assert_eq!(trio.leader(), leader);
    });
}

/// The work of three idle nodes in one second.
#[derive(Debug)]
struct Cost {
    packets: f64,
    wake_ups: f64,
}

/// Measures two minutes, in which a quiesced group wakes once.
fn idle_cost(has_group: bool) -> Cost {
    const SECONDS: u32 = 120;
    let world = World::new(6);
    world.run(async {
        let hosts = world.make_hosts(3);
        let mut nodes = Vec::new();
        for host in &hosts {
            let network = simulated(&world, host).await;
            let node = host.run(async move {
                let join = || network.groups().builder::<Counter>("g").founders(3).join();
                let group = has_group.then(join);
                (network, group)
            });
            nodes.push(node.await.unwrap());
        }
        world.sleep(Duration::from_secs(40)).await;
        let mut groups = nodes.iter().filter_map(|(_, group)| group.as_ref());
        assert!(groups.all(rests));
        let total = |count: fn(&Host) -> u64| hosts.iter().map(count).sum::<u64>() as f64;
        let packets = total(Host::__packets);
        let wake_ups = total(Host::__wake_ups);
        world.sleep(Duration::from_secs(SECONDS.into())).await;
        Cost {
            // Both ends count a packet.
            packets: (total(Host::__packets) - packets) / 2.0 / f64::from(SECONDS),
            wake_ups: (total(Host::__wake_ups) - wake_ups) / f64::from(SECONDS),
        }
    })
}

#[test]
#[ignore = "long"]
fn idle_group_adds_only_its_leaders_node_heartbeats() {
    let without = idle_cost(false);
    let with = idle_cost(true);
    println!("without a group: {without:?}, with one: {with:?}");
    // Each follower gets five heartbeats a second. The rest is for comparing the clocks.
    assert!(with.packets - without.packets <= 12.0);
    assert!(with.wake_ups - without.wake_ups <= 45.0);
}

#[test]
#[ignore = "heavy"]
fn quiesced_leader_survives_short_stalls_and_lost_packets() {
    let trio = Trio::<Counter>::new(7);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let leader = trio.leader();
        // The stalls begin at each phase of the node heartbeat.
        for phase in (0..200).step_by(20) {
            trio.world.sleep(Duration::from_millis(1000 + phase)).await;
            trio.hosts[leader].pause();
            trio.world.sleep(Duration::from_millis(200)).await;
            trio.hosts[leader].resume();
        }
        trio.world.set_conditions(Conditions {
            loss: 0.05,
            ..Conditions::lan()
        });
        // Any suspicion would wake the group for five seconds.
        assert!(trio.all(rests));
        for _ in 0..30 {
            trio.world.sleep(Duration::from_secs(1)).await;
            assert!(trio.all(rests));
        }
        assert_eq!(trio.leader(), leader);
    });
}

#[test]
#[ignore = "heavy"]
fn waking_costs_a_command_one_round_trip() {
    let trio = Trio::<Counter>::new(1);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let group = trio.group(&trio.hosts[trio.leader()]).unwrap();
        let time = async || {
            let began = trio.world.elapsed();
            group.execute(1).await.unwrap();
            trio.world.elapsed() - began
        };
        time().await;
        until_quiesced(&trio).await;
        let (woken, awake) = (time().await, time().await);
        assert!(
            woken < awake + Duration::from_millis(8),
            "{woken:?}, {awake:?}"
        );
    });
}

#[test]
#[ignore = "long"]
fn quiesced_leader_crash_is_detected() {
    let trio = Trio::<Counter>::new(2);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let old = trio.leader();
        let gone = trio.hosts[old].peer();
        trio.hosts[old].crash().await;
        let changed = |group: &Group<Counter>| {
            group.is_online() && group.leader().is_some_and(|leader| leader != gone)
        };
        let took = trio.until("led by another", || trio.all(changed)).await;
        assert!(took < Duration::from_millis(1500), "{took:?}");
        let other = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
        other.execute(1).await.unwrap();
    });
}

#[test]
#[ignore = "heavy"]
fn quiesced_follower_crash_is_detected() {
    let trio = Trio::<Counter>::new(3);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let leader = trio.leader();
        trio.hosts[(leader + 1) % 3].crash().await;
        trio.until("awake", || trio.all(|group| !rests(group)))
            .await;
        let group = trio.group(&trio.hosts[leader]).unwrap();
        group.execute(1).await.unwrap();
        assert_eq!(trio.leader(), leader);
        // On nodes with few groups, a missing member keeps the group awake.
        trio.world.sleep(Duration::from_secs(10)).await;
        assert!(trio.all(|group| !rests(group)));
    });
}

#[test]
#[ignore = "heavy"]
fn paused_quiesced_leader_follows_successor() {
    let trio = Trio::<Counter>::new(4);
    trio.world.run(async {
        trio.start();
        until_quiesced(&trio).await;
        let old = trio.leader();
        let paused = &trio.hosts[old];
        paused.pause();
        let other = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
        let led = || {
            let group = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
            group.leader().is_some_and(|leader| leader != paused.peer())
        };
        let took = trio.until("led by another", led).await;
        assert!(took < Duration::from_millis(1500), "{took:?}");
        other.execute(2).await.unwrap();
        paused.resume();
        let group = trio.group(paused).unwrap();
        assert_eq!(group.query(()).await.unwrap(), 2);
        until_quiesced(&trio).await;
    });
}

#[test]
#[ignore = "heavy"]
fn many_groups_quiesce_between_commands() {
    let world = World::new(5);
    world.run(async {
        let (mut networks, mut groups) = (Vec::new(), Vec::<Group<Counter>>::new());
        for host in world.make_hosts(3) {
            let network = simulated(&world, &host).await;
            networks.push(network.clone());
            let joined = host.run(async move {
                let join = |n| {
                    let group = network.groups().builder(format!("group {n}"));
                    group.founders(3).join()
                };
                (0..3 * AWAKE).map(join).collect::<Vec<_>>()
            });
            groups.extend(joined.await.unwrap());
        }
        join_all(groups.iter().map(|group| group.when().online())).await;
        for count in 1..4 {
            let counted = groups[..3 * AWAKE].iter().map(|group| group.execute(1));
            for counted in join_all(counted).await {
                assert_eq!(counted.unwrap(), count);
            }
            let began = world.elapsed();
            while groups.iter().filter(|group| !rests(group)).count() > 3 * AWAKE {
                let late = world.elapsed() - began > Duration::from_secs(1);
                assert!(!late, "too many idle groups are awake");
                world.sleep(Duration::from_millis(10)).await;
            }
        }
    });
}
