//! The halves of an in-memory stream.
//!
//! As in QUIC, a write completes once its bytes fit into the stream's window. On a route with
//! unlimited bandwidth, they depart at once. Otherwise a stream sends only a few packets in each
//! turn, and then waits until the route has transmitted them. So the route's queue stays short, and
//! a ping or a new connection doesn't wait for the megabytes of another stream.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::{Buf as _, Bytes, BytesMut};
use mosaik_base::rt::{self, Instant, watch};
use tokio::sync::{Notify, mpsc};

use super::{
    fabric::Direction,
    passage::{self, Passage},
};
use crate::transport::{CloseCode, Closed, LinkError, STREAM_WINDOW};

/// One direction of a stream: bytes that become readable when they arrive, bounded like a QUIC window.
#[derive(Debug, Default)]
struct Pipe {
    flow: Mutex<Flow>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Flow {
    /// Written bytes that wait for the stream's turn. [`send_backlog`] sends them.
    backlog: VecDeque<Bytes>,
    /// When the stream may send again, if its route has limited bandwidth.
    next_turn: Option<Instant>,
    /// Unread segments with their arrival times.
    segments: VecDeque<(Instant, Bytes)>,
    /// The size of `backlog` and `segments`.
    buffered: usize,
    /// Arrival time of the last sent segment.
    last: Option<Instant>,
    /// Whether the end of the stream waits behind the backlog.
    is_ending: bool,
    /// Arrival time of the end of the stream.
    end: Option<Instant>,
    /// Arrival time and code of the sender's reset.
    reset: Option<(Instant, CloseCode)>,
    /// Arrival time and code of the receiver's stop request.
    stopped: Option<(Instant, CloseCode)>,
}

impl Pipe {
    fn flow(&self) -> MutexGuard<'_, Flow> {
        rt::lock(&self.flow)
    }
}

/// The connection state shared by both stream halves at one end.
#[derive(Clone, Debug)]
pub(super) struct Side {
    /// When and why this end was closed.
    pub(super) closed: watch::Receiver<Option<(Instant, Closed)>>,
    /// The outgoing route.
    pub(super) out: watch::Receiver<Passage>,
    /// The incoming route.
    pub(super) back: watch::Receiver<Passage>,
    /// The direction in which this end sends.
    pub(super) direction: Direction,
}

/// Both halves of a stream at one end.
pub(super) type Halves = (SendHalf, RecvHalf);

/// A new stream; the other end gets its halves through `accept` with the first bytes.
pub(super) fn open(near: &Side, far: &Side, accept: mpsc::Sender<Halves>) -> Halves {
    let out = Arc::new(Pipe::default());
    let back = Arc::new(Pipe::default());
    let sender = |pipe: &Arc<Pipe>, side: &Side| SendHalf {
        pipe: pipe.clone(),
        side: side.clone(),
        unannounced: None,
    };
    let receiver = |pipe: &Arc<Pipe>, side: &Side| RecvHalf {
        pipe: pipe.clone(),
        side: side.clone(),
    };
    let mut send = sender(&out, near);
    let halves = (sender(&back, far), receiver(&out, far));
    send.unannounced = Some(Box::new(Unannounced { accept, halves }));
    (send, receiver(&back, near))
}

/// A stream that the other end has not been notified of yet.
#[derive(Debug)]
struct Unannounced {
    accept: mpsc::Sender<Halves>,
    halves: Halves,
}

/// The sending half of an in-memory stream.
#[derive(Debug)]
pub struct SendHalf {
    pipe: Arc<Pipe>,
    side: Side,
    unannounced: Option<Box<Unannounced>>,
}

impl SendHalf {
    pub(in crate::transport) async fn write_all(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        self.write(&mut Bytes::copy_from_slice(bytes)).await
    }

