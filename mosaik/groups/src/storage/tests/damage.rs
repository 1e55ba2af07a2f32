//! Damaged files either open with a state that once existed, or cause an error that names the file.

use std::{assert_matches, fs, path::Path, time::Duration};

use mosaik_base::{
    id::GroupId,
    rt::{self, fs::File},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redb::{Database, TableDefinition};

use super::{DIR, History, Run, record, simulated};
use crate::storage::{Op, OpenError};

const FILES: [&str; 3] = ["d/groups.redb", "d/groups.mark", "d/groups.wal"];

/// Returns the files of a storage that was closed, or killed while idle.
fn files(closed: bool) -> (History, Vec<Vec<u8>>) {
    simulated(3, async |machine| {
        let run = Run::open(Path::new(DIR)).await.unwrap();
        let mut history = History::new("g", 3);
        let log = run.storage.open_group(history.group).await.unwrap();
        history.write(&log, 40).await.unwrap();
        if closed {
            run.storage.close().await;
        } else {
            rt::sleep(Duration::from_secs(1)).await;
        }
        machine.disk().crash();
        run.kill().await;
        let read = |name: &&str| rt::fs::read(Path::new(name)).unwrap();
        (history, FILES.iter().map(read).collect())
    })
}

/// Returns whether a storage with these files opens. If so, checks its contents against `history`.
fn opens(history: &History, files: &[Vec<u8>]) -> bool {
    simulated(4, async |_| {
        for (name, bytes) in FILES.iter().zip(files) {
            File::create_private(Path::new(name))
                .unwrap()
                .write_at(0, bytes)
                .unwrap();
        }
        match Run::open(Path::new(DIR)).await {
            Ok(run) => {
                let log = run.storage.open_group(history.group).await.unwrap();
                history.check(&log).await;
                run.storage.close().await;
                true
            }
            Err(error) => {
                let text = error.to_string();
                assert!(FILES.iter().any(|name| text.contains(name)), "{text}");
                false
            }
        }
    })
}

#[test]
#[ignore = "long"]
fn flipped_bits_are_refused_or_do_no_harm() {
    for closed in [false, true] {
        let (history, files) = files(closed);
        assert!(opens(&history, &files));
        let mut random = StdRng::seed_from_u64(5);
        let mut refused = 0;
        for (file, bytes) in files.iter().enumerate() {
            let used: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
            let header = 0..bytes.len().min(320);
            let elsewhere = (0..150).map(|_| used[random.random_range(0..used.len())]);
            for at in header.chain(elsewhere).collect::<Vec<_>>() {
                let mut files = files.clone();
                files[file][at] ^= 1 << random.random_range(0..8);
                refused += u32::from(!opens(&history, &files));
            }
        }
        assert!(refused > 50, "only {refused} bit flips were refused");
    }
}

#[test]
fn truncated_files_are_refused() {
    let (history, files) = files(false);
    for (file, bytes) in files.iter().enumerate() {
        for part in 0..20 {
            let mut files = files.clone();
            files[file].truncate(bytes.len() * part / 20);
            // A mark with one intact slot is still valid.
            assert!(!opens(&history, &files) || (file == 1 && part > 0));
        }
    }
}

/// Appends to a log in `dir`, in the given number of commits.
async fn written(dir: &Path, commits: u64) {
    let run = Run::open(dir).await.unwrap();
    let log = run
        .storage
        .open_group(GroupId::from_name("g"))
        .await
        .unwrap();
    let next = log.state().next();
    for index in next..next + commits {
        let append = Op::Append(vec![record(1, index, vec![1; 100])]);
        log.write(vec![append]).await.unwrap();
    }
    run.storage.close().await;
}

#[tokio::test]
async fn missing_file_is_named_in_error() {
    for name in ["groups.redb", "groups.mark"] {
        let dir = tempfile::tempdir().unwrap();
        written(dir.path(), 1).await;
        fs::remove_file(dir.path().join(name)).unwrap();
        let refused = Run::open(dir.path()).await.err();
        let named =
            matches!(&refused, Some(OpenError::Missing { path, .. }) if path.ends_with(name));
        assert!(named, "{refused:?}");
    }
}

#[tokio::test]
async fn rolled_back_database_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let database = dir.path().join("groups.redb");
    let copy = dir.path().join("copy");
    written(dir.path(), 3).await;
    fs::copy(&database, &copy).unwrap();
    written(dir.path(), 3).await;
    fs::copy(&copy, &database).unwrap();
    // The WAL would still supply the missing commits.
    fs::remove_file(dir.path().join("groups.wal")).unwrap();
    let refused = Run::open(dir.path()).await.err();
    assert_matches!(refused, Some(OpenError::RolledBack { .. }));
}

#[tokio::test]
async fn database_from_other_directory_is_refused() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    for dir in &dirs {
        written(dir.path(), 3).await;
    }
    let [from, to] = dirs.each_ref().map(|dir| dir.path().join("groups.redb"));
    fs::copy(from, to).unwrap();
    let refused = Run::open(dirs[1].path()).await.err();
    assert_matches!(refused, Some(OpenError::Damaged { .. }));
}

#[tokio::test]
async fn entry_of_later_format_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    written(dir.path(), 1).await;
    let path = dir.path().join("groups.redb");
    {
        let records = TableDefinition::<&[u8; 40], &[u8]>::new("records");
        let mut key = [0; 40];
        key[..32].copy_from_slice(GroupId::from_name("g").as_bytes());
        let database = Database::open(&path).unwrap();
        let txn = database.begin_write().unwrap();
        let mut table = txn.open_table(records).unwrap();
        assert!(table.insert(&key, &[200_u8][..]).unwrap().is_some());
        drop(table);
        txn.commit().unwrap();
    }
    let refused = Run::open(dir.path()).await.err();
    assert_eq!(refused, Some(OpenError::format(&path, 200, 1)));
}

/// After a clean shutdown, the other two files are like a directory of version 0.1.0.
#[test]
fn wal_is_needed_only_after_crash() {
    for closed in [false, true] {
        let (history, files) = files(closed);
        assert!(opens(&history, &files));
        assert_eq!(opens(&history, &files[..2]), closed);
    }
}

#[test]
fn migration_survives_power_cut_at_every_change() {
    let (history, files) = files(true);
    for after in 0.. {
        let is_migrated = simulated(after, async |machine| {
            for (name, bytes) in FILES.iter().zip(&files[..2]) {
                rt::fs::store(Path::new(DIR), Path::new(name), bytes).unwrap();
            }
            let disk = machine.disk();
            disk.set_faults(|faults| faults.cut_after = Some(after));
            let first = Run::open(Path::new(DIR)).await;
            let is_migrated = first.is_ok();
            disk.crash();
            if let Ok(run) = first {
                run.kill().await;
            }
            disk.set_faults(|faults| faults.cut_after = None);
            let run = Run::open(Path::new(DIR)).await.unwrap();
            let log = run.storage.open_group(history.group).await.unwrap();
            assert_eq!(history.check(&log).await, history.acked());
            is_migrated
        });
        if is_migrated {
            assert!(after > 5, "a migration of only {after} changes");
            break;
        }
    }
}
