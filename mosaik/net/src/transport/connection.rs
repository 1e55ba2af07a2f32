//! An authenticated connection to a peer, and the halves of its streams.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, watch},
};

#[cfg(any(test, feature = "sim"))]
use super::memory;
use super::{Alpn, CloseCode, LinkError, iroh};

/// Maximum length of a peer's close reason, in characters. Longer reasons are truncated.
const MAX_REASON: usize = 256;
/// After a reset, a live peer acknowledges a probe within this time and three round trips.
const PROBE_AFTER_RESET: Duration = Duration::from_millis(100);
/// How often [`Connection::falls_silent`] looks whether a packet has arrived.
const SILENCE_CHECK: Duration = Duration::from_millis(250);
/// A peer is silent if it has not acknowledged a probe within this time and three round trips.
const PROBE_AFTER_SILENCE: Duration = Duration::from_millis(200);

/// A mutually authenticated connection.
///
/// Clones share the connection; it closes when the last is dropped.
#[derive(Clone)]
pub struct Connection {
    pub(super) carrier: Carrier,
    pub(super) facts: Arc<Facts>,
}

/// The properties that the clones of a connection share.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) peer: PeerId,
    pub(super) boot: u64,
    pub(super) alpn: Alpn,
    pub(super) dialed: bool,
    pub(super) stable_id: u64,
    /// Changes whenever the other end breaks a TCP socket that carries a stream of this connection.
    pub(super) resets: watch::Sender<()>,
}

/// The underlying transport.
#[derive(Clone)]
pub(super) enum Carrier {
    Iroh(iroh::Connection),
    #[cfg(any(test, feature = "sim"))]
    Memory(memory::Connection),
}

/// A network path without a relay.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectPath {
    /// The local address, with port 0.
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    /// Whether the connection sends its data on this path.
    pub(super) is_selected: bool,
}

/// Why a connection is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closed {
    /// The code, [`CloseCode::TimedOut`] when the peer went silent.
    pub code: CloseCode,
    pub reason: String,
}

impl Closed {
    /// Truncates a peer-supplied reason and replaces its control characters, so that it is safe to
    /// print to a terminal.
    pub(super) fn sanitized(code: CloseCode, reason: &str) -> Self {
        let shown = reason.chars().take(MAX_REASON);
        let shown = shown.map(|c| {
            if is_control(c) {
                char::REPLACEMENT_CHARACTER
            } else {
                c
            }
        });
        Self {
            code,
            reason: shown.collect(),
        }
    }
}

/// Whether `c` is a control character or changes the text direction.
fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.reason.is_empty() {
            write!(f, "{}", self.code)
        } else {
            write!(f, "{}: {}", self.code, self.reason)
        }
    }
}

macro_rules! carried {
    ($carrier:expr, $inner:ident => $call:expr) => {
        match $carrier {
            Carrier::Iroh($inner) => $call,
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory($inner) => $call,
        }
    };
}

impl Connection {
    pub fn peer(&self) -> PeerId {
        self.facts.peer
    }

    /// The peer's incarnation: a random id per node start.
    pub fn boot(&self) -> u64 {
        self.facts.boot
    }

    pub(crate) fn alpn(&self) -> Alpn {
        self.facts.alpn
    }

    /// Whether this end dialed.
    pub fn dialed(&self) -> bool {
        self.facts.dialed
    }

    /// An id that is unique among the connections of this process.
    pub fn stable_id(&self) -> u64 {
        self.facts.stable_id
    }

    /// The smoothed round-trip time, once measured.
    pub fn rtt(&self) -> Option<Duration> {
        carried!(&self.carrier, c => c.rtt())
    }

    /// Whether the packets travel through a relay.
    pub fn is_relayed(&self) -> bool {
        matches!(&self.carrier, Carrier::Iroh(c) if c.is_relayed())
    }

    /// Whether both ends have the same protocol number. Otherwise admission closes the connection.
    pub(super) fn has_same_protocol(&self) -> bool {
        carried!(&self.carrier, c => c.has_same_protocol())
    }

    /// The addresses from which the peer's packets arrive.
    pub(super) fn remote_addr(&self) -> PeerAddr {
        carried!(&self.carrier, c => c.remote_addr())
    }

    /// Whether the streams have the frames with which their data can move to TCP.
    pub(super) fn has_tcp_frames(&self) -> bool {
        matches!(self.carrier, Carrier::Iroh(_))
    }

    pub(super) fn direct_paths(&self) -> Vec<DirectPath> {
        match &self.carrier {
            Carrier::Iroh(c) => c.direct_paths(),
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory(_) => Vec::new(),
        }
    }

