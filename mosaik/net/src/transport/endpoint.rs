//! The endpoint, which dials and accepts authenticated connections.

use std::{
    collections::BTreeSet,
    fmt,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, watch},
};

#[cfg(any(test, feature = "sim"))]
use super::memory;
use super::{
    ADMISSION_TIMEOUT, Alpn, CloseCode, Closed, Connection, DIAL_TIMEOUT, Identity, LinkError,
    Reach,
    admission::{self, Gate},
    connection::{Carrier, Facts},
    iroh,
};

#[derive(Clone, Debug)]
pub struct Config {
    pub identity: Arc<Identity>,
    pub carrier: CarrierConfig,
}

/// Selects and configures the underlying transport.
#[derive(Clone, Debug)]
pub enum CarrierConfig {
    /// QUIC over UDP.
    Iroh {
        /// Socket addresses to bind. If empty, iroh's defaults apply.
        bind: Vec<SocketAddr>,
        reach: Reach,
    },
    /// The in-memory network.
    #[cfg(any(test, feature = "sim"))]
    Memory {
        fabric: memory::Fabric,
        /// The port to bind; 0 for any.
        port: u16,
    },
}

#[cfg(any(test, feature = "test-support"))]
impl CarrierConfig {
    /// Binds any port on a dedicated host in `fabric`.
    pub fn memory(fabric: memory::Fabric) -> Self {
        Self::Memory { fabric, port: 0 }
    }
}

/// One peer's endpoint. Clones share it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    kind: Kind,
    identity: Arc<Identity>,
}

#[derive(Clone, Debug)]
enum Kind {
    Iroh(iroh::Endpoint),
    #[cfg(any(test, feature = "sim"))]
    Memory(memory::Endpoint),
}

impl Endpoint {
    /// Binds the endpoint, without waiting for any other machine.
    pub async fn bind(config: Config) -> Result<Self, BindError> {
        let kind = match config.carrier {
            CarrierConfig::Iroh { bind, reach } => {
                // Boxed, because this large future would inflate every future that builds a
                // network.
                let bound = Box::pin(iroh::Endpoint::bind(&config.identity, &bind, reach));
                Kind::Iroh(bound.await?)
            }
            #[cfg(any(test, feature = "sim"))]
            CarrierConfig::Memory { fabric, port } => {
                let peer = config.identity.peer();
                Kind::Memory(memory::Endpoint::bind(fabric, peer, port)?)
            }
        };
        Ok(Self {
            kind,
            identity: config.identity,
        })
    }

    pub fn peer(&self) -> PeerId {
        self.identity.peer()
    }

    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Watches the local addresses, which change as the endpoint discovers them. Also notifies when the home relay
    /// is reached again.
    pub fn addr(&self) -> watch::Receiver<PeerAddr> {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.addr(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(endpoint) => endpoint.addr(),
        }
    }

    /// The bound socket addresses. Empty for a simulated endpoint.
    pub fn sockets(&self) -> Vec<SocketAddr> {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.sockets(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(_) => Vec::new(),
        }
    }

    /// Lets a real endpoint accept the ALPN names of another protocol number.
    #[cfg(test)]
    pub(super) fn accept_protocol(&self, number: u16) {
        if let Kind::Iroh(endpoint) = &self.kind {
            endpoint.accept_protocol(number);
        }
    }

    /// The external addresses configured by the application.
    pub(crate) fn external(&self) -> BTreeSet<SocketAddr> {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.reach().external.clone(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(_) => BTreeSet::new(),
        }
    }

    /// Whether this endpoint can dial a peer through a relay.
    pub(crate) fn shares_relay(&self, addr: &PeerAddr) -> bool {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.reach().relays_of(addr).next().is_some(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(_) => false,
        }
    }

    /// Names each relay that cannot be used, with the cause.
    pub fn relay_faults(&self) -> Vec<String> {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.relay_faults(),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(_) => Vec::new(),
        }
    }

    /// Dials and runs the admission handshake. Dials that share `turn` run their handshakes one at
    /// a time.
    pub(super) async fn connect(
        &self,
        addr: &PeerAddr,
        alpn: Alpn,
        turn: &tokio::sync::Mutex<()>,
    ) -> Result<Connection, ConnectError> {
        if addr.peer == self.peer() {
            return Err(ConnectError::Myself);
        }
        let dial = async {
            let connection = self.dial(addr, alpn).await?;
            let _turn = turn.lock().await;
            admission::prove_as_dialer(connection, &self.identity).await
        };
        rt::timeout(DIAL_TIMEOUT, dial)
            .await
            .unwrap_or(Err(ConnectError::TimedOut))
    }

    /// Dials without running the admission handshake.
    pub(super) async fn dial(
        &self,
        addr: &PeerAddr,
        alpn: Alpn,
    ) -> Result<Connection, ConnectError> {
        let carrier = match &self.kind {
            Kind::Iroh(endpoint) => Carrier::Iroh(endpoint.connect(addr, alpn).await?),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(endpoint) => Carrier::Memory(endpoint.connect(addr, alpn).await?),
        };
        Ok(unproved(carrier, addr.peer, alpn, true))
    }

    /// Waits for an incoming connection. Returns `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<Incoming> {
        let kind = match &self.kind {
            Kind::Iroh(endpoint) => IncomingKind::Iroh(Box::new(endpoint.accept().await?)),
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(endpoint) => IncomingKind::Memory(endpoint.accept().await?),
        };
        Some(Incoming {
            kind,
            identity: self.identity.clone(),
        })
    }

    /// Closes all connections and frees the sockets. If peers do not confirm within `limit`, the
    /// sockets are freed in the background.
    pub async fn close(&self, limit: Duration) {
        match &self.kind {
            Kind::Iroh(endpoint) => endpoint.close(limit).await,
            #[cfg(any(test, feature = "sim"))]
            Kind::Memory(endpoint) => endpoint.close(),
        }
    }
}

