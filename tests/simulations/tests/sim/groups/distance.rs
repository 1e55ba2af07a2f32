//! Groups whose members are far from each other, with default options.

use std::time::Duration;

use mosaik::{
    Group, Network,
    sim::{Conditions, World},
};
use mosaik_tests::{Observed, machines::Counter, simulate, within};

use crate::groups::three_voters::Trio;

fn set_latency(world: &World, latency: Duration) {
    world.set_conditions(Conditions {
        latency,
        ..Conditions::default()
    });
}

fn terms(trio: &Trio<Counter>) -> Vec<String> {
    let explained = trio
        .hosts
        .iter()
        .map(|host| trio.group(host).unwrap().explain().to_string());
    let term = |text: String| {
        let line = text
            .lines()
            .find(|line| line.contains("leader: "))
            .map(str::to_owned);
        line.unwrap_or(text)
    };
    explained.map(term).collect()
}

/// A vote across an ocean takes longer than the single-site election timeout.
#[test]
#[ignore = "long"]
fn distant_group_forms_and_keeps_leader() {
    let trio = Trio::<Counter>::new(1);
    trio.world.run(async {
        set_latency(&trio.world, Duration::from_millis(90));
        trio.start();
        trio.until("online", || trio.all(Group::is_online)).await;
        let leader = trio.leader();
        let group = trio.group(&trio.hosts[leader]).unwrap();
        // The round trip between the two followers may take 360 ms.
        let text = group.explain().to_string();
        let timing = "timing: a heartbeat every 1.08s, elections after 3.24s to 5.4s";
        assert!(text.contains(timing), "{text}");
        let before = terms(&trio);
        for pause in [1, 20, 60] {
            trio.world.sleep(Duration::from_secs(pause)).await;
            for host in &trio.hosts {
                trio.group(host).unwrap().execute(1).await.unwrap();
            }
        }
        assert_eq!(terms(&trio), before);
        // The loss of the leader is still detected.
        let gone = trio.hosts[leader].peer();
        trio.hosts[leader].crash().await;
        let changed = |group: &Group<Counter>| {
            group.is_online() && group.leader().is_some_and(|leader| leader != gone)
        };
        let took = trio.until("led by another", || trio.all(changed)).await;
        assert!(took < Duration::from_secs(20), "{took:?}");
        let other = trio.group(&trio.hosts[(leader + 1) % 3]).unwrap();
        assert_eq!(other.query(()).await.unwrap(), 9);
    });
}

#[test]
fn single_site_group_does_not_explain_timing() {
    let trio = Trio::<Counter>::new(2);
    trio.world.run(async {
        trio.start();
        trio.until("online", || trio.all(Group::is_online)).await;
        let group = trio.group(&trio.hosts[trio.leader()]).unwrap();
        let text = group.explain().to_string();
        assert!(!text.contains("timing"), "{text}");
    });
}

/// Machines that are busy starting up send most replies late, but a few on time.
#[test]
#[ignore = "long"]
fn busy_founders_get_single_site_timing() {
    for seed in 5..10 {
        let trio = Trio::<Counter>::new(seed);
        trio.world.run(async {
            trio.world.set_conditions(Conditions {
                latency: Duration::from_millis(1),
                // The measured round trip averages 54 ms.
                jitter: Duration::from_millis(25),
                ..Conditions::default()
            });
            trio.start();
            trio.until("online", || trio.all(Group::is_online)).await;
            for host in &trio.hosts {
                let text = trio.group(host).unwrap().explain().to_string();
                assert!(!text.contains("timing: "), "seed {seed}: {text}");
            }
        });
    }
}

