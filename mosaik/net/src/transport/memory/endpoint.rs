//! An endpoint on a fabric.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, watch},
};
use tokio::sync::mpsc;

use super::{Connection, Fabric};
use crate::transport::{Alpn, BindError, CloseCode, ConnectError};

/// Maximum number of connections waiting to be accepted.
const BACKLOG: usize = 1024;
/// Retry interval of an unanswered dial.
const RETRY: Duration = Duration::from_millis(200);

/// An endpoint on a [`Fabric`].
#[derive(Clone, Debug)]
pub(in crate::transport) struct Endpoint {
    fabric: Fabric,
    peer: PeerId,
    socket: SocketAddr,
    protocol: u16,
    addr: watch::Sender<PeerAddr>,
    accepted: Arc<tokio::sync::Mutex<mpsc::Receiver<Connection>>>,
}

impl Endpoint {
    pub(in crate::transport) fn bind(
        fabric: Fabric,
        peer: PeerId,
        port: u16,
    ) -> Result<Self, BindError> {
        let (accept, accepted) = mpsc::channel(BACKLOG);
        let socket = fabric.bind(peer, port, accept)?;
        Ok(Self {
            fabric,
            peer,
            socket,
            protocol: rt::protocol(),
            addr: watch::Sender::new(PeerAddr::new(peer).with_ip(socket)),
            accepted: Arc::new(tokio::sync::Mutex::new(accepted)),
        })
    }

    pub(in crate::transport) fn addr(&self) -> watch::Receiver<PeerAddr> {
        self.addr.subscribe()
    }

    /// Retries until the peer responds. The caller must apply a timeout.
    pub(in crate::transport) async fn connect(
        &self,
        addr: &PeerAddr,
        alpn: Alpn,
    ) -> Result<Connection, ConnectError> {
        if addr.ips.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        loop {
            for socket in &addr.ips {
                if let Some(connection) = self.attempt(addr.peer, *socket, alpn).await? {
                    return Ok(connection);
                }
            }
            rt::sleep(RETRY).await;
        }
    }

    /// Sends an initial packet and waits for the response. Returns `None` if no endpoint receives
    /// the packet.
    async fn attempt(
        &self,
        peer: PeerId,
        socket: SocketAddr,
        alpn: Alpn,
    ) -> Result<Option<Connection>, ConnectError> {
        let from = self.socket.ip();
        let to = socket.ip();
        let there = self.fabric.direction(from, to);
        let due = there.send(&[]);
        if !self.fabric.is_open(from, to) || self.fabric.at(&socket).is_none() {
            return Ok(None);
        }
        rt::sleep_until(due).await;
        let ends = [(self.peer, self.socket), (peer, socket)];
        let Some((mine, theirs, accept)) = self.fabric.join(ends[0], ends[1], alpn, self.protocol)
        else {
            let other = self.fabric.at(&socket).is_some_and(|found| found != peer);
            let refused = || ConnectError::Transport("another peer is at that address".into());
            return if other { Err(refused()) } else { Ok(None) };
        };
        if accept.try_send(theirs).is_err() {
            // The accept queue is full or closed, so the packet is dropped.
            return Ok(None);
        }
        self.fabric.count_handshake(from);
        mine.answered().await;
        Ok(Some(mine))
    }

    pub(in crate::transport) async fn accept(&self) -> Option<Connection> {
        let connection = self.accepted.lock().await.recv().await?;
        // QUIC drops a dial that has timed out in the queue, before any cryptography.
        if connection.close_reason().is_none() {
            self.fabric.count_handshake(self.socket.ip());
        }
        Some(connection)
    }

    pub(in crate::transport) fn close(&self) {
        self.fabric.unbind(self.socket);
        for wire in self.fabric.wires_at(self.socket) {
            wire.close_at(self.socket, CloseCode::Done, "");
        }
    }
}
