//! Opens TCP sockets along the direct paths of QUIC connections.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::BytesMut;
use mosaik_base::rt;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpSocket, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};

use super::{
    frame::Offer,
    layer,
    receiver::Receiver,
    route::{Handshake, Route, Socket},
    sender::Sender,
    tls,
};
use crate::transport::{
    ADMISSION_TIMEOUT, Connection, Endpoint, Halves, Identity, RecvHalf, SendHalf,
};

/// Maximum number of sockets in a process. Some systems allow only 256 file descriptors.
const MAX_SOCKETS: usize = 128;
/// Bytes that one system call reads or writes at most. rustls itself reads 4 KiB at a time.
const BUFFER_SIZE: usize = 128 * 1024;

/// A node's settings and keys for TCP.
#[derive(Clone, Debug)]
pub struct TcpCarrier {
    identity: Arc<Identity>,
    /// The port to listen on, or 0 for any port.
    port: u16,
    sockets: Arc<Semaphore>,
    /// The number of free sockets that this carrier leaves to others.
    reserve: usize,
    /// A fixed port serves one offer at a time.
    listeners: Arc<Semaphore>,
}

impl TcpCarrier {
    /// Without a `port`, all streams stay on QUIC.
    pub fn new(endpoint: &Endpoint, port: Option<u16>) -> Self {
        static SOCKETS: LazyLock<Arc<Semaphore>> =
            LazyLock::new(|| Semaphore::new(MAX_SOCKETS).into());
        Self {
            identity: endpoint.identity().clone(),
            port: port.unwrap_or(0),
            sockets: port.map_or_else(|| Semaphore::new(0).into(), |_| SOCKETS.clone()),
            reserve: 0,
            listeners: Semaphore::new(if port == Some(0) { MAX_SOCKETS } else { 1 }).into(),
        }
    }

    /// Returns a carrier that may take only half as many sockets, so that its many streams cannot use them all.
    pub fn leaving_half(self) -> Self {
        let reserve = self.reserve.midpoint(MAX_SOCKETS);
        Self { reserve, ..self }
    }

    /// Returns a carrier that makes no offers on a fixed port, because an offer that is ignored blocks that port for seconds.
    pub fn leaving_port(mut self) -> Self {
        if self.port != 0 {
            self.listeners = Semaphore::new(0).into();
        }
        self
    }

    /// Lets both directions of a stream move to TCP. The peer must do the same at the same bytes, and both ends must
    /// await [`SendHalf::upkeep`].
    pub fn carry(&self, connection: &Connection, (send, recv): Halves) -> Halves {
        match connection.has_tcp_frames() {
            true => layer::halves(
                self.sender(connection, send),
                self.receiver(connection, recv),
            ),
            false => (send, recv),
        }
    }

    /// Takes over a stream of `connection`. The peer must call `receiver` at the same byte.
    pub fn sender(&self, connection: &Connection, half: SendHalf) -> Sender {
        Sender::new(half, self.route(connection))
    }

    /// Takes over a stream of `connection`, with the bytes that were read ahead.
    pub fn receiver(&self, connection: &Connection, half: (RecvHalf, BytesMut)) -> Receiver {
        Receiver::new(half, self.route(connection))
    }

    pub(super) fn route(&self, connection: &Connection) -> Option<Box<dyn Route>> {
        let route = TcpRoute {
            carrier: self.clone(),
            connection: connection.clone(),
        };
        connection.has_tcp_frames().then(|| Box::new(route) as _)
    }

    fn take_socket(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.sockets.clone().try_acquire_owned().ok()?;
        (self.sockets.available_permits() >= self.reserve).then_some(permit)
    }
}

struct TcpRoute {
    carrier: TcpCarrier,
    connection: Connection,
}

impl Route for TcpRoute {
    fn listen(&self) -> io::Result<Option<(Offer, Handshake)>> {
        let TcpCarrier {
            identity,
            port,
            listeners,
            ..
        } = self.carrier.clone();
        // Without a direct path, a free socket and a free listener, the stream just stays on QUIC.
        let paths = self.connection.direct_paths();
        let Some(path) = paths.into_iter().find(|path| path.is_selected) else {
            return Ok(None);
        };
        let Some(permit) = self.carrier.take_socket() else {
            return Ok(None);
        };
        let Ok(turn) = listeners.try_acquire_owned() else {
            return Ok(None);
        };
        let acceptor = tls::certified(identity.key())
            .and_then(|key| tls::acceptor(key, self.connection.peer()))
            .map_err(io::Error::other)?;
        let listener = bind(path.local, port)?.listen(1)?;
        let offer = Offer {
            addr: listener.local_addr()?,
            token: rt::random_bytes(),
        };
        let handshake = async move {
            let (stream, _) = listener.accept().await?;
            drop((listener, turn));
            let mut stream = acceptor.accept(configured(stream)?).await?;
            stream.get_mut().1.set_buffer_limit(Some(BUFFER_SIZE));
            let mut token = [0; 32];
            stream.read_exact(&mut token).await?;
            // Timing reveals nothing of use, because each token is compared only once.
            if token != offer.token {
                return Err(io::Error::other("the peer sent the token of another offer"));
            }
            Ok(Socket {
                stream: Box::pin(stream),
                _permit: permit,
            })
        };
        Ok(Some((offer, in_time(handshake))))
    }

    fn dial(&self, offer: Offer) -> io::Result<Handshake> {
        let permit = self.carrier.take_socket();
        let permit =
            permit.ok_or_else(|| io::Error::other("TCP is off, or all sockets are in use"))?;
        // If a NAT hides the peer, its own address may belong to another machine in this network.
        let mut paths = self.connection.direct_paths().into_iter();
        let path = paths.find(|path| path.remote.ip() == offer.addr.ip());
        let mut path =
            path.ok_or_else(|| io::Error::other("QUIC has no path to the offered address"))?;
        path.remote.set_port(offer.addr.port());
        let connector = tls::certified(self.carrier.identity.key())
            .and_then(|key| tls::connector(key, self.connection.peer()))
            .map_err(io::Error::other)?;
        Ok(in_time(async move {
            let stream = bind(path.local, 0)?.connect(path.remote).await?;
            let stream = BufReader::with_capacity(BUFFER_SIZE, configured(stream)?);
            let mut stream = connector.connect(path.remote.ip().into(), stream).await?;
            stream.write_all(&offer.token).await?;
            stream.flush().await?;
            Ok(Socket {
                stream: Box::pin(stream),
                _permit: permit,
            })
        }))
    }

    fn rtt(&self) -> Duration {
        self.connection.rtt().unwrap_or_default()
    }

    fn note_reset(&self) {
        self.connection.facts.resets.send_replace(());
    }
}

fn bind(mut addr: SocketAddr, port: u16) -> io::Result<TcpSocket> {
    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Sockets of earlier offers still use a fixed port. On Windows, this option would steal ports.
    socket.set_reuseaddr(cfg!(unix) && port != 0)?;
    addr.set_port(port);
    socket.bind(addr)?;
    Ok(socket)
}

fn configured(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    // After a fallback, the kernel must not send the bytes that QUIC repeats.
    stream.set_zero_linger()?;
    Ok(stream)
}

fn in_time(handshake: impl Future<Output = io::Result<Socket>> + Send + 'static) -> Handshake {
    Box::pin(async move { rt::timeout(ADMISSION_TIMEOUT, handshake).await? })
}
