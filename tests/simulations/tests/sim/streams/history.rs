//! History, keys and positions.

use std::collections::BTreeMap;

use mosaik::{
    Network, Topic as _,
    declare::Lag,
    streams::{Consumer, Event, NamedTopic, Position},
};
use mosaik_tests::simulate;

#[mosaik::stream(history = 2, history_bytes = 65536, online_when = 0)]
struct Tick {
    #[key]
    symbol: String,
    cents: u64,
}

fn tick(symbol: &str, cents: u64) -> Tick {
    Tick {
        symbol: symbol.into(),
        cents,
    }
}

fn numbers(node: &Network) -> NamedTopic<u64> {
    node.streams().topic("numbers").history(3).online_when(0)
}

/// Returns the prices before the next price of zero.
async fn prices(ticks: &mut Consumer<Tick>) -> Vec<u64> {
    let mut prices = Vec::new();
    loop {
        match ticks.next_event().await.unwrap() {
            Event::Datum(Tick { cents: 0, .. }) => return prices,
            Event::Datum(tick) => prices.push(tick.cents),
            event => assert!(matches!(event, Event::Joined(_))),
        }
    }
}

#[test]
fn late_joiner_gets_last_datums_of_its_keys() {
    for at in [0, 1] {
        simulate(1, 2, async |fleet| {
            let producer = Tick::producer(&fleet.nodes[0]);
            for (symbol, cents) in ["BTC", "ETH", "ETH", "SOL", "ETH"].into_iter().zip(1..) {
                producer.send(tick(symbol, cents)).await.unwrap();
            }
            let builder = || Tick::consumer_builder(&fleet.nodes[at]);
            let cases = [
                (builder().build(), vec![1, 3, 4, 5, 6]),
                (builder().history(1).build(), vec![1, 4, 5, 6]),
                (builder().history(0).build(), vec![6]),
                (builder().keys(["ETH", "BTC"]).build(), vec![1, 3, 5]),
            ];
            producer.when().subscribed().at_least(4).await;
            for tick in [tick("SOL", 6), tick("ETH", 0), tick("SOL", 7)] {
                producer.send(tick).await.unwrap();
            }
            producer.flush().await.unwrap();
            for (mut consumer, expected) in cases {
                assert_eq!(prices(&mut consumer).await, expected);
            }
        });
    }
}

#[test]
fn flood_of_keys_is_bounded_and_stays_at_producer() {
    simulate(1, 2, async |fleet| {
        let producer = Tick::producer(&fleet.nodes[0]);
        let mut filtered = Tick::consumer_builder(&fleet.nodes[1])
            .keys(["7", "0"])
            .build();
        producer.when().subscribed().await;
        for n in (0..50_000).rev() {
            producer.send(tick(&n.to_string(), n)).await.unwrap();
        }
        assert_eq!(prices(&mut filtered).await, [7]);
        assert!(filtered.producers()[0].bytes < 10_000);
        let mut late = Tick::consumer(&fleet.nodes[1]);
        assert!(matches!(late.next_event().await, Some(Event::Joined(_))));
        let Some(Event::Lagged { missed, .. }) = late.next_event().await else {
            panic!("the dropped keys are not reported")
        };
        let kept = prices(&mut late).await;
        assert_eq!(missed + kept.len() as u64 + 1, 50_000);
        let explained = fleet.nodes[0].explain().to_string();
        assert!(explained.contains(&format!("dropped {missed} key(s)")));
        assert!((100..8000).contains(&kept.len()), "{}", kept.len());
        assert!(kept.iter().rev().copied().eq(1..=kept[0]));
    });
}

