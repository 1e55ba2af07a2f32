//! Harnesses for Raft messages and memberships.

#[cfg(feature = "test-support")]
#[path = "formats/lists/raft.rs"]
mod formats;

use bytes::Bytes;
use mosaik_base::{
    fuzz::{encode, harness, round_trip, round_trips, samples},
    id::{MemberId, PeerId},
    wire::{self, HEADER_LEN},
};

use super::{
    types,
    wire::{
        Answer, Append, Call, CallAnswer, Offer, OfferAnswer, Outgoing, Probe, ProbeAnswer,
        TermAndCommit,
    },
};
use crate::storage::{Kind, LogId, Vote};

const LEADER: MemberId = MemberId {
    peer: PeerId::from_bytes([1; 32]),
    boot: 1,
};
const COMMITTED: LogId = LogId { term: 1, index: 4 };
const HELD: TermAndCommit = TermAndCommit {
    term: 2,
    committed: Some(COMMITTED),
};

round_trips!("frames": Answer, CallAnswer, OfferAnswer, Probe, ProbeAnswer);

harness!("frames", append, || {
    let vote = Vote {
        term: 2,
        candidate: LEADER,
        committed: true,
    };
    let entries = vec![
        (1_u64, Kind::Blank, 0_usize),
        (2, Kind::Commands { format: 1 }, 3),
    ];
    let head = (vote, HELD.committed, HELD.committed, true, entries);
    vec![encode(&(head, *b"abc"))]
});

fn append(bytes: &[u8]) -> Option<()> {
    let append = Append::decode(&Bytes::copy_from_slice(bytes)).ok()?;
    let mut out = Outgoing::default();
    if out.append(&mut append.clone()).unwrap().whole {
        let frame: Vec<_> = std::iter::from_fn(|| out.step()).flatten().collect();
        let frame = Bytes::from(frame.concat()).slice(HEADER_LEN..);
        assert_eq!(Append::decode(&frame).as_ref(), Ok(&append));
    }
    append.check(append.vote.candidate, HELD).ok()
}

harness!("frames", call, samples::<Call>);

fn call(bytes: &[u8]) -> Option<()> {
    let call: Call = wire::decode(bytes).ok()?;
    let (Call::Vote { vote, .. } | Call::PreVote { vote, .. } | Call::Transfer { vote, .. }) = call;
    drop(call.check(vote.candidate));
    round_trip::<Call>(bytes)
}

harness!("frames", offer, samples::<Offer>);

fn offer(bytes: &[u8]) -> Option<()> {
    let offer: Offer = wire::decode(bytes).ok()?;
    drop(offer.check(offer.vote.candidate, HELD));
    round_trip::<Offer>(bytes)
}

harness!("entries", membership, || {
    let founders = [LEADER, MemberId { boot: 2, ..LEADER }];
    vec![types::founders(&founders.into()).unwrap().into()]
});

fn membership(bytes: &[u8]) -> Option<()> {
    let membership = types::decode_membership(bytes).ok()?;
    types::committed_membership(&membership, COMMITTED);
    let encoded = types::encode_membership(&membership).unwrap();
    assert_eq!(types::decode_membership(&encoded), Ok(membership));
    Some(())
}
