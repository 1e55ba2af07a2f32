//! Tests of a running storage: ordering, acknowledgement, fencing, batching, limits and failures.

use std::{assert_matches, io, path::Path, sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik_base::rt::{self, Tasks, machine::Machine};
use tokio::sync::{Notify, mpsc, oneshot};

use super::{DIR, EMPTY, Run, group, record, simulated};
use crate::storage::{Failure, GroupLog, Kind, LogId, Op, Record, Refusal, Storage, WriteError};

async fn append(log: &GroupLog, index: u64) -> Result<(), WriteError> {
    log.write(vec![Op::Append(vec![record(1, index, vec![1; 100])])])
        .await
}

/// Runs `scenario` on each engine.
fn on_each(scenario: impl AsyncFn(&Storage)) {
    simulated(1, async |_| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        scenario(&run.storage).await;
        run.storage.close().await;
        let storage = Storage::volatile(&Tasks::new(tracing::Span::none()));
        scenario(&storage).await;
        storage.close().await;
        let refused = storage.open_group(group("late")).await.err();
        assert_eq!(refused, Some(WriteError::Failed(Failure::Closed)));
    });
}

#[test]
fn earlier_incarnation_is_fenced() {
    on_each(async |storage| {
        let old = storage.open_group(group("g")).await.unwrap();
        append(&old, 0).await.unwrap();
        let new = storage.open_group(group("g")).await.unwrap();
        let refused = append(&old, 1).await.unwrap_err();
        let fenced = WriteError::Fenced {
            group: group("g"),
            incarnation: 1,
            current: 2,
        };
        assert_eq!(refused, fenced);
        assert_eq!(new.state().next(), 1);
        append(&new, 1).await.unwrap();
        assert_eq!(new.state().boot, old.state().boot);
        assert_eq!(new.read_all(0..9).await.unwrap().len(), 2);
    });
}

#[test]
fn highest_index_is_refused() {
    let last = record(1, u64::MAX, Vec::new());
    let id = last.id;
    for op in [
        Op::Append(vec![last]),
        Op::Truncate(Some(id)),
        Op::Purge(id),
    ] {
        let refused = super::GroupState::new(1).apply(&[op]);
        assert_eq!(refused, Err(Refusal::LastIndex(id)));
    }
}

#[test]
fn invariant_violations_are_refused() {
    on_each(async |storage| {
        let log = storage.open_group(group("g")).await.unwrap();
        append(&log, 0).await.unwrap();
        append(&log, 1).await.unwrap();
        let refused = append(&log, 3).await.unwrap_err();
        assert_matches!(refused, WriteError::Refused(Refusal::NotNext { .. }));
        let last = LogId { term: 1, index: 1 };
        log.save_committed(last).await.unwrap();
        let refused = log.write(vec![Op::Truncate(None)]).await.unwrap_err();
        assert_matches!(refused, WriteError::Refused(Refusal::Committed { .. }));
        // A commit index beyond the end of the log is ignored.
        log.save_committed(LogId { term: 1, index: 2 })
            .await
            .unwrap();
        assert_eq!(log.committed(), Some(last));
        append(&log, 2).await.unwrap();
    });
}

#[test]
fn erased_log_belongs_to_new_member() {
    on_each(async |storage| {
        let log = storage.open_group(group("g")).await.unwrap();
        append(&log, 0).await.unwrap();
        log.write(vec![Op::Erase { boot: 42 }]).await.unwrap();
        assert_eq!(log.read_all(0..9).await.unwrap(), []);
        append(&log, 0).await.unwrap();
        let again = storage.open_group(group("g")).await.unwrap();
        assert_eq!((again.state().boot, again.state().next()), (42, 1));
        assert_eq!(storage.groups().unwrap(), [group("g")]);
    });
}

#[test]
fn append_is_readable_before_ack() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        stall(&machine, Duration::from_secs(60));
        let (result_tx, mut result_rx) = oneshot::channel();
        let done = |result| result_tx.send(result).unwrap();
        let records = vec![record(1, 0, vec![1; 10])];
        log.append(records.clone(), done).await.unwrap();
        assert_eq!(log.read(0..9, 1).await.unwrap(), records);
        rt::sleep(Duration::from_secs(59)).await;
        assert!(result_rx.try_recv().is_err(), "the disk is stalled");
        result_rx.await.unwrap().unwrap();
        machine.disk().crash();
        run.kill().await;
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        assert_eq!(log.read_all(0..9).await.unwrap(), records);
    });
}

