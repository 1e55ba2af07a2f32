//! The disk usage of a log.

use std::fs;

use super::{Run, group, record};
use crate::{
    proto::compaction::{Compaction, Limits},
    storage::{LogId, Op},
};

const MIB: u64 = 1024 * 1024;

/// The file size that the book documents for one continuously written log.
const DOCUMENTED: u64 = 400 * MIB;

/// Writes many entries of `payload` bytes to a log with the default compaction limits. Returns the
/// peak file size in bytes.
async fn longest(payload: usize) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let run = Run::open(dir.path()).await.unwrap();
    let log = run.storage.open_group(group("g")).await.unwrap();
    let mut compaction = Compaction::new(Limits::default());
    let mut covered = 0;
    let mut most = 0;
    for index in 0..300 * MIB / payload as u64 {
        let entry = record(1, index, vec![7; payload]);
        log.write(vec![Op::Append(vec![entry])]).await.unwrap();
        if log.sizes(|log| compaction.snapshot(log, covered, index + 1)) {
            covered = index + 1;
        }
        if let Some(index) = log.sizes(|log| compaction.purge(log, covered)) {
            let upto = LogId { term: 1, index };
            log.write(vec![Op::Purge(upto)]).await.unwrap();
        }
        let file = fs::metadata(dir.path().join("groups.redb")).unwrap();
        most = most.max(file.len());
    }
    run.storage.close().await;
    most
}

#[tokio::test]
#[ignore = "long"]
async fn disk_usage_stays_within_documented_limit() {
    // The first size is just over a power of two, which wastes the most space.
    for payload in [MIB + 1024, 100 * 1024] {
        let most = longest(usize::try_from(payload).unwrap()).await;
        assert!(most <= DOCUMENTED, "{payload}: {} MiB", most / MIB);
    }
}