#[test]
fn position_gives_rest_or_exact_gap_or_restart() {
    simulate(2, 2, async |fleet| {
        let (sender, producer) = (numbers(&fleet.nodes[0]).produce(), fleet.hosts[0].peer());
        sender.send_all(futures::stream::iter(0..3)).await.unwrap();
        let mut consumer = numbers(&fleet.nodes[1]).consume();
        assert_eq!(consumer.next().await, Some(0));
        let position = consumer.position();
        drop(consumer);
        sender.when().unsubscribed().await;
        let node = fleet.restart(1).await;
        let check = async |expected: &[Event<u64>]| {
            let mut consumer = numbers(&node)
                .consumer_builder()
                .resume(position.clone())
                .build();

            for event in expected {
                assert_eq!(consumer.next_event().await.as_ref(), Some(event));
            }
        };
        check(&[Event::Joined(producer), Event::Datum(1), Event::Datum(2)]).await;
        sender.when().unsubscribed().await;
        sender.send_all(futures::stream::iter(3..10)).await.unwrap();
        check(&[
            Event::Joined(producer),
            Event::Lagged {
                producer,
                missed: 6,
            },
            Event::Datum(7),
        ])
        .await;
        let restarted = fleet.restart(0).await;
        let sender = numbers(&restarted).produce();
        sender.send(100).await.unwrap();
        check(&[
            Event::Restarted(producer),
            Event::Joined(producer),
            Event::Datum(100),
        ])
        .await;
    });
}

/// A topic that keeps the last value of each key.
fn last_values(node: &Network) -> NamedTopic<(u64, u64)> {
    let topic = node.streams().topic("values").history(1).online_when(0);
    topic.key(|value: &(u64, u64)| &value.0)
}

/// Returns the last value of each key up to the end of the history.
async fn snapshot(consumer: &mut Consumer<(u64, u64)>) -> BTreeMap<u64, u64> {
    let mut values = BTreeMap::new();
    loop {
        match consumer.next_event().await.unwrap() {
            Event::Datum((key, value)) => drop(values.insert(key, value)),
            Event::HistoryEnd(_) => return values,
            _ => {}
        }
    }
}

#[test]
fn history_is_whole_at_its_end_although_keys_change() {
    for keys in [
        Vec::from_iter(0..3000),
        Vec::from_iter((0..3000).step_by(3)),
    ] {
        simulate(1, 2, async |fleet| {
            let producer = last_values(&fleet.nodes[0]).produce();
            let send = async |value| {
                let values = (0..3000).map(|key| (key, value));
                producer
                    .send_all(futures::stream::iter(values))
                    .await
                    .unwrap();
            };
            send(1).await;
            let mut builder = last_values(&fleet.nodes[1]).consumer_builder().window(1024);
            if keys.len() < 3000 {
                builder = builder.keys(&keys);
            }
            let mut consumer = builder.mark_history_end().build();
            producer.when().subscribed().await;
            send(2).await;
            assert_eq!(
                snapshot(&mut consumer).await,
                keys.iter().map(|key| (*key, 1)).collect()
            );
            assert_eq!(consumer.next().await, Some((0, 2)));
        });
    }
}

#[test]
fn deleted_key_reaches_only_consumers_that_may_know_it() {
    simulate(1, 2, async |fleet| {
        let producer = last_values(&fleet.nodes[0]).produce();
        let builder = || {
            last_values(&fleet.nodes[1])
                .consumer_builder()
                .mark_history_end()
        };
        producer
            .send_all(futures::stream::iter([(1, 10), (2, 20)]))
            .await
            .unwrap();
        let mut early = builder().build();
        assert_eq!(snapshot(&mut early).await.len(), 2);
        let position = early.position();
        producer.delete_key((1, 0)).await.unwrap();
        assert_eq!(early.next().await, Some((1, 0)));
        producer.flush().await.unwrap();
        assert_eq!(snapshot(&mut builder().build()).await, [(2, 20)].into());
        assert_eq!(
            snapshot(&mut builder().resume(position).build()).await,
            [(1, 0)].into()
        );
        assert!(
            numbers(&fleet.nodes[0])
                .produce()
                .delete_key(1)
                .await
                .is_err()
        );
    });
}

#[test]
fn slow_consumer_ends_with_last_value_of_each_key() {
    simulate(1, 2, async |fleet| {
        let topic = |at: usize| {
            last_values(&fleet.nodes[at])
                .lag(Lag::DropOldest)
                .capacity(64)
        };
        let (producer, mut slow) = (
            topic(0).produce(),
            topic(1).consumer_builder().window(64).build(),
        );
        producer.when().subscribed().await;
        for round in 1..=3 {
            let busy = (0..1000).map(|n| (0, round * 1000 + n));
            let values = futures::stream::iter([(1, round)].into_iter().chain(busy));
            producer.send_all(values).await.unwrap();
        }
        let mut values = BTreeMap::new();
        while values.get(&0) != Some(&3999) {
            values.extend(slow.next().await);
        }
        assert_eq!(values[&1], 3);
    });
}

