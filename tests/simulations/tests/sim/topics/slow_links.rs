//! Topics and queues go at the pace of a slow link, and take no transfer for a failure.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use futures::{future::join_all, stream};
use mosaik::{
    dynamic::{Client, Input},
    sim::{Conditions, World},
    topics::TopicMember,
};
use serde_json::json;

use super::{
    queues::{SHARE, dead},
    store::{Item, TOPIC, member, with_store},
};
use crate::outbox::site::Program;

const SECOND: Duration = Duration::from_secs(1);
const RETAIN_BYTES: u64 = 256 << 20;
const ROOMY: Program<TopicMember> = |seat| {
    member(seat)
        .retain_bytes(RETAIN_BYTES)
        .queues([SHARE])
        .join()
};

fn limit_links(world: &World, bytes_per_second: u64) {
    world.set_conditions(Conditions {
        bandwidth: Some(bytes_per_second),
        ..Conditions::lan()
    });
}

fn large(number: u64, bytes: usize) -> Item {
    Item {
        key: number,
        number,
        filler: "x".repeat(bytes),
    }
}

/// Sends `count` items of 100 KB, while a second producer measures how long other commands wait.
fn check_import(bytes_per_second: u64, count: u64) {
    with_store(3, ROOMY, async |topic| {
        let leader = topic.leader().await;
        let bystander = Item::producer(&leader.seat.network);
        bystander.send(large(0, 0)).await.unwrap();
        // The importer is on the leader's node, so its batches reach the log faster than they leave it.
        limit_links(&topic.world, bytes_per_second);
        // A batch must fit into a segment, so the small retention that `Item` declares would leave one item in each batch.
        let importer = member(&leader.seat).retain_bytes(RETAIN_BYTES).producer();
        let batch_time = SECOND.mul_f64(f64::from(1 << 20) / bytes_per_second as f64);

        let items = (1..=count).map(|number| large(number, 100_000));
        let stays_online = async {
            loop {
                for node in topic.running() {
                    let status = node.seat.status();
                    assert!(status.is_online, "{:?}", status.waits);
                }
                topic.world.sleep(SECOND / 4).await;
            }
        };
        let others_pass = async {
            loop {
                let began = topic.world.elapsed();
                bystander.send(large(0, 0)).await.unwrap();
                let waited = topic.world.elapsed() - began;
                assert!(waited < batch_time + 2 * SECOND, "{waited:?}");
                topic.world.sleep(SECOND / 4).await;
            }
        };
        let began = topic.world.elapsed();
        tokio::select! {
            biased;
            sent = importer.send_all(stream::iter(items)) => sent.unwrap(),
            () = stays_online => {}
            () = others_pass => {}
        }
        let took = topic.world.elapsed() - began;
        let link_time = SECOND.mul_f64(count as f64 * 100_000.0 / bytes_per_second as f64);
        assert!(took < link_time.mul_f64(1.2), "{took:?}");
    });
}

#[test]
#[ignore = "heavy"]
fn import_at_8_mbit_keeps_topic_online() {
    check_import(1_000_000, 70);
}

#[test]
#[ignore = "heavy"]
fn import_at_1_mbit_keeps_topic_online() {
    check_import(125_000, 40);
}

/// The message needs 8 s on the producer's link. The members have a fast network.
#[test]
fn first_large_message_crosses_link_once() {
    with_store(3, ROOMY, async |topic| {
        let desk = topic.world.host("desk");
        for node in topic.running() {
            let slow = Conditions {
                bandwidth: Some(125_000),
                ..Conditions::lan()
            };
            topic.world.set_link(&desk, &node.host, Some(slow));
        }
        topic.producer.when().online().await;

        let began = topic.world.elapsed();
        let sent = topic.producer.send(large(1, 1_000_000)).await.unwrap();
        let took = topic.world.elapsed() - began;
        assert_eq!(sent.offset(), 1);
        assert!(took > 7 * SECOND && took < 14 * SECOND, "{took:?}");
    });
}