    /// A counter that changes whenever a packet arrives from the peer, including keep-alives.
    pub fn activity(&self) -> u64 {
        carried!(&self.carrier, c => c.activity())
    }

    /// Probes the peer, and returns whether any packet arrives within `limit`.
    pub(super) async fn answers(&self, limit: Duration) -> bool {
        match &self.carrier {
            Carrier::Iroh(c) => c.answers(limit).await,
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory(c) => c.answers(limit).await,
        }
    }

    /// Completes when the peer's process has probably died, seconds before the connection times out.
    ///
    /// The kernel resets the TCP sockets of a dead process. A live peer or a firewall may reset a socket too, but
    /// then QUIC still answers. Never completes for a connection without a stream on TCP.
    pub async fn seems_dead(&self) {
        let mut resets = self.facts.resets.subscribe();
        // This connection holds the sender, so the channel stays open.
        while resets.changed().await.is_ok() {
            let limit = PROBE_AFTER_RESET + 3 * self.rtt().unwrap_or_default();
            // The last packets of a dead peer can arrive after the reset, and pass for the first answer.
            let is_alive = self.answers(limit).await && self.answers(limit).await;
            if !is_alive && self.is_open() {
                return;
            }
        }
    }

    /// Completes within about 0.7 s after the peer has stopped answering, seconds before the connection times out.
    ///
    /// A quiet connection is probed twice a second, however many callers wait. A lossy link or a busy peer can look
    /// silent too, so the caller should try another peer without giving this one up.
    pub async fn falls_silent(&self) {
        let mut seen = self.activity();
        loop {
            rt::sleep(SILENCE_CHECK).await;
            let before = std::mem::replace(&mut seen, self.activity());
            if before == seen {
                let limit = PROBE_AFTER_SILENCE + 3 * self.rtt().unwrap_or_default();
                if !self.answers(limit).await {
                    return;
                }
            }
        }
    }

    /// Opens a stream. The peer sees the stream only when its first bytes arrive.
    pub async fn open_bi(&self) -> Result<(SendHalf, RecvHalf), LinkError> {
        match &self.carrier {
            Carrier::Iroh(c) => c.open_bi().await,
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory(c) => c.open_bi().await,
        }
    }

    /// Waits for a stream that the peer opens.
    pub async fn accept_bi(&self) -> Result<(SendHalf, RecvHalf), LinkError> {
        match &self.carrier {
            Carrier::Iroh(c) => c.accept_bi().await,
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory(c) => c.accept_bi().await,
        }
    }

    /// Closes the connection and all its streams immediately. Undelivered data is lost.
    pub fn close(&self, code: CloseCode, reason: &str) {
        carried!(&self.carrier, c => c.close(code, reason));
    }

    /// Waits until the connection is closed.
    pub async fn closed(&self) -> Closed {
        let Closed { code, reason } = carried!(&self.carrier, c => c.closed().await);
        Closed::sanitized(code, &reason)
    }

    /// Whether this end has not yet observed a close.
    pub fn is_open(&self) -> bool {
        carried!(&self.carrier, c => c.close_reason().is_none())
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.facts.peer)
            .field("alpn", &self.facts.alpn)
            .field("stable_id", &self.facts.stable_id)
            .finish_non_exhaustive()
    }
}

/// The sending half of a stream.
///
/// Dropping it without [`finish`](SendHalf::finish) looks like a clean end to the carrier, so links
/// mark their ends in-band.
pub enum SendHalf {
    Iroh(iroh::SendHalf),
    Layered(Box<dyn SendLayer>),
    #[cfg(any(test, feature = "sim"))]
    Memory(memory::SendHalf),
}

impl SendHalf {
    /// Writes all of `bytes`, waiting for room.
    pub async fn write_all(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        match self {
            Self::Iroh(half) => half.write_all(bytes).await,
            Self::Layered(layer) => layer.write(&mut [Bytes::copy_from_slice(bytes)]).await,
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.write_all(bytes).await,
        }
    }

