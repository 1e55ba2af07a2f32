//! The sender's end of a socket: writes data, reads confirmations, and detects a stall.

use std::{
    io::{self, ErrorKind, IoSlice},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::rt::{self, Instant};

use super::{route::Socket, socket_reader::CONFIRM_DELAY, unconfirmed::Unconfirmed};

/// Writing pauses at this number of unconfirmed bytes.
const MAX_IN_FLIGHT: u64 = 16 * 1024 * 1024;
/// Maximum number of chunks in one write.
const MAX_CHUNKS: usize = 64;

pub(super) struct SocketWriter {
    socket: Socket,
    reads: rt::WakeGate,
    data: Unconfirmed,
    /// Whether the kernel has taken all data.
    is_flushed: bool,
    /// The received part of the next confirmation, which is a little-endian `u64`.
    confirmation: Vec<u8>,
    /// Whether the last confirmation repeated its offset.
    is_reader_paused: bool,
    /// How long data may wait for the next confirmation.
    timeout: Duration,
    waiting_since: Instant,
    timer: BoxFuture<'static, ()>,
}

/// Why a sender gives up its socket.
#[derive(Debug)]
pub(super) enum SocketEnd {
    Unused,
    Failed(io::Error),
}

impl SocketWriter {
    pub(super) fn new(socket: Socket, rtt: Duration) -> Self {
        let timeout = 3 * CONFIRM_DELAY + 4 * rtt;
        Self {
            socket,
            reads: rt::WakeGate::default(),
            data: Unconfirmed::default(),
            is_flushed: true,
            confirmation: Vec::new(),
            is_reader_paused: false,
            timeout,
            waiting_since: rt::now(),
            timer: Box::pin(rt::sleep_until(rt::now() + timeout)),
        }
    }

    pub(super) fn push(&mut self, chunk: Bytes) {
        if self.data.is_empty() {
            self.waiting_since = rt::now();
        }
        self.data.push(chunk);
        self.is_flushed = false;
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.is_flushed
    }

    /// Whether the receiver is still reading unconfirmed data.
    pub(super) fn is_draining(&self) -> bool {
        !self.data.is_empty() && !self.is_reader_paused
    }

    /// Closes the socket.
    pub(super) fn into_unconfirmed(self) -> Unconfirmed {
        self.data
    }

    /// Completes when all data is flushed, or a confirmation arrives.
    pub(super) fn poll_progress(
        &mut self,
        cx: &mut Context<'_>,
        idle_at: Instant,
    ) -> Poll<Result<(), SocketEnd>> {
        let flushed =
            !self.is_flushed && self.poll_write(cx).map_err(SocketEnd::Failed)?.is_ready();
        let confirmed = self
            .poll_confirmation(cx)
            .map_err(SocketEnd::Failed)?
            .is_ready();
        // The timer is polled after progress too, because a stalled socket accepts writes until its
        // buffer is full.
        while self.timer.as_mut().poll(cx).is_ready() {
            let now = rt::now();
            let since = if self.data.is_empty() {
                now
            } else {
                self.waiting_since
            };
            if now >= since + self.timeout {
                return Poll::Ready(Err(SocketEnd::Failed(ErrorKind::TimedOut.into())));
            }
            if now >= idle_at {
                return Poll::Ready(Err(SocketEnd::Unused));
            }
            self.timer = Box::pin(rt::sleep_until(since + self.timeout));
        }
        if flushed || confirmed {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.data.unwritten().is_empty() && self.data.in_flight() < MAX_IN_FLIGHT {
            let chunks = self.data.unwritten().iter().take(MAX_CHUNKS);
            let slices: Vec<_> = chunks.map(|chunk| IoSlice::new(chunk)).collect();
            match ready!(self.socket.stream.as_mut().poll_write_vectored(cx, &slices))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                len => self.data.on_written(len),
            }
        }
        ready!(self.socket.stream.as_mut().poll_flush(cx))?;
        self.is_flushed = self.data.unwritten().is_empty();
        // If data is left, the next confirmation wakes the task.
        if self.is_flushed {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    fn poll_confirmation(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let offset = loop {
            if let Some(offset) = self.confirmation.first_chunk() {
                break u64::from_le_bytes(*offset);
            }
            let stream = self.socket.stream.as_mut();
            let input = ready!(self.reads.poll(cx, |cx| stream.poll_fill_buf(cx)))?;
            if input.is_empty() {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
            let len = input.len().min(size_of::<u64>() - self.confirmation.len());
            self.confirmation.extend_from_slice(&input[..len]);
            self.socket.stream.as_mut().consume(len);
        };
        self.confirmation.clear();
        let in_flight = self.data.in_flight();
        if !self.data.confirm(offset) {
            return Poll::Ready(Err(io::Error::other(
                "the confirmation is outside the bytes in flight",
            )));
        }
        self.is_reader_paused = in_flight == self.data.in_flight();
        self.waiting_since = rt::now();
        Poll::Ready(Ok(()))
    }
}