    pub(in crate::transport) async fn write_chunks(
        &mut self,
        chunks: &mut [Bytes],
    ) -> Result<(), LinkError> {
        for chunk in chunks {
            self.write(chunk).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &mut Bytes) -> Result<(), LinkError> {
        while !bytes.is_empty() {
            let Self { pipe, side, .. } = self;
            let direction = side.direction.clone();
            side.open()?;
            let pushed = side.step(pipe, |flow| {
                if let Some((due, code)) = flow.stopped {
                    return Step::Due(due, Some(Err(LinkError::Stream(code))));
                }
                let room = (STREAM_WINDOW as usize).saturating_sub(flow.buffered);
                if room == 0 {
                    return Step::Wait;
                }
                let had_backlog = !flow.backlog.is_empty();
                flow.push(&direction, bytes.split_to(room.min(bytes.len())));
                let begins_backlog = !had_backlog && !flow.backlog.is_empty();
                Step::Done(Ok((flow.last, begins_backlog)))
            });
            let (due, begins_backlog) = pushed.await??;
            if begins_backlog {
                rt::spawn_detached(send_backlog(self.pipe.clone(), self.side.clone()));
            }
            if let Some(due) = due {
                self.announce(due);
            }
        }
        Ok(())
    }

    /// Delivers the stream to the other end together with its first data, due at `due`.
    fn announce(&mut self, due: Instant) {
        let Some(unannounced) = self.unannounced.take() else {
            return;
        };
        let Unannounced { accept, halves } = *unannounced;
        if due <= rt::now() && self.side.out.borrow().arrival(due) == Some(due) {
            return deliver(&accept, halves);
        }
        // Data in flight still arrives if this end closes, but not if the other end closes.
        let mut out = self.side.out.clone();
        let mut closed = halves.1.side.closed.clone();
        rt::spawn_detached(async move {
            tokio::select! {
                biased;
                () = passage::arrived(&mut out, due) => deliver(&accept, halves),
                _ = closed.wait_for(Option::is_some) => {}
            }
        });
    }

    /// Ends the stream, and waits until the other end's transport has acknowledged all data.
    pub(in crate::transport) async fn finish(&mut self) -> Result<(), LinkError> {
        let end = match self.end() {
            Some(end) => end,
            None => self.backlog_sent().await?,
        };
        self.announce(end);
        let Self { pipe, side, .. } = self;
        let mut out = side.out.clone();
        let mut back = side.back.clone();
        let answer = side.direction.latency_back();
        let acknowledged = async {
            passage::arrived(&mut out, end).await;
            passage::arrived(&mut back, rt::now() + answer).await;
        };
        let given_up = side.step(pipe, |flow| match flow.stopped {
            Some((due, code)) if flow.buffered > 0 => Step::Due(due, Some(code)),
            _ => Step::Wait,
        });
        tokio::select! {
            biased;
            given_up = given_up => Err(given_up.map_or_else(|error| error, LinkError::Stream)),
            () = acknowledged => Ok(()),
        }
    }

    /// Marks the end of the stream. Returns when the marker reaches the receiver, unless the marker
    /// waits behind a backlog.
    fn end(&self) -> Option<Instant> {
        let end = self.pipe.flow().send_end(&self.side.direction);
        self.pipe.changed.notify_waiters();
        end
    }

    /// Waits until the end of the stream has left, and returns its arrival time.
    async fn backlog_sent(&mut self) -> Result<Instant, LinkError> {
        let Self { pipe, side, .. } = self;
        let sent = side.step(pipe, |flow| match (flow.end, flow.stopped, flow.reset) {
            (Some(end), ..) => Step::Done(Ok(end)),
            (_, Some((due, code)), _) => Step::Due(due, Some(Err(LinkError::Stream(code)))),
            (_, _, Some((_, code))) => Step::Done(Err(LinkError::Stream(code))),
            (None, None, None) => Step::Wait,
        });
        sent.await?
    }

    pub(in crate::transport) fn reset(&mut self, code: CloseCode) {
        let due = self.side.direction.send(&[]);
        self.announce(due);
        self.pipe.flow().reset = Some((due, code));
        self.pipe.changed.notify_waiters();
    }
}

/// Sends a stream's backlog turn by turn, until it is empty or the stream has failed.
async fn send_backlog(pipe: Arc<Pipe>, mut side: Side) {
    loop {
        let turn = pipe.flow().next_turn.unwrap_or_else(rt::now);
        tokio::select! {
            biased;
            _ = side.closed.wait_for(Option::is_some) => return,
            // A cut postpones the turn.
            () = passage::arrived(&mut side.out, turn) => {}
        }
        let mut flow = pipe.flow();
        let is_stopped = flow.stopped.is_some_and(|(due, _)| due <= rt::now());
        if is_stopped || flow.reset.is_some() {
            return;
        }
        flow.take_turn(&side.direction);
        if flow.is_ending {
            flow.send_end(&side.direction);
        }
        pipe.changed.notify_waiters();
        if flow.backlog.is_empty() {
            return;
        }
    }
}

fn deliver(accept: &mpsc::Sender<Halves>, halves: Halves) {
    if accept.try_send(halves).is_err() {
        tracing::debug!("dropping stream: accept queue is full or closed");
    }
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        self.end();
    }
}

/// The receiving half of an in-memory stream.
#[derive(Debug)]
pub struct RecvHalf {
    pipe: Arc<Pipe>,
    side: Side,
}

