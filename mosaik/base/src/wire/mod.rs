//! The wire format: the codec, frame limits and the protocol number.
//!
//! Values are encoded with [postcard]. A frame is a little-endian `u32` length followed by that
//! many bytes. A length of zero explicitly ends one direction of a stream, which distinguishes a
//! finished sender from a failed one. Frames above [`MAX_FRAME`] are never read, and a value must
//! fill its frame exactly.
//!
//! postcard stores no field names, so a node misreads a message whose type has changed. Such a change
//! needs a new [`PROTOCOL`] number. A status or report is wrapped in [`Open`], so that it can gain
//! fields under the same number.
//!
//! User types are encoded with [`Rules`], because a derived `Serialize` may disagree with the
//! derived `Deserialize`.
//!
//! [postcard]: https://postcard.jamesmunns.com/wire-format

pub mod digest;
mod encoder;
mod open;
pub mod read_back;
mod rules;
mod shared;
pub mod trace_context;
mod window;

use serde::{Deserialize, Serialize};

pub(crate) use digest::digest_bytes;
pub use digest::{DigestKind, digest, digest_of_kind, digest_within, mix};
pub(crate) use encoder::SampleParts;
pub use encoder::{Encodable, Remarks, Written, write, write_erased, write_released, write_to};
pub use open::Open;
pub use read_back::{ReadBack, Sent, WriteOriginal, check_units, fail_if_steady, read_back};
pub(crate) use rules::{AdaptedFields, Field, Numbering, Tuple};
pub use rules::{Rules, Unwritable};
pub use shared::{MIN_SHARED, Payload, sharing};
pub use window::{Window, undecodable};

/// The protocol number of this build. A peer with another number is refused.
///
/// Raise it if a node of the last release would misread a message. Such an upgrade needs one stop of all nodes,
/// whereas releases with the same number roll node by node.
pub const PROTOCOL: u16 = 6;

/// Largest frame that is read or written, in bytes: 16 MiB.
pub const MAX_FRAME: usize = 16 * 1024 * 1024;

/// Length of the header in front of each frame, in bytes.
pub const HEADER_LEN: usize = 4;

/// The header that ends one direction of a stream.
pub const END: [u8; HEADER_LEN] = [0; HEADER_LEN];

/// Encodes a value of one of this crate's own types as postcard.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    postcard::to_stdvec(value).map_err(EncodeError::Unsupported)
}

/// Appends an encoded value. On error, the previous contents of `bytes` are lost.
pub fn encode_onto<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let encoded = postcard::serialize_with_flavor(value, encoder::Tail(bytes));
    if let Err(error) = encoded {
        bytes.clear();
        return Err(EncodeError::Unsupported(error));
    }
    Ok(())
}

/// Decodes a value from the start of `bytes`, and returns it with the remaining bytes.
#[inline]
pub fn decode_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(DecodeError::Malformed)
}

/// Decodes a value that fills `bytes`.
#[inline]
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    let (value, rest) = decode_first(bytes)?;
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(DecodeError::Trailing { extra: rest.len() })
    }
}

/// Encodes `value` as one frame, header included, refusing one larger than `limit` bytes.
pub fn encode_frame<T: Serialize + ?Sized>(
    value: &T,
    limit: usize,
) -> Result<Vec<u8>, EncodeError> {
    let mut frame = Vec::new();
    encode_frame_onto(value, limit, &mut frame)?;
    Ok(frame)
}

/// Appends `value` as one frame, header included, refusing one larger than `limit` bytes. On error,
/// the previous contents of `bytes` are lost.
pub fn encode_frame_onto<T: Serialize + ?Sized>(
    value: &T,
    limit: usize,
    bytes: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = bytes.len();
    bytes.extend_from_slice(&END);
    encode_onto(value, bytes)?;
    let len = bytes.len() - start - HEADER_LEN;
    let header = match u32::try_from(len) {
        Ok(0) => Err(EncodeError::Empty),
        Ok(header) if len <= limit => Ok(header),
        _ => Err(EncodeError::TooLarge { len, limit }),
    };
    let header = header.inspect_err(|_| bytes.clear())?;
    bytes[start..start + HEADER_LEN].copy_from_slice(&header.to_le_bytes());
    Ok(())
}

