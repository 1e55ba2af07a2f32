//! The receiver's end of a socket: reads data and confirms it.

use std::{
    io::{self, ErrorKind},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use futures::future::BoxFuture;
use mosaik_base::rt;

use super::route::Socket;

/// The longest delay of a confirmation.
pub(super) const CONFIRM_DELAY: Duration = Duration::from_millis(200);
/// This number of bytes is confirmed without delay.
const CONFIRM_BYTES: u64 = 512 * 1024;

pub(super) struct SocketReader {
    socket: Socket,
    reads: rt::WakeGate,
    received: u64,
    confirmed: u64,
    /// The part of the last confirmation that is not written. `None` once it is flushed.
    confirmation: Option<Vec<u8>>,
    timer: Option<BoxFuture<'static, ()>>,
}

impl SocketReader {
    pub(super) fn new(socket: Socket) -> Self {
        Self {
            socket,
            reads: rt::WakeGate::default(),
            received: 0,
            confirmed: 0,
            confirmation: None,
            timer: None,
        }
    }

    /// The number of bytes that `poll_read` has returned.
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Fills the spare capacity of `buffer`, with at most `limit` bytes. On error, `buffer` is unchanged.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Poll<io::Result<usize>> {
        while self.poll_confirm(cx, false)?.is_ready() {}
        let mut total = 0;
        let room = limit.min(buffer.capacity() - buffer.len());
        while total < room {
            let stream = self.socket.stream.as_mut();
            let input = match self.reads.poll(cx, |cx| stream.poll_fill_buf(cx)) {
                Poll::Ready(Ok(input)) if !input.is_empty() => input,
                // A failed socket fails the next read too.
                _ if total > 0 => break,
                other => {
                    return other.map(|result| result.and(Err(ErrorKind::UnexpectedEof.into())));
                }
            };
            let len = input.len().min(room - total);
            buffer.extend_from_slice(&input[..len]);
            self.socket.stream.as_mut().consume(len);
            total += len;
        }
        self.received += total as u64;
        Poll::Ready(Ok(total))
    }

    /// Repeats the confirmation while nothing is read, so that the sender does not suspect the socket.
    pub(super) fn poll_paused(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            if let Err(error) = ready!(self.poll_confirm(cx, true)) {
                return Poll::Ready(error);
            }
        }
    }

    /// Sends one confirmation when it is due.
    fn poll_confirm(&mut self, cx: &mut Context<'_>, is_paused: bool) -> Poll<io::Result<()>> {
        if self.confirmation.is_none() {
            match self.received - self.confirmed {
                0 if !is_paused => return Poll::Pending,
                0..CONFIRM_BYTES => {
                    let timer = self
                        .timer
                        .get_or_insert_with(|| Box::pin(rt::sleep(CONFIRM_DELAY)));
                    ready!(timer.as_mut().poll(cx));
                }
                _ => {}
            }
            self.timer = None;
            self.confirmed = self.received;
        }
        let bytes = self
            .confirmation
            .get_or_insert_with(|| self.confirmed.to_le_bytes().into());
        while !bytes.is_empty() {
            match ready!(self.socket.stream.as_mut().poll_write(cx, bytes))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                len => bytes.drain(..len),
            };
        }
        ready!(self.socket.stream.as_mut().poll_flush(cx))?;
        self.confirmation = None;
        Poll::Ready(Ok(()))
    }
}
