//! One end of a shared stream, without I/O: the frames that wait to leave, the credits, and the unread pieces.

use std::{
    collections::VecDeque,
    mem,
    task::{Context, Poll, Waker},
};

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::{compact::VecMap, id::GroupId};

use super::{
    frame::{Frame, MALFORMED},
    pacing::{Departure, Pacing},
};
use crate::transport::{CloseCode, LinkError};

/// The largest write that becomes a piece, in bytes. A larger write is worth a system call of its own.
pub(super) const MAX_PIECE: u64 = 8 * 1024;
/// A piece *costs* its length and this number of bytes, which covers its frame and its place in an inbox.
const PIECE_OVERHEAD: u64 = 64;
/// The cost of the unread pieces that one channel may have.
pub(super) const CREDIT: u64 = 64 * 1024;
/// The cost of the pieces that all channels together may have in flight. A link of 1 Mbit/s carries that in a second.
const WINDOW: u64 = 128 * 1024;
/// Credit and window are returned in steps of at least this cost.
const RETURN_STEP: u64 = 16 * 1024;
/// The most bytes that wait to leave. A full window and the first credit of every possible stream fit in.
const MAX_QUEUE: usize = 2 * 1024 * 1024;

/// The state that the channels of a shared stream have in common.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// Encoded frames and pieces.
    queue: Vec<u8>,
    pacing: Pacing,
    /// The cost that may still be sent. Zero while the shared stream does not run.
    window: u64,
    /// The cost that has arrived since the last [`Frame::Received`].
    received: u64,
    /// The cost that each sending half may still send.
    credits: VecMap<u64, u64>,
    inboxes: VecMap<u64, Inbox>,
    /// Whether the latest pieces have arrived over TCP.
    pub(super) is_tcp: bool,
}

/// The unread pieces of one receiving half.
#[derive(Debug, Default)]
struct Inbox {
    /// Each piece with its offset. These are copies, so that a stuck reader keeps no read buffer alive.
    pieces: VecDeque<(u64, Box<[u8]>)>,
    /// The cost of the pieces that have arrived, and whose credit is not returned yet.
    used: u64,
    /// The part of `used` that has been read.
    read: u64,
    reader: Option<Waker>,
}

impl Table {
    /// Notes that the shared stream has started or ended.
    pub(super) fn set_running(&mut self, is_running: bool) {
        self.window = if is_running { WINDOW } else { 0 };
    }

    /// Adds a channel that this end opens. It has no credit yet, because the peer would drop an early piece.
    pub(super) fn open(&mut self, channel: u64) {
        self.credits.insert(channel, 0);
        self.inboxes.insert(channel, Inbox::default());
    }

    /// Adds a channel that the peer has opened, and queues its first credit.
    pub(super) fn accept(&mut self, channel: u64) -> Result<(), LinkError> {
        if self.credits.contains_key(&channel) || self.inboxes.contains_key(&channel) {
            return Err(MALFORMED);
        }
        self.check_queue()?;
        self.credits.insert(channel, CREDIT);
        self.inboxes.insert(channel, Inbox::default());
        let cost = CREDIT;
        self.queue.extend(Frame::Credit { channel, cost }.encode());
        Ok(())
    }

    pub(super) fn remove_sender(&mut self, channel: u64) {
        self.credits.remove(&channel);
    }

    pub(super) fn remove_receiver(&mut self, channel: u64) {
        self.inboxes.remove(&channel);
    }

