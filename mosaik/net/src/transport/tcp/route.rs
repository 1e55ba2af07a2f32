//! The source of a stream's sockets. Tests replace it with sockets that fail.

use std::{io, pin::Pin, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    io::{AsyncBufRead, AsyncWrite},
    sync::OwnedSemaphorePermit,
};

use super::frame::Offer;

/// Opens authenticated sockets to one peer.
pub(super) trait Route: Send + Sync {
    /// Listens for one socket. Returns `None` if the route has no socket for now.
    fn listen(&self) -> io::Result<Option<(Offer, Handshake)>>;

    /// Follows the peer's offer.
    fn dial(&self, offer: Offer) -> io::Result<Handshake>;

    /// The round-trip time to the peer.
    fn rtt(&self) -> Duration;

    /// Notes that the other end has broken a socket.
    fn note_reset(&self) {}
}

/// Connects and authenticates a socket within a time limit.
pub(super) type Handshake = BoxFuture<'static, io::Result<Socket>>;

pub(super) struct Socket {
    pub(super) stream: Pin<Box<dyn Duplex>>,
    /// Counts the socket against the limit of the process.
    pub(super) _permit: OwnedSemaphorePermit,
}

/// A byte stream in both directions.
pub(super) trait Duplex: AsyncBufRead + AsyncWrite + Send {}

impl<T: AsyncBufRead + AsyncWrite + Send> Duplex for T {}
