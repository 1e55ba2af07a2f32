//! The record format, which frames messages both in the ring and on the wire.
//!
//! A record is a little-endian `u32` header and a payload. If the top bit is clear, the header is
//! the length of a message, possibly zero. Otherwise the remaining bits are the length of a
//! [`Control`] record. A range of the ring can thus be sent unchanged, and a consumer finds messages
//! without decoding them.

use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::wire::{self, DecodeError, EncodeError, HEADER_LEN, MAX_FRAME};
use serde::{Deserialize, Serialize};

use super::{fence::Fence, lease::Grant, subscription::MAX_SEQUENCE};

/// The header bit that marks a control message.
const CONTROL: u32 = 1 << 31;
/// Largest control message, in bytes.
const MAX_CONTROL: usize = 4096;
/// Enough bytes for the record that announces a job.
const USUAL_CONTROL: usize = 40;

/// A record that a producer sends between the topic's messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Messages were skipped at this point.
    Gap { missed: u64 },
    /// The end of the subscription.
    End {
        /// A numeric `CloseCode`.
        code: u32,
        reason: String,
    },
    /// The consumer has not asked for the next messages.
    Skip { count: u64 },
    /// The fencing token of all messages of this subscription.
    Fence(Fence),
    /// The next record is a job for this member of a share.
    Job(JobHeader),
    /// The member took too long. Its jobs go to other members, and it gets none until it is ready.
    Revoked,
    /// Up to `bytes` bytes of records need only one acknowledgement every `millis` milliseconds.
    PaceAcks { millis: u16, bytes: u64 },
    /// The producer waits for an acknowledgement.
    AckNow,
    /// The consumer has received the messages that the producer had when the subscription began.
    HistoryEnd,
    /// The next gap may hide the last message of a key, or the deletion of a key.
    HistoryIncomplete,
    /// Extends the worker's lease.
    Lease(Grant),
    /// The worker hands these jobs back, unless it has started them. The numbers ascend.
    Recall(Vec<u64>),
    /// The worker answers with `Receipt::Checkpoint` at once.
    Checkpoint,
}

/// Relates a job of a key to the receipts of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOrder {
    /// The short digest of the key.
    pub key: u64,
    /// The number of the subscription's receipts that came before.
    pub(crate) receipts: u64,
}

/// Describes one delivery of a shared message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHeader {
    pub(crate) seq: u64,
    /// The number of tries that have failed.
    pub failures: u32,
    /// Whether the share has given up, and only reports the message.
    pub(crate) is_abandoned: bool,
    /// Set for a message with a key.
    pub order: Option<KeyOrder>,
    /// Whether the job may have killed workers, and must run alone.
    pub is_suspect: bool,
    /// Whether an earlier acknowledgement is void, because an older job of the key has run again since.
    pub(crate) must_repeat: bool,
}

/// A part of the stream from a producer to a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Datums { count: u64, records: Bytes },
    Control(Control),
}

impl Control {
    pub(crate) fn to_record(&self) -> Result<Bytes, EncodeError> {
        let mut record = Vec::with_capacity(USUAL_CONTROL);
        record.extend_from_slice(&[0; HEADER_LEN]);
        wire::encode_onto(self, &mut record)?;
        let len = record.len() - HEADER_LEN;
        let limit = MAX_CONTROL;
        if len > limit {
            return Err(EncodeError::TooLarge { len, limit });
        }
        record[..HEADER_LEN].copy_from_slice(&(CONTROL | len as u32).to_le_bytes());
        Ok(record.into())
    }
}

/// Appends a message record whose payload is written by `encode`. Returns the record's length.
///
/// # Errors
/// On error, `buffer` is unchanged.
#[inline]
pub(crate) fn append<E: From<EncodeError>>(
    buffer: &mut Vec<u8>,
    encode: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<usize, E> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_LEN]);
    if let Err(error) = encode(buffer) {
        buffer.truncate(start);
        return Err(error);
    }
    let len = buffer.len() - start - HEADER_LEN;
    if len > MAX_FRAME {
        buffer.truncate(start);
        let limit = MAX_FRAME;
        return Err(EncodeError::TooLarge { len, limit }.into());
    }
    let header = u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
    buffer[start..start + HEADER_LEN].copy_from_slice(&header);
    Ok(HEADER_LEN + len)
}

/// The payload range of the record at offset `start`, or `None` past the last record. `records`
/// must contain only complete message records.
#[inline]
pub(crate) fn payload_at(records: &[u8], start: usize) -> Option<Range<usize>> {
    let header = records.get(start..)?.first_chunk::<HEADER_LEN>()?;
    let payload = start + HEADER_LEN;
    let end = payload.checked_add(u32::from_le_bytes(*header) as usize)?;
    (end <= records.len()).then_some(payload..end)
}

/// The range of each record, including its header.
pub(crate) fn ranges(records: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let at = |start| Some(start..payload_at(records, start)?.end);
    std::iter::successors(at(0), move |last| at(last.end))
}

/// Copies a payload into a record of its own.
pub(crate) fn of_payload(payload: &[u8]) -> Bytes {
    [&(payload.len() as u32).to_le_bytes(), payload]
        .concat()
        .into()
}

