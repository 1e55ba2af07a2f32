//! The lag policies, with consumers that are slow, frozen, cut off or killed.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{
    Network,
    declare::Lag,
    streams::{Consumer, Event, NamedTopic},
};

use crate::fleet::{Fleet, simulate};

const POLICIES: [Lag; 3] = [Lag::Block, Lag::DropOldest, Lag::Disconnect];
const COUNT: u64 = 600;

/// A number, with padding that fills a window.
type Datum = (u64, String);

fn topic(node: &Network, lag: Lag) -> NamedTopic<Datum> {
    node.streams()
        .topic("numbers")
        .lag(lag)
        .capacity(32)
        .online_when(0)
        .stall(Duration::from_secs(2))
}

fn consumer(node: &Network, lag: Lag) -> Consumer<Datum> {
    topic(node, lag).consumer_builder().window(0).build()
}

/// Sends all numbers, 100 a second. The caller keeps another handle of the producer.
async fn send(fleet: &Fleet<'_>, lag: Lag) {
    let producer = topic(&fleet.nodes[0], lag).produce();
    for n in 0..COUNT {
        producer.send((n, " ".repeat(1000))).await.unwrap();
        fleet.world.sleep(Duration::from_millis(10)).await;
    }
}

/// Checks that the holes are exactly the reported gaps, and returns their total size.
async fn receive(fleet: &Fleet<'_>, consumer: &mut Consumer<Datum>, pause: Duration) -> u64 {
    let (mut next, mut holes) = (0, 0);
    while next < COUNT {
        match consumer.next_event().await.unwrap() {
            Event::Datum((n, _)) => {
                assert_eq!(n, next);
                next += 1;
            }
            Event::Lagged { missed, .. } => (next, holes) = (next + missed, holes + missed),
            _ => {}
        }
        fleet.world.sleep(pause).await;
    }
    assert_eq!(next, COUNT);
    holes
}

#[test]
fn slow_consumer_holds_back_only_blocking_producer() {
    for lag in POLICIES {
        simulate(1, 2, async |fleet| {
            let (producer, mut slow) = (
                topic(&fleet.nodes[0], lag).produce(),
                consumer(&fleet.nodes[1], lag),
            );
            producer.when().subscribed().await;
            let began = fleet.world.elapsed();
            let sending = async {
                send(&fleet, lag).await;
                fleet.world.elapsed() - began
            };
            let (took, holes) = futures::join!(
                sending,
                receive(&fleet, &mut slow, Duration::from_millis(50))
            );
            assert_eq!(
                [took.as_secs() > 7, holes == 0],
                [lag == Lag::Block; 2],
                "{lag:?}"
            );
        });
    }
}

#[test]
fn holes_are_reported_gaps_under_random_faults() {
    for lag in POLICIES {
        simulate(12, 4, async |fleet| {
            let (world, hosts) = (fleet.world, &fleet.hosts);
            let producer = topic(&fleet.nodes[0], lag).produce();
            let mut consumers: Vec<_> =
                fleet.nodes.iter().map(|node| consumer(node, lag)).collect();
            producer.when().subscribed().at_least(4).await;
            for consumer in &consumers {
                consumer.when().online().await;
            }
            let faults = async {
                for round in 0..3 {
                    world
                        .sleep(world.random_duration(Duration::from_secs(1)))
                        .await;
                    if round == 1 {
                        hosts[3].crash().await;
                    }
                    match world.random(0..3) {
                        0 => hosts[1].pause(),
                        1 => world.cut(&hosts[0], &hosts[1]),
                        _ => world.cut_one_way(&hosts[2], &hosts[0]),
                    }
                    // The fault is shorter or longer than `stall`.
                    world
                        .sleep(world.random_duration(Duration::from_secs(8)))
                        .await;
                    hosts[1].resume();
                    world.heal_all();
                }
            };
            let pause = || world.random_duration(Duration::from_millis(30));
            let reading = consumers[..3]
                .iter_mut()
                .map(|one| receive(&fleet, one, pause()));
            futures::join!(send(&fleet, lag), faults, join_all(reading));
            let node = fleet.restart(3).await;
            let mut back = consumer(&node, lag);
            back.when().online().await;
            producer.send((COUNT, String::new())).await.unwrap();
            assert_eq!(back.next().await.unwrap().0, COUNT);
        });
    }
}

#[test]
fn consumers_that_never_read_cost_others_no_datum() {
    for lag in POLICIES {
        simulate(1, 5, async |fleet| {
            let producer = topic(&fleet.nodes[0], lag).produce();
            let mut consumers: Vec<_> = (0..64)
                .map(|n| consumer(&fleet.nodes[n % 5], lag))
                .collect();
            producer.when().subscribed().at_least(64).await;
            let reading = consumers[8..]
                .iter_mut()
                .map(|one| receive(&fleet, one, Duration::ZERO));
            assert_eq!(
                futures::join!(send(&fleet, lag), join_all(reading)).1,
                [0; 56],
                "{lag:?}"
            );
            assert!(receive(&fleet, &mut consumers[1], Duration::ZERO).await > 0);
        });
    }
}
