//! The harness for the frames on the shared stream of channels.

use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use mosaik_base::fuzz::harness;

use super::{
    frame::Frame,
    table::{CREDIT, Table},
};

harness!("frames", shared_stream, || vec![sample()]);

const CHANNEL: u64 = 3;

/// One frame of each kind.
fn sample() -> Vec<u8> {
    let data = Frame::Data {
        channel: CHANNEL,
        offset: 0,
        len: 5,
    };
    let credit = Frame::Credit {
        channel: CHANNEL,
        cost: 300,
    };
    let received = Frame::Received { cost: 301 };
    let parts: [&[u8]; 4] = [
        &data.encode(),
        b"piece",
        &credit.encode(),
        &received.encode(),
    ];
    parts.concat()
}

/// A channel gets the same bytes, however the reads cut the stream.
fn shared_stream(bytes: &[u8]) -> Option<()> {
    if let Ok(Some(frame)) = Frame::decode(bytes) {
        assert_eq!(frame.encode(), bytes[..Frame::LEN]);
    }
    let whole = deliver(bytes, usize::MAX);
    assert_eq!(deliver(bytes, 7), whole);
    whole.map(drop)
}

/// Returns what the channel can read after all of `bytes` have arrived, in reads of `read_len` bytes.
fn deliver(bytes: &[u8], read_len: usize) -> Option<BytesMut> {
    let mut table = Table::default();
    table.set_running(true);
    table.open(CHANNEL);
    let mut input = BytesMut::new();
    for read in bytes.chunks(read_len) {
        input.extend_from_slice(read);
        table.receive(&mut input, &mut Vec::new()).ok()?;
    }
    let mut buffer = BytesMut::new();
    let cx = Context::from_waker(Waker::noop());
    if let Poll::Ready(read) = table.poll_read(&cx, CHANNEL, 0, &mut buffer) {
        assert_eq!(read, Ok(buffer.len()));
    }
    assert!(buffer.len() as u64 <= CREDIT);
    input.is_empty().then_some(buffer)
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_layouts!("transport/frames of channels": sample);
