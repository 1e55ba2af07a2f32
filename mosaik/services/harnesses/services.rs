//! Harnesses for the messages and frames of services.

#[cfg(feature = "test-support")]
#[path = "formats/lists/services.rs"]
mod formats;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mosaik_base::{
    fuzz::{encode, harness, round_trips},
    wire,
};

use super::proto::{
    express::Reorder,
    frame::{FrameQueue, FrameReader},
    message::{CallHeader, Opening, Part, ToClient, ToServer, Welcome},
    metadata::MAX_METADATA,
    transit::{Stamp, Transit},
};

round_trips!("frames": Opening, Welcome, ToServer, ToClient);

harness!("frames", lane, || {
    let (mut queue, mut chunks) = (FrameQueue::default(), Vec::new());
    queue.push(1, &ToClient::Answer { id: 1 }, "item".into());
    queue.push(2, &ToClient::Answer { id: 2 }, "".into());
    queue.take(&mut chunks);
    // The second seed is an answer in two pieces.
    vec![
        chunks.concat(),
        vec![2, 0, 0, 0, 0x11, 0, 7, 1, 0, 0, 0, 0x21, 9],
    ]
});

fn lane(bytes: &[u8]) -> Option<()> {
    let (mut reader, mut buffer) = (FrameReader::default(), BytesMut::from(bytes));
    while let Some((_, payload)) = reader.next::<ToClient>(&mut buffer).ok()? {
        assert!(payload.len() < bytes.len());
    }
    buffer.is_empty().then_some(())
}

harness!("frames", extended_calls, || {
    let mut call = CallHeader {
        id: 1,
        timeout_micros: 1000,
        ..CallHeader::default()
    };
    let (micros, is_first) = (7, true);
    (call.stamp, call.extras.hops) = (Some(Stamp { micros, is_first }), 2);
    call.extras.metadata = [("tenant", "acme"), ("token", "")].into_iter().collect();
    vec![encode(&[&call, &call])]
});

fn extended_calls(bytes: &[u8]) -> Option<()> {
    let mut transit = Transit::default();
    for call in wire::decode::<[CallHeader; 2]>(bytes).ok()? {
        transit.delay(call.stamp, || Duration::from_micros(call.id));
        let metadata = call.extras.metadata;
        assert!(metadata.size() <= MAX_METADATA);
        assert!(
            metadata
                .iter()
                .all(|(key, value)| metadata.get(key) == Some(value))
        );
    }
    Some(())
}

harness!("frames", numbered_parts, || vec![vec![2, 0, 3, 1]]);

fn numbered_parts(indices: &[u8]) -> Option<()> {
    let (mut order, mut expected) = (Reorder::default(), 0..=u8::MAX);
    for &index in indices {
        let mut due = order
            .push(index.into(), Part::Item, Bytes::from(vec![index]))
            .ok()?;
        while let Some((_, payload)) = due {
            assert_eq!(Some(payload[0]), expected.next());
            due = order.pop();
        }
    }
    Some(())
}
