//! Harnesses for the files of exports, snapshots and saved events.

#[cfg(feature = "test-support")]
#[path = "formats/lists/snapshots.rs"]
mod formats;

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use mosaik_base::{
    fuzz::{encode, harness, round_trips},
    id::GroupId,
    rt, wire,
};

use super::{
    events,
    export_file::{Export, ExportHeader},
    file::{Pointer, SnapshotFile},
    format::{self, Header, SNAPSHOT_FORMAT},
};
use crate::proto::{
    cursor::Cursor,
    founding::charter::CharterId,
    journal::{self, Journal},
    log_id::LogId,
};

const CHARTER: CharterId = CharterId::from_bytes([3; 16]);
const STATE: &[u8] = b"state";

round_trips!("records": Pointer);

/// For each format: a header, its floor, and a state.
fn exports() -> Vec<Vec<u8>> {
    let header = ExportHeader {
        group: "group".into(),
        charter: *CHARTER.as_bytes(),
        version: 7,
        layout: [5; 32],
        length: STATE.len() as u64,
        floor: None,
        non_exhaustive: (),
    };
    let parts = |floor| [&encode(&(&header, floor)), STATE].concat();
    vec![parts(None), parts(Some(1_u64 << 41))]
}

/// Makes a file with the right digest from a header, its floor and a state.
fn seal_export(parts: &[u8]) -> Option<Vec<u8>> {
    let ((header, floor), state) = wire::decode_first(parts).ok()?;
    let header = ExportHeader { floor, ..header };
    let digest = header.hasher().unwrap().update(state).finalize();
    Some([&header.encode(digest.into()).unwrap(), state].concat())
}

harness!("snapshots", export_file, || {
    exports()
        .iter()
        .filter_map(|parts| seal_export(parts))
        .collect()
});

fn export_file(bytes: &[u8]) -> Option<()> {
    let export = Export::read(bytes).ok()?;
    export.header.epoch();
    let parts = encode(&(&export.header, export.header.floor));
    let again = seal_export(&[&parts[..], &export.state].concat()).unwrap();
    assert_eq!(Export::read(&again[..]).unwrap(), export);
    Some(())
}

harness!("snapshots", export_parts, exports);

fn export_parts(bytes: &[u8]) -> Option<()> {
    export_file(&seal_export(bytes)?)
}

/// A header and the payload of a chunk.
fn snapshot() -> Vec<u8> {
    let last = LogId { term: 1, index: 7 };
    let header = Header {
        version: SNAPSHOT_FORMAT,
        group: GroupId::from_bytes([1; 32]),
        charter_id: CHARTER,
        last,
        membership: "members".into(),
        membership_at: Some(last),
        chunks: 1,
        bytes: STATE.len() as u64,
        digest: [0; 32],
    };
    [&encode(&header), STATE].concat()
}

/// Makes a file with the right checksums, and the pointer to it, from a header and a payload.
fn seal_snapshot(parts: &[u8]) -> Option<(Vec<u8>, Pointer)> {
    let (mut header, payload) = wire::decode_first::<Header>(parts).ok()?;
    let check = format::check(0, payload);
    header.digest = blake3::hash(&check).into();
    let encoded = encode(&header);
    let len = (encoded.len() as u32).to_le_bytes();
    let file = [payload, &check, &encoded, &len, b"mosaik-1"].concat();
    Some((file, Pointer::new(&header, 0).unwrap()))
}

fn open_snapshot(file: &[u8], pointer: &Pointer) -> Option<()> {
    with_file("snapshot", file, |path| {
        let (header, file) = SnapshotFile::open(path.into(), pointer, &Arc::default()).ok()?;
        file.read(&header, 0).unwrap();
        Some(())
    })
}

harness!("snapshots", snapshot_file, || {
    vec![seal_snapshot(&snapshot()).unwrap().0]
});

fn snapshot_file(bytes: &[u8]) -> Option<()> {
    open_snapshot(bytes, &seal_snapshot(&snapshot()).unwrap().1)
}

harness!("snapshots", snapshot_parts, || vec![snapshot()]);

fn snapshot_parts(bytes: &[u8]) -> Option<()> {
    let (file, pointer) = seal_snapshot(bytes)?;
    open_snapshot(&file, &pointer)
}

harness!("snapshots", saved_events, || {
    let mut journal = Journal::default();
    for (index, schema) in [(1, "old"), (2, "old"), (3, "new")] {
        journal.emit(&Bytes::from(schema), b"event");
        journal.commit(CHARTER, index);
    }
    vec![encode(&(1_u8, journal.save(CHARTER, 3).unwrap()))]
});

/// Reads saved events, serves them to a follower, and saves them again.
fn saved_events(bytes: &[u8]) -> Option<()> {
    let file = [bytes, blake3::hash(bytes).as_bytes()].concat();
    let saved = with_file(events::EXTENSION, &file, events::read).ok()?;
    let mut journal = Journal::default();
    journal.restored(CHARTER, 3, saved);
    for after in 0..4 {
        let (page, _) = journal.resume(Cursor::bare(after), 3, true);
        for (_, events) in &page.entries {
            journal::each_event(events).for_each(drop);
        }
    }
    journal.save(CHARTER, 3).map(drop)
}

/// Runs `read` on a temporary file.
fn with_file<T>(extension: &str, content: &[u8], read: impl FnOnce(&Path) -> T) -> T {
    let name = format!("mosaik-fuzz-{:016x}.{extension}", rt::random_u64());
    let path = std::env::temp_dir().join(name);
    fs::write(&path, content).unwrap();
    let result = read(&path);
    fs::remove_file(&path).unwrap();
    result
}
