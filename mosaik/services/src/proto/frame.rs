//! The frames of a lane.
//!
//! A frame is a little-endian `u32` with the length of its body, one byte for its kind, and the body. A message is
//! a postcard header followed by a payload. A small message is the body of one frame. A large message travels in
//! pieces that take turns, so the messages behind it need not wait for its end.

use std::{collections::VecDeque, mem, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::wire;
use serde::{Serialize, de::DeserializeOwned};

use super::message::{MAX_MESSAGE, Malformed};

/// A message with more bytes of payload than this is large.
pub(crate) const LARGE: usize = 128 * 1024;
/// A payload up to this length is copied to its neighbours, so that one write takes few chunks.
pub(crate) const COPIED: usize = 4 * 1024;
const PIECE: usize = 64 * 1024;
/// The number of large messages that take turns. Further large messages wait.
const SLOTS: usize = 8;
/// The bound on a header, which may hold the text of a failure.
const MAX_HEADER: usize = 16 * 1024;
const PREFIX: usize = 5;

/// The kinds of frames. The low four bits of a piece's kind are its slot.
const WHOLE: u8 = 0x00;
const MORE: u8 = 0x10;
const LAST: u8 = 0x20;
const RECALLED: u8 = 0x30;

/// The messages that wait to be written to one lane. Small messages keep their order, and no large message
/// overtakes a small message.
#[derive(Debug, Default)]
pub(crate) struct FrameQueue {
    chunks: Vec<Bytes>,
    /// The bytes behind `chunks`.
    tail: Vec<u8>,
    waiting: VecDeque<Large>,
    slots: [Option<Large>; SLOTS],
    /// The bytes in `chunks` and `tail`.
    small_len: usize,
    /// The remaining payload of all large messages.
    large_len: usize,
}

#[derive(Debug)]
struct Large {
    id: u64,
    /// Empty after the first piece.
    header: Vec<u8>,
    payload: Bytes,
}

impl FrameQueue {
    /// Queues a message of the call `id`.
    pub(crate) fn push(&mut self, id: u64, header: &impl Serialize, payload: Bytes) {
        const ENCODABLE: &str = "postcard can encode every header";
        if payload.len() > LARGE {
            let header = wire::encode(header).expect(ENCODABLE);
            self.large_len += payload.len();
            return self.waiting.push_back(Large {
                id,
                header,
                payload,
            });
        }
        let start = self.tail.len();
        self.tail.extend_from_slice(&[0; PREFIX]);
        wire::encode_onto(header, &mut self.tail).expect(ENCODABLE);
        let body = self.tail.len() - start - PREFIX + payload.len();
        self.tail[start..start + PREFIX].copy_from_slice(&prefix(body, WHOLE));
        self.small_len += PREFIX + body;
        self.append(payload);
    }

    /// The bytes of all queued messages.
    pub(crate) fn len(&self) -> usize {
        self.small_len + self.large_len
    }

    /// The bytes of the messages that cannot be recalled.
    pub(crate) fn small_len(&self) -> usize {
        self.small_len
    }

    /// Whether a part of a large message of the call is still queued.
    pub(crate) fn holds(&self, id: u64) -> bool {
        self.large().any(|message| message.id == id)
    }

    /// Removes the call's large message. Returns `false` if the receiver may get that message nonetheless.
    pub(crate) fn recall(&mut self, id: u64) -> bool {
        let is_of_call = |message: &Large| message.id == id;
        let recalled = match self
            .slots
            .iter()
            .position(|slot| slot.as_ref().is_some_and(is_of_call))
        {
            Some(slot) => {
                // The peer may have the first pieces already, and must discard them.
                self.tail.extend(prefix(0, RECALLED | slot as u8));
                self.small_len += PREFIX;
                self.slots[slot].take()
            }
            None => {
                (self.waiting.iter().position(is_of_call)).and_then(|at| self.waiting.remove(at))
            }
        };
        self.large_len -= recalled.as_ref().map_or(0, |message| message.payload.len());
        recalled.is_some()
    }

    /// Moves all small messages to `out`, and then one piece from each slot.
    pub(crate) fn take(&mut self, out: &mut Vec<Bytes>) {
        for slot in 0..SLOTS {
            let Some(mut large) = self.slots[slot].take().or_else(|| self.waiting.pop_front())
            else {
                continue;
            };
            let header = mem::take(&mut large.header);
            let piece = large.payload.split_to(large.payload.len().min(PIECE));
            self.large_len -= piece.len();
            let kind = if large.payload.is_empty() { LAST } else { MORE };
            self.tail
                .extend(prefix(header.len() + piece.len(), kind | slot as u8));
            self.tail.extend(header);
            self.append(piece);
            self.slots[slot] = (kind == MORE).then_some(large);
        }
        self.cut_tail();
        out.append(&mut self.chunks);
        self.small_len = 0;
    }

    fn large(&self) -> impl Iterator<Item = &Large> {
        self.slots.iter().flatten().chain(&self.waiting)
    }

    fn append(&mut self, bytes: Bytes) {
        if bytes.len() <= COPIED {
            return self.tail.extend_from_slice(&bytes);
        }
        self.cut_tail();
        self.chunks.push(bytes);
    }

    fn cut_tail(&mut self) {
        if !self.tail.is_empty() {
            self.chunks.push(mem::take(&mut self.tail).into());
        }
    }
}

fn prefix(body: usize, kind: u8) -> [u8; PREFIX] {
    let [a, b, c, d] = (body as u32).to_le_bytes();
    [a, b, c, d, kind]
}

/// Turns the bytes of a lane into messages.
#[derive(Debug, Default)]
pub(crate) struct FrameReader {
    slots: [Partial; SLOTS],
    limit: Option<usize>,
    now: Duration,
    transfer: Duration,
}

/// A large message that has arrived in part.
#[derive(Debug, Default)]
struct Partial {
    bytes: Vec<u8>,
    began: Duration,
    /// Whether the start of the message was delivered, and the rest is skipped.
    is_cut: bool,
}

impl FrameReader {
    /// A reader that cuts a message off soon after its payload exceeds `limit`. The recipient must refuse such a message.
    pub(crate) fn limited(limit: Option<usize>) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Sets the time at which the next bytes have arrived.
    pub(crate) fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    /// The time between the first and the last piece of the latest message.
    pub(crate) fn transfer(&self) -> Duration {
        self.transfer
    }

    /// Takes the next message from `buffer`. Returns `None` if more bytes are needed.
    pub(crate) fn next<M: DeserializeOwned>(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<Option<(M, Bytes)>, Malformed> {
        while let Some(&[a, b, c, d, kind]) = buffer.first_chunk() {
            let len = u32::from_le_bytes([a, b, c, d]) as usize;
            if len > LARGE + MAX_HEADER {
                return Err(Malformed);
            }
            if buffer.len() < PREFIX + len {
                break;
            }
            buffer.advance(PREFIX);
            if let Some(message) = self.assemble(kind, buffer.split_to(len))? {
                let (header, payload) = wire::decode_first(&message).or(Err(Malformed))?;
                let payload = message.slice(message.len() - payload.len()..);
                return Ok(Some((header, payload)));
            }
        }
        Ok(None)
    }

    /// Whether a large message has arrived in part.
    pub(crate) fn is_assembling(&self) -> bool {
        self.slots
            .iter()
            .any(|slot| slot.is_cut || !slot.bytes.is_empty())
    }

    /// Returns the message that the frame completes.
    fn assemble(&mut self, kind: u8, body: BytesMut) -> Result<Option<Bytes>, Malformed> {
        if kind == WHOLE {
            self.transfer = Duration::ZERO;
            return Ok(Some(body.freeze()));
        }
        let slot = self
            .slots
            .get_mut(usize::from(kind & 0x0f))
            .ok_or(Malformed)?;
        if slot.bytes.len() + body.len() > MAX_MESSAGE + MAX_HEADER {
            return Err(Malformed);
        }
        if slot.bytes.is_empty() {
            slot.began = self.now;
        }
        if !slot.is_cut {
            slot.bytes.extend_from_slice(&body);
        }
        self.transfer = self.now.saturating_sub(slot.began);
        match kind & 0xf0 {
            MORE if self
                .limit
                .is_some_and(|limit| slot.bytes.len() > limit + MAX_HEADER) =>
            {
                slot.is_cut = true;
                Ok(Some(mem::take(&mut slot.bytes).into()))
            }
            MORE => Ok(None),
            LAST if !slot.is_cut => Ok(Some(mem::take(slot).bytes.into())),
            LAST | RECALLED => {
                *slot = Partial::default();
                Ok(None)
            }
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Lane {
        queue: FrameQueue,
        reader: FrameReader,
        /// The id and the length of each message that has arrived.
        arrived: Vec<(u64, usize)>,
    }

    impl Lane {
        fn push(&mut self, id: u64, len: usize) {
            self.queue.push(id, &id, vec![id as u8; len].into());
        }

        /// Carries one write, in reads that ignore the boundaries of frames.
        fn step(&mut self) {
            let mut chunks = Vec::new();
            let mut buffer = BytesMut::new();
            self.queue.take(&mut chunks);
            for read in chunks.concat().chunks(4099) {
                buffer.extend_from_slice(read);
                while let Some((id, payload)) = self.reader.next::<u64>(&mut buffer).unwrap() {
                    assert_eq!(payload, vec![id as u8; payload.len()]);
                    self.arrived.push((id, payload.len()));
                }
            }
            assert!(buffer.is_empty());
        }

        fn finish(mut self) -> Vec<(u64, usize)> {
            while self.queue.len() > 0 {
                self.step();
            }
            assert!(!self.reader.is_assembling());
            self.arrived
        }
    }

    #[test]
    fn shorter_messages_overtake_large_message() {
        let mut lane = Lane::default();
        lane.push(1, MAX_MESSAGE);
        lane.step();
        let later = [(2, 0), (3, COPIED + 1), (4, LARGE), (5, LARGE + 1)];
        later.iter().for_each(|(id, len)| lane.push(*id, *len));
        assert_eq!(lane.finish(), [&later[..], &[(1, MAX_MESSAGE)]].concat());
    }

    #[test]
    fn recalled_messages_never_arrive_and_free_their_slots() {
        let mut lane = Lane::default();
        (0..12).for_each(|id| lane.push(id, 2 * LARGE));
        lane.step();
        assert!(lane.queue.recall(3) && lane.queue.recall(10) && !lane.queue.recall(3));
        assert!(lane.queue.holds(4) && !lane.queue.holds(10));
        let expected = [0, 1, 2, 4, 5, 6, 7, 8, 9, 11].map(|id| (id, 2 * LARGE));
        assert_eq!(lane.finish(), expected);
    }

    #[test]
    fn message_above_limit_is_cut_and_frees_its_slot() {
        let mut lane = Lane {
            reader: FrameReader::limited(Some(2 * LARGE)),
            ..Lane::default()
        };
        lane.push(1, 8 * LARGE);
        (0..8 * LARGE / PIECE).for_each(|_| lane.step());
        lane.push(2, 2 * LARGE);
        assert_eq!(lane.finish(), [(1, 2 * LARGE + PIECE), (2, 2 * LARGE)]);
    }

    #[test]
    fn invalid_frames_are_malformed() {
        let endless = [&prefix(PIECE, MORE)[..], &[0; PIECE]].concat().repeat(258);
        let frames = [
            prefix(MAX_MESSAGE, WHOLE),
            prefix(0, WHOLE),
            prefix(0, MORE | 8),
            prefix(0, 0x50),
        ];
        for bytes in frames.map(Vec::from).into_iter().chain([endless]) {
            let read = FrameReader::default().next::<u64>(&mut bytes[..].into());
            assert_eq!(read, Err(Malformed));
        }
    }
}
