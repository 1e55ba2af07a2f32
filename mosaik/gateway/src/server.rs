//! Accepts connections, and limits their number and their time.
//!
//! `axum::serve` sets no timeout for headers, so this module drives hyper itself.

use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    time::{Sleep, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};

use crate::{guard::Surplus, request::SEND_TIME};

/// The most connections that are served.
const MAX_CONNECTIONS: usize = 4096;
/// This number of further connections get a refusal. Any more are closed at once.
const MAX_SURPLUS: usize = 256;
/// The limit on the headers of a request, and on the bytes that wait for a socket: 32 KiB.
const MAX_BUFFER: usize = 32 * 1024;
/// A client that takes no byte for this time is cut off.
const STALL: Duration = Duration::from_secs(30);
/// The pause after a connection could not be accepted, as without a free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until `stopping` is cancelled. Returns the connections that are still finishing their requests.
pub(crate) async fn serve(
    listener: TcpListener,
    routes: Router,
    stopping: &CancellationToken,
) -> TaskTracker {
    let connections = TaskTracker::new();
    let refusing = routes.clone().layer(Extension(Surplus));
    let mut is_failing = false;
    while let Some(accepted) = stopping.run_until_cancelled(listener.accept()).await {
        let socket = match accepted {
            Ok((socket, _)) => socket,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    warn!(%error, "cannot accept connections");
                }
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        is_failing = false;
        let is_surplus = connections.len() >= MAX_CONNECTIONS;
        if connections.len() < MAX_CONNECTIONS + MAX_SURPLUS {
            let routes = if is_surplus { &refusing } else { &routes };
            let served = serve_one(socket, routes.clone(), is_surplus, stopping.clone());
            connections.spawn(async {
                if let Err(error) = served.await {
                    debug!(%error, "a connection has failed");
                }
            });
        }
    }
    connections.close();
    connections
}

async fn serve_one(
    socket: TcpStream,
    routes: Router,
    is_surplus: bool,
    stopping: CancellationToken,
) -> anyhow::Result<()> {
    socket.set_nodelay(true)?;
    // The comments of a quiet stream fit the kernel's buffer, so only the kernel notices that their client has vanished.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(STALL))?;
    let socket = TokioIo::new(Impatient {
        socket,
        stalled: None,
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(SEND_TIME)
            .max_buf_size(MAX_BUFFER)
            .keep_alive(!is_surplus)
            .serve_connection(socket, TowerToHyperService::new(routes))
    );
    if let Some(ended) = stopping.run_until_cancelled(&mut connection).await {
        return Ok(ended?);
    }
    connection.as_mut().graceful_shutdown();
    Ok(connection.await?)
}

/// A socket whose write fails after it has made no progress for [`STALL`].
struct Impatient {
    socket: TcpStream,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl Impatient {
    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Impatient {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Impatient {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.watch(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.watch(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
