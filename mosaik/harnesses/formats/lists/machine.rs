//! The pinned log entries of groups, their results, and the content of a snapshot.

use super::{apply, logs, replica, restore, save};
use crate::{
    fuzz::formats::{pin_layouts, pin_types},
    groups::{
        machine::{Entry, ItemReply, Outputs, lost_event, state::State, timers::trailer},
        proto::timers::{AnyKey, Timers},
    },
};

pin_types! {
    "machine/log entry": Entry,
    "machine/reply to an item": ItemReply,
    "machine/state of the runtime": State,
    "machine/timers": Timers,
}

pin_layouts! {
    "machine/outputs with a lost event": outputs,
    "machine/timers after a state": timers_trailer,
    "machine/snapshot during an import": || snapshot_after(1),
    "machine/snapshot after a switch of types": || snapshot_after(3),
}

fn outputs() -> Vec<u8> {
    let mut encoded = Outputs::encode(&[5, 11], b"firstsecond").unwrap();
    lost_event::append("reason", &mut encoded);
    let outputs: Vec<_> = Outputs::decode(&encoded).unwrap().iter().collect();
    assert_eq!(outputs, ["first", "second"].map(str::as_bytes));
    assert_eq!(lost_event::find(&encoded), Some("reason"));
    encoded
}

fn timers_trailer() -> Vec<u8> {
    let key = AnyKey::Number(7);
    let mut timers = Timers::default();
    timers.set("method", key.clone(), 300);
    let mut content = b"state".to_vec();
    trailer::write(&timers, &mut content).unwrap();
    let (state, read) = trailer::read(&content).unwrap();
    assert_eq!(state, b"state");
    assert_eq!(read.due("method", &key), Some(300));
    content
}

/// The content of a snapshot after one of the harness's logs, which must therefore not change.
///
/// The content includes the digest of the log's results, which members of different versions compare.
fn snapshot_after(log: usize) -> Vec<u8> {
    let mut replica = replica();
    apply(&mut replica, &logs()[log]).unwrap();
    let content = save(&replica).unwrap();
    assert_eq!(save(&restore(&content).unwrap()).as_ref(), Some(&content));
    content
}