/// An incoming connection that is not yet authenticated.
pub struct Incoming {
    kind: IncomingKind,
    identity: Arc<Identity>,
}

enum IncomingKind {
    Iroh(Box<iroh::Incoming>),
    #[cfg(any(test, feature = "sim"))]
    Memory(memory::Connection),
}

impl Incoming {
    /// Runs the transport and admission handshakes. `gate` may still refuse an authenticated peer.
    pub(super) async fn admit(self, gate: &impl Gate) -> Result<Connection, NotAdmitted> {
        let deadline = rt::now() + ADMISSION_TIMEOUT;
        let identity = self.identity.clone();
        let connection = rt::timeout_at(deadline, self.handshake())
            .await
            .unwrap_or(Err(ConnectError::TimedOut))
            .map_err(|error| NotAdmitted { addr: None, error })?;
        // A closed connection has no paths.
        let addr = connection.remote_addr();
        let proof = admission::prove_as_acceptor(connection.clone(), &identity, gate);
        let proved = rt::timeout_at(deadline, proof)
            .await
            .unwrap_or_else(|_| Err(admission::too_late(&connection)));
        proved.map_err(|error| NotAdmitted {
            addr: Some(addr),
            error,
        })
    }

    /// Runs only the transport handshake.
    pub(super) async fn handshake(self) -> Result<Connection, ConnectError> {
        Ok(match self.kind {
            IncomingKind::Iroh(incoming) => {
                let (connection, peer) = iroh::handshake(*incoming).await?;
                let alpn = connection.alpn()?;
                unproved(Carrier::Iroh(connection), peer, alpn, false)
            }
            #[cfg(any(test, feature = "sim"))]
            IncomingKind::Memory(connection) => {
                let peer = connection.peer();
                let alpn = connection.alpn();
                unproved(Carrier::Memory(connection), peer, alpn, false)
            }
        })
    }
}

/// An incoming connection that failed admission.
#[derive(Clone, Debug)]
pub struct NotAdmitted {
    /// The remote peer and the address that it dialed from, if the transport handshake completed.
    pub addr: Option<PeerAddr>,
    pub error: ConnectError,
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

fn unproved(carrier: Carrier, peer: PeerId, alpn: Alpn, dialed: bool) -> Connection {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    Connection {
        carrier,
        facts: Arc::new(Facts {
            peer,
            boot: 0,
            alpn,
            dialed,
            stable_id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            resets: watch::Sender::default(),
        }),
    }
}

/// Why an endpoint could not be bound.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The address is unavailable. Choose another address or port, or port 0 for any free port.
    #[error("cannot bind {addr}: {reason}; choose a free port, or port 0 for any")]
    Address {
        /// The requested address.
        addr: String,
        /// The operating system's error message.
        reason: String,
    },
    /// Two addresses of one IP version were given. Bind one of them, or the wildcard address.
    #[error(
        "cannot bind both {0} and {1}: a node takes one address for each IP version; `0.0.0.0` and `[::]` cover all interfaces"
    )]
    SameIpVersion(SocketAddr, SocketAddr),
}

/// Why a peer could not be connected to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The target is the local peer.
    #[error("a node cannot connect to itself")]
    Myself,
    /// No address is known for the peer. Provide its address, or bootstrap from a peer that knows
    /// the address.
    #[error("no address of the peer is known; give `id@ip:port` or its ticket")]
    NoAddress,
    /// The peer did not respond. Check that the peer is running and reachable.
    #[error("the peer did not answer in time; check that it runs and is reachable")]
    TimedOut,
    /// One side refused the connection.
    #[error("refused: {code}: {reason}")]
    Refused {
        /// The machine-readable reason.
        code: CloseCode,
        /// The human-readable reason.
        reason: String,
    },
    /// The peer belongs to this network, but speaks another protocol number. Run the same release on all nodes.
    #[error("the peer speaks another protocol number; run the same release on all nodes")]
    OtherProtocol,
    /// The underlying transport failed with the given message.
    #[error("cannot connect: {0}")]
    Transport(String),
    /// The network is shutting down.
    #[error("this network is shut down")]
    Closed,
}

impl ConnectError {
    /// Whether the peer was reached, and either side refused the connection.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::OtherProtocol)
    }
}

impl From<Closed> for ConnectError {
    fn from(closed: Closed) -> Self {
        match closed.code {
            CloseCode::TimedOut => Self::TimedOut,
            code => Self::Refused {
                code,
                reason: closed.reason,
            },
        }
    }
}

impl From<LinkError> for ConnectError {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Connection(closed) => closed.into(),
            other => Self::Transport(other.to_string()),
        }
    }
}
