//! Log entries and votes, and the on-disk encoding of entries.

use bytes::Bytes;
use mosaik_base::{
    id::MemberId,
    wire::{self, DecodeError, EncodeError},
};
use serde::{Deserialize, Serialize};

pub(crate) use crate::proto::log_id::LogId;

/// Maximum payload of an entry, in bytes. Leaves room in a frame for the enclosing message.
pub(crate) const MAX_PAYLOAD: usize = wire::MAX_FRAME - 1024;

/// The format of entries on the disk.
pub(super) const FORMAT: u8 = 1;
/// Length of the digest in front of an entry, in bytes.
const CHECK_LEN: usize = 8;
/// Length of the format byte and the digest.
const HEAD_LEN: usize = 1 + CHECK_LEN;
/// Upper bound on the bytes that the term, the kind and the length add to a payload.
const MAX_BODY_OVERHEAD: usize = 32;

/// The candidate that a member voted for, or the leader that the member follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub term: u64,
    pub candidate: MemberId,
    /// Whether a majority voted for the candidate.
    pub committed: bool,
}

/// The type of an entry's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The empty first entry of a new leader.
    Blank,
    /// Commands, encoded in the given format version.
    Commands { format: u8 },
    /// The voters and learners.
    Membership,
}

/// A log entry. Clones share the payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub id: LogId,
    pub kind: Kind,
    pub payload: Bytes,
}

/// The on-disk data that follows the format byte and the digest. The index is in the key.
#[derive(Serialize, Deserialize)]
struct Body<B> {
    term: u64,
    kind: Kind,
    /// Written as [`Bytes`], which is encoded in one copy. A slice gives the same output, but is
    /// encoded byte by byte.
    payload: B,
}

impl Record {
    /// Approximate memory use, in bytes.
    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.payload.len()
    }

    /// Estimates the [`size`](Self::size) of an entry from its on-disk encoding.
    pub(super) fn size_of_sealed(sealed: &[u8]) -> usize {
        size_of::<Self>() + sealed.len()
    }

    /// Encodes the entry for storage under `key`, with a digest that also covers the key.
    pub(super) fn seal(&self, key: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut sealed = Vec::with_capacity(HEAD_LEN + MAX_BODY_OVERHEAD + self.payload.len());
        sealed.push(FORMAT);
        sealed.extend_from_slice(&[0; CHECK_LEN]);
        let body = Body {
            term: self.id.term,
            kind: self.kind,
            payload: &self.payload,
        };
        wire::encode_onto(&body, &mut sealed)?;
        let (head, body) = sealed.split_at_mut(HEAD_LEN);
        head[1..].copy_from_slice(&check(key, body));
        Ok(sealed)
    }

    /// Verifies and decodes the output of [`seal`](Self::seal) for the entry at `index`.
    pub(super) fn unseal(key: &[u8], index: u64, sealed: &[u8]) -> Result<Self, UnsealError> {
        let (format, rest) = sealed.split_first().ok_or(UnsealError::Short)?;
        if *format != FORMAT {
            return Err(UnsealError::Format { found: *format });
        }
        let (found, body) = rest
            .split_first_chunk::<CHECK_LEN>()
            .ok_or(UnsealError::Short)?;
        if *found != check(key, body) {
            return Err(UnsealError::Check);
        }
        let body: Body<&[u8]> = wire::decode(body)?;
        Ok(Self {
            id: LogId {
                term: body.term,
                index,
            },
            kind: body.kind,
            payload: Bytes::copy_from_slice(body.payload),
        })
    }
}

/// Computes the digest that detects a corrupt or misplaced entry.
fn check(key: &[u8], body: &[u8]) -> [u8; CHECK_LEN] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(key);
    hasher.update(body);
    let mut check = [0; CHECK_LEN];
    hasher.finalize_xof().fill(&mut check);
    check
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnsealError {
    #[error("an entry is truncated")]
    Short,
    #[error("an entry has format {found}, this version knows {FORMAT}")]
    Format { found: u8 },
    #[error("an entry fails its checksum")]
    Check,
    #[error("an entry cannot be decoded: {0}")]
    Malformed(#[from] DecodeError),
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record(payload: &[u8]) -> Record {
        Record {
            id: LogId { term: 3, index: 7 },
            kind: Kind::Commands { format: 1 },
            payload: Bytes::copy_from_slice(payload),
        }
    }

    proptest! {
        #[test]
        fn unseal_round_trips_and_detects_damage(payload: Vec<u8>, at: prop::sample::Index, bit in 0u8..8) {
            let record = record(&payload);
            let mut sealed = record.seal(b"key").unwrap();
            // The payload has the same encoding as `Bytes` and as a sequence of bytes.
            let body = wire::encode(&(record.id.term, record.kind, &payload)).unwrap();
            prop_assert_eq!(&sealed[HEAD_LEN..], body);
            prop_assert_eq!(Record::unseal(b"key", 7, &sealed), Ok(record));
            prop_assert_eq!(Record::unseal(b"kez", 7, &sealed), Err(UnsealError::Check));
            let at = at.index(sealed.len());
            sealed[at] ^= 1 << bit;
            prop_assert!(Record::unseal(b"key", 7, &sealed).is_err());
            sealed.truncate(at);
            prop_assert!(Record::unseal(b"key", 7, &sealed).is_err());
        }
    }
}
