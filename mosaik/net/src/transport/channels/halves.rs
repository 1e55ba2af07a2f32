//! The halves of a channel. The sender picks the way of each write, and the receiver restores their order.

use std::{
    cmp::Ordering,
    future::{poll_fn, ready},
    mem,
    ops::Range,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use mosaik_base::{id::GroupId, rt::WakeGate};
use tracing::trace;

use super::{
    frame::{Frame, MALFORMED},
    shared::SharedStream,
    table::total_len,
};
use crate::transport::{
    CloseCode, Halves, LinkError, RecvHalf, SendHalf,
    connection::{RecvLayer, SendLayer},
    tcp::{self, Exclusive},
};

/// Builds the halves of a channel that is in the table. Each half removes its own entry.
pub(super) fn halves(
    shared: &Arc<SharedStream>,
    channel: u64,
    group: GroupId,
    sender: tcp::Sender,
    receiver: tcp::Receiver,
) -> Halves {
    let position = || Position {
        shared: shared.clone(),
        channel,
        offset: 0,
        is_after_piece: false,
    };
    let sender = Sender {
        position: position(),
        group,
        own: sender,
    };
    // A simulated stream forgets its waker when a read is cancelled.
    let keeps_waker = shared.connection.has_tcp_frames();
    let receiver = Receiver {
        position: position(),
        own: OwnStream {
            receiver,
            gate: keeps_waker.then(WakeGate::default),
        },
        frame: BytesMut::with_capacity(Frame::LEN),
        announced: None,
    };
    let send = SendHalf::Layered(Box::new(Exclusive::new(sender)));
    let recv = RecvHalf::Layered(Box::new(Exclusive::new(receiver)));
    (send, (recv, BytesMut::new()))
}

/// How far one direction of a channel has come.
struct Position {
    shared: Arc<SharedStream>,
    channel: u64,
    /// The number of bytes written or read so far.
    offset: u64,
    /// Whether the last of these bytes took the shared stream.
    is_after_piece: bool,
}

impl Position {
    fn advance(&mut self, len: u64, is_piece: bool) {
        self.offset += len;
        self.is_after_piece = is_piece;
    }

    /// Advances past a write to the own stream, and returns the frame that precedes that write.
    fn announce(&mut self, len: u64) -> Bytes {
        let frame = Frame::Data {
            channel: self.channel,
            offset: self.offset,
            len,
        };
        self.advance(len, false);
        Bytes::copy_from_slice(&frame.encode())
    }

    /// Waits until the next bytes arrive as pieces, and appends them to `buffer`. Cancel-safe.
    async fn read_pieces(&mut self, buffer: &mut BytesMut) -> Result<usize, LinkError> {
        let read = poll_fn(|cx| {
            self.shared
                .update(|table| table.poll_read(cx, self.channel, self.offset, buffer))
        });
        let len = read.await?;
        self.advance(len as u64, true);
        Ok(len)
    }
}

struct Sender {
    position: Position,
    group: GroupId,
    own: tcp::Sender,
}

impl Sender {
    /// Sends a write as a piece, if the shared stream takes it.
    fn send_piece(&mut self, chunks: &[Bytes]) -> bool {
        let Position {
            shared,
            channel,
            offset,
            ..
        } = &self.position;
        let departure = shared.table().send(*channel, self.group, *offset, chunks);
        let Some(departure) = departure else {
            return false;
        };
        shared.depart(departure);
        self.position.advance(total_len(chunks), true);
        true
    }

    async fn write_own(&mut self, mut chunks: Vec<Bytes>) -> Result<(), LinkError> {
        chunks.insert(0, self.position.announce(total_len(&chunks)));
        self.own.write_chunks(&mut chunks).await
    }

    /// Sends no further pieces. Returns whether the end of the own stream could overtake the last piece. An empty
    /// write prevents that, because the receiver waits for the bytes before its offset.
    fn end_pieces(&mut self) -> bool {
        let Position {
            shared, channel, ..
        } = &self.position;
        shared.table().remove_sender(*channel);
        mem::take(&mut self.position.is_after_piece)
    }
}

impl SendLayer for Exclusive<Sender> {
    fn write(&mut self, chunks: &mut [Bytes]) -> BoxFuture<'_, Result<(), LinkError>> {
        let sender = self.get();
        if total_len(chunks) == 0 || sender.send_piece(chunks) {
            chunks.fill(Bytes::new());
            return Box::pin(ready(Ok(())));
        }
        Box::pin(sender.write_own(chunks.iter_mut().map(mem::take).collect()))
    }

    fn drive(&mut self) -> Option<BoxFuture<'_, Result<(), LinkError>>> {
        let own = &mut self.get().own;
        own.has_steps().then(|| Box::pin(own.drive()) as _)
    }

    fn longest_pause(&self) -> Duration {
        self.peek(|sender| sender.own.longest_pause())
    }

    /// The peer's acknowledgement covers the own stream. Pieces still arrive, unless the connection ends first.
    fn finish(&mut self) -> BoxFuture<'_, Result<(), LinkError>> {
        let sender = self.get();
        Box::pin(async move {
            if sender.end_pieces() {
                sender.write_own(Vec::new()).await?;
            }
            sender.own.finish().await
        })
    }

    fn reset(&mut self, code: CloseCode) {
        let sender = self.get();
        sender.end_pieces();
        sender.own.reset(code);
    }
}