    /// Writes all of `chunks` without copying them, waiting for room. If the call is cancelled,
    /// `chunks` holds exactly the unwritten bytes.
    pub async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        match self {
            Self::Iroh(half) => half.write_chunks(chunks).await,
            Self::Layered(layer) => layer.write(chunks).await,
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.write_chunks(chunks).await,
        }
    }

    /// Lets a stream that may move to TCP upgrade, or leave a stalled socket. The owner of such a stream must await
    /// this between its writes. Completes only if the stream fails. Cancel-safe.
    pub async fn upkeep(&mut self) -> LinkError {
        while let Self::Layered(layer) = self
            && let Some(step) = layer.drive()
        {
            if let Err(error) = step.await {
                return error;
            }
        }
        std::future::pending().await
    }

    /// How long a change of carrier can hold data back.
    pub fn longest_pause(&self) -> Duration {
        if let Self::Layered(layer) = self {
            return layer.longest_pause();
        }
        Duration::ZERO
    }

    /// Ends the stream, and waits until the peer acknowledges all data or stops reading.
    pub async fn finish(&mut self) -> Result<(), LinkError> {
        match self {
            Self::Iroh(half) => half.finish().await,
            Self::Layered(layer) => layer.finish().await,
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.finish().await,
        }
    }

    /// Aborts the stream. Undelivered data is lost.
    pub fn reset(&mut self, code: CloseCode) {
        match self {
            Self::Iroh(half) => half.reset(code),
            Self::Layered(layer) => layer.reset(code),
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.reset(code),
        }
    }
}

/// The receiving half of a stream.
pub enum RecvHalf {
    Iroh(iroh::RecvHalf),
    Layered(Box<dyn RecvLayer>),
    #[cfg(any(test, feature = "sim"))]
    Memory(memory::RecvHalf),
}

impl RecvHalf {
    /// Waits for data and appends it to `buffer`, up to the spare capacity. Returns zero at the end
    /// of the stream. Cancel-safe.
    pub async fn read_buf(&mut self, buffer: &mut BytesMut) -> Result<usize, LinkError> {
        self.read_up_to(buffer, usize::MAX).await
    }

    /// Like `read_buf`, but reads at most `limit` bytes.
    pub(super) async fn read_up_to(
        &mut self,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Result<usize, LinkError> {
        match self {
            Self::Iroh(half) => half.read_up_to(buffer, limit).await,
            Self::Layered(layer) => {
                debug_assert_eq!(limit, usize::MAX, "only a layer limits its reads");
                layer.read(buffer).await
            }
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.read_up_to(buffer, limit).await,
        }
    }

    /// Reads nothing, but keeps a TCP socket alive. Cancel-safe.
    pub(super) async fn pause(&mut self) -> ! {
        if let Self::Layered(layer) = self {
            layer.pause().await
        } else {
            std::future::pending().await
        }
    }

    /// Whether the data arrives over TCP.
    pub(super) fn is_tcp(&mut self) -> bool {
        match self {
            Self::Layered(layer) => layer.is_tcp(),
            _ => false,
        }
    }

    /// Asks the peer to stop sending.
    pub fn stop(&mut self, code: CloseCode) {
        match self {
            Self::Iroh(half) => half.stop(code),
            Self::Layered(layer) => layer.stop(code),
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(half) => half.stop(code),
        }
    }
}

/// A protocol on top of another [`SendHalf`]. Its futures contain those of that half, so they need boxes.
pub trait SendLayer: Send + Sync {
    /// Takes all of `chunks`, and waits until they are written.
    fn write(&mut self, chunks: &mut [Bytes]) -> BoxFuture<'_, Result<(), LinkError>>;
    /// The next step between writes, if one can come.
    fn drive(&mut self) -> Option<BoxFuture<'_, Result<(), LinkError>>>;
    fn longest_pause(&self) -> Duration;
    fn finish(&mut self) -> BoxFuture<'_, Result<(), LinkError>>;
    fn reset(&mut self, code: CloseCode);
}

/// The other end of a [`SendLayer`].
pub trait RecvLayer: Send + Sync {
    fn read<'a>(&'a mut self, buffer: &'a mut BytesMut) -> BoxFuture<'a, Result<usize, LinkError>>;
    fn pause(&mut self) -> BoxFuture<'_, !>;
    fn is_tcp(&mut self) -> bool;
    fn stop(&mut self, code: CloseCode);
}

impl fmt::Debug for SendHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SendHalf").finish_non_exhaustive()
    }
}

impl fmt::Debug for RecvHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecvHalf").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_reason_is_sanitized() {
        let sanitized = |reason: &str| Closed::sanitized(CloseCode::Done, reason).reason;
        assert_eq!(sanitized("another network; é ✓"), "another network; é ✓");
        let shown = sanitized("\x1b]0;owned\x07\r\n\u{202e}txt\u{9b}2J");
        assert_eq!(
            shown,
            "\u{fffd}]0;owned\u{fffd}\u{fffd}\u{fffd}\u{fffd}txt\u{fffd}2J"
        );
        assert_eq!(sanitized(&"x".repeat(10_000)).len(), MAX_REASON);
    }
}
