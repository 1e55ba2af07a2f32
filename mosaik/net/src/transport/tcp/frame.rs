//! The frames on the QUIC stream of a sender that may use TCP.

use std::net::SocketAddr;

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::wire::{self, DecodeError, EncodeError, HEADER_LEN};
use serde::{Deserialize, Serialize};

/// Largest frame in bytes, without the data that follows it.
const MAX_FRAME: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Frame {
    /// The next `len` bytes of the QUIC stream are data.
    Data { len: u64 },
    /// The sender listens. A receiver may ignore the offer.
    Offer(Offer),
    /// The data continues on the socket of the last offer.
    Upgrade,
    /// The data continues on the QUIC stream, after the first `confirmed` bytes of the socket.
    Fallback { confirmed: u64 },
}

/// An invitation to open one socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) addr: SocketAddr,
    /// Random bytes, which the receiver sends first.
    pub(super) token: [u8; 32],
}

impl Frame {
    pub(super) fn encode(&self) -> Result<Bytes, EncodeError> {
        Ok(wire::encode_frame(self, MAX_FRAME)?.into())
    }

    /// Removes the first frame from `input`, if that frame is complete.
    pub(super) fn split_front(input: &mut BytesMut) -> Result<Option<Self>, DecodeError> {
        let Some((header, rest)) = input.split_first_chunk::<HEADER_LEN>() else {
            return Ok(None);
        };
        let len = wire::frame_len(*header, MAX_FRAME)?.unwrap_or(0);
        let Some(body) = rest.get(..len) else {
            return Ok(None);
        };
        let frame = wire::decode(body)?;
        input.advance(HEADER_LEN + len);
        Ok(Some(frame))
    }
}