fn stall(machine: &Machine, duration: Duration) {
    let until = rt::now() + duration;
    machine
        .disk()
        .set_faults(|faults| faults.stalled_until = Some(until));
}

#[test]
fn purge_does_not_wait_for_the_disk() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        for index in 0..3 {
            append(&log, index).await.unwrap();
        }
        stall(&machine, Duration::from_secs(60));
        let began = rt::now();
        log.purge(LogId { term: 1, index: 1 }).await.unwrap();
        assert_eq!(log.read_all(0..9).await.unwrap().len(), 1);
        assert_eq!(began.elapsed(), Duration::ZERO);
        // A later write is durable only after the purge.
        append(&log, 3).await.unwrap();
        machine.disk().crash();
        run.kill().await;
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        assert_eq!(log.state().first, 2);
    });
}

#[test]
fn read_on_a_slow_disk_ends_during_the_steps_of_a_purge() {
    // The purge overtakes the second range, so that read must start again.
    for (wanted, most_steps) in [(500..600, 12), (2..600, 400)] {
        simulated(1, async |machine| {
            let run = Run::open(Path::new(DIR)).await.unwrap();
            let log = run.storage.open_group(group("g")).await.unwrap();
            let records = Vec::from_iter((0..2000).map(|index| record(1, index, vec![1])));
            log.write(vec![Op::Append(records.clone())]).await.unwrap();
            log.write(vec![Op::Purge(records[0].id)]).await.unwrap();
            let latency = Duration::from_millis(200);
            machine
                .disk()
                .set_faults(|faults| faults.sync_latency = latency);
            let purging = async {
                for step in &records[1..400] {
                    rt::sleep(Duration::from_millis(25)).await;
                    log.purge(step.id).await.unwrap();
                }
            };
            let reading = async {
                let read = log.read(wanted.clone(), usize::MAX).await.unwrap();
                (read, log.state().first)
            };
            let ((), (read, first)) = tokio::join!(purging, reading);
            assert_eq!(read, records[first.max(wanted.start) as usize..600]);
            assert!(first <= most_steps, "{first}");
        });
    }
}

#[test]
fn groups_share_a_sync() {
    simulated(1, async |_| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let before = run.storage.counts();
        let client = async |n: u64| {
            let log = run.storage.open_group(group(&n.to_string())).await.unwrap();
            for index in 0..50 {
                append(&log, index).await.unwrap();
            }
        };
        join_all((0..64).map(client)).await;
        let after = run.storage.counts();
        let commits = after.commits - before.commits;
        let writes = after.writes - before.writes;
        assert_eq!(writes, 64 * 51);
        // During a sync, the other writes queue for the next sync: two commits per round.
        assert!(commits <= 110, "{writes} writes took {commits} commits");
    });
}

#[test]
fn commit_index_needs_no_extra_sync() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        for index in 0..20 {
            append(&log, index).await.unwrap();
            log.save_committed(LogId { term: 1, index }).await.unwrap();
        }
        assert_eq!(run.storage.counts().commits, 21);
        rt::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            run.storage.counts().commits,
            22,
            "the commit index is written when the writer is idle"
        );
        machine.disk().crash();
        run.kill().await;
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        assert_eq!(log.committed(), Some(LogId { term: 1, index: 19 }));
    });
}

#[test]
fn writes_wait_when_queue_is_full() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        stall(&machine, Duration::from_secs(3600));
        for (size, most) in [(0, 4096), (8 << 20, 10)] {
            let mut count = 0;
            loop {
                let records = vec![Record {
                    payload: vec![0; size].into(),
                    ..record(1, log.state().next(), Vec::new())
                }];
                let append = log.append(records, |_| {});
                match rt::timeout(Duration::from_secs(1), append).await {
                    Ok(appended) => appended.unwrap(),
                    Err(_) => break,
                }
                count += 1;
                assert!(count < most, "{count} writes of {size} bytes were queued");
            }
        }
    });
}