impl RecvHalf {
    pub(in crate::transport) async fn read_up_to(
        &mut self,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Result<usize, LinkError> {
        let Self { pipe, side } = self;
        let back = side.back.clone();
        let closed = side.closed.clone();
        // Data that arrived before the connection closed can still be read.
        let here = |due| {
            let arrival = back.borrow().arrival(due);
            let until = closed.borrow().as_ref().map_or_else(rt::now, |(at, _)| *at);
            arrival.is_some_and(|arrival| arrival <= until)
        };
        side.step(pipe, |flow| {
            if let Some((due, code)) = flow.reset
                && here(due)
            {
                return Step::Done(Err(LinkError::Stream(code)));
            }
            match flow.segments.front() {
                Some((due, _)) if here(*due) => Step::Done(Ok(flow.take(buffer, limit))),
                Some((due, _)) => Step::Due(*due, None),
                None => match (flow.reset, flow.end) {
                    (Some((due, _)), _) => Step::Due(due, None),
                    (None, Some(end)) => Step::Due(end, Some(Ok(0))),
                    (None, None) => Step::Wait,
                },
            }
        })
        .await?
    }

    pub(in crate::transport) fn stop(&mut self, code: CloseCode) {
        let due = self.side.direction.send(&[]);
        self.pipe.flow().stopped.get_or_insert((due, code));
        self.pipe.changed.notify_waiters();
    }
}

impl Drop for RecvHalf {
    fn drop(&mut self) {
        self.stop(CloseCode::Done);
    }
}

impl Flow {
    /// Takes written bytes, and begins to send them if it is the stream's turn.
    fn push(&mut self, direction: &Direction, bytes: Bytes) {
        let has_turn =
            self.backlog.is_empty() && self.next_turn.is_none_or(|turn| turn <= rt::now());
        self.buffered += bytes.len();
        self.backlog.push_back(bytes);
        if has_turn {
            self.take_turn(direction);
        }
    }

    /// Sends as much of the backlog as one turn allows.
    fn take_turn(&mut self, direction: &Direction) {
        let limit = direction.turn_bytes();
        let mut left = limit.unwrap_or(usize::MAX);
        while left > 0
            && let Some(mut rest) = self.backlog.pop_front()
        {
            let bytes = rest.split_to(left.min(rest.len()));
            if !rest.is_empty() {
                self.backlog.push_front(rest);
            }
            left -= bytes.len();
            let due = direction.send(&bytes);
            // Segments of one stream arrive in order.
            let due = due.max(self.last.unwrap_or(due));
            self.last = Some(due);
            self.segments.push_back((due, bytes));
        }
        self.next_turn = limit.and_then(|_| direction.next_turn());
    }

    /// Sends the end of the stream, and returns its arrival time. Behind a backlog, only notes it.
    fn send_end(&mut self, direction: &Direction) -> Option<Instant> {
        self.is_ending = !self.backlog.is_empty();
        if self.is_ending {
            return None;
        }
        let due = direction.send(&[]);
        let due = due.max(self.last.unwrap_or(due));
        Some(*self.end.get_or_insert(due))
    }

    /// Moves bytes from the first segment to `buffer`, and returns their count.
    fn take(&mut self, buffer: &mut BytesMut, limit: usize) -> usize {
        let Some((_, segment)) = self.segments.front_mut() else {
            return 0;
        };
        let spare = (buffer.capacity() - buffer.len()).max(1);
        let take = spare.min(segment.len()).min(limit);
        buffer.extend_from_slice(&segment[..take]);
        segment.advance(take);
        if segment.is_empty() {
            self.segments.pop_front();
        }
        self.buffered -= take;
        take
    }
}

/// The result of trying an operation on a pipe.
enum Step<T> {
    Done(T),
    /// Retry when the pipe changes.
    Wait,
    /// Wait for the data due at this time. Then return the value, or retry if it is `None`.
    Due(Instant, Option<T>),
}

impl Side {
    /// Returns an error if this end is closed.
    fn open(&self) -> Result<(), LinkError> {
        match &*self.closed.borrow() {
            Some((_, closed)) => Err(LinkError::Connection(closed.clone())),
            None => Ok(()),
        }
    }

    /// Retries `act` whenever the pipe changes or awaited data arrives, until `act` completes or
    /// the connection closes.
    async fn step<T>(
        &mut self,
        pipe: &Pipe,
        mut act: impl FnMut(&mut Flow) -> Step<T>,
    ) -> Result<T, LinkError> {
        loop {
            let changed = pipe.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            self.closed.mark_unchanged();
            let (due, outcome) = match act(&mut pipe.flow()) {
                Step::Done(done) => {
                    pipe.changed.notify_waiters();
                    return Ok(done);
                }
                Step::Wait => (None, None),
                Step::Due(due, outcome) => (Some(due), outcome),
            };
            self.open()?;
            let back = &mut self.back;
            let arrives = async move {
                match due {
                    Some(due) => passage::arrived(back, due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                result = self.closed.changed() => {
                    if result.is_err() {
                        return Err(LinkError::Truncated);
                    }
                }
                () = arrives => {
                    if let Some(outcome) = outcome {
                        return Ok(outcome);
                    }
                }
                () = changed => {}
            }
        }
    }
}
