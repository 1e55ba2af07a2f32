//! The harness for the frames of the TCP carrier.

use bytes::BytesMut;

use super::frame::Frame;
use crate::{
    fuzz::{harness, samples},
    wire,
};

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

#[cfg(test)]
crate::fuzz::formats::pin_types!("transport/frame of the TCP carrier": Frame);
