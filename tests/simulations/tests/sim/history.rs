//! History, keys and positions.

use mosaik::{
    Network, Topic as _,
    streams::{Consumer, Event, NamedTopic},
};

use crate::fleet::simulate;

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
        let kept = prices(&mut Tick::consumer(&fleet.nodes[1])).await;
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
