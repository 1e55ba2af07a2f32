//! The pinned files of snapshots, saved events and exports.

use std::{fs, sync::Arc};

use bytes::Bytes;
use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::GroupId,
};

use crate::{
    proto::{
        founding::charter::CharterId,
        journal::{Journal, SavedEvents},
        log_id::LogId,
    },
    snapshot::{
        events,
        export_file::{Export, ExportHeader},
        file::{Pointer, SnapshotFile, UnfinishedFile},
        format::{self, Header},
    },
};

pin_types! {
    "snapshots/header": Header,
    "snapshots/pointer": Pointer,
    "snapshots/saved events": SavedEvents,
    "snapshots/header of an export": ExportHeader,
}

pin_layouts! {
    "snapshots/file of a snapshot": snapshot_file,
    "snapshots/stored pointer": stored_pointer,
    "snapshots/file of events": events_file,
    "snapshots/file of an export": || export_file(None),
    "snapshots/file of an export with a floor": || export_file(Some(1 << 41)),
}

const CHARTER: CharterId = CharterId::from_bytes([3; 16]);
const STATE: &[u8] = b"state";

fn header() -> Header {
    Header {
        version: format::SNAPSHOT_FORMAT,
        group: GroupId::from_bytes([1; 32]),
        charter_id: CHARTER,
        last: LogId { term: 2, index: 7 },
        membership: "members".into(),
        membership_at: Some(LogId { term: 1, index: 4 }),
        chunks: 1,
        bytes: STATE.len() as u64,
        digest: blake3::hash(&format::check(0, STATE)).into(),
    }
}

fn snapshot_file() -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let header = header();
    let stale_files = Arc::default();
    let unfinished = UnfinishedFile::create(folder.path(), header.group, &stale_files).unwrap();
    let chunk = [STATE, &format::check(0, STATE)].concat();
    unfinished.write(0, &chunk).unwrap();
    let written = unfinished.finish(&header).unwrap();

    let pointer = Pointer::new(&header, written.name()).unwrap();
    let (read, file) = SnapshotFile::open(written.path().into(), &pointer, &stale_files).unwrap();
    assert_eq!(read, header);
    assert_eq!(file.read(&header, 0).unwrap(), chunk);
    fs::read(written.path()).unwrap()
}

fn stored_pointer() -> Vec<u8> {
    let pointer = Pointer::new(&header(), 300).unwrap();
    let stored = pointer.encode().unwrap();
    assert_eq!(Pointer::decode("d".as_ref(), &stored), Ok(pointer));
    stored.into()
}

fn events_file() -> Vec<u8> {
    let mut journal = Journal::default();
    for (index, schema) in [(1, "old"), (2, "old"), (3, "new")] {
        journal.emit(&Bytes::from(schema), b"event");
        journal.commit(CHARTER, index);
    }
    let saved = journal.save(CHARTER, 3).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let snapshot = folder.path().join("name.snapshot");
    events::write(&snapshot, &saved).unwrap();
    assert_eq!(events::read(&snapshot).unwrap(), Some(saved));
    fs::read(events::path(&snapshot)).unwrap()
}

fn export_file(floor: Option<u64>) -> Vec<u8> {
    let header = ExportHeader {
        group: "group".into(),
        charter: *CHARTER.as_bytes(),
        version: 7,
        layout: [5; 32],
        length: STATE.len() as u64,
        floor,
        non_exhaustive: (),
    };
    let digest = header.hasher().unwrap().update(STATE).finalize();
    let file = [&header.encode(digest.into()).unwrap(), STATE].concat();
    let export = Export::read(&file[..]).unwrap();
    assert_eq!(export.header, header);
    assert_eq!(export.state, STATE);
    file
}