    /// Queues a write as a piece. Returns `None` if the write has to take the channel's own stream.
    pub(super) fn send(
        &mut self,
        channel: u64,
        group: GroupId,
        offset: u64,
        chunks: &[Bytes],
    ) -> Option<Departure> {
        let len = total_len(chunks);
        let cost = len + PIECE_OVERHEAD;
        let credit = self.credits.get_mut(&channel)?;
        if len > MAX_PIECE || cost > *credit || cost > self.window {
            return None;
        }
        *credit -= cost;
        self.window -= cost;
        let departure = self.pacing.on_piece(group, self.queue.is_empty());
        let frame = Frame::Data {
            channel,
            offset,
            len,
        };
        self.queue.reserve(Frame::LEN + len as usize);
        self.queue.extend(frame.encode());
        for chunk in chunks {
            self.queue.extend_from_slice(chunk);
        }
        Some(departure)
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Takes all bytes that wait to leave.
    pub(super) fn take_queued(&mut self) -> Option<Bytes> {
        self.has_queued().then(|| mem::take(&mut self.queue).into())
    }

    /// Removes all complete frames from `input`, and adds the wakers of the channels that got pieces to `readers`.
    pub(super) fn receive(
        &mut self,
        input: &mut BytesMut,
        readers: &mut Vec<Waker>,
    ) -> Result<(), LinkError> {
        while let Some(frame) = Frame::decode(input)? {
            let mut end = Frame::LEN;
            match frame {
                Frame::Data { len, .. } if len == 0 || len > MAX_PIECE => return Err(MALFORMED),
                Frame::Data {
                    channel,
                    offset,
                    len,
                } => {
                    end += len as usize;
                    let Some(piece) = input.get(Frame::LEN..end) else {
                        break;
                    };
                    self.received += len + PIECE_OVERHEAD;
                    // Without an inbox, the reader has gone. Its own stream tells the sender so.
                    if let Some(inbox) = self.inboxes.get_mut(&channel) {
                        inbox.push(offset, piece)?;
                        readers.extend(inbox.reader.take());
                    }
                }
                Frame::Credit { channel, cost } => {
                    if let Some(credit) = self.credits.get_mut(&channel) {
                        *credit = credit.saturating_add(cost);
                    }
                }
                Frame::Received { cost } => self.window = self.window.saturating_add(cost),
            }
            input.advance(end);
        }
        if self.received >= RETURN_STEP {
            let cost = mem::take(&mut self.received);
            self.queue.extend(Frame::Received { cost }.encode());
        }
        self.check_queue()
    }

    /// Appends the pieces that continue the channel at `offset` to `buffer`, and returns their length.
    pub(super) fn poll_read(
        &mut self,
        cx: &Context<'_>,
        channel: u64,
        offset: u64,
        buffer: &mut BytesMut,
    ) -> Poll<Result<usize, LinkError>> {
        let inbox = self.inboxes.get_mut(&channel).ok_or(LinkError::Truncated)?;
        let mut end = offset;
        while let Some((_, piece)) = inbox.pieces.pop_front_if(|(start, _)| *start == end) {
            buffer.extend_from_slice(&piece);
            end += piece.len() as u64;
            inbox.read += piece.len() as u64 + PIECE_OVERHEAD;
        }
        if inbox.read >= RETURN_STEP {
            let cost = mem::take(&mut inbox.read);
            inbox.used -= cost;
            self.queue.extend(Frame::Credit { channel, cost }.encode());
        }
        if end > offset {
            return Poll::Ready(Ok((end - offset) as usize));
        }
        if inbox
            .pieces
            .front()
            .is_some_and(|(start, _)| *start < offset)
        {
            return Poll::Ready(Err(MALFORMED));
        }
        inbox.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Fails if the peer keeps asking for frames that it does not read.
    fn check_queue(&self) -> Result<(), LinkError> {
        if self.queue.len() > MAX_QUEUE {
            return Err(LinkError::Stream(CloseCode::TooSlow));
        }
        Ok(())
    }
}

impl Inbox {
    fn push(&mut self, offset: u64, piece: &[u8]) -> Result<(), LinkError> {
        self.used += piece.len() as u64 + PIECE_OVERHEAD;
        if self.used > CREDIT {
            return Err(MALFORMED);
        }
        self.pieces.push_back((offset, piece.into()));
        Ok(())
    }
}

pub(super) fn total_len(chunks: &[Bytes]) -> u64 {
    chunks.iter().map(|chunk| chunk.len() as u64).sum()
}
