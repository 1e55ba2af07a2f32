//! The pinned messages of Raft, and the entry that holds a membership.

use bytes::Bytes;
use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::{MemberId, PeerId},
    wire::HEADER_LEN,
};

use crate::{
    raft::{
        types,
        wire::{
            Answer, Append, Call, CallAnswer, Offer, OfferAnswer, Outgoing, Probe, ProbeAnswer,
        },
    },
    storage::{Kind, LogId, Record, Vote},
};

pin_types! {
    "raft/answer to an append": Answer,
    "raft/call": Call,
    "raft/answer to a call": CallAnswer,
    "raft/offer of a snapshot": Offer,
    "raft/answer to an offer": OfferAnswer,
    "raft/probe": Probe,
    "raft/answer to a probe": ProbeAnswer,
}

pin_layouts! {
    "raft/frame of an append": append,
    "raft/membership entry": membership,
}

const LEADER: MemberId = MemberId {
    peer: PeerId::from_bytes([1; 32]),
    boot: 2,
};

fn append() -> Vec<u8> {
    let record = |index, payload: &'static str| Record {
        id: LogId { term: 3, index },
        kind: Kind::Commands { format: 1 },
        payload: payload.into(),
    };
    let append = Append {
        vote: Vote {
            term: 3,
            candidate: LEADER,
            committed: true,
        },
        prev: Some(LogId { term: 2, index: 5 }),
        committed: Some(LogId { term: 1, index: 4 }),
        suffices: false,
        entries: vec![record(6, "first"), record(7, "second")],
    };
    let mut outgoing = Outgoing::default();
    assert!(outgoing.append(&mut append.clone()).unwrap().whole);
    let chunks: Vec<_> = std::iter::from_fn(|| outgoing.step()).flatten().collect();
    let frame = chunks.concat();
    let body = Bytes::copy_from_slice(&frame[HEADER_LEN..]);
    assert_eq!(Append::decode(&body), Ok(append));
    frame
}

fn membership() -> Vec<u8> {
    let entry = types::founders(&[LEADER].into()).unwrap();
    assert_eq!(types::peers_of_membership(&entry), Ok([LEADER.peer].into()));
    entry.into()
}
