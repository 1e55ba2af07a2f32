//! The receiving half of a stream that may move to TCP.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use mosaik_base::rt::{self, Instant};
use tracing::debug;

use super::{
    frame::{Frame, Offer},
    route::{Handshake, Route},
    socket_reader::SocketReader,
};
use crate::transport::{CloseCode, LinkError, RecvHalf};

/// The least and the most bytes read at once in search of a frame. Longer data goes straight to the caller's buffer.
const READ_AHEAD: (usize, usize) = (256, 2048);
/// The shortest interval between dials. Only a faulty sender makes offers faster.
const DIAL_INTERVAL: Duration = Duration::from_millis(250);

/// Reads the byte stream of a [`Sender`](super::Sender).
pub struct Receiver {
    half: RecvHalf,
    /// `None` if the sender writes plain data without frames.
    route: Option<Box<dyn Route>>,
    /// Bytes read ahead from the QUIC stream.
    input: BytesMut,
    /// Bytes of data before the next frame.
    remaining: u64,
    /// Bytes of data to skip, because the last socket has delivered them.
    repeated: u64,
    dial_at: Instant,
    state: State,
    /// Guards the QUIC stream from an upgrade until the fallback.
    idle_half: Option<rt::WakeGate>,
}

enum State {
    Quic,
    Dialing(Handshake),
    /// The socket waits for the upgrade.
    Connected(Box<SocketReader>),
    Tcp(Box<SocketReader>),
    /// The socket failed after `received` bytes, and the fallback has not arrived.
    Failed {
        received: u64,
    },
}

impl Receiver {
    pub(super) fn new((half, input): (RecvHalf, BytesMut), route: Option<Box<dyn Route>>) -> Self {
        let remaining = if route.is_some() { 0 } else { u64::MAX };
        Self {
            half,
            route,
            input,
            remaining,
            repeated: 0,
            dial_at: rt::now(),
            state: State::Quic,
            idle_half: None,
        }
    }

    pub fn is_tcp(&self) -> bool {
        matches!(self.state, State::Tcp(_))
    }

    /// Waits for data and appends it to `buffer`. Returns zero at the end of the stream. Cancel-safe.
    pub async fn read_buf(&mut self, buffer: &mut BytesMut) -> Result<usize, LinkError> {
        self.read_up_to(buffer, usize::MAX).await
    }

