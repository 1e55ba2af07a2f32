//! Typed frames over a stream.

use std::{marker::PhantomData, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::{
    rt::{self, Instant},
    wire::{self, DecodeError, EncodeError, HEADER_LEN},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{CloseCode, Closed, Connection, RecvHalf, SendHalf, within};

/// Bytes read ahead at first. Most links of an idle group never carry more.
const MIN_READ_SIZE: usize = 512;
/// Maximum bytes read ahead at once.
const MAX_READ_SIZE: usize = 16 * 1024;
/// The buffer for a large frame grows by at most this factor at once, so that a header alone reserves little memory.
const MAX_GROWTH: usize = 64;
/// The bytes of a frame whose departure counts as progress.
const PROGRESS_STEP: usize = 64 * 1024;

/// A stream that carries frames of type `Tx` one way and `Rx` the other.
#[derive(Debug)]
pub struct Link<Tx, Rx> {
    pub tx: LinkSender<Tx>,
    pub rx: LinkReceiver<Rx>,
}

impl<Tx: Serialize, Rx: DeserializeOwned> Link<Tx, Rx> {
    /// Opens a stream on `connection` whose frames are at most `limit` bytes.
    pub async fn open(connection: &Connection, limit: usize) -> Result<Self, LinkError> {
        Ok(Self::new(connection.open_bi().await?, limit))
    }

    /// Wraps a stream, with frames of at most `limit` bytes.
    pub fn new((send, recv): (SendHalf, RecvHalf), limit: usize) -> Self {
        Self::resume((send, (recv, BytesMut::new())), limit)
    }

    /// Like `new`, for a stream with bytes that were already read ahead.
    pub fn resume((send, (recv, buffer)): Halves, limit: usize) -> Self {
        Self {
            tx: LinkSender {
                half: send,
                limit,
                marker: PhantomData,
            },
            rx: LinkReceiver {
                half: recv,
                buffer,
                read_size: MIN_READ_SIZE,
                read_at: None,
                transfer_time: Duration::ZERO,
                limit,
                marker: PhantomData,
            },
        }
    }
}

impl<Tx: Serialize, Rx> Link<Tx, Rx> {
    /// Returns the raw stream and its read-ahead buffer, for switching to other frame types.
    pub fn into_halves(self) -> Halves {
        (self.tx.half, (self.rx.half, self.rx.buffer))
    }
}

/// Both halves of a stream, with the read-ahead buffer.
pub type Halves = (SendHalf, (RecvHalf, BytesMut));

/// The sending direction of a link.
#[derive(Debug)]
pub struct LinkSender<T> {
    half: SendHalf,
    limit: usize,
    marker: PhantomData<fn(T)>,
}

impl<T: Serialize> LinkSender<T> {
    /// Sends one frame, waiting for room.
    pub async fn send(&mut self, message: &T) -> Result<(), LinkError> {
        let frame = wire::encode_frame(message, self.limit)?;
        self.half.write_all(&frame).await
    }

    /// Sends one frame, however long its transfer takes. Fails with [`LinkError::TIMED_OUT`] if the peer makes no room
    /// for the time `stall`.
    pub async fn send_unless_stalled(
        &mut self,
        message: &T,
        stall: Duration,
    ) -> Result<(), LinkError> {
        let frame = wire::encode_frame(message, self.limit)?;
        for piece in frame.chunks(PROGRESS_STEP) {
            within(stall, self.half.write_all(piece)).await?;
        }
        Ok(())
    }

    /// Sends the end marker and waits until the peer has acknowledged all data.
    pub async fn finish(mut self) -> Result<(), LinkError> {
        self.half.write_all(&wire::END).await?;
        self.half.finish().await
    }

    /// Returns the raw half, for sending bytes that are already framed.
    pub fn into_half(self) -> SendHalf {
        self.half
    }
}

impl<T> LinkSender<T> {
    /// Sends one frame with a payload that needs no encoding, without copying it. The peer reads it with
    /// [`LinkReceiver::recv_frame`].
    pub async fn send_frame(&mut self, payload: Bytes) -> Result<(), LinkError> {
        debug_assert!(!payload.is_empty(), "an empty frame is the end marker");
        let len = payload.len();
        let limit = self.limit;
        if len > limit {
            return Err(EncodeError::TooLarge { len, limit }.into());
        }
        let header = u32::try_from(len).map_err(|_| EncodeError::TooLarge { len, limit })?;
        let header: [u8; HEADER_LEN] = header.to_le_bytes();
        self.half
            .write_chunks(&mut [Bytes::copy_from_slice(&header), payload])
            .await
    }
}

/// The receiving direction of a link.
#[derive(Debug)]
pub struct LinkReceiver<T> {
    half: RecvHalf,
    buffer: BytesMut,
    /// Grows to the maximum once a read has filled it.
    read_size: usize,
    /// When `arrival` last got bytes.
    read_at: Option<Instant>,
    /// The time spent within frames since the last [`Arrival::Partial`], less the time between frames.
    transfer_time: Duration,
    limit: usize,
    marker: PhantomData<fn() -> T>,
}

/// How much of the next frame has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The frame or the end marker is complete, and can be received without a wait.
    Whole,
    /// Further bytes have arrived, but not the last one.
    Partial,
}

/// The result of parsing the start of the receive buffer.
enum Buffered {
    /// A complete frame, with the length of its payload.
    Frame(usize),
    End,
    /// The next read should have room for this many further bytes, besides the usual read-ahead.
    Incomplete(usize),
}

impl<T> LinkReceiver<T> {
    /// The undecoded payload of the next frame, or `None` after the end marker. Cancel-safe.
    ///
    /// # Errors
    /// [`LinkError::Truncated`] if the stream ends without the end marker.
    pub async fn recv_frame(&mut self) -> Result<Option<Bytes>, LinkError> {
        let Some(len) = self.fill().await? else {
            return Ok(None);
        };
        self.buffer.advance(HEADER_LEN);
        let frame = self.buffer.split_to(len);
        // A log caches its latest entries. Without the copy, each small entry would keep a whole buffer alive.
        Ok(Some(match len < MAX_READ_SIZE {
            true => Bytes::copy_from_slice(&frame),
            false => frame.freeze(),
        }))
    }

    /// Returns this receiver if the caller has room for a frame. Otherwise waits forever, and shows the sender that
    /// the stream is only paused.
    pub async fn if_room(&mut self, has_room: bool) -> &mut Self {
        if !has_room {
            match self.half.pause().await {}
        }
        self
    }

    /// Whether the frames arrive over TCP.
    pub fn is_tcp(&mut self) -> bool {
        self.half.is_tcp()
    }

    /// Whether a part of the next frame has arrived.
    pub fn is_within_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Waits until the next frame is complete, without taking it. Cancel-safe.
    ///
    /// On a slow link, a frame or a series of frames can need many seconds. So that the caller can tell this from
    /// silence, the result is [`Arrival::Partial`] about once in each `interval`, while bytes keep arriving and
    /// most of the time passes in the middle of a frame.
    pub async fn arrival(&mut self, interval: Duration) -> Result<Arrival, LinkError> {
        let mut has_read = false;
        while let Buffered::Incomplete(expected) = self.buffered()? {
            if has_read && self.transfer_time >= interval {
                self.transfer_time = Duration::ZERO;
                return Ok(Arrival::Partial);
            }
            let was_within_frame = self.is_within_frame();
            self.read_more(expected).await?;
            has_read = true;
            let now = rt::now();
            let waited = now - self.read_at.replace(now).unwrap_or(now);
            self.transfer_time = match was_within_frame {
                true => self.transfer_time + waited,
                false => self.transfer_time.saturating_sub(waited),
            };
        }
        Ok(Arrival::Whole)
    }

    /// Reads until the buffer starts with a complete frame. Returns the payload length.
    async fn fill(&mut self) -> Result<Option<usize>, LinkError> {
        loop {
            let expected = match self.buffered()? {
                Buffered::Frame(len) => return Ok(Some(len)),
                Buffered::End => return Ok(None),
                Buffered::Incomplete(expected) => expected,
            };
            self.read_more(expected).await?;
        }
    }

    fn buffered(&self) -> Result<Buffered, LinkError> {
        let Some((header, body)) = self.buffer.split_first_chunk::<HEADER_LEN>() else {
            return Ok(Buffered::Incomplete(0));
        };
        Ok(match wire::frame_len(*header, self.limit)? {
            // The marker stays in the buffer, so each later call finds it again.
            None => Buffered::End,
            Some(len) if body.len() >= len => Buffered::Frame(len),
            // A buffer that grows by doubling is copied again and again, and ends up twice as large as its frame.
            Some(len) if len >= wire::MIN_SHARED => {
                Buffered::Incomplete((len - body.len()).min(body.len() * MAX_GROWTH))
            }
            Some(_) => Buffered::Incomplete(0),
        })
    }

    async fn read_more(&mut self, expected: usize) -> Result<(), LinkError> {
        self.buffer.reserve(expected + self.read_size);
        match self.half.read_buf(&mut self.buffer).await? {
            0 => return Err(LinkError::Truncated),
            read if read >= self.read_size => self.read_size = MAX_READ_SIZE,
            _ => {}
        }
        Ok(())
    }
}

impl<T: DeserializeOwned> LinkReceiver<T> {
    /// The next frame, or `None` after the end marker. Cancel-safe.
    ///
    /// # Errors
    /// [`LinkError::Truncated`] if the stream ends without the end marker.
    pub async fn recv(&mut self) -> Result<Option<T>, LinkError> {
        let Some(len) = self.fill().await? else {
            return Ok(None);
        };
        if len >= wire::MIN_SHARED {
            self.buffer.advance(HEADER_LEN);
            let frame = self.buffer.split_to(len).freeze();
            return Ok(Some(wire::sharing(&frame, || wire::decode(&frame))?));
        }
        let value = wire::decode(&self.buffer[HEADER_LEN..HEADER_LEN + len]);
        self.buffer.advance(HEADER_LEN + len);
        Ok(Some(value?))
    }

    /// Returns the raw half and its read-ahead buffer, for switching to another framing.
    pub fn into_half(self) -> (RecvHalf, BytesMut) {
        (self.half, self.buffer)
    }

    /// Asks the peer to stop sending.
    pub fn stop(&mut self, code: CloseCode) {
        self.half.stop(code);
    }
}

/// Why a link broke.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    #[error("connection closed: {0}")]
    Connection(Closed),
    /// The peer reset or stopped the stream.
    #[error("stream closed by the peer: {0}")]
    Stream(CloseCode),
    /// The stream ended in the middle: the peer crashed or is faulty.
    #[error("stream ended without its end mark")]
    Truncated,
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}
