//! The sending half of a stream that may move to TCP.

use std::{
    future::poll_fn,
    io::ErrorKind,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::rt::Instant;
use tracing::{debug, info};

use super::{
    frame::Frame,
    route::{Handshake, Route, Socket},
    schedule::OfferSchedule,
    socket_writer::{SocketEnd, SocketWriter},
};
use crate::transport::{CloseCode, LinkError, SendHalf};

/// The longest pause that a stalled socket causes, at round-trip times up to 50 ms.
const FALLBACK_PAUSE: Duration = Duration::from_secs(1);

/// Writes a byte stream to QUIC or to TCP. Between writes, its owner must await
/// [`drive`](Self::drive).
pub struct Sender {
    half: SendHalf,
    /// `None` if the receiver expects plain data without frames.
    route: Option<Box<dyn Route>>,
    /// Frames and data that the QUIC stream has not taken yet.
    backlog: Vec<Bytes>,
    state: State,
    schedule: OfferSchedule,
    may_offer: bool,
}

enum State {
    Quic,
    Listening(Handshake),
    Tcp(Box<SocketWriter>),
}

impl Sender {
    pub(super) fn new(half: SendHalf, route: Option<Box<dyn Route>>) -> Self {
        Self {
            half,
            route,
            backlog: Vec::new(),
            state: State::Quic,
            schedule: OfferSchedule::new(),
            may_offer: true,
        }
    }

    /// Keeps the stream on QUIC unless `pause` is long enough for a fallback.
    pub fn tolerating(mut self, pause: Duration) -> Self {
        self.may_offer = pause >= FALLBACK_PAUSE;
        self
    }

    pub fn is_tcp(&self) -> bool {
        matches!(self.state, State::Tcp(_))
    }

    /// How long a change of carrier can hold data back.
    pub(in crate::transport) fn longest_pause(&self) -> Duration {
        match self.route {
            Some(_) => FALLBACK_PAUSE,
            None => Duration::ZERO,
        }
    }

    /// Whether `drive` can complete before the next write.
    pub(in crate::transport) fn has_steps(&self) -> bool {
        !matches!(self.state, State::Quic) || !self.backlog.is_empty()
    }

    /// Drains `chunks` into the stream, and waits until a carrier has taken them.
    pub async fn write_chunks(&mut self, chunks: &mut Vec<Bytes>) -> Result<(), LinkError> {
        let len = chunks.iter().map(Bytes::len).sum();
        if self.may_offer && self.schedule.on_write(len) && matches!(self.state, State::Quic) {
            self.offer()?;
        }
        self.queue(chunks)?;
        while !self.backlog.is_empty()
            || matches!(&self.state, State::Tcp(writer) if !writer.is_flushed())
        {
            self.drive().await?;
        }
        Ok(())
    }

    /// Waits for the next step of a write, an upgrade or a fallback, and takes it. Cancel-safe.
    pub async fn drive(&mut self) -> Result<(), LinkError> {
        tokio::select! {
            biased;
            step = poll_fn(|cx| self.state.poll_step(cx, self.schedule.idle_at())) => match step {
                Ok(None) => Ok(()),
                Ok(Some(socket)) => self.upgrade(socket),
                Err(end) => self.fall_back(end),
            },
            written = self.half.write_chunks(&mut self.backlog), if !self.backlog.is_empty() => {
                written.map(|()| self.backlog.clear())
            }
        }
    }

    /// Ends the stream, and waits until the peer acknowledges all data or stops reading.
    pub async fn finish(&mut self) -> Result<(), LinkError> {
        while matches!(&self.state, State::Tcp(writer) if writer.is_draining()) {
            self.drive().await?;
        }
        self.fall_back(SocketEnd::Unused)?;
        self.half.write_chunks(&mut self.backlog).await?;
        self.half.finish().await
    }

    /// Gives the unconfirmed data and `chunk` to QUIC, as far as QUIC takes them without a wait. For a destructor.
    pub(in crate::transport) fn write_last(&mut self, chunk: Bytes) -> Result<(), LinkError> {
        self.fall_back(SocketEnd::Unused)?;
        self.queue(&mut vec![chunk])?;
        let written = self.half.write_chunks(&mut self.backlog).now_or_never();
        written.unwrap_or(Err(LinkError::Truncated))
    }

    /// Aborts the stream. Undelivered data is lost.
    pub fn reset(&mut self, code: CloseCode) {
        self.state = State::Quic;
        self.half.reset(code);
    }

    fn queue(&mut self, chunks: &mut Vec<Bytes>) -> Result<(), LinkError> {
        if let State::Tcp(writer) = &mut self.state {
            chunks.drain(..).for_each(|chunk| writer.push(chunk));
            return Ok(());
        }
        if self.route.is_some() {
            let len = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            self.backlog.push(Frame::Data { len }.encode()?);
        }
        self.backlog.append(chunks);
        Ok(())
    }

    fn offer(&mut self) -> Result<(), LinkError> {
        match self.route.as_ref().map(|route| route.listen()) {
            None => {}
            Some(Ok(None)) => self.schedule.postpone(),
            Some(Ok(Some((offer, handshake)))) => {
                self.backlog.push(Frame::Offer(offer).encode()?);
                self.state = State::Listening(handshake);
            }
            Some(Err(error)) => self.fall_back(SocketEnd::Failed(error))?,
        }
        Ok(())
    }

    fn upgrade(&mut self, socket: Socket) -> Result<(), LinkError> {
        debug!("the stream moves to TCP");
        let rtt = self
            .route
            .as_ref()
            .map(|route| route.rtt())
            .unwrap_or_default();
        self.state = State::Tcp(Box::new(SocketWriter::new(socket, rtt)));
        self.backlog.push(Frame::Upgrade.encode()?);
        Ok(())
    }

    fn fall_back(&mut self, end: SocketEnd) -> Result<(), LinkError> {
        if let SocketEnd::Failed(error) = end {
            match error.kind() {
                // A receiver that ends its stream closes the socket before QUIC reports the end.
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe if self.is_tcp() => {
                    debug!(%error, "the receiver has closed the TCP socket");
                }
                _ => info!(%error, "TCP is unavailable, so the stream continues over QUIC"),
            }
            if let Some(route) = &self.route
                && self.is_tcp()
                && error.kind() != ErrorKind::TimedOut
            {
                route.note_reset();
            }
            self.schedule.back_off();
        }
        if let State::Tcp(writer) = std::mem::replace(&mut self.state, State::Quic) {
            let (confirmed, mut rest) = writer.into_unconfirmed().into_rest();
            self.backlog.push(Frame::Fallback { confirmed }.encode()?);
            self.queue(&mut rest)?;
        }
        Ok(())
    }
}

impl State {
    /// Returns the socket if the step completes a handshake.
    fn poll_step(
        &mut self,
        cx: &mut Context<'_>,
        idle_at: Instant,
    ) -> Poll<Result<Option<Socket>, SocketEnd>> {
        Poll::Ready(match self {
            Self::Quic => return Poll::Pending,
            Self::Listening(handshake) => ready!(handshake.as_mut().poll(cx))
                .map(Some)
                .map_err(SocketEnd::Failed),
            Self::Tcp(writer) => ready!(writer.poll_progress(cx, idle_at)).map(|()| None),
        })
    }
}
