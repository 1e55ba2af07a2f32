//! The pinned log entries of groups, their results, and the content of a snapshot.

use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::PeerId,
};

use super::{apply_in, logs, replica, restore, save};
use crate::{
    machine::{
        Entry, ItemReply, Machine, Outputs,
        annex::Annex,
        entry::UNSEALED_FORMAT,
        fixtures::{Noted, WITH_ANNEX},
        lost_event,
        state::State,
        timers::trailer,
    },
    proto::{
        level::Level,
        seal::{Build, Seal, SealedBy},
        timers::{AnyKey, Timers},
    },
};

pin_types! {
    "machine/log entry": Entry,
    "machine/seal": Seal,
    "machine/reply to an item": ItemReply,
    "machine/state of the runtime": State,
    "machine/timers": Timers,
    "machine/annex before a state": Annex,
}

pin_layouts! {
    "machine/outputs with a lost event": outputs,
    "machine/timers after a state": timers_trailer,
    "machine/snapshot during an import": || snapshot_after(UNSEALED_FORMAT, 1),
    "machine/snapshot after a switch of types": || snapshot_after(UNSEALED_FORMAT, 3),
    "machine/format and content of the raise to level 5": raise,
    "machine/beginning of a snapshot at level 5": beginning_at_level_5,
    "machine/annex after a state": || with_annex().export(0).into_bytes().unwrap(),
    "machine/digest of a state with an annex": digest_with_annex,
    "machine/format and content of a sealed entry": sealed_entry,
    "machine/snapshot at level 6": || snapshot_after(Level::V6.number(), 1),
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
fn snapshot_after(format: u8, log: usize) -> Vec<u8> {
    let mut replica = replica();
    apply_in(format, &mut replica, &logs()[log]).unwrap();
    let content = save(&replica).unwrap();
    assert_eq!(save(&restore(&content).unwrap()).as_ref(), Some(&content));
    content
}

fn empty_entry() -> bytes::Bytes {
    let entry = Entry {
        now: 0,
        uptime: 0,
        check: None,
        items: Vec::new(),
    };
    entry.encode().unwrap()
}

/// Version 0.1.5 wrote this entry, which is now read as an ordinary entry without items.
fn raise() -> Vec<u8> {
    [&[Level::V5.number()], &empty_entry()[..]].concat()
}

fn sealed_entry() -> Vec<u8> {
    let seal = Seal {
        by: SealedBy {
            peer: PeerId::from_bytes([1; 32]),
            build: Build([2; 8]),
        },
        failures: Vec::new(),
        outcome: None,
        mark: None,
        fired: Vec::new(),
    };
    let sealed = Entry::sealed(&empty_entry(), &seal).unwrap();
    assert_eq!(Entry::decode_sealed(&sealed).unwrap().1, Some(seal));
    [&[Level::V6.number()], &sealed[..]].concat()
}

fn state_at_level_5() -> State {
    let (mut state, _) = State::decode(&snapshot_after(UNSEALED_FORMAT, 1)).unwrap();
    state.schema.level = Level::V5;
    state.schema.is_held = true;
    state
}

fn beginning_at_level_5() -> Vec<u8> {
    let state = state_at_level_5();
    let encoded = state.encode().unwrap();
    assert_eq!(State::decode(&encoded).unwrap().0, state);
    encoded
}

fn with_annex() -> Machine {
    let mut machine = Machine::plain::<Noted>();
    machine.set_schema(&state_at_level_5().schema);
    machine.restore(WITH_ANNEX).unwrap();
    machine
}

/// Members of different versions compare this digest.
fn digest_with_annex() -> Vec<u8> {
    let typed = with_annex().freeze().digest().unwrap();
    typed.digest.to_le_bytes().into()
}
