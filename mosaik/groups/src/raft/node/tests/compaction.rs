//! Tests of log compaction.

use super::*;
use crate::proto::compaction::Length;

const KIB: u64 = 1024;

/// Byte limits that a test reaches, with entry limits that it never reaches.
fn by_bytes() -> Options {
    let length = |bytes| Length {
        entries: 1_000_000,
        bytes,
    };
    Options {
        limits: Limits {
            every: length(1024 * KIB),
            keep: length(256 * KIB),
        },
        ..Options::default()
    }
}

fn held(host: &Host) -> u64 {
    host.log.sizes(|log| log.bytes(0..u64::MAX))
}

#[tokio::test(start_paused = true)]
async fn large_entries_trigger_snapshot_and_purge() {
    let (_world, hosts) = World::founded(by_bytes(), 3).await;
    let leads = leader(&hosts).await;
    let mut most = 0;
    for _ in 0..128 {
        leads.write(vec![7; 64 * 1024]).await.unwrap();
        most = hosts.iter().map(held).fold(most, u64::max);
    }
    // 8 MiB were written. The log exceeds the limits only by the entries written during a snapshot.
    assert!((1024 * KIB..3 * 1024 * KIB).contains(&most), "{most}");
    let last = leads.write("last").await.unwrap();
    for host in &hosts {
        let status = host.until(|s| s.applied >= Some(last)).await;
        let snapshot = status.snapshot.unwrap();
        // The log after the snapshot stays within the limits.
        assert!(last.index - snapshot.index < 48, "{status:?}");
        let purged = host.log.ends().0.unwrap();
        assert!(purged <= snapshot, "{purged} and {snapshot}");
        assert!(snapshot.index - purged.index <= 4, "{purged}, {snapshot}");
    }
    // The snapshot holds the purged start of the log, for members that join later.
    let all = leads.machine.payloads();
    let (_, state) = {
        let snapshot = lock(&leads.machine.state).snapshot.clone();
        snapshot.unwrap()
    };
    let kept: Vec<Bytes> = wire::decode(&state.content().await.unwrap()).unwrap();
    assert_eq!(all[..kept.len()], kept);
}

/// Without new writes, no new snapshot is taken.
#[tokio::test(start_paused = true)]
async fn idle_member_takes_no_snapshot() {
    let (_world, hosts) = World::founded(by_bytes(), 1).await;
    let host = &hosts[0];
    for _ in 0..20 {
        host.write(vec![7; 64 * 1024]).await.unwrap();
    }
    let status = host.until(|s| s.snapshot.is_some()).await;
    rt::sleep(Duration::from_secs(60)).await;
    let after = host.node.status().borrow().snapshot;
    assert_eq!(after, status.snapshot);
}

#[tokio::test(start_paused = true)]
async fn quiet_member_purges_a_long_log_in_steps() {
    let mut options = by_bytes();
    options.limits.every.bytes = 13 * 1024 * KIB;
    let (_world, hosts) = World::founded(options, 1).await;
    let host = &hosts[0];
    for _ in 0..13 {
        host.write(vec![7; 1024 * 1024]).await.unwrap();
    }
    let mut lengths = vec![13];
    let began = rt::now();
    while lengths.last() != Some(&0) {
        assert!(began.elapsed().as_secs() < 10, "{lengths:?}");
        lengths.push(held(host) / (1024 * KIB));
        lengths.dedup();
        rt::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(lengths, [13, 9, 5, 1, 0]);
}
