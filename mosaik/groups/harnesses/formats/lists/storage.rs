//! The pinned formats of the database of logs, and of its write-ahead log.

use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::GroupId,
};

use crate::storage::{
    GroupState, Kind, LogId, Record,
    engine::Change,
    redb::{tables, wal},
};

pin_types! {
    "storage/state of a group": GroupState,
    "storage/commit": Vec<Change>,
}

pin_layouts! {
    "storage/frame of the write-ahead log": wal_frame,
    "storage/key of a record": record_key,
    "storage/sealed record": sealed_record,
    "storage/row of a state": || tables::encode_state(&GroupState::new(2)).unwrap(),
}

const GROUP: GroupId = GroupId::from_bytes([1; 32]);

fn wal_frame() -> Vec<u8> {
    let database = 77;
    let changes = vec![Change::Open {
        group: GROUP,
        boot: 2,
    }];
    let frame = wal::encode(database, 5, &changes).unwrap();
    assert_eq!(wal::recover(&frame, database, 4), Ok(vec![changes]));
    frame
}

fn record_key() -> Vec<u8> {
    let key = tables::key(GROUP, 300);
    assert_eq!(tables::index(&key), 300);
    key.into()
}

fn sealed_record() -> Vec<u8> {
    let record = Record {
        id: LogId { term: 3, index: 7 },
        kind: Kind::Commands { format: 1 },
        payload: "payload".into(),
    };
    let key = tables::key(GROUP, 7);
    let sealed = record.seal(&key).unwrap();
    assert_eq!(Record::unseal(&key, 7, &sealed), Ok(record));
    sealed
}
