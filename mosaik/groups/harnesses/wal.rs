//! Harnesses for the WAL, and for the log records in the database.

#[cfg(feature = "test-support")]
#[path = "formats/lists/storage.rs"]
mod formats;

use mosaik_base::{
    fuzz::{encode, harness, samples},
    id::GroupId,
    wire,
};

use super::{ALIGNMENT, recover};
use crate::storage::{
    Kind, LogId, Op, Record,
    engine::{Change, ChangeResult, LogEngine as _},
    volatile::Volatile,
};

const DATABASE_ID: u64 = 77;
const GROUP: GroupId = GroupId::from_bytes([1; 32]);
const OPEN: Change = Change::Open {
    group: GROUP,
    boot: 1,
};

fn record(index: u64) -> Record {
    Record {
        id: LogId { term: 1, index },
        kind: Kind::Commands { format: 1 },
        payload: "payload".into(),
    }
}

/// Bodies of commits: one for each kind of operation.
fn commits() -> Vec<Vec<u8>> {
    let commit = |op: Vec<u8>| {
        let append = Op::Append((0..3).map(record).collect());
        let write = Change::Write {
            group: GROUP,
            incarnation: 1,
            ops: vec![append, wire::decode(&op).unwrap()],
        };
        encode(&vec![OPEN, write])
    };
    // The first sample appends records that do not fit the log.
    samples::<Op>().into_iter().skip(1).map(commit).collect()
}

/// Frames any bytes as the body of a commit.
fn frame(sequence: u64, body: &[u8]) -> Vec<u8> {
    let header = [DATABASE_ID, sequence, body.len() as u64].map(u64::to_le_bytes);
    let mut frame = [header.as_flattened(), body].concat();
    frame.extend(*blake3::hash(&frame).as_bytes());
    frame.resize(frame.len().next_multiple_of(ALIGNMENT), 0);
    frame
}

harness!("wal", file, || {
    let next = frame(2, &encode(&vec![OPEN]));
    let file = |body: &Vec<u8>| [&frame(1, body)[..], &next].concat();
    commits().iter().map(file).collect()
});

/// Recovers the commits of a file, and applies them.
fn file(bytes: &[u8]) -> Option<()> {
    let commits = recover(bytes, DATABASE_ID, 0).ok()?;
    let engine = Volatile::new();
    for (sequence, changes) in (1..).zip(&commits) {
        let again = super::encode(DATABASE_ID, sequence, changes).unwrap();
        assert_eq!(
            recover(&again, DATABASE_ID, sequence - 1),
            Ok(vec![changes.clone()])
        );
        for change in changes {
            engine.commit(&[change]).unwrap()[0]
                .is_accepted()
                .then_some(())?;
            change
                .ops()
                .iter()
                .filter_map(Op::first_changed_index)
                .min();
        }
    }
    if let [ChangeResult::Opened(state)] = &engine.commit(&[&OPEN]).unwrap()[..] {
        engine
            .read(GROUP, state.first..state.first + state.len(), usize::MAX)
            .unwrap();
    }
    (!commits.is_empty()).then_some(())
}

harness!("wal", commit, commits);

fn commit(bytes: &[u8]) -> Option<()> {
    file(&frame(1, bytes))
}

harness!("records", sealed_record, || {
    vec![record(7).seal(b"key").unwrap()]
});

fn sealed_record(bytes: &[u8]) -> Option<()> {
    drop(Record::unseal(b"key", 7, bytes));
    // The format number and eight bytes of checksum precede the body.
    let (head, body) = bytes.split_at_checked(9)?;
    let check = blake3::hash(&[b"key", body].concat());
    let sealed = [&head[..1], &check.as_bytes()[..8], body].concat();
    let record = Record::unseal(b"key", 7, &sealed).ok()?;
    let again = record.seal(b"key").unwrap();
    assert_eq!(Record::unseal(b"key", 7, &again), Ok(record));
    Some(())
}
