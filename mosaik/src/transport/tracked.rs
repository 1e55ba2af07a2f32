//! A connection of iroh that the endpoint may cut, because its path or relay is dead.

use std::{
    net::IpAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ::iroh::{
    RelayUrl, TransportAddr,
    endpoint::{Connection, VarInt, WeakConnectionHandle},
};

use super::CloseCode;
use crate::id::PeerAddr;

#[derive(Clone, Debug)]
pub(super) struct Tracked {
    connection: Connection,
    is_cut: Arc<AtomicBool>,
}

/// Does not keep its connection open.
#[derive(Debug)]
pub(super) struct WeakTracked(WeakConnectionHandle, Arc<AtomicBool>);

impl Tracked {
    pub(super) fn new(connection: Connection) -> Self {
        let is_cut = Arc::default();
        Self { connection, is_cut }
    }

    pub(super) fn downgrade(&self) -> WeakTracked {
        WeakTracked(self.weak_handle(), self.is_cut.clone())
    }

    /// Closes the connection as if it had timed out, so that both ends dial again.
    pub(super) fn cut(&self, reason: &str) {
        self.is_cut.store(true, Ordering::Release);
        self.close(
            VarInt::from_u32(CloseCode::TimedOut.code()),
            reason.as_bytes(),
        );
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Acquire)
    }

    pub(super) fn has_selected_path(&self) -> bool {
        self.paths().iter().any(|path| path.is_selected())
    }

    /// Whether the connection may have followed the peer to a new address of a NAT. QUIC does that for the dialer
    /// only, and iroh keeps the old address. No NAT stands before a private address that the peer itself lists.
    pub(super) fn may_have_migrated(&self, peer: &PeerAddr) -> bool {
        let is_private = |ip| match ip {
            IpAddr::V4(ip) => ip.is_private() || ip.is_loopback(),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback(),
        };
        let may_be_mapped = |addr: &TransportAddr| matches!(addr, TransportAddr::Ip(it) if !(peer.ips.contains(it) && is_private(it.ip())));
        self.side().is_server()
            && (self.paths().iter()).any(|it| it.is_selected() && may_be_mapped(it.remote_addr()))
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
    /// Returns the connection if it is open.
    pub(super) fn upgrade(&self) -> Option<Tracked> {
        let connection = self.0.upgrade().filter(|it| it.close_reason().is_none())?;
        let is_cut = self.1.clone();
        Some(Tracked { connection, is_cut })
    }
}
