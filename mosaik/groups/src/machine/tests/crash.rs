//! Injects a power cut or an error at every disk change while snapshots are written and replaced.

use std::{io, path::Path};

use futures::FutureExt as _;
use mosaik_base::rt::{Tasks, at_every_change, machine::Machine, simulated};

use super::{
    snapshots::{StoreFixture, content, frozen, id, send},
    *,
};
use crate::{
    proto::journal::SavedEvents,
    storage::{Op, Storage},
};

const DIR: &str = "d";
/// Bytes of each snapshot: two chunks.
const LEN: usize = 300_000;

/// The snapshot and log indices that are known to be durable.
#[derive(Debug, Default)]
struct DurableIndices {
    snapshot: Option<u64>,
    last: Option<u64>,
}

/// The state of a local snapshot, which has a file of events too.
fn with_events(index: u64) -> StateImage {
    StateImage {
        events: Some(SavedEvents::default()),
        ..frozen(index, LEN)
    }
}

async fn append(
    home: &StoreFixture,
    range: Range<u64>,
    known: &mut DurableIndices,
) -> io::Result<()> {
    let record = |index| Record {
        id: id(index),
        kind: Kind::Blank,
        payload: Bytes::new(),
    };
    let last = range.end - 1;
    let append = Op::Append(range.map(record).collect());
    let ops = vec![append, Op::Committed(id(last))];
    home.log.write(ops).await.map_err(io::Error::other)?;
    known.last = Some(last);
    Ok(())
}

/// Creates and receives snapshots, both behind and ahead of the log.
async fn live(home: &StoreFixture, known: &mut DurableIndices) -> io::Result<()> {
    let publish = async |index| {
        let snapshot = home.store.write(with_events(index)).await?;
        home.store.publish(&home.log, snapshot).await
    };
    append(home, 0..6, known).await?;
    publish(3).await?;
    known.snapshot = Some(3);
    let purge = vec![Op::Purge(id(2))];
    home.log.write(purge).await.map_err(io::Error::other)?;
    publish(5).await?;
    known.snapshot = Some(5);
    // Receive a snapshot that is far ahead, then a stale snapshot.
    let memory = SnapshotStore::memory(group(), CHARTER_ID);
    for index in [20, 4] {
        let there = memory.write(frozen(index, LEN)).await?;
        let here = send(&there, &home.store).await?;
        home.store.install(&home.log, here).await?;
        known.snapshot = Some(20);
        known.last = Some(20);
    }
    append(home, 21..24, known).await?;
    publish(22).await?;
    known.snapshot = Some(22);
    Ok(())
}

/// Checks that all durable data survived and that no extra files remain.
async fn check(home: &StoreFixture, known: &DurableIndices) {
    let (purged, last) = home.log.ends();
    let current = home.store.current();
    let held = current.as_ref().map(|held| held.header().last);
    assert!(
        purged <= held,
        "purged entries are not covered by a snapshot"
    );
    assert!(held.map(|held| held.index) >= known.snapshot);
    assert!(last.map(|last| last.index) >= known.last);
    // The snapshot at 20 is received, so it has no events.
    let has_events = held.is_some_and(|held| held.index != 20);
    if let Some(current) = current {
        let index = current.header().last.index;
        assert_eq!(current.events().await.unwrap().is_some(), has_events);
        assert_eq!(current.content().await.unwrap(), content(index, LEN));
    }
    let files = mosaik_base::rt::fs::list(Path::new(DIR)).unwrap();
    for (kind, exists) in [("snapshot", held.is_some()), ("events", has_events)] {
        let of_kind = files
            .iter()
            .filter(|path| path.to_string_lossy().contains(kind));
        assert_eq!(of_kind.count(), usize::from(exists), "{kind}");
    }
    let log = home.log.read_all(0..u64::MAX).await.unwrap();
    let first = purged.map_or(0, |purged| purged.index + 1);
    let end = last.map_or(0, |last| last.index + 1);
    assert!(log.iter().map(|r| r.id.index).eq(first..end));
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The power is cut.
    Cut,
    /// Writes and syncs fail from then on.
    Fail,
}

/// Injects `fault` after `after` disk changes, then cuts the power. Returns whether the fault was
/// triggered.
async fn strike(machine: &Machine, _seed: u64, fault: Fault, after: u64) -> bool {
    let mut known = DurableIndices::default();
    // Create the database first. Faults during its creation are tested elsewhere.
    let tasks = Tasks::new(tracing::Span::none());
    let storage = Storage::open(DIR.as_ref(), &tasks).await.unwrap();
    storage.close().await;
    machine.disk().set_faults(|faults| match fault {
        Fault::Cut => faults.cut_after = Some(after),
        Fault::Fail => faults.fail_after = Some((after, io::ErrorKind::StorageFull)),
    });
    let struck = match StoreFixture::open(Some(DIR.as_ref())).await {
        Ok(home) => {
            let lived = live(&home, &mut known).await;
            machine.disk().crash();
            lived.is_err()
        }
        Err(_) => {
            machine.disk().crash();
            true
        }
    };
    machine
        .disk()
        .set_faults(|faults| *faults = Default::default());
    // Opening also writes to the disk, so interrupt that too.
    machine
        .disk()
        .set_faults(|faults| faults.cut_after = Some(after % 7));
    drop(StoreFixture::open(Some(DIR.as_ref())).await);
    machine.disk().crash();
    let home = StoreFixture::open(Some(DIR.as_ref())).await.unwrap();
    check(&home, &known).await;
    struck
}

/// If the `publish` future is dropped, the log on disk may still point to the previous snapshot.
#[test]
#[ignore = "long"]
fn cancelled_publish_loses_no_snapshot() {
    for (polls, after) in (0..6).flat_map(|polls| (0..30).map(move |after| (polls, after))) {
        simulated(polls * 100 + after, async |machine| {
            let mut known = DurableIndices::default();
            let home = StoreFixture::open(Some(DIR.as_ref())).await.unwrap();
            append(&home, 0..6, &mut known).await.unwrap();
            let first = home.store.write(with_events(2)).await.unwrap();
            home.store.publish(&home.log, first).await.unwrap();
            known.snapshot = Some(2);
            let second = home.store.write(with_events(4)).await.unwrap();
            {
                let publish = home.store.publish(&home.log, second);
                tokio::pin!(publish);
                for _ in 0..polls {
                    if (&mut publish).now_or_never().is_some() {
                        break;
                    }
                    tokio::task::yield_now().await;
                }
            }
            let cut = |after| {
                let disk = machine.disk();
                disk.set_faults(|faults| faults.cut_after = Some(after));
            };
            cut(after);
            // Writing a snapshot removes stale files.
            drop(home.store.write(with_events(5)).await);
            drop(home.store.write(with_events(5)).await);
            machine.disk().crash();
            drop(home);
            let home = StoreFixture::open(Some(DIR.as_ref())).await.unwrap();
            check(&home, &known).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn power_cut_leaves_snapshot_intact() {
    at_every_change(Fault::Cut, 0..3, 50, strike);
}

#[test]
#[ignore = "long"]
fn full_disk_leaves_snapshot_intact() {
    at_every_change(Fault::Fail, 0..1, 50, strike);
}
