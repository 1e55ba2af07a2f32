//! A connection between two endpoints of a fabric.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, Instant, watch},
};
use tokio::sync::mpsc;

use super::{
    Fabric, RecvHalf, SendHalf,
    passage::{self, Passage},
    stream::{self, Halves, Side},
};
use crate::transport::{Alpn, CONNECTION_IDLE, CloseCode, Closed, LinkError, connection};

/// Maximum number of streams waiting to be accepted.
const BACKLOG: usize = 4096;

/// One end of an in-memory connection; dropping the last clone closes it.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    end: Arc<EndGuard>,
}

/// Closes one end of the connection on drop.
#[derive(Debug)]
struct EndGuard {
    wire: Arc<Wire>,
    me: usize,
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.wire.close(self.me, CloseCode::Done, "");
    }
}

/// The state shared by both ends of a connection.
#[derive(Debug)]
pub(super) struct Wire {
    itself: Weak<Wire>,
    fabric: Fabric,
    alpn: Alpn,
    has_same_protocol: bool,
    keying: [u8; 32],
    /// The dialer's end, then the acceptor's end.
    pub(super) ends: [End; 2],
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) peer: PeerId,
    pub(super) socket: SocketAddr,
    /// When and why this end was closed.
    closed: watch::Sender<Option<(Instant, Closed)>>,
    /// The state of the outgoing route.
    out: watch::Sender<Passage>,
    /// Whether packets from the other end are arriving.
    receiving: watch::Sender<bool>,
    /// Simulates a count of received packets.
    activity: AtomicU64,
    /// Whether this end's host crashed.
    dead: AtomicBool,
    /// Streams that the other end opened.
    opened: mpsc::Sender<Halves>,
    accept: tokio::sync::Mutex<mpsc::Receiver<Halves>>,
}

