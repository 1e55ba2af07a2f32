//! Link outages of a few seconds. Lost peers are detected quickly, return as soon as the link does,
//! and miss no messages.

use std::{cell::Cell, time::Duration};

use futures::future::join_all;
use mosaik::{
    Consumer, Network, Topic as _,
    sim::{Host, World},
    streams::Event,
};
use mosaik_tests::within;

/// A numbered message. The stall timeout is short, and the buffer holds minutes of traffic.
#[mosaik::stream(name = "sim.breaks", stall = "1s", online_when = 0)]
struct Number(u64);

/// The time allowed to detect that a silent peer is gone.
const DETECTION_LIMIT: Duration = Duration::from_secs(8);
/// The time allowed for full recovery after an outage.
const RECOVERY_LIMIT: Duration = Duration::from_secs(1);
/// Outage lengths typical of a relay restart or a Wi-Fi scan.
const BREAKS: [Duration; 4] = [
    Duration::from_secs(6),
    Duration::from_secs(9),
    Duration::from_secs(12),
    Duration::from_secs(15),
];

/// Starts nodes and waits until they list each other. Only the first node is a bootstrap peer, so
/// there is no configured address to redial for the other nodes.
async fn nodes(world: &World, count: usize) -> (Vec<Host>, Vec<Network>) {
    let hosts = world.make_hosts(count);
    let mut networks = Vec::new();
    for host in &hosts {
        let built = host.run(host.builder("breaks", &hosts[..1]).build()).await;
        networks.push(built.unwrap().unwrap());
    }
    within(listed(&networks, |_| count - 1)).await;
    // Let the link break at a random phase of all periodic timers.
    let pause = world.random_duration(Duration::from_secs(10));
    world.sleep(pause).await;
    (hosts, networks)
}

/// Waits until the catalog of node `n` has `count(n)` peers.
async fn listed(networks: &[Network], count: impl Fn(usize) -> usize) {
    for (at, network) in networks.iter().enumerate() {
        let mut catalogs = network.discovery().watch();
        while catalogs.next().await.unwrap().len() != count(at) {}
    }
}

/// Measures `future` in simulated time.
async fn time(world: &World, future: impl Future<Output = ()>) -> Duration {
    let began = world.elapsed();
    within(future).await;
    world.elapsed() - began
}

#[test]
#[ignore = "long"]
fn short_outage_delists_and_relists_node() {
    for (seed, broken) in (0..).zip(BREAKS.repeat(5)) {
        let world = World::new(seed);
        world.run(async {
            let (hosts, networks) = nodes(&world, 4).await;
            let away = usize::try_from(world.random(0..4)).unwrap();
            let others: Vec<Host> = hosts
                .iter()
                .filter(|host| host.name() != hosts[away].name())
                .cloned()
                .collect();
            world.partition(&hosts[away..=away], &others);
            let parted = |at| if at == away { 0 } else { 2 };
            let missed = time(&world, listed(&networks, parted)).await;
            assert!(
                missed <= DETECTION_LIMIT,
                "seed {seed}: loss detected after {missed:?}"
            );
            world.sleep(broken.saturating_sub(missed)).await;
            world.heal_all();
            let back = time(&world, listed(&networks, |_| 3)).await;
            assert!(
                back <= RECOVERY_LIMIT,
                "seed {seed}: back {back:?} after {broken:?}"
            );
        });
    }
}

/// The peers probe a crashed node for some seconds. If it restarts meanwhile, their dials cross its
/// own, and the dials of the lower peer ids win. A probe starts no exchange of catalogs.
#[test]
#[ignore = "long"]
fn node_restarted_during_probes_finds_its_peers() {
    const LIMIT: Duration = Duration::from_secs(3);
    for (seed, millis) in (0..).zip((3000..5000).step_by(100)) {
        let world = World::new(seed);
        world.run(async {
            let (hosts, networks) = nodes(&world, 6).await;
            let highest = hosts.iter().max_by_key(|host| host.peer()).unwrap();
            let downtime = Duration::from_millis(millis);
            highest.crash().await;
            world.sleep(downtime).await;
            let built = highest.run(highest.builder("breaks", &hosts).build()).await;
            let restarted = [built.unwrap().unwrap()];
            let found = time(&world, listed(&restarted, |_| networks.len() - 1)).await;
            assert!(
                found <= LIMIT,
                "seed {seed}: peers found after {found:?}, following a downtime of {downtime:?}"
            );
        });
    }
}

/// Receives and counts numbers, asserting that they start at 0 and have no gap.
async fn take(mut numbers: Consumer<Number>, taken: &Cell<u64>) {
    while let Some(event) = numbers.next_event().await {
        match event {
            Event::Datum(Number(value)) => assert_eq!(value, taken.replace(value + 1)),
            Event::Lagged { missed, .. } => panic!("{missed} missed at {}", taken.get()),
            _ => {}
        }
    }
}

#[test]
#[ignore = "heavy"]
fn subscription_continues_without_a_gap_after_a_break() {
    for (seed, broken) in (0..).zip(BREAKS.repeat(5)) {
        let world = World::new(seed);
        world.run(async {
            let (hosts, networks) = nodes(&world, 3).await;
            let producer = Number::producer(&networks[0]);
            let consumers: Vec<_> = networks.iter().map(Number::consumer).collect();
            within(producer.when().subscribed().at_least(3)).await;
            let (sent, taken) = (Cell::new(0), <[Cell<u64>; 3]>::default());
            let take_all = join_all(consumers.into_iter().zip(&taken).map(|(c, n)| take(c, n)));
            let send = async {
                loop {
                    producer.send(Number(sent.get())).await.unwrap();
                    sent.set(sent.get() + 1);
                    world.sleep(Duration::from_millis(20)).await;
                }
            };
            let scenario = async {
                world.sleep(Duration::from_secs(1)).await;
                world.cut(&hosts[0], &hosts[1]);
                world.sleep(broken).await;
                assert!(taken[1].get() < 100 && taken[2].get() > 300, "{taken:?}");
                world.heal(&hosts[0], &hosts[1]);
                world.sleep(RECOVERY_LIMIT).await;
                // Allow for messages in flight.
                let late = taken.iter().find(|taken| taken.get() + 5 < sent.get());
                assert_eq!(late, None, "seed {seed}, {broken:?}: {taken:?} of {sent:?}");
            };
            tokio::select! {
                biased;
                () = scenario => {}
                () = send => {}
                _ = take_all => panic!("seed {seed}: a consumer has ended"),
            }
        });
    }
}

#[test]
fn shutdown_does_not_wait_for_silent_peer() {
    for seed in 0..10 {
        let world = World::new(seed);
        world.run(async {
            let (hosts, networks) = nodes(&world, 2).await;
            world.cut(&hosts[0], &hosts[1]);
            let silent = world.random_duration(Duration::from_secs(10));
            world.sleep(silent).await;
            let took = time(&world, networks[0].shutdown()).await;
            let limit = Duration::from_secs(1);
            assert!(took <= limit, "seed {seed}: {took:?} after {silent:?}");
        });
    }
}