/// The data at the front of a receive buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Front {
    /// Complete message records.
    Datums {
        count: u64,
        /// Includes the headers.
        records: Bytes,
    },
    Control(Control),
    /// No record is complete yet.
    Incomplete {
        /// The minimum number of further bytes needed.
        missing: usize,
    },
}

/// Splits one control record, or all consecutive complete message records, off the front of
/// `buffer`.
///
/// # Errors
/// Fails if a faulty producer sent an oversized record or a malformed control message.
pub(crate) fn split_front(buffer: &mut BytesMut) -> Result<Front, DecodeError> {
    let mut end = 0;
    let mut count = 0;
    let missing = loop {
        let Some(header) = buffer[end..].first_chunk::<HEADER_LEN>() else {
            break end + HEADER_LEN - buffer.len();
        };
        let header = u32::from_le_bytes(*header);
        if header & CONTROL != 0 {
            if count > 0 {
                break 0;
            }
            return split_control(buffer, (header & !CONTROL) as usize);
        }
        let len = header as usize;
        if len > MAX_FRAME {
            let limit = MAX_FRAME;
            return Err(DecodeError::TooLarge { len, limit });
        }
        let record = end + HEADER_LEN + len;
        if record > buffer.len() {
            break record - buffer.len();
        }
        end = record;
        count += 1;
    };
    if count == 0 {
        return Ok(Front::Incomplete { missing });
    }
    let records = buffer.split_to(end).freeze();
    Ok(Front::Datums { count, records })
}

fn split_control(buffer: &mut BytesMut, len: usize) -> Result<Front, DecodeError> {
    if len > MAX_CONTROL {
        let limit = MAX_CONTROL;
        return Err(DecodeError::TooLarge { len, limit });
    }
    let record = HEADER_LEN + len;
    if buffer.len() < record {
        let missing = record - buffer.len();
        return Ok(Front::Incomplete { missing });
    }
    let control = wire::decode(&buffer[HEADER_LEN..record])?;
    if let Control::Gap { missed } | Control::Skip { count: missed } = control
        && missed > MAX_SEQUENCE
    {
        return Err(DecodeError::OutOfRange { value: missed });
    }
    buffer.advance(record);
    Ok(Front::Control(control))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    fn datum(buffer: &mut Vec<u8>, payload: &[u8]) {
        append::<EncodeError>(buffer, |out| {
            out.extend_from_slice(payload);
            Ok(())
        })
        .unwrap();
    }

    fn payloads(records: &[u8]) -> Vec<&[u8]> {
        let mut start = 0;
        std::iter::from_fn(|| {
            let payload = payload_at(records, start)?;
            start = payload.end;
            Some(&records[payload])
        })
        .collect()
    }

    #[test]
    fn oversized_message_leaves_buffer_unchanged() {
        let mut buffer = vec![];
        datum(&mut buffer, b"a");
        let before = buffer.clone();
        let huge = vec![0; MAX_FRAME + 1];
        let error = append::<EncodeError>(&mut buffer, |out| {
            out.extend_from_slice(&huge);
            Ok(())
        });
        assert_matches!(error, Err(EncodeError::TooLarge { .. }));
        assert_eq!(buffer, before);
    }

    #[test]
    fn control_record_splits_message_batches() {
        let mut sent = vec![];
        datum(&mut sent, b"");
        datum(&mut sent, b"ab");
        let gap = Control::Gap { missed: 3 };
        sent.extend_from_slice(&gap.to_record().unwrap());
        datum(&mut sent, b"c");
        let mut buffer = BytesMut::from(&sent[..]);
        let Ok(Front::Datums { count: 2, records }) = split_front(&mut buffer) else {
            panic!("two messages first");
        };
        assert_eq!(payloads(&records), [&b""[..], b"ab"]);
        assert_eq!(split_front(&mut buffer), Ok(Front::Control(gap)));
        assert_matches!(split_front(&mut buffer), Ok(Front::Datums { count: 1, .. }));
        assert_eq!(
            split_front(&mut buffer),
            Ok(Front::Incomplete { missing: 4 })
        );
    }

    #[test]
    fn oversized_record_is_rejected_by_header() {
        for header in [u32::try_from(MAX_FRAME).unwrap() + 1, CONTROL | 4097] {
            let mut buffer = BytesMut::from(&header.to_le_bytes()[..]);
            assert_matches!(split_front(&mut buffer), Err(DecodeError::TooLarge { .. }));
        }
    }

    proptest! {
        #[test]
        fn datums_survive_any_split(
            sent: Vec<Vec<u8>>,
            cuts in prop::collection::vec(1usize..64, 1..64),
        ) {
            let mut wire = vec![];
            for payload in &sent {
                datum(&mut wire, payload);
            }
            let mut wire = &wire[..];
            let mut buffer = BytesMut::new();
            let mut got = vec![];
            for cut in cuts.into_iter().cycle() {
                let (part, rest) = wire.split_at(cut.min(wire.len()));
                buffer.extend_from_slice(part);
                wire = rest;
                if let Front::Datums { count, records } = split_front(&mut buffer).unwrap() {
                    let split = payloads(&records);
                    prop_assert_eq!(split.len() as u64, count);
                    got.extend(split.into_iter().map(<[u8]>::to_vec));
                }
                if wire.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(got, sent);
        }
    }
}
