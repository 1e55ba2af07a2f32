//! The lag policies, with consumers that are slow, frozen, cut off or killed.

use std::time::Duration;

use futures::{StreamExt as _, future::join_all, stream};
use mosaik::{
    Network,
    declare::Lag,
    streams::{Consumer, Event, NamedTopic, Producer},
};
use mosaik_tests::{Fleet, simulate};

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

/// Sends all numbers, 100 a second.
async fn send(fleet: &Fleet, producer: &Producer<Datum>) {
    for n in 0..COUNT {
        producer.send((n, " ".repeat(1000))).await.unwrap();
        fleet.world.sleep(Duration::from_millis(10)).await;
    }
}

/// Checks that the holes are exactly the reported gaps, and returns their total size.
async fn receive(fleet: &Fleet, consumer: &mut Consumer<Datum>, pause: Duration) -> u64 {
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
                send(&fleet, &producer).await;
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
#[ignore = "heavy"]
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
                futures::join!(send(&fleet, &producer), join_all(reading)).1,
                [0; 56],
                "{lag:?}"
            );
            assert!(receive(&fleet, &mut consumers[1], Duration::ZERO).await > 0);
        });
    }
}

#[test]
fn sink_with_room_lets_other_tasks_run() {
    simulate(1, 1, async |fleet| {
        let topic = || fleet.nodes[0].streams().topic::<u64>("numbers");
        let producer = topic().lag(Lag::DropOldest).capacity(1024).produce();
        let consumer = topic().consume();
        producer.when().online().await;
        stream::iter(0..10_000)
            .map(Ok)
            .forward(producer)
            .await
            .unwrap();
        assert!(
            consumer
                .take(9)
                .collect::<Vec<_>>()
                .await
                .into_iter()
                .eq(0..9)
        );
    });
}

#[test]
#[ignore = "long"]
fn killed_producer_returns_with_new_sequence() {
    for lag in POLICIES {
        simulate(3, 2, async |fleet| {
            let mut producer = topic(&fleet.nodes[0], lag).produce();
            let mut slow = consumer(&fleet.nodes[1], lag);
            let pause = fleet.world.random_duration(Duration::from_millis(50));
            producer.when().subscribed().await;
            let lifetime =
                Duration::from_secs(1) + fleet.world.random_duration(Duration::from_secs(2));
            let first = async {
                futures::join!(send(&fleet, &producer), receive(&fleet, &mut slow, pause))
            };
            assert!(tokio::time::timeout(lifetime, first).await.is_err());
            fleet.hosts[0].crash().await;
            slow.when().offline().await;
            while slow.try_recv().is_ok() {}

            let node = fleet.restart(0).await;
            producer = topic(&node, lag).produce();
            producer.when().subscribed().await;
            futures::join!(send(&fleet, &producer), receive(&fleet, &mut slow, pause));
        });
    }
}

mod campaign {
    use mosaik_tests::{campaign_seeds, simulate_seeds};

    use super::*;

    #[test]
    #[ignore = "long"]
    fn holes_are_reported_gaps_under_random_faults() {
        for lag in POLICIES {
            let seeds = campaign_seeds(0..12);
            simulate_seeds(seeds, 4, async |fleet| {
                let (world, hosts) = (&fleet.world, &fleet.hosts);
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
                futures::join!(send(&fleet, &producer), faults, join_all(reading));
                let node = fleet.restart(3).await;
                let mut back = consumer(&node, lag);
                back.when().online().await;
                producer.send((COUNT, String::new())).await.unwrap();
                assert_eq!(back.next().await.unwrap().0, COUNT);
            });
        }
    }
}
