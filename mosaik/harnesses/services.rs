//! Harnesses for the messages and frames of services.

use bytes::BytesMut;

use super::proto::{
    frame::{FrameQueue, FrameReader},
    message::{Opening, ToClient, ToServer, Welcome},
};
use crate::fuzz::{harness, round_trips};

round_trips!("frames": Opening, Welcome, ToServer, ToClient);

harness!("frames", lane, || {
    let (mut queue, mut chunks) = (FrameQueue::default(), Vec::new());
    queue.push(1, &ToClient::Item { id: 1 }, "item".into());
    queue.push(1, &ToClient::End { id: 1 }, "".into());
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