    /// Like `read_buf`, but reads at most `limit` bytes, which must not be zero.
    pub(in crate::transport) async fn read_up_to(
        &mut self,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Result<usize, LinkError> {
        buffer.reserve(1);
        loop {
            if let len @ 1.. = self.take_input(buffer, limit)? {
                return Ok(len);
            }
            if self.remaining > 0 && self.repeated == 0 {
                let limit = self.remaining.min(limit as u64) as usize;
                let len = tokio::select! {
                    biased;
                    never = poll_fn(|cx| self.state.poll_paused(cx, self.route.as_deref())) => never,
                    read = self.half.read_up_to(buffer, limit) => read?,
                };
                self.remaining -= len as u64;
                return Ok(len);
            }
            // A caller with a small buffer expects little data.
            let ahead = buffer.capacity().clamp(READ_AHEAD.0, READ_AHEAD.1);
            self.input.reserve(ahead);
            let frames = async {
                let read = pin!(self.half.read_up_to(&mut self.input, ahead));
                match &mut self.idle_half {
                    Some(gate) => gate.pass(read).await,
                    None => read.await,
                }
            };
            tokio::select! {
                biased;
                len = poll_fn(|cx| self.state.poll_read(cx, buffer, limit, self.route.as_deref())) => return Ok(len),
                read = frames => if read? == 0 {
                    return Ok(0);
                },
            }
            // Frames without data must not keep other tasks from running.
            tokio::task::consume_budget().await;
        }
    }

    /// Keeps the socket alive while the caller has no room for data. Cancel-safe.
    pub async fn pause(&mut self) -> ! {
        poll_fn(|cx| self.state.poll_paused(cx, self.route.as_deref())).await
    }

    /// Asks the peer to stop sending.
    pub fn stop(&mut self, code: CloseCode) {
        self.half.stop(code);
        self.idle_half = None;
        self.state = State::Quic;
    }

    /// Handles the complete frames in `input`. Returns the number of bytes appended to `buffer`, at most `limit`.
    fn take_input(&mut self, buffer: &mut BytesMut, limit: usize) -> Result<usize, LinkError> {
        let before = buffer.len();
        loop {
            let room = (limit - (buffer.len() - before)) as u64;
            let available = self.remaining.min(self.input.len() as u64);
            let len = available.min(self.repeated.saturating_add(room));
            let skipped = self.repeated.min(len);
            buffer.extend_from_slice(&self.input[skipped as usize..len as usize]);
            self.input.advance(len as usize);
            self.remaining -= len;
            self.repeated -= skipped;
            if self.remaining > 0 {
                return Ok(buffer.len() - before);
            }
            match Frame::split_front(&mut self.input)? {
                Some(frame) => self.handle(frame)?,
                None => return Ok(buffer.len() - before),
            }
        }
    }

    fn handle(&mut self, frame: Frame) -> Result<(), LinkError> {
        let received = match &self.state {
            State::Quic | State::Dialing(_) | State::Connected(_) => None,
            State::Tcp(reader) => Some(reader.received()),
            State::Failed { received } => Some(*received),
        };
        match (frame, received) {
            (Frame::Data { len }, None) => self.remaining = len,
            (Frame::Offer(offer), None) => self.dial(offer),
            (Frame::Upgrade, None) if self.repeated == 0 => {
                let failed = State::Failed { received: 0 };
                if let State::Connected(reader) = std::mem::replace(&mut self.state, failed) {
                    self.state = State::Tcp(reader);
                    // A simulated stream forgets its waker when a read is cancelled.
                    let keeps_waker = matches!(self.half, RecvHalf::Iroh(_));
                    self.idle_half = keeps_waker.then(rt::WakeGate::default);
                }
            }
            (Frame::Fallback { confirmed }, Some(received)) if confirmed <= received => {
                self.repeated = received - confirmed;
                self.idle_half = None;
                self.state = State::Quic;
            }
            _ => return Err(LinkError::Stream(CloseCode::Malformed)),
        }
        Ok(())
    }

    fn dial(&mut self, offer: Offer) {
        self.state = State::Quic;
        let Some(route) = &self.route else {
            return;
        };
        if rt::now() < self.dial_at {
            return;
        }
        self.dial_at = rt::now() + DIAL_INTERVAL;
        match route.dial(offer) {
            Ok(handshake) => self.state = State::Dialing(handshake),
            Err(error) => debug!(%error, "an offer of TCP is ignored"),
        }
    }
}

impl State {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
        route: Option<&dyn Route>,
    ) -> Poll<usize> {
        if let Self::Tcp(reader) = self {
            match ready!(reader.poll_read(cx, buffer, limit)) {
                Ok(len) => return Poll::Ready(len),
                Err(error) => self.close(&error, route),
            }
        }
        self.poll_paused(cx, route).map(|never| never)
    }

    /// Continues a handshake, or keeps a socket alive.
    fn poll_paused(&mut self, cx: &mut Context<'_>, route: Option<&dyn Route>) -> Poll<!> {
        if let Self::Dialing(handshake) = self {
            match ready!(handshake.as_mut().poll(cx)) {
                Ok(socket) => *self = Self::Connected(Box::new(SocketReader::new(socket))),
                Err(error) => self.close(&error, route),
            }
        }
        if let Self::Connected(reader) | Self::Tcp(reader) = self {
            let error = ready!(reader.poll_paused(cx));
            self.close(&error, route);
        }
        Poll::Pending
    }

    /// Drops a failed socket. The sender notices the failure too, and falls back.
    fn close(&mut self, error: &io::Error, route: Option<&dyn Route>) {
        debug!(%error, "the TCP socket is closed");
        if let (Self::Tcp(_), Some(route)) = (&*self, route) {
            route.note_reset();
        }
        *self = match self {
            Self::Tcp(reader) => Self::Failed {
                received: reader.received(),
            },
            _ => Self::Quic,
        };
    }
}
