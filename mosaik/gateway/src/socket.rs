//! A client's socket, with the time limits that hyper lacks.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    net::TcpStream,
    time::{Sleep, sleep, timeout},
};

use crate::{request::SEND_TIME, sync::lock};

/// A client that takes no byte for this time is cut off.
const STALL: Duration = Duration::from_secs(30);
/// A closing socket waits this long for each further byte of its client.
const LINGER: Duration = Duration::from_secs(2);

/// A socket that fails if its client sends its headers too slowly, or reads nothing.
pub(crate) struct Socket {
    stream: TcpStream,
    phase: Arc<Mutex<Phase>>,
    stalled: Option<Pin<Box<Sleep>>>,
}

/// The phase of a connection. We track it because hyper uses one timeout for both idle connections and slow headers.
pub(crate) enum Phase {
    /// The first byte of a request.
    Idle,
    /// The rest of the headers, until this timer ends.
    Headers(Pin<Box<Sleep>>),
    /// The body, or the route.
    Serving,
}

impl Socket {
    /// The caller sets the `phase` whenever a request has arrived, and whenever it has been answered.
    pub(crate) fn new(stream: TcpStream, phase: Arc<Mutex<Phase>>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        // The comments of a quiet stream fit the kernel's buffer, so only the kernel notices that their client has vanished.
        #[cfg(target_os = "linux")]
        SockRef::from(&stream).set_tcp_user_timeout(Some(STALL))?;
        Ok(Self {
            stream,
            phase,
            stalled: None,
        })
    }

    /// Discards what the client is still sending, and then closes.
    ///
    /// Closing a socket with unread bytes resets the connection, and the client loses the response (RFC 9112, 9.6).
    /// nginx then even takes the gateway for dead.
    pub(crate) async fn close(mut self) {
        // Any error means that the client is gone, so nothing is left to protect.
        if self.stream.shutdown().await.is_err() {
            return;
        }
        let mut discarded = vec![0; 16 * 1024];
        let discard = async {
            while let Ok(Ok(1..)) = timeout(LINGER, self.stream.read(&mut discarded)).await {}
        };
        timeout(SEND_TIME, discard).await.unwrap_or_default();
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let mut phase = lock(&self.phase);
        match (&mut *phase, &read) {
            (Phase::Idle, Poll::Ready(_)) => *phase = Phase::Headers(Box::pin(sleep(SEND_TIME))),
            (Phase::Headers(timer), Poll::Pending) => {
                ready!(timer.as_mut().poll(cx));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            _ => {}
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL)));
        ready!(stalled.as_mut().poll(cx));
        self.stalled = None;
        // The kernel reports a socket as writable only once a third of its buffer is free, which takes a slow
        // reader minutes. But a write succeeds as soon as the client has taken anything.
        let written = SockRef::from(&self.stream).send_vectored(slices);
        Poll::Ready(written.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => error,
        }))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Leaves the shutdown to [`close`](Self::close).
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