impl End {
    fn new((peer, socket): (PeerId, SocketAddr)) -> Self {
        let (opened, accept) = mpsc::channel(BACKLOG);
        Self {
            peer,
            socket,
            closed: watch::Sender::new(None),
            out: watch::Sender::new(Passage::open(rt::now())),
            receiving: watch::Sender::new(true),
            activity: AtomicU64::new(0),
            dead: AtomicBool::new(false),
            opened,
            accept: tokio::sync::Mutex::new(accept),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    /// Whether this end has stopped sending packets.
    fn is_silent(&self) -> bool {
        self.dead.load(Ordering::Relaxed) || self.is_closed()
    }

    fn end(&self, code: CloseCode, reason: &str) {
        self.closed.send_if_modified(|closed| {
            let open = closed.is_none();
            if open {
                let reason = reason.into();
                *closed = Some((rt::now(), Closed { code, reason }));
            }
            open
        });
    }
}

impl Wire {
    pub(super) fn new(
        fabric: Fabric,
        alpn: Alpn,
        has_same_protocol: bool,
        keying: [u8; 32],
        [dialer, acceptor]: [(PeerId, SocketAddr); 2],
    ) -> Arc<Self> {
        Arc::new_cyclic(|itself| Self {
            itself: itself.clone(),
            fabric,
            alpn,
            has_same_protocol,
            keying,
            ends: [End::new(dialer), End::new(acceptor)],
        })
    }

    /// Applies the current cuts, pauses and crashes to both ends.
    pub(super) fn refresh(&self) {
        for (me, other) in [(0, 1), (1, 0)] {
            let from = &self.ends[me];
            let to = &self.ends[other];
            let (open, reachable) = self.fabric.reaches(from, to);
            let reachable = reachable && !from.is_silent();
            let passes = open && !from.dead.load(Ordering::Relaxed);
            let now = rt::now();
            from.out.send_if_modified(|out| {
                let changes = out.is_open() != passes;
                match passes {
                    true if changes => out.reopen(now + self.fabric.recovery()),
                    false if changes => out.close(now),
                    _ => {}
                }
                changes
            });
            let was_reachable = *to.receiving.borrow();
            if was_reachable != reachable {
                to.receiving.send_replace(reachable);
            }
            if was_reachable && !reachable {
                self.watch(other);
            }
        }
    }

    /// Starts the idle timer, which closes the end unless packets resume within `CONNECTION_IDLE`.
    fn watch(&self, me: usize) {
        let wire = self.itself.clone();
        let mut receiving = self.ends[me].receiving.subscribe();
        rt::spawn_detached(async move {
            let reachable = receiving.wait_for(|receiving| *receiving);
            if rt::timeout(CONNECTION_IDLE, reachable).await.is_ok() {
                return;
            }
            if let Some(wire) = wire.upgrade() {
                wire.ends[me].end(CloseCode::TimedOut, "the peer went silent");
                // A real process closes its connections when it continues after such a pause.
                let other = &wire.ends[1 - me];
                let (is_open, is_sending) = wire.fabric.reaches(other, &wire.ends[me]);
                if is_open && !is_sending {
                    other.end(CloseCode::TimedOut, "the peer went silent");
                }
                // The closed end now stops sending too.
                wire.refresh();
            }
        });
    }

    /// Closes an end, and notifies the other end if it is reachable.
    fn close(&self, me: usize, code: CloseCode, reason: &str) {
        let end = &self.ends[me];
        let other = 1 - me;
        if end.is_closed() {
            return;
        }
        end.end(CloseCode::Done, "closed by this peer");
        if end.dead.load(Ordering::Relaxed) {
            return;
        }
        let due = self.direction(me).send(reason.as_bytes());
        let passage = *end.out.borrow();
        let now = rt::now();
        if due <= now && passage.arrival(due) == Some(due) {
            self.ends[other].end(code, reason);
        } else if passage.is_open() {
            let wire = self.itself.upgrade();
            let reason = reason.to_owned();
            rt::spawn_detached(async move {
                rt::sleep_until(due).await;
                if let Some(wire) = wire {
                    let arrived = wire.ends[me].out.borrow().arrival(due) == Some(due);
                    if arrived {
                        wire.ends[other].end(code, &reason);
                    }
                    wire.refresh();
                }
            });
            return;
        }
        self.refresh();
    }

    pub(super) fn close_at(&self, socket: SocketAddr, code: CloseCode, reason: &str) {
        for me in [0, 1] {
            if self.ends[me].socket == socket {
                self.close(me, code, reason);
            }
        }
    }

    /// Closes the ends on a crashed host without notifying their peers.
    pub(super) fn die(&self, host: IpAddr) {
        for end in &self.ends {
            if end.socket.ip() == host {
                end.dead.store(true, Ordering::Relaxed);
                end.end(CloseCode::TimedOut, "the host crashed");
            }
        }
    }

    fn direction(&self, me: usize) -> super::fabric::Direction {
        let [from, to] = [me, 1 - me].map(|end| self.ends[end].socket.ip());
        self.fabric.direction(from, to)
    }

    fn side(&self, me: usize) -> Side {
        Side {
            closed: self.ends[me].closed.subscribe(),
            out: self.ends[me].out.subscribe(),
            back: self.ends[1 - me].out.subscribe(),
            direction: self.direction(me),
        }
    }
}

impl Connection {
    /// The dialer's and the acceptor's end.
    pub(super) fn pair(wire: Arc<Wire>) -> (Self, Self) {
        let end = |wire, me| Self {
            end: Arc::new(EndGuard { wire, me }),
        };
        (end(wire.clone(), 0), end(wire, 1))
    }

    fn me(&self) -> &End {
        &self.end.wire.ends[self.end.me]
    }

    fn other(&self) -> &End {
        &self.end.wire.ends[1 - self.end.me]
    }

    /// Waits for the answer to the first packet.
    pub(super) async fn answered(&self) {
        let due = self.end.wire.direction(1 - self.end.me).send(&[]);
        passage::arrived(&mut self.other().out.subscribe(), due).await;
    }

    /// Keep-alives are not simulated one by one. While the peer's packets pass, each call counts a keep-alive.
    pub(in crate::transport) fn activity(&self) -> u64 {
        let arrived = u64::from(*self.me().receiving.borrow());
        self.me().activity.fetch_add(arrived, Ordering::Relaxed) + arrived
    }

    /// Whether anything arrives from the peer within `limit`.
    pub(in crate::transport) async fn answers(&self, limit: Duration) -> bool {
        let round_trip = self.end.wire.direction(self.end.me).round_trip();
        rt::sleep(round_trip.min(limit)).await;
        let asked = self.me().out.borrow().is_open();
        let answered = *self.me().receiving.borrow() && !self.other().is_silent();
        asked && answered && round_trip <= limit && !self.me().is_closed()
    }

    pub(in crate::transport) fn peer(&self) -> PeerId {
        self.other().peer
    }

    pub(in crate::transport) fn remote_addr(&self) -> PeerAddr {
        PeerAddr::new(self.peer()).with_ip(self.other().socket)
    }

    pub(in crate::transport) fn alpn(&self) -> Alpn {
        self.end.wire.alpn
    }

    pub(in crate::transport) fn has_same_protocol(&self) -> bool {
        self.end.wire.has_same_protocol
    }

    pub(in crate::transport) fn keying_material(&self) -> [u8; 32] {
        self.end.wire.keying
    }

    pub(in crate::transport) fn rtt(&self) -> Option<Duration> {
        Some(self.end.wire.direction(self.end.me).round_trip())
    }

    pub(in crate::transport) fn close(&self, code: CloseCode, reason: &str) {
        self.end.wire.close(self.end.me, code, reason);
    }

    pub(in crate::transport) async fn closed(&self) -> Closed {
        let mut closed = self.me().closed.subscribe();
        match closed.wait_for(Option::is_some).await.map(|c| c.clone()) {
            Ok(Some((_, closed))) => closed,
            _ => std::future::pending().await,
        }
    }

    pub(in crate::transport) fn close_reason(&self) -> Option<Closed> {
        let closed = self.me().closed.borrow();
        closed.as_ref().map(|(_, closed)| closed.clone())
    }

    pub(in crate::transport) async fn open_bi(
        &self,
    ) -> Result<(connection::SendHalf, connection::RecvHalf), LinkError> {
        if let Some(closed) = self.close_reason() {
            return Err(LinkError::Connection(closed));
        }
        let wire = &self.end.wire;
        let near = wire.side(self.end.me);
        let far = wire.side(1 - self.end.me);
        Ok(halves(stream::open(
            &near,
            &far,
            self.other().opened.clone(),
        )))
    }

    pub(in crate::transport) async fn accept_bi(
        &self,
    ) -> Result<(connection::SendHalf, connection::RecvHalf), LinkError> {
        let mut accept = self.me().accept.lock().await;
        tokio::select! {
            biased;
            // A stream that arrived before the end can still be accepted.
            Some(opened) = accept.recv() => Ok(halves(opened)),
            closed = self.closed() => Err(LinkError::Connection(closed)),
        }
    }
}

fn halves((send, recv): (SendHalf, RecvHalf)) -> (connection::SendHalf, connection::RecvHalf) {
    (
        connection::SendHalf::Memory(send),
        connection::RecvHalf::Memory(recv),
    )
}
