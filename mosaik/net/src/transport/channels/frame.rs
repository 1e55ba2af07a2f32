//! The frames of channels. They have a fixed length, so a receiver can read exactly one.

use bytes::{Buf as _, BufMut as _};

use crate::transport::{CloseCode, LinkError};

/// The error for a peer that breaks the rules of channels.
pub(super) const MALFORMED: LinkError = LinkError::Stream(CloseCode::Malformed);

/// On the wire, a frame is one byte for its kind, and three little-endian `u64`s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// The next `len` bytes belong at `offset` in the channel. A channel's own stream has no other frames.
    Data { channel: u64, offset: u64, len: u64 },
    /// The channel's reader has room for further pieces of this cost.
    Credit { channel: u64, cost: u64 },
    /// Further pieces of this cost have left the shared stream.
    Received { cost: u64 },
}

impl Frame {
    pub(super) const LEN: usize = 1 + 3 * size_of::<u64>();

    pub(super) fn encode(self) -> [u8; Self::LEN] {
        let (kind, fields) = match self {
            Self::Data {
                channel,
                offset,
                len,
            } => (0, [channel, offset, len]),
            Self::Credit { channel, cost } => (1, [channel, 0, cost]),
            Self::Received { cost } => (2, [0, 0, cost]),
        };
        let mut bytes = [0; Self::LEN];
        let mut rest = &mut bytes[..];
        rest.put_u8(kind);
        for field in fields {
            rest.put_u64_le(field);
        }
        bytes
    }

    /// Decodes the frame at the start of `input`, if that frame is complete.
    pub(super) fn decode(input: &[u8]) -> Result<Option<Self>, LinkError> {
        let Some(mut rest) = input.get(..Self::LEN) else {
            return Ok(None);
        };
        let kind = rest.get_u8();
        let fields = [(); 3].map(|()| rest.get_u64_le());
        let frame = match (kind, fields) {
            (0, [channel, offset, len]) if offset.checked_add(len).is_some() => Self::Data {
                channel,
                offset,
                len,
            },
            (1, [channel, 0, cost]) => Self::Credit { channel, cost },
            (2, [0, 0, cost]) => Self::Received { cost },
            _ => return Err(MALFORMED),
        };
        Ok(Some(frame))
    }
}
