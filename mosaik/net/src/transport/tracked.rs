//! A connection of iroh that the endpoint may cut, because its path or relay is dead.

use std::{
    net::SocketAddr,
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use ::iroh::{
    RelayUrl, TransportAddr,
    endpoint::{Connection, ConnectionError, VarInt, WeakConnectionHandle},
};
use mosaik_base::{
    id::{PeerAddr, is_private},
    rt::{self, Instant},
};

use super::CloseCode;

#[derive(Clone, Debug)]
pub(super) struct Tracked {
    connection: Connection,
    ending: Arc<Ending>,
}

/// Does not keep its connection open.
#[derive(Debug)]
pub(super) struct WeakTracked(WeakConnectionHandle, Arc<Ending>);

/// The facts about a connection's end that iroh does not keep.
#[derive(Debug, Default)]
struct Ending {
    is_cut: AtomicBool,
    timed_out: OnceLock<Instant>,
}

impl Tracked {
    pub(super) fn new(connection: Connection) -> Self {
        let ending = Arc::default();
        Self { connection, ending }
    }

    pub(super) fn downgrade(&self) -> WeakTracked {
        WeakTracked(self.weak_handle(), self.ending.clone())
    }

    /// Closes the connection as if it had timed out, so that both ends dial again.
    pub(super) fn cut(&self, reason: &str) {
        self.ending.is_cut.store(true, Ordering::Release);
        self.close(
            VarInt::from_u32(CloseCode::TimedOut.code()),
            reason.as_bytes(),
        );
    }

    /// Notes how the connection has ended, and returns that. A cut counts as a timeout.
    pub(super) fn on_ended(&self, error: ConnectionError) -> ConnectionError {
        match error {
            ConnectionError::LocallyClosed if self.ending.is_cut.load(Ordering::Acquire) => {}
            ConnectionError::TimedOut => {
                self.ending.timed_out.get_or_init(rt::now);
            }
            error => return error,
        }
        ConnectionError::TimedOut
    }

    pub(super) fn has_selected_path(&self) -> bool {
        self.paths().iter().any(|path| path.is_selected())
    }

    /// Whether the connection may have followed the peer to a new address of a NAT. QUIC does that for the dialer
    /// only, and iroh keeps the old address. No NAT stands before a private address that the peer itself lists.
    pub(super) fn may_have_migrated(&self, peer: &PeerAddr) -> bool {
        let is_local = |addr: &SocketAddr| {
            peer.ips.contains(addr) && (is_private(addr.ip()) || addr.ip().is_loopback())
        };
        let may_be_mapped =
            |addr: &_| matches!(addr, TransportAddr::Ip(socket) if !is_local(socket));
        self.side().is_server()
            && (self.paths().iter())
                .any(|path| path.is_selected() && may_be_mapped(path.remote_addr()))
    }

    /// The relay of each path, or `None` for a direct path.
    pub(super) fn relays(&self) -> Vec<Option<RelayUrl>> {
        let relay = |addr: &TransportAddr| match addr {
            TransportAddr::Relay(url) => Some(url.clone()),
            _ => None,
        };
        self.paths()
            .iter()
            .map(|path| relay(path.remote_addr()))
            .collect()
    }
}

impl Deref for Tracked {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl WeakTracked {
    /// When the connection has timed out.
    pub(super) fn timed_out(&self) -> Option<Instant> {
        self.1.timed_out.get().copied()
    }

    /// Returns the connection if it is open.
    pub(super) fn upgrade(&self) -> Option<Tracked> {
        let connection = self
            .0
            .upgrade()
            .filter(|connection| connection.close_reason().is_none())?;
        let ending = self.1.clone();
        Some(Tracked { connection, ending })
    }
}
