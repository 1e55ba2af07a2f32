//! Producers and consumers of one topic that run different versions of its type.

use std::time::Duration;

use mosaik::{
    Network,
    sim::{Host, World},
    streams::{ChannelState, Event},
};
use serde::{Deserialize, Serialize};

const TOPIC: &str = "orders";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Old {
    Place { id: u64, px: u64 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum New {
    Cancel(u64),
    Place {
        memo: Option<String>,
        #[serde(alias = "px")]
        price: u64,
        id: u64,
    },
}

fn old(id: u64) -> Old {
    Old::Place { id, px: 100 }
}

fn new(id: u64, memo: Option<&str>) -> New {
    New::Place {
        memo: memo.map(Into::into),
        price: 100,
        id,
    }
}

async fn start(hosts: &[Host]) -> Vec<Network> {
    let mut nodes = Vec::new();
    for host in hosts {
        let built = host.run(host.builder("types", hosts).build()).await;
        nodes.push(built.unwrap().unwrap());
    }
    nodes
}

/// Runs `test` with a producer's node and a consumer's node, then with one node for both.
fn check(test: impl AsyncFn(&World, &Network, &Network)) {
    for count in [2, 1] {
        let world = World::new(1);
        world.run(async {
            let hosts = world.make_hosts(count);
            let nodes = start(&hosts).await;
            test(&world, &nodes[0], &nodes[count - 1]).await;
        });
    }
}

#[test]
fn upgrade_and_rollback_of_producer_lose_no_queued_datum() {
    check(async |_, from, to| {
        let mut olds = to.streams().topic::<Old>(TOPIC).consume();
        let mut news = to.streams().topic::<New>(TOPIC).consume();
        for id in 0..3 {
            if id == 1 {
                let producer = from.streams().topic::<New>(TOPIC).produce();
                producer.when().subscribed().at_least(2).await;
                producer.send(new(id, Some("memo"))).await.unwrap();
            } else {
                let producer = from.streams().topic::<Old>(TOPIC).produce();
                producer.when().subscribed().at_least(2).await;
                producer.send(old(id)).await.unwrap();
            }
            olds.when().offline().await;
            news.when().offline().await;
        }
        for id in 0..3 {
            assert_eq!(olds.next().await, Some(old(id)));
            assert_eq!(
                news.next().await,
                Some(new(id, (id == 1).then_some("memo")))
            );
        }
    });
}

#[test]
fn unknown_variant_is_gap_of_one() {
    check(async |_, from, to| {
        let mut consumer = to.streams().topic::<Old>(TOPIC).consume();
        let orders = from.streams().topic::<New>(TOPIC).produce();
        orders.send(New::Cancel(1)).await.unwrap();
        orders.send(new(2, None)).await.unwrap();
        let producer = from.local().id();
        for event in [
            Event::Joined(producer),
            Event::Lagged {
                producer,
                missed: 1,
            },
            Event::Datum(old(2)),
        ] {
            assert_eq!(consumer.next_event().await, Some(event));
        }
    });
}

#[test]
fn field_without_default_is_refused_with_reason() {
    #[derive(Clone, Serialize, Deserialize)]
    enum Sized {
        Place { id: u64, px: u64, size: u64 },
    }
    check(async |world, from, to| {
        let consumer = to.streams().topic::<Sized>(TOPIC).consume();
        let producer = from.streams().topic::<Old>(TOPIC).produce();
        let reason = loop {
            match consumer.producers().pop().map(|channel| channel.state) {
                Some(ChannelState::Refused(reason)) => break reason,
                _ => world.sleep(Duration::from_millis(10)).await,
            }
        };
        assert!(reason.contains("missing field `size`"), "{reason}");
        assert!(!producer.is_online());
    });
}

#[test]
fn resume_reads_closed_producer_with_its_own_schema() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(2);
        let nodes = start(&hosts).await;
        let mut consumer = nodes[1].streams().topic::<New>(TOPIC).consume();
        let first = nodes[0].streams().topic::<Old>(TOPIC).produce();
        first.send(old(0)).await.unwrap();
        assert_eq!(consumer.next().await, Some(new(0, None)));

        world.cut(&hosts[0], &hosts[1]);
        first.send(old(1)).await.unwrap();
        first.when().offline().await;
        consumer.when().offline().await;
        drop(first);
        let second = nodes[0].streams().topic::<New>(TOPIC).produce();
        world.heal_all();
        second.send(new(2, None)).await.unwrap();
        for id in [1, 2] {
            assert_eq!(consumer.next().await, Some(new(id, None)));
        }
    });
}