/// Covers routes that get shorter, and busy founders that sent no fast reply at all.
#[test]
#[ignore = "heavy"]
fn failover_speeds_up_when_latency_drops() {
    for (seed, calm) in [(3, 0), (4, 60)] {
        let trio = Trio::<Counter>::new(seed);
        trio.world.run(async {
            set_latency(&trio.world, Duration::from_millis(25));
            trio.start();
            trio.until("online", || trio.all(Group::is_online)).await;
            let slow = |group: &Group<Counter>| group.explain().to_string().contains("timing: ");
            assert!(trio.all(slow), "expected the timing of a distant group");
            // The group quiesces during this pause.
            trio.world.sleep(Duration::from_secs(calm)).await;
            set_latency(&trio.world, Duration::from_millis(1));
            let fast = |group: &Group<Counter>| group.is_online() && !slow(group);
            trio.until("fast", || trio.all(fast)).await;
            let before = terms(&trio);
            for _ in 0..20 {
                trio.world.sleep(Duration::from_secs(1)).await;
                let group = trio.group(&trio.hosts[0]).unwrap();
                group.execute(1).await.unwrap();
            }
            assert_eq!(terms(&trio), before, "the timing change caused an election");
            let old = trio.leader();
            let gone = trio.hosts[old].peer();
            trio.hosts[old].crash().await;
            let changed =
                |group: &Group<Counter>| group.leader().is_some_and(|leader| leader != gone);
            let took = trio.until("led by another", || trio.all(changed)).await;
            assert!(took < Duration::from_millis(900), "{took:?}");
            let other = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
            assert_eq!(other.query(()).await.unwrap(), 20);
        });
    }
}

#[test]
#[ignore = "long"]
fn fresh_round_trips_replace_stored_ones() {
    simulate(1, 3, async |fleet| {
        let world = &fleet.world;
        let join = |node: &Network| node.groups().builder::<Counter>("g").founders(3).join();
        let is_slow = |group: &Group<Counter>| group.explain().to_string().contains("timing: ");
        let until = async |groups: &[Group<Counter>], slow| {
            while !groups
                .iter()
                .all(|it| it.is_online() && is_slow(it) == slow)
            {
                world.sleep(Duration::from_millis(50)).await;
            }
        };
        set_latency(world, Duration::from_millis(100));
        let groups: Vec<_> = fleet.nodes.iter().map(join).collect();
        within(until(&groups, true)).await;
        set_latency(world, Duration::from_millis(1));
        until(&groups, false).await;

        // One voter stays away.
        fleet.hosts[2].crash().await;
        let restart = async || [fleet.restart(0).await, fleet.restart(1).await];
        let nodes = restart().await;
        let groups = nodes.each_ref().map(join);
        within(groups[0].execute(1)).await.unwrap();
        assert!(!groups.iter().any(is_slow));

        // The machines have moved apart.
        set_latency(world, Duration::from_millis(200));
        let nodes = restart().await;
        let groups = nodes.each_ref().map(join);
        until(&groups, true).await;
        assert_eq!(within(groups[0].execute(1)).await.unwrap(), 2);
    });
}

#[test]
#[ignore = "long"]
fn leader_with_the_shortest_links_can_be_drained() {
    simulate(1, 5, async |fleet| {
        let join = |node: &Network| node.groups().builder::<Counter>("g").founders(5).join();
        let groups: Vec<_> = fleet.nodes.iter().map(join).collect();
        within(groups[0].execute(1)).await.unwrap();
        let leader = groups.iter().position(Group::is_leader).unwrap();
        let hub = &fleet.hosts[leader];
        for host in &fleet.hosts {
            fleet.world.set_link(hub, host, Some(Conditions::default()));
            fleet.world.set_link(host, hub, Some(Conditions::default()));
        }
        set_latency(&fleet.world, Duration::from_millis(60));
        // The members measure their round trips meanwhile.
        for _ in 0..20 {
            fleet.world.sleep(Duration::from_millis(500)).await;
            groups[leader].execute(1).await.unwrap();
        }
        assert!(groups[leader].is_leader());
        fleet.nodes[leader].drain().await.unwrap();
        assert_eq!(groups[(leader + 1) % 5].execute(1).await.unwrap(), 22);
    });
}