impl Drop for Sender {
    /// A plain stream delivers what was written before its drop, such as a last response. So does a channel.
    fn drop(&mut self) {
        if self.end_pieces()
            && let Err(error) = self.own.write_last(self.position.announce(0))
        {
            trace!(%error, "the channel had ended before");
        }
    }
}

struct Receiver {
    position: Position,
    own: OwnStream,
    /// The received part of the next frame on the own stream.
    frame: BytesMut,
    /// The offsets of the bytes that come next on the own stream, or `None` if a frame comes next.
    announced: Option<Range<u64>>,
}

impl Receiver {
    /// Cancel-safe.
    async fn read(&mut self, buffer: &mut BytesMut) -> Result<usize, LinkError> {
        loop {
            let Some(Range { start, end }) = self.announced else {
                let missing = Frame::LEN - self.frame.len();
                tokio::select! {
                    biased;
                    read = self.position.read_pieces(buffer) => return read,
                    read = self.own.read(&mut self.frame, missing) => if read? == 0 {
                        return Ok(0);
                    },
                }
                self.take_frame()?;
                continue;
            };
            match start.cmp(&self.position.offset) {
                Ordering::Less => return Err(MALFORMED),
                Ordering::Greater => return Box::pin(self.read_overtaken(buffer)).await,
                Ordering::Equal if start == end => self.announced = None,
                Ordering::Equal => {
                    let limit = usize::try_from(end - start).unwrap_or(usize::MAX);
                    let len = self.own.read(buffer, limit).await?;
                    self.position.advance(len as u64, false);
                    let rest = self.position.offset..end;
                    self.announced = (!rest.is_empty()).then_some(rest);
                    return Ok(len);
                }
            }
        }
    }

    fn take_frame(&mut self) -> Result<(), LinkError> {
        match Frame::decode(&self.frame)? {
            None => {}
            Some(Frame::Data {
                channel,
                offset,
                len,
            }) if channel == self.position.channel => {
                self.announced = Some(offset..offset + len);
                self.frame.clear();
            }
            Some(_) => return Err(MALFORMED),
        }
        Ok(())
    }

    /// Reads pieces that a later write has overtaken. They will arrive, or the connection will end.
    async fn read_overtaken(&mut self, buffer: &mut BytesMut) -> Result<usize, LinkError> {
        let connection = self.position.shared.connection.clone();
        tokio::select! {
            biased;
            read = self.position.read_pieces(buffer) => read,
            closed = connection.closed() => Err(LinkError::Connection(closed)),
            never = self.own.pause() => never,
        }
    }

    fn end_pieces(&mut self) {
        let Position {
            shared, channel, ..
        } = &self.position;
        shared.table().remove_receiver(*channel);
    }
}

impl RecvLayer for Exclusive<Receiver> {
    fn read<'a>(&'a mut self, buffer: &'a mut BytesMut) -> BoxFuture<'a, Result<usize, LinkError>> {
        Box::pin(self.get().read(buffer))
    }

    fn pause(&mut self) -> BoxFuture<'_, !> {
        Box::pin(self.get().own.pause())
    }

    fn is_tcp(&mut self) -> bool {
        let Receiver { position, own, .. } = self.get();
        if position.is_after_piece {
            position.shared.table().is_tcp
        } else {
            own.receiver.is_tcp()
        }
    }

    fn stop(&mut self, code: CloseCode) {
        let receiver = self.get();
        receiver.end_pieces();
        receiver.own.receiver.stop(code);
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.end_pieces();
    }
}

/// The receiving half of a channel's own stream.
struct OwnStream {
    receiver: tcp::Receiver,
    /// Spares each piece a poll of this stream, which is usually idle.
    gate: Option<WakeGate>,
}

impl OwnStream {
    async fn read(&mut self, buffer: &mut BytesMut, limit: usize) -> Result<usize, LinkError> {
        let read = pin!(self.receiver.read_up_to(buffer, limit));
        match &mut self.gate {
            Some(gate) => gate.pass(read).await,
            None => read.await,
        }
    }

    async fn pause(&mut self) -> ! {
        // The pause replaces the gate's waker in the socket, so the next read must not be skipped.
        if let Some(gate) = &mut self.gate {
            *gate = WakeGate::default();
        }
        self.receiver.pause().await
    }
}
