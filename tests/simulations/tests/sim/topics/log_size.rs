//! The disk space that small topics take after much data has passed through them.

use futures::{future::join_all, stream};
use mosaik::sim::{Host, World};
use mosaik_tests::build_on;

use super::store::segments;
use crate::outbox::site::SIMULATION;

const MIB: usize = 1024 * 1024;

#[mosaik::stream(retain = "3s", retain_bytes = "4MiB", join = tag("samples"))]
struct Sample {
    filler: String,
}

/// Sends `bytes` through each of several topics of one member, all at once. Returns the size of
/// the member's files after all messages have expired.
fn disk_usage_after(topics: usize, bytes: usize) -> usize {
    SIMULATION.run(async |world: &World| {
        let host = world.host("member");
        let builder = host.builder("samples", &world.hosts()).data_dir("data");
        let network = build_on(&host, builder).await;
        let node = network.clone();
        let sending = host.run(async move {
            let fill = |number: usize| {
                let topic = || Sample::topic_builder(&node).named(format!("samples{number}"));
                let member = topic().founders(1).join();
                let producer = topic().producer();
                async move {
                    member.when().online().await;
                    let samples = (0..bytes / 1000).map(|_| Sample {
                        filler: "x".repeat(1000),
                    });
                    producer.send_all(stream::iter(samples)).await.unwrap();
                }
            };
            join_all((0..topics).map(fill)).await;
        });
        sending.await.unwrap();
        while !segments(&host).is_empty() {
            world.sleep(std::time::Duration::from_secs(1)).await;
        }
        let usage = disk_usage(&host);
        let stopping = host.run(async move { network.shutdown().await });
        stopping.await.unwrap();
        usage
    })
}

fn disk_usage(host: &Host) -> usize {
    let disk = host.disk();
    let mut total = 0;
    for path in disk.files() {
        let size = disk.read(&path).unwrap().len();
        println!("{size:>10} {}", path.display());
        total += size;
    }
    total
}

#[test]
#[ignore = "long"]
fn small_topic_keeps_a_short_log() {
    let usage = disk_usage_after(1, 40_000_000);
    assert!(usage < 24 * MIB, "{} MiB", usage / MIB);
}

#[test]
#[ignore = "heavy"]
fn eight_small_topics_stay_below_150_mib() {
    let usage = disk_usage_after(8, 60_000_000);
    assert!(usage < 150 * MIB, "{} MiB", usage / MIB);
}
