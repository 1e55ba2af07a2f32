//! Damage at the end of the WAL, failed syncs, and moving damaged files aside.

use std::{assert_matches, io, path::Path};

use mosaik_base::rt::{disk::Damage, fs};

use super::{DIR, Run, group, record, simulated};
use crate::storage::{GroupLog, Op, OpenError, WriteError, aside};

async fn append(log: &GroupLog, size: usize) -> Result<(), WriteError> {
    let entry = record(1, log.state().next(), vec![1; size]);
    log.write(vec![Op::Append(vec![entry])]).await
}

async fn open() -> (Run, GroupLog) {
    let run = Run::open(Path::new(DIR)).await.unwrap();
    let log = run.storage.open_group(group("g")).await.unwrap();
    (run, log)
}

#[test]
fn damaged_last_frame_is_refused_after_kill() {
    simulated(1, async |machine| {
        let (run, log) = open().await;
        for _ in 0..5 {
            append(&log, 100).await.unwrap();
        }
        machine.disk().close_files();
        run.kill().await;
        machine
            .disk()
            .damage(Path::new("d/groups.wal"), Damage::ZeroLastWrite);
        let refused = Run::open(Path::new(DIR)).await.err();
        assert_matches!(refused, Some(OpenError::RolledBack { .. }));
    });
}

/// Small entries fail in the WAL, and large entries in the database.
#[test]
fn writes_after_failed_sync_survive_power_cut() {
    for size in [100, 20_000] {
        simulated(1, async |machine| {
            let disk = machine.disk();
            let (run, log) = open().await;
            append(&log, size).await.unwrap();
            disk.set_faults(|faults| faults.sync_error = Some(io::ErrorKind::Other));
            append(&log, size).await.unwrap_err();
            disk.set_faults(|faults| faults.sync_error = None);
            run.storage.close().await;
            let (run, log) = open().await;
            for _ in 0..3 {
                append(&log, size).await.unwrap();
            }
            let acked = log.read_all(0..9).await.unwrap();
            disk.crash();
            run.kill().await;
            let (_run, log) = open().await;
            assert_eq!(log.read_all(0..9).await.unwrap(), acked);
        });
    }
}

/// An open may trust the database's cache, so the cache must lose the unsynced writes at once.
#[test]
fn failed_sync_leaves_only_durable_data_in_the_cache() {
    simulated(1, async |machine| {
        let disk = machine.disk();
        let database = Path::new("d/groups.redb");
        let (run, log) = open().await;
        append(&log, 20_000).await.unwrap();
        disk.set_faults(|faults| faults.sync_error = Some(io::ErrorKind::Other));
        append(&log, 20_000).await.unwrap_err();
        disk.set_faults(|faults| faults.sync_error = None);
        let cached = fs::read(database).unwrap();
        disk.crash();
        run.kill().await;
        assert!(fs::read(database).unwrap() == cached);
    });
}

#[test]
fn move_keeps_files_and_ban_at_every_power_cut() {
    let dir = Path::new(DIR);
    for after in 0.. {
        let is_complete = simulated(after, async |machine| {
            aside::prepare(dir).unwrap();
            let (run, _) = open().await;
            run.storage.close().await;
            fs::store(&dir.join("snapshots"), &dir.join("snapshots/s"), b"state").unwrap();
            let names = ["groups.redb", "groups.wal", "groups.mark", "snapshots/s"];
            let read = |dir: &Path| names.map(|name| fs::read(&dir.join(name)).ok());
            let before = read(dir);
            machine
                .disk()
                .set_faults(|faults| faults.cut_after = Some(after));
            let moved = aside::move_aside(dir, &OpenError::damaged(dir, "a test"));
            machine.disk().crash();
            let is_forbidden = aside::prepare(dir).unwrap();
            if read(dir) != before {
                assert!(is_forbidden);
                assert_eq!(read(&dir.join("damaged-1")), before, "{after}");
                let (run, log) = open().await;
                assert_eq!(log.state().incarnation, 1);
                aside::allow_founding(dir).unwrap();
                run.storage.close().await;
                assert!(!aside::prepare(dir).unwrap());
            }
            moved.is_ok()
        });
        if is_complete {
            assert!(after > 20, "a move of only {after} changes");
            break;
        }
    }
}