/// A failure affects every group. After repair and reopening, all acknowledged writes are present.
#[test]
fn full_disk_stops_all_groups_and_names_file() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let [a, b] = ["a", "b"].map(|name| run.storage.open_group(group(name)));
        let a = a.await.unwrap();
        let b = b.await.unwrap();
        machine
            .disk()
            .set_faults(|faults| faults.capacity = Some(4 << 20));
        let mut acked = 0;
        let failure = loop {
            let big = vec![Op::Append(vec![record(1, acked, vec![1; 100_000])])];
            match a.write(big).await {
                Ok(()) => acked += 1,
                Err(error) => break error,
            }
        };
        let WriteError::Failed(Failure::Io { kind, path, .. }) = &failure else {
            panic!("{failure:?}");
        };
        assert_eq!(*kind, io::ErrorKind::StorageFull);
        assert!(path.ends_with("groups.redb"), "{path:?}");
        machine.disk().set_faults(|faults| faults.capacity = None);
        assert_eq!(
            append(&b, 0).await.unwrap_err(),
            failure,
            "a failed engine must not retry"
        );
        run.storage.close().await;
        let again = Run::open(Path::new(DIR)).await.unwrap();
        let a = again.storage.open_group(group("a")).await.unwrap();
        assert!(a.state().next() >= acked);
        append(&a, a.state().next()).await.unwrap();
    });
}

#[test]
fn unreadable_entry_stops_all_groups() {
    simulated(1, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        for index in 0..3 {
            append(&log, index).await.unwrap();
        }
        run.storage.close().await;
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        machine
            .disk()
            .set_faults(|faults| faults.read_error = Some(io::ErrorKind::Other));
        // redb may serve the read from its cache, in which case no error occurs.
        if log.read_all(0..9).await.is_err() {
            assert!(append(&log, 3).await.is_err());
        }
    });
}

#[test]
fn long_logs_are_read_from_memory_and_disk() {
    on_each(async |storage| {
        let log = storage.open_group(group("g")).await.unwrap();
        let blank = |index| Record {
            id: LogId { term: 1, index },
            kind: Kind::Blank,
            payload: EMPTY,
        };
        let (sender, mut acked) = mpsc::channel(8);
        for batch in 0..8 {
            let records = (batch * 500..(batch + 1) * 500).map(blank).collect();
            let sender = sender.clone();
            let done = move |result: Result<(), _>| sender.try_send(result).unwrap();
            log.append(records, done).await.unwrap();
        }
        for _ in 0..8 {
            acked.recv().await.unwrap().unwrap();
        }
        let all: Vec<_> = (0..4000).map(blank).collect();
        assert_eq!(log.read_all(0..u64::MAX).await.unwrap(), all);
        assert_eq!(log.read_all(17..3999).await.unwrap(), all[17..3999]);
        let bytes = all[..3990].iter().map(Record::size).sum();
        assert_eq!(log.read_up_to(0..4000, bytes).await.unwrap(), all[..3990]);
        log.write(vec![Op::Purge(LogId { term: 1, index: 99 })])
            .await
            .unwrap();
        assert_eq!(log.read_all(0..200).await.unwrap(), all[100..200]);
        let cut = Op::Truncate(Some(LogId {
            term: 1,
            index: 149,
        }));
        log.write(vec![cut]).await.unwrap();
        assert_eq!(log.read_all(0..200).await.unwrap(), all[100..150]);
    });
}

/// If one commit truncates a log and refills it to the same length, the group state is unchanged.
#[test]
fn entries_are_replaced_within_one_commit() {
    on_each(async |storage| {
        let log = storage.open_group(group("g")).await.unwrap();
        let old = (0..4).map(|index| record(1, index, vec![1; 10])).collect();
        log.write(vec![Op::Append(old)]).await.unwrap();
        let new: Vec<_> = (1..4).map(|index| record(1, index, vec![2; 10])).collect();
        let cut = Op::Truncate(Some(LogId { term: 1, index: 0 }));
        log.write(vec![cut, Op::Append(new.clone())]).await.unwrap();
        let again = storage.open_group(group("g")).await.unwrap();
        assert_eq!(again.read_all(1..9).await.unwrap(), new);
    });
}