/// Parses a frame header. Returns the frame's length, or `None` for the end marker.
#[inline]
pub fn frame_len(header: [u8; HEADER_LEN], limit: usize) -> Result<Option<usize>, DecodeError> {
    match u32::from_le_bytes(header) as usize {
        0 => Ok(None),
        len if len <= limit => Ok(Some(len)),
        len => Err(DecodeError::TooLarge { len, limit }),
    }
}

/// Why a value could not be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// Send less at once, or raise the limit where there is an option for it.
    #[error("value of {len} bytes is over the limit of {limit}")]
    TooLarge {
        /// Encoded size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Use types that postcard supports: no `untagged`, `flatten` or sequences of unknown length.
    #[error("value cannot be encoded: {0}")]
    Unsupported(#[source] postcard::Error),
    /// Change the type as the error message describes.
    #[error("value cannot be encoded: {0}")]
    Unwritable(#[from] Unwritable),
    /// Give the message at least one byte of content, because an empty frame is the end marker.
    #[error("value has no bytes, which a frame cannot carry")]
    Empty,
}

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The sender is faulty or of another version; the connection is closed.
    #[error("frame of {len} bytes is over the limit of {limit}")]
    TooLarge {
        /// Announced size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The sender is faulty or of another version; the connection is closed.
    #[error("malformed value: {0}")]
    Malformed(#[source] postcard::Error),
    /// The sender is faulty or of another version; the connection is closed.
    #[error("number {value} is out of range")]
    OutOfRange { value: u64 },
    /// The sender is faulty or of another version; the connection is closed.
    #[error("{extra} bytes left over after a value")]
    Trailing {
        /// Number of bytes left over.
        extra: usize,
    },
}

impl DecodeError {
    /// Describes the error for a member that cannot read a log entry or a snapshot.
    pub fn for_member(&self) -> String {
        match self {
            // postcard discards the type's own message.
            Self::Malformed(postcard::Error::SerdeDeCustom) => {
                "a type refuses a value in it, such as a new variant of a numbered enum; this member needs the program that \
                 wrote the value, or a later program that accepts it"
                    .into()
            }
            error => error.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(&7u64).unwrap();
        bytes.push(0);
        assert_eq!(
            decode::<u64>(&bytes),
            Err(DecodeError::Trailing { extra: 1 })
        );
    }

    #[test]
    fn frames_over_the_limit_are_refused_both_ways() {
        assert_matches!(
            encode_frame(&[1u8; 32], 31),
            Err(EncodeError::TooLarge { len: 32, limit: 31 })
        );
        assert_eq!(
            frame_len(32u32.to_le_bytes(), 31),
            Err(DecodeError::TooLarge { len: 32, limit: 31 })
        );
        assert_eq!(frame_len(END, 31), Ok(None));
    }

    #[test]
    fn empty_value_cannot_be_framed() {
        assert_eq!(encode_frame(&(), 8), Err(EncodeError::Empty));
    }

    #[test]
    fn frames_append_and_error_clears_buffer() {
        let mut frames = encode_frame("first", 8).unwrap();
        encode_frame_onto("other", 8, &mut frames).unwrap();
        let apart = [encode_frame("first", 8), encode_frame("other", 8)];
        assert_eq!(frames, apart.map(Result::unwrap).concat());
        let refused = encode_frame_onto("too large", 8, &mut frames);
        assert_eq!(refused, Err(EncodeError::TooLarge { len: 10, limit: 8 }));
        assert!(frames.is_empty());
    }

    proptest! {
        #[test]
        fn frames_round_trip(value: (u64, String, Vec<u8>)) {
            let frame = encode_frame(&value, MAX_FRAME).unwrap();
            let (header, body) = frame.split_first_chunk::<HEADER_LEN>().unwrap();
            prop_assert_eq!(frame_len(*header, MAX_FRAME), Ok(Some(body.len())));
            prop_assert_eq!(decode::<(u64, String, Vec<u8>)>(body), Ok(value));
        }
    }
}
