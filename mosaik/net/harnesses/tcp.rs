//! The harness for the frames of the TCP carrier.

use bytes::BytesMut;
use mosaik_base::{
    fuzz::{harness, samples},
    wire,
};

use super::frame::Frame;

harness!("frames", frames, || {
    let framed = |body: Vec<u8>| {
        wire::decode::<Frame>(&body)
            .unwrap()
            .encode()
            .unwrap()
            .into()
    };
    samples::<Frame>().into_iter().map(framed).collect()
});

fn frames(bytes: &[u8]) -> Option<()> {
    let mut input = BytesMut::from(bytes);
    while let Some(frame) = Frame::split_front(&mut input).ok()? {
        let mut again = BytesMut::from(frame.encode().unwrap());
        assert_eq!(Frame::split_front(&mut again), Ok(Some(frame)));
    }
    input.is_empty().then_some(())
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("transport/frame of the TCP carrier": Frame);