/// The messages need 32 s on the link, and a command times out after 10 s.
#[test]
#[ignore = "long"]
fn concurrent_delayed_sends_at_1_mbit_wait_like_plain_ones() {
    for is_delayed in [false, true] {
        with_store(1, ROOMY, async |topic| {
            topic.send(0..=0).await;
            limit_links(&topic.world, 125_000);
            let send = async |number: u64| {
                let message = large(number, 100_000);
                match is_delayed {
                    true => topic.producer.send_at(UNIX_EPOCH, message).await.map(drop),
                    false => topic.producer.send(message).await.map(drop),
                }
            };
            let began = topic.world.elapsed();
            let sent = join_all((1..=40).map(&send)).await;
            let took = topic.world.elapsed() - began;
            assert_eq!(sent, vec![Ok(()); 40], "delayed: {is_delayed}");
            assert!(took > 30 * SECOND, "{took:?}");

            topic.world.set_conditions(Conditions::lan());
            let mut reader = topic.reader().build();
            for number in 0..=40 {
                assert_eq!(reader.recv().await.unwrap().0.number, number);
            }
        });
    }
}

/// Each job needs ten seconds on the link, which is longer than a lease. Each handler runs during the next job's transfer.
#[test]
#[ignore = "long"]
fn large_jobs_at_1_mbit_run_once() {
    with_store(1, ROOMY, async |topic| {
        for number in 1..=3 {
            topic.producer.send(large(number, 1_200_000)).await.unwrap();
        }
        limit_links(&topic.world, 125_000);
        let steps = Arc::new(Mutex::new(Vec::new()));
        let record = steps.clone();
        let worker = topic.reader().share(SHARE).tries(1);
        let running = worker.run(2, move |item, _| {
            let record = record.clone();
            async move {
                record.lock().unwrap().push(("start", item.number));
                tokio::time::sleep(9 * SECOND).await;
                record.lock().unwrap().push(("end", item.number));
                anyhow::Ok(())
            }
        });
        let desk = topic.world.host("desk");
        desk.spawn(async move { running.await.unwrap() });

        let operator = topic.orders();
        let queue = loop {
            let queue = operator.get(TOPIC).await.unwrap().shares.remove(0);
            if queue.open == 0 {
                break queue;
            }
            topic.pass(5).await;
        };
        assert_eq!(queue.dead_letters, 0);
        let expected = (1..=3).flat_map(|number| [("start", number), ("end", number)]);
        assert_eq!(*steps.lock().unwrap(), Vec::from_iter(expected));
    });
}

/// The answer needs 16 s on the link, and an operator's timeout is 10 s.
#[test]
#[ignore = "long"]
fn large_dead_letter_at_1_mbit_is_listed() {
    with_store(1, ROOMY, async |topic| {
        let sent = topic.producer.send(large(1, 2_000_000)).await.unwrap();
        let worker = topic.reader().share(SHARE).tries(1);
        let running = worker.run(1, |_, _| async {
            Err::<(), _>(anyhow::anyhow!("too large"))
        });
        let desk = topic.world.host("desk");
        desk.spawn(async move { running.await.unwrap() });
        while dead(&topic.desk).await.is_empty() {
            topic.pass(1).await;
        }

        limit_links(&topic.world, 125_000);
        assert_eq!(dead(&topic.desk).await, [sent.offset()]);
    });
}

/// The batch needs 24 s on the link for its check, and again for its command. The client's timeout is 10 s.
#[test]
#[ignore = "long"]
fn large_atomic_batch_at_1_mbit_is_stored() {
    with_store(1, ROOMY, async |topic| {
        topic.send(1..=1).await;
        let client = Client::new(&topic.desk).readable(true);
        let publisher = client.durable_publisher(TOPIC).await.unwrap();
        let message = json!({"key": 1, "number": 1, "filler": "x".repeat(1_000_000)});
        let batch = Vec::from_iter((0..3).map(|_| Input::from(message.clone())));

        limit_links(&topic.world, 125_000);
        let positions = publisher.send_batch(None, &batch).await.unwrap();
        assert_eq!(positions.len(), 3);
    });
}