#[test]
fn missed_deletion_is_delivered_or_reported() {
    for (churn, resumes) in [(30, false), (30, true), (300, false), (300, true)] {
        simulate(1, 2, async |fleet| {
            let topic = |at: usize| {
                let topic = last_values(&fleet.nodes[at]).history_bytes(16 * 1024);
                topic.lag(Lag::DropOldest).capacity(8)
            };
            let (producer, mut consumer) = (topic(0).produce(), topic(1).consume());
            producer.send((0, 1)).await.unwrap();
            assert_eq!(consumer.next().await, Some((0, 1)));
            let position = consumer.position();
            // Only the producer's task runs meanwhile, so the consumer falls behind.
            for key in 0..churn {
                let deletion = tokio::task::unconstrained(producer.delete_key((key, 0)));
                deletion.await.unwrap();
            }
            if resumes {
                consumer = topic(1).consumer_builder().resume(position).build();
            }
            let mut event = consumer.next_event().await.unwrap();
            if resumes {
                event = consumer.next_event().await.unwrap();
            }
            match churn {
                30 => assert_eq!(event, Event::Datum((0, 0))),
                _ => assert_eq!(event, Event::HistoryIncomplete(fleet.hosts[0].peer())),
            }
        });
    }
}

#[test]
fn deletion_that_is_evicted_during_a_replay_arrives() {
    simulate(1, 2, async |fleet| {
        let topic = |at: usize| {
            let topic = last_values(&fleet.nodes[at]).history_bytes(512 * 1024);
            topic.lag(Lag::DropOldest).capacity(8)
        };
        let (producer, mut slow) = (
            topic(0).produce(),
            topic(1).consumer_builder().window(64).build(),
        );
        producer.when().subscribed().await;
        let send = async |keys: std::ops::Range<u64>| {
            let deletions = async {
                for key in keys {
                    producer.delete_key((key, 0)).await.unwrap();
                }
            };
            tokio::task::unconstrained(deletions).await;
        };
        send(0..1500).await;
        assert_eq!(slow.next().await, Some((0, 0)));
        send(1500..3400).await;
        for key in 1..3400 {
            assert_eq!(slow.next().await, Some((key, 0)));
        }
    });
}

#[test]
fn replaced_producer_leaves_position_with_a_report() {
    simulate(1, 8, async |fleet| {
        let (mut position, mut sizes) = (Position::default(), Vec::new());
        let mut watcher = numbers(&fleet.nodes[0]).consume();
        for at in 1..8 {
            let producer = numbers(&fleet.nodes[at]).produce();
            producer.send(at as u64).await.unwrap();
            let mut consumer = numbers(&fleet.nodes[0])
                .consumer_builder()
                .resume(position)
                .build();
            if at > 1 {
                let gone = fleet.hosts[at - 1].peer();
                assert_eq!(consumer.next_event().await, Some(Event::Restarted(gone)));
            }
            assert_eq!(
                (consumer.next().await, watcher.next().await),
                (Some(at as u64), Some(at as u64))
            );
            position = consumer.position();
            let size = |position: &Position| format!("{position:?}").matches("epoch").count();
            sizes.push((size(&position), size(&watcher.position())));
            fleet.nodes[at].shutdown().await;
            while fleet.nodes[0]
                .discovery()
                .catalog()
                .contains(&fleet.hosts[at].peer())
            {
                fleet
                    .world
                    .sleep(std::time::Duration::from_millis(10))
                    .await;
            }
        }
        assert!(
            sizes.iter().all(|size| size.0 == 1 && size.1 <= 2),
            "{sizes:?}"
        );
        let mut consumer = numbers(&fleet.nodes[0])
            .consumer_builder()
            .resume(position)
            .build();
        assert_eq!(
            consumer.next_event().await,
            Some(Event::Restarted(fleet.hosts[7].peer()))
        );
    });
}
