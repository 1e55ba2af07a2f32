//! The pinned messages and frames of services.

use bytes::{Bytes, BytesMut};
use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    wire,
};

use crate::{
    CallError, Cause, Outcome, WriteError,
    proto::{
        frame::{FrameQueue, FrameReader, LARGE},
        message::{Description, Failure, Opening, ToClient, ToServer, Welcome},
    },
};

pin_types! {
    "services/opening": Opening,
    "services/welcome": Welcome,
    "services/description": Description,
    "services/message to a server": ToServer,
    "services/message to a client": ToClient,
    // Programs send and store these three in their own types.
    "services/call error": CallError,
    "services/cause": Cause,
    "services/write error": WriteError,
}

pin_layouts! {
    "services/frames": frames,
    "services/causes that travel in the detail": later_causes,
}

/// A small message, a large one in pieces, and a large one that is recalled after its first piece.
fn frames() -> Vec<u8> {
    const FILLER: u8 = 0xee;
    let large = Bytes::from(vec![FILLER; LARGE + 1]);
    let mut queue = FrameQueue::default();
    let mut chunks = Vec::new();
    queue.push(1, &ToClient::Answer { id: 1 }, "answer".into());
    queue.push(2, &ToClient::Answer { id: 2 }, large.clone());
    queue.push(3, &ToClient::Answer { id: 3 }, large.clone());
    queue.take(&mut chunks);
    assert!(queue.recall(3));
    while queue.len() > 0 {
        queue.take(&mut chunks);
    }
    let mut sent = chunks.concat();

    let mut reader = FrameReader::default();
    let mut received = BytesMut::from(&sent[..]);
    let mut payloads = Vec::new();
    while let Some((_, payload)) = reader.next::<ToClient>(&mut received).unwrap() {
        payloads.push(payload);
    }
    assert!(payloads == [Bytes::from("answer"), large]);

    // The sample leaves out the large payloads, whose lengths are in the frames' prefixes.
    sent.retain(|byte| *byte != FILLER);
    sent
}

fn later_causes() -> Vec<u8> {
    let failures = [Cause::Unavailable, Cause::Refused].map(|cause| Failure {
        outcome: Outcome::DidNotRun,
        cause,
        detail: "detail".into(),
    });
    let sent = wire::encode(&failures).unwrap();
    assert_eq!(wire::decode::<[Failure; 2]>(&sent).unwrap(), failures);
    sent
}
