//! Members of a topic whose process lacks file descriptors or memory for a while.

use std::io::ErrorKind;

use mosaik::sim::Disk;

use super::store::{PLAIN, receive, soon, with_store};
use crate::outbox::site::check_words;

fn check_reader_waits(begin_shortage: fn(&Disk), remedy: &str) {
    with_store(1, PLAIN, async |store| {
        store.send(1..=5).await;
        store.until_segments(1).await;
        let node = store.network().await;
        let disk = store.hosts[0].disk();
        begin_shortage(&disk);
        let mut reader = store.reader().build();
        let early = soon(reader.recv()).await;
        assert!(early.is_none(), "{early:?}");
        let health = format!("{:?}", node.health());
        assert!(!health.contains("damaged"), "{health}");
        check_words(health, remedy);
        disk.repair();
        receive(&mut reader, 1..=5).await;
    });
}

#[test]
fn segment_read_without_descriptors_is_not_damaged() {
    check_reader_waits(|disk| disk.fail_opens(true), "ulimit -n");
}

#[test]
fn segment_read_without_memory_is_not_damaged() {
    check_reader_waits(
        |disk| disk.fail_reads(Some(ErrorKind::OutOfMemory)),
        "free some memory",
    );
}

#[test]
fn segment_sealed_without_descriptors_is_written_later() {
    with_store(1, PLAIN, async |store| {
        store.hosts[0].disk().fail_opens(true);
        store.send(1..=5).await;
        store.until_segments(0).await;
        check_words(format!("{:?}", store.network().await.health()), "ulimit -n");
        store.hosts[0].disk().fail_opens(false);
        store.until_segments(1).await;
        store.check(1..=5).await;
    });
}