/// Storage must not make a run depend on anything but its seed.
#[test]
fn same_seed_writes_identical_file() {
    let file = || {
        simulated(9, async |_| {
            let run = Run::open(Path::new(DIR)).await.unwrap();
            let client = async |n: u64| {
                let log = run.storage.open_group(group(&n.to_string())).await.unwrap();
                for index in 0..20 {
                    append(&log, index).await.unwrap();
                }
            };
            join_all((0..8).map(client)).await;
            let bytes = rt::fs::read(Path::new("d/groups.redb")).unwrap();
            blake3::hash(&bytes)
        })
    };
    assert_eq!(file(), file());
}

/// An immediate close still completes the submitted writes. Later writes fail with `Closed`.
#[test]
fn close_flushes_submitted_writes() {
    simulated(1, async |_| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        let acked = Arc::new(Notify::new());
        for index in 0..10 {
            let acked = acked.clone();
            let done = move |result: Result<(), WriteError>| {
                result.unwrap();
                acked.notify_one();
            };
            log.append(vec![record(1, index, vec![2; 10])], done)
                .await
                .unwrap();
        }
        run.storage.close().await;
        acked.notified().await;
        assert_eq!(
            append(&log, 10).await,
            Err(WriteError::Failed(Failure::Closed))
        );
        run.storage.close().await;
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        assert_eq!(log.state().next(), 10);
    });
}

/// The measured size of a log does not depend on the handle.
#[test]
fn reopened_log_reports_same_size() {
    on_each(async |storage| {
        let log = storage.open_group(group("g")).await.unwrap();
        let other = storage.open_group(group("h")).await.unwrap();
        append(&other, 0).await.unwrap();
        for index in 0..40 {
            let record = record(1, index, vec![1; 100 * 1024]);
            log.write(vec![Op::Append(vec![record])]).await.unwrap();
        }
        log.write(vec![Op::Purge(LogId { term: 1, index: 9 })])
            .await
            .unwrap();
        let again = storage.open_group(group("g")).await.unwrap();
        for range in [0..u64::MAX, 10..20, 25..26] {
            let [before, after] = [&log, &again].map(|log| log.sizes(|s| s.bytes(range.clone())));
            let entries = range.end.min(40) - range.start.max(10);
            assert!(before >= entries * 100 * 1024, "{before}");
            // The on-disk encoding adds a few bytes per entry.
            assert!(before.abs_diff(after) < entries * 100, "{before}, {after}");
        }
        let ends = again.sizes(|sizes| (sizes.first(), sizes.next()));
        assert_eq!(ends, (10, 40));
    });
}

#[test]
fn commit_indexes_beyond_the_queue_need_not_wait_for_an_idle_writer() {
    simulated(1, async |_| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let log = run.storage.open_group(group("g")).await.unwrap();
        append(&log, 0).await.unwrap();
        let began = rt::now();
        for _ in 0..1500 {
            log.save_committed(LogId { term: 1, index: 0 })
                .await
                .unwrap();
        }
        append(&log, 1).await.unwrap();
        let took = began.elapsed();
        assert!(took < Duration::from_millis(40), "{took:?}");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_thread_completes_writes_in_order_and_frees_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let run = Run::open(dir.path()).await.unwrap();
    let log = run.storage.open_group(group("g")).await.unwrap();
    let (completed, mut completions) = mpsc::channel(100);
    for index in 0..100 {
        let completed = completed.clone();
        let done = move |result| {
            let completion = (index, result, std::thread::current());
            completed.try_send(completion).unwrap();
        };
        log.append(vec![record(1, index, vec![1])], done)
            .await
            .unwrap();
    }
    for expected in 0..100 {
        let (index, result, thread) = completions.recv().await.unwrap();
        assert_eq!((index, result), (expected, Ok(())));
        assert_eq!(thread.name(), Some("mosaik storage"));
    }
    drop(log);
    run.kill().await;
    let run = Run::open(dir.path()).await.unwrap();
    let log = run.storage.open_group(group("g")).await.unwrap();
    assert_eq!(log.state().next(), 100);
    run.storage.close().await;
}
