//! The iroh carrier: QUIC by public key, over UDP, with hole punching and relays where allowed.
//!
//! A QUIC handshake continues even if its caller is cancelled. See [`Handshakes`].

use std::{
    fmt,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ::iroh::{
    EndpointAddr, TransportAddr, Watcher as _,
    endpoint::{
        self, ConnectOptions, ConnectionError, IdleTimeout, LocalTransportAddr,
        QuicTransportConfig, ReadError, RecvStream, SendStream, VarInt, WriteError,
    },
};
use bytes::{BufMut as _, Bytes, BytesMut};
use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, Tasks, watch},
    wire::PROTOCOL,
};
use tokio::{io::AsyncReadExt as _, sync::oneshot};

use super::{
    Alpn, BindError, CONNECTION_IDLE, CONNECTION_WINDOW, CloseCode, Closed, ConnectError, Identity,
    KEEP_ALIVE, LinkError, MAX_STREAMS, PATH_IDLE, Reach, STREAM_WINDOW,
    alpn::ANY_PROTOCOL,
    causes::{chain, shown},
    connection::DirectPath,
    crypto,
    routes::Routes,
    stale_dials,
    tracked::Tracked,
};

/// Exporter label of the keying material used for admission.
const KEYING_LABEL: &[u8] = b"EXPORTER-mosaik-admission-1";
/// How long an abandoned handshake may continue.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(500);
/// How often a probe checks for a response.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An iroh endpoint.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    shared: Arc<EndpointShared>,
    addr: watch::Receiver<PeerAddr>,
}

struct EndpointShared {
    /// `None` once closed. The sockets close with the last clone of the iroh endpoint, so handles
    /// that outlive the network must not retain it.
    inner: Mutex<Option<endpoint::Endpoint>>,
    /// Runs the tasks that watch the endpoint's addresses and relays, and notice a pause.
    tasks: Tasks,
    handshakes: Handshakes,
    routes: Arc<Routes>,
}

/// Leaves the options out, because the URL of a proxy may hold a password.
impl fmt::Debug for EndpointShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EndpointShared").finish_non_exhaustive()
    }
}

impl Drop for EndpointShared {
    fn drop(&mut self) {
        self.tasks.cancel();
        self.handshakes.0.cancel();
    }
}

/// Runs each QUIC handshake in its own task.
///
/// A peer does not confirm a close during the handshake. The endpoint would then wait for a
/// timeout, which is three seconds without an RTT sample. An abandoned connection therefore
/// completes its handshake before it closes. With a live peer, this takes a few round trips.
#[derive(Clone, Debug)]
struct Handshakes(Tasks);

impl Handshakes {
    /// Starts a handshake. If the endpoint closes first, the returned channel closes without a
    /// result.
    fn begin<E: Send + 'static>(
        &self,
        handshake: impl Future<Output = Result<endpoint::Connection, E>> + Send + 'static,
    ) -> oneshot::Receiver<Result<endpoint::Connection, E>> {
        let (mut sender, outcome) = oneshot::channel();
        self.0.spawn(async move {
            let given_up = async {
                sender.closed().await;
                rt::sleep(HANDSHAKE_GRACE).await;
            };
            let done = tokio::select! {
                biased;
                done = handshake => done,
                () = given_up => return,
            };
            if let Err(Ok(unwanted)) = sender.send(done) {
                let code = VarInt::from_u32(CloseCode::Done.code());
                unwanted.close(code, b"not needed any more");
            }
        });
        outcome
    }

    /// Waits up to `HANDSHAKE_GRACE` for running handshakes, then cancels the rest.
    async fn end(&self) {
        if rt::timeout(HANDSHAKE_GRACE, self.0.wait()).await.is_err() {
            tracing::debug!("timed out waiting for handshakes");
        }
        self.0.cancel();
        self.0.wait().await;
    }
}

/// A connection that a peer opens, before its handshake.
pub(super) struct Incoming {
    inner: endpoint::Incoming,
    handshakes: Handshakes,
    routes: Arc<Routes>,
}

impl Endpoint {
    pub(super) async fn bind(
        identity: &Identity,
        bind: &[SocketAddr],
        reach: Reach,
    ) -> Result<Self, BindError> {
        for (at, second) in bind.iter().enumerate() {
            if let Some(first) = bind[..at]
                .iter()
                .find(|earlier| earlier.is_ipv4() == second.is_ipv4())
            {
                return Err(BindError::SameIpVersion(*first, *second));
            }
        }
        let mut builder = reach.builder(bind).await;
        if !bind.is_empty() {
            builder = builder.clear_ip_transports();
        }
        for addr in bind {
            builder = builder
                .bind_addr(*addr)
                .map_err(|error| BindError::Address {
                    addr: addr.to_string(),
                    reason: error.to_string(),
                })?;
        }
        let inner = builder
            .secret_key(::iroh::SecretKey::from_bytes(&identity.key().to_bytes()))
            .alpns(Alpn::accepted_names(PROTOCOL))
            .transport_config(transport_config(&reach))
            .bind()
            .await
            .map_err(|error| BindError::Address {
                addr: describe(bind),
                reason: chain(&error),
            })?;
        let mut changes = inner.watch_addr();
        let (sender, addr) = watch::channel(peer_addr(&changes.get()));
        let tasks = Tasks::new(tracing::Span::current());
        let routes = Routes::new(reach, tasks.clone());
        routes.start(&inner);
        let watched = routes.clone();
        tasks.spawn(async move {
            let mut pauses = pin!(watched.connections.cut_after_pauses());
            loop {
                tokio::select! {
                    biased;
                    never = &mut pauses => never,
                    changed = changes.updated() => match changed {
                        Ok(changed) => drop(sender.send_replace(peer_addr(&changed))),
                        Err(_) => return,
                    },
                    () = watched.home_reached.notified() => sender.send_modify(|_| {}),
                }
            }
        });
        let inner = Mutex::new(Some(inner));
        let handshakes = Handshakes(Tasks::new(tracing::Span::current()));
        let shared = Arc::new(EndpointShared {
            inner,
            tasks,
            handshakes,
            routes,
        });
        Ok(Self { shared, addr })
    }

    fn inner(&self) -> MutexGuard<'_, Option<endpoint::Endpoint>> {
        let inner = self.shared.inner.lock();
        inner.unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn addr(&self) -> watch::Receiver<PeerAddr> {
        self.addr.clone()
    }

    pub(super) fn reach(&self) -> &Reach {
        self.shared.routes.reach()
    }

    pub(super) fn relay_faults(&self) -> Vec<String> {
        self.shared.routes.faults()
    }

    #[cfg(test)]
    pub(super) fn accept_protocol(&self, number: u16) {
        let names = Alpn::accepted_names(number);
        self.inner().as_ref().unwrap().set_alpns(names);
    }

    pub(super) fn sockets(&self) -> Vec<SocketAddr> {
        let inner = self.inner();
        inner
            .as_ref()
            .map_or(Vec::new(), |inner| inner.bound_sockets())
    }

    pub(super) async fn connect(
        &self,
        addr: &PeerAddr,
        alpn: Alpn,
    ) -> Result<Connection, ConnectError> {
        let routes = &self.shared.routes;
        let inner = self.inner().clone();
        let inner = inner.ok_or(ConnectError::Closed)?;
        if self.shared.tasks.is_cancelled() {
            return Err(ConnectError::Closed);
        }
        let target = routes.route(&inner, addr)?;
        let name = alpn.name(PROTOCOL);
        let options = ConnectOptions::new().with_additional_alpns(vec![ANY_PROTOCOL.to_vec()]);
        let peer = target.id;
        let handshake = async move {
            let connecting = inner.connect_with_opts(target, &name, options);
            let connected = match crypto::dialing_peer(connecting).await {
                Ok(connecting) => connecting.await.map_err(Into::into),
                Err(error) => Err(error.into()),
            };
            connected.map_err(|error| dial_error(error, &inner))
        };
        let connection = tokio::select! {
            biased;
            connected = self.shared.handshakes.begin(handshake) => connected.unwrap_or(Err(ConnectError::Closed))?,
            never = routes.connections.free_stale_path(addr, peer) => never,
        };
        Ok(Connection(routes.connections.add(connection)))
    }

    pub(super) async fn accept(&self) -> Option<Incoming> {
        let inner = self.inner().clone()?;
        Some(Incoming {
            inner: stale_dials::next_fresh(|| inner.accept(), endpoint::Incoming::ignore).await?,
            handshakes: self.shared.handshakes.clone(),
            routes: self.shared.routes.clone(),
        })
    }

    /// Waits at most `limit` for peers to confirm the close, then frees the sockets. On timeout,
    /// the sockets are freed after three times the slowest peer's RTT, or about 3 s if a peer never
    /// responded.
    pub(super) async fn close(&self, limit: Duration) {
        self.shared.tasks.cancel();
        self.shared.tasks.wait().await;
        let Some(inner) = self.inner().take() else {
            return;
        };
        let handshakes = self.shared.handshakes.clone();
        let endpoint = Closing(Some(inner));
        // Use a separate task, because a cancelled close can never be completed.
        let closing = self.shared.tasks.spawn_uncancelled(async move {
            let Some(inner) = endpoint.get() else { return };
            // Refuse new dials explicitly, so that dialers do not wait for a timeout.
            let refuse = async {
                while let Some(incoming) = inner.accept().await {
                    incoming.refuse();
                }
            };
            let close = async {
                handshakes.end().await;
                inner.close().await;
            };
            tokio::join!(close, refuse);
        });
        match rt::timeout(limit, closing).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "closing the endpoint failed"),
            Err(_) => tracing::debug!("a peer did not confirm the close in time"),
        }
    }
}

/// Owns an endpoint while it closes.
///
/// QUIC waits for a dead peer for three probe timeouts, which can be a minute, and a process need not stay for that.
/// If the runtime ends first, iroh logs the error that `close` was never called. Nothing is wrong then, because each
/// live peer has been told, so that line is kept out of the log.
struct Closing(Option<endpoint::Endpoint>);

impl Closing {
    fn get(&self) -> Option<&endpoint::Endpoint> {
        self.0.as_ref()
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        let is_open = self.get().is_some_and(|endpoint| !endpoint.is_closed());
        // In a program without a subscriber, setting one would end the forwarding of all events to the crate `log`.
        if is_open && tracing::enabled!(target: "iroh::socket", tracing::Level::ERROR) {
            tracing::dispatcher::with_default(&tracing::Dispatch::none(), || drop(self.0.take()));
        }
    }
}

/// Completes the cryptographic handshake of an accepted connection.
pub(super) async fn handshake(incoming: Incoming) -> Result<(Connection, PeerId), ConnectError> {
    let Incoming {
        inner,
        handshakes,
        routes,
    } = incoming;
    let handshake = async move {
        let accepted = inner.await;
        accepted.map_err(|error| ConnectError::Transport(shown(&error)))
    };
    let completed = handshakes.begin(handshake).await;
    let connection = completed.unwrap_or(Err(ConnectError::Closed))?;
    let peer = PeerId::from_bytes(*connection.remote_id().as_bytes());
    Ok((Connection(routes.connections.add(connection)), peer))
}

#[derive(Clone, Debug)]
pub(super) struct Connection(Tracked);

impl Connection {
    pub(super) fn rtt(&self) -> Option<Duration> {
        let paths = self.0.paths();
        paths
            .iter()
            .find(|path| path.is_selected())
            .or_else(|| paths.iter().next())
            .map(|path| path.rtt())
    }

    pub(super) fn is_relayed(&self) -> bool {
        let paths = self.0.paths();
        paths
            .iter()
            .any(|path| path.is_selected() && matches!(path.remote_addr(), TransportAddr::Relay(_)))
    }

    pub(super) fn has_same_protocol(&self) -> bool {
        self.0.alpn() != ANY_PROTOCOL
    }

    pub(super) fn remote_addr(&self) -> PeerAddr {
        let paths = self.0.paths();
        let remotes = paths.iter().map(|path| path.remote_addr().clone());
        peer_addr(&EndpointAddr::from_parts(self.0.remote_id(), remotes))
    }

    /// Returns the subsystem that the handshake has selected. Closes the connection if this build
    /// does not know its ALPN name.
    pub(super) fn alpn(&self) -> Result<Alpn, ConnectError> {
        Alpn::parse(self.0.alpn(), PROTOCOL).ok_or_else(|| {
            let code = CloseCode::UnknownProtocol;
            let reason = "this peer does not serve that protocol";
            self.close(code, reason);
            ConnectError::Refused {
                code,
                reason: reason.into(),
            }
        })
    }

    pub(super) fn direct_paths(&self) -> Vec<DirectPath> {
        let paths = self.0.paths();
        let direct = paths.iter().filter_map(|path| {
            let &LocalTransportAddr::Ip(ip) = path.local_addr() else {
                return None;
            };
            let &TransportAddr::Ip(remote) = path.remote_addr() else {
                return None;
            };
            // A link-local address needs the scope id, which only the remote address has.
            let mut local = remote;
            local.set_ip(ip?.to_canonical());
            local.set_port(0);
            Some(DirectPath {
                local,
                remote,
                is_selected: path.is_selected(),
            })
        });
        direct.collect()
    }

    pub(super) fn activity(&self) -> u64 {
        self.0.stats().udp_rx.datagrams
    }

    /// Whether any packet arrives within `limit`. Sends an empty datagram, never read, to trigger
    /// an acknowledgement.
    pub(super) async fn answers(&self, limit: Duration) -> bool {
        let before = self.activity();
        if let Err(error) = self.0.send_datagram(Bytes::new()) {
            // Keep-alives still count as a response.
            tracing::debug!(%error, "failed to send liveness probe");
        }
        let arrives = async {
            while self.activity() <= before && self.close_reason().is_none() {
                rt::sleep(PROBE_POLL_INTERVAL).await;
            }
        };
        // Exclude time in which this process is suspended, because no response can be seen then.
        rt::timeout_awake(limit, arrives).await.is_some() && self.close_reason().is_none()
    }

    pub(super) fn keying_material(&self) -> Result<[u8; 32], ConnectError> {
        let mut material = [0; 32];
        self.0
            .export_keying_material(&mut material, KEYING_LABEL, b"")
            .map_err(|_| ConnectError::Transport("no keying material for admission".into()))?;
        Ok(material)
    }

    pub(super) async fn open_bi(&self) -> Result<(super::SendHalf, super::RecvHalf), LinkError> {
        let (send, recv) = self.0.open_bi().await.map_err(lost)?;
        Ok(halves(send, recv))
    }

    pub(super) async fn accept_bi(&self) -> Result<(super::SendHalf, super::RecvHalf), LinkError> {
        let (send, recv) = self.0.accept_bi().await.map_err(lost)?;
        Ok(halves(send, recv))
    }

    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        self.0
            .close(VarInt::from_u32(code.code()), reason.as_bytes());
    }

    pub(super) async fn closed(&self) -> Closed {
        closed(self.0.on_ended(self.0.closed().await))
    }

    pub(super) fn close_reason(&self) -> Option<Closed> {
        self.0
            .close_reason()
            .map(|error| closed(self.0.on_ended(error)))
    }
}

fn halves(send: SendStream, recv: RecvStream) -> (super::SendHalf, super::RecvHalf) {
    (
        super::SendHalf::Iroh(SendHalf(send)),
        super::RecvHalf::Iroh(RecvHalf(recv)),
    )
}

/// The sending half of a QUIC stream.
pub struct SendHalf(SendStream);

impl SendHalf {
    pub(super) async fn write_all(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        self.0.write_all(bytes).await.map_err(write_error)
    }

    pub(super) async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        let mut done = 0;
        while done < chunks.len() {
            let mut rest = &mut chunks[done..];
            let before = rest.len();
            self.0
                .write_many_chunks(&mut rest)
                .await
                .map_err(write_error)?;
            let written = before - rest.len();
            chunks[done..done + written].fill(Bytes::new());
            done += written;
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<(), LinkError> {
        if self.0.finish().is_err() {
            return Err(LinkError::Stream(CloseCode::Done));
        }
        match self.0.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(code)) => Err(LinkError::Stream(code_of(code))),
            Err(_) => Err(LinkError::Truncated),
        }
    }

    pub(super) fn reset(&mut self, code: CloseCode) {
        if self.0.reset(VarInt::from_u32(code.code())).is_err() {
            tracing::trace!("stream was finished or reset before");
        }
    }
}

/// The receiving half of a QUIC stream.
pub struct RecvHalf(RecvStream);

impl RecvHalf {
    pub(super) async fn read_up_to(
        &mut self,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Result<usize, LinkError> {
        self.0
            .read_buf(&mut buffer.limit(limit))
            .await
            .map_err(
                |error| match error.into_inner().map(|e| e.downcast::<ReadError>()) {
                    Some(Ok(error)) => read_error(*error),
                    _ => LinkError::Truncated,
                },
            )
    }

    pub(super) fn stop(&mut self, code: CloseCode) {
        if self.0.stop(VarInt::from_u32(code.code())).is_err() {
            tracing::trace!("stream had ended before");
        }
    }
}

fn transport_config(reach: &Reach) -> QuicTransportConfig {
    // noq warns if the last path times out before its connection. Only a fallback to a relay needs that order.
    let path_idle = match reach.has_relays() {
        true => PATH_IDLE,
        false => CONNECTION_IDLE,
    };
    let builder = QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .keep_alive_interval(KEEP_ALIVE)
        .default_path_max_idle_timeout(path_idle)
        .default_path_keep_alive_interval(KEEP_ALIVE);
    match IdleTimeout::try_from(CONNECTION_IDLE) {
        Ok(idle) => builder.max_idle_timeout(Some(idle)).build(),
        Err(_) => builder.build(),
    }
}

fn peer_addr(addr: &EndpointAddr) -> PeerAddr {
    PeerAddr {
        peer: PeerId::from_bytes(*addr.id.as_bytes()),
        ips: addr.ip_addrs().copied().collect(),
        relays: addr.relay_urls().map(ToString::to_string).collect(),
    }
}

/// Converts the error of a handshake that this node has dialed.
fn dial_error(error: endpoint::ConnectError, endpoint: &endpoint::Endpoint) -> ConnectError {
    match error {
        endpoint::ConnectError::Connection { source, .. }
        | endpoint::ConnectError::Connecting {
            source: endpoint::ConnectingError::ConnectionError { source, .. },
            ..
        } => {
            let mut closed = closed(source);
            if closed.reason.contains("invalid peer certificate") {
                closed.reason =
                    "another node is at this address; its id differs from the dialed id".into();
            }
            closed.into()
        }
        _ if endpoint.is_closed() => ConnectError::Closed,
        error => ConnectError::Transport(shown(&error)),
    }
}

fn closed(error: ConnectionError) -> Closed {
    match error {
        ConnectionError::ApplicationClosed(frame) => Closed::sanitized(
            code_of(frame.error_code),
            &String::from_utf8_lossy(&frame.reason),
        ),
        ConnectionError::LocallyClosed => Closed {
            code: CloseCode::Done,
            reason: "closed by this peer".into(),
        },
        ConnectionError::TimedOut => Closed {
            code: CloseCode::TimedOut,
            reason: "the peer went silent".into(),
        },
        // This text may also come from the peer.
        other => Closed::sanitized(CloseCode::TRANSPORT, &other.to_string()),
    }
}

fn code_of(code: VarInt) -> CloseCode {
    CloseCode::from_code(u32::try_from(code.into_inner()).unwrap_or(u32::MAX))
}

fn lost(error: ConnectionError) -> LinkError {
    LinkError::Connection(closed(error))
}

fn write_error(error: WriteError) -> LinkError {
    match error {
        WriteError::ConnectionLost(error) => lost(error),
        WriteError::Stopped(code) => LinkError::Stream(code_of(code)),
        WriteError::ClosedStream | WriteError::ZeroRttRejected => LinkError::Truncated,
    }
}

fn read_error(error: ReadError) -> LinkError {
    match error {
        ReadError::ConnectionLost(error) => lost(error),
        ReadError::Reset(code) => LinkError::Stream(code_of(code)),
        ReadError::ClosedStream | ReadError::ZeroRttRejected => LinkError::Truncated,
    }
}

fn describe(bind: &[SocketAddr]) -> String {
    if bind.is_empty() {
        return "any address".into();
    }
    let addrs: Vec<_> = bind.iter().map(ToString::to_string).collect();
    addrs.join(", ")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;
    use mosaik_base::id::{NetworkId, SecretKey};
    use noq::crypto::rustls::HandshakeData;
    use tokio_rustls::rustls::{NamedGroup, ProtocolVersion};
    use tracing_subscriber::{
        Layer,
        filter::LevelFilter,
        layer::{Context, SubscriberExt as _},
    };

    use super::*;

    /// Much longer than any step in these tests.
    const DEADLINE: Duration = Duration::from_secs(20);
    /// Shorter than the timeout of an unconfirmed close.
    const SOON: Duration = Duration::from_secs(2);

    async fn endpoint() -> Endpoint {
        let identity = Identity::new(SecretKey::generate(), NetworkId::from("n"), None);
        let bind = ["127.0.0.1:0".parse().unwrap()];
        let bound = Endpoint::bind(&identity, &bind, Reach::default());
        bound.await.unwrap()
    }

    /// Returns a dialer, an acceptor, and an unanswered incoming connection whose dial was
    /// cancelled.
    async fn half_open() -> (Endpoint, Endpoint, Incoming) {
        let dialer = endpoint().await;
        let acceptor = endpoint().await;
        let addr = acceptor.addr().borrow().clone();
        let incoming = {
            let mut dial = Box::pin(dialer.connect(&addr, Alpn::Streams));
            let accept = acceptor.accept();
            tokio::select! {
                biased;
                _ = &mut dial => panic!("the dial finished before it was accepted"),
                incoming = accept => incoming.unwrap(),
                () = rt::sleep(DEADLINE) => panic!("no incoming connection arrived"),
            }
        };
        (dialer, acceptor, incoming)
    }

    async fn accepted_group(acceptor: &Endpoint) -> Option<NamedGroup> {
        let (connection, _) = handshake(acceptor.accept().await.unwrap()).await.unwrap();
        let data = connection.0.handshake_data().unwrap();
        data.downcast::<HandshakeData>()
            .unwrap()
            .negotiated_key_exchange_group
    }

    #[tokio::test]
    async fn only_dials_of_peers_leave_p384_out() {
        let dialer = endpoint().await;
        let acceptor = endpoint().await;
        let addr = acceptor.addr().borrow().clone();
        let (_dialed, group) = tokio::join!(
            dialer.connect(&addr, Alpn::Streams),
            accepted_group(&acceptor)
        );
        assert_eq!(group, Some(NamedGroup::X25519));

        // iroh dials like this when it connects to a relay.
        let other = endpoint().await;
        let plain = other.inner().clone().unwrap();
        let target = acceptor.inner().as_ref().unwrap().addr();
        let (_dialed, group) = tokio::join!(
            plain.connect(target, ANY_PROTOCOL),
            accepted_group(&acceptor)
        );
        assert!(group.is_some());
        let groups = &crypto::endpoint_provider().kx_groups;
        let p384 = groups
            .iter()
            .find(|group| group.name() == NamedGroup::secp384r1);
        assert!(p384.unwrap().usable_for_version(ProtocolVersion::TLSv1_3));
    }

    #[tokio::test]
    async fn pause_beyond_idle_timeout_ends_a_connection_in_use() {
        let dialer = endpoint().await;
        let acceptor = endpoint().await;
        let addr = acceptor.addr().borrow().clone();
        let accepted = async { handshake(acceptor.accept().await.unwrap()).await.unwrap() };
        let (dialed, (accepted, _)) = tokio::join!(dialer.connect(&addr, Alpn::Streams), accepted);
        let dialed = dialed.unwrap();
        assert!(dialed.answers(DEADLINE).await);
        assert!(accepted.answers(DEADLINE).await);

        // These packets leave after the pause, and restart the idle timers of QUIC.
        for connection in [&dialed, &accepted] {
            connection.0.send_datagram(Bytes::new()).unwrap();
        }
        tokio::time::pause();
        tokio::time::advance(CONNECTION_IDLE).await;
        tokio::time::resume();
        let closed = rt::timeout(SOON, dialed.closed()).await.unwrap();
        assert_eq!(closed.code, CloseCode::TimedOut);
    }

    /// How long an endpoint takes to close.
    async fn close(endpoint: &Endpoint) -> Duration {
        let began = rt::now();
        endpoint.close(DEADLINE).await;
        rt::now() - began
    }

    /// Asserts that closing is fast. Allows three attempts to tolerate a busy machine.
    async fn is_soon(closing: impl AsyncFn() -> Duration) {
        let mut took = Vec::new();
        for _ in 0..3 {
            took.push(closing().await);
            if took.last() < Some(&SOON) {
                return;
            }
        }
        panic!("{took:?}");
    }

    #[tokio::test]
    async fn close_after_cancelled_dial_is_fast() {
        is_soon(async || {
            let (dialer, acceptor, incoming) = half_open().await;
            let (_accepted, first) = tokio::join!(handshake(incoming), close(&dialer));
            first.max(close(&acceptor).await)
        })
        .await;
    }

    #[tokio::test]
    async fn close_during_accept_is_fast() {
        is_soon(async || {
            let (dialer, acceptor, incoming) = half_open().await;
            let mut accepting = Box::pin(handshake(incoming));
            assert!((&mut accepting).now_or_never().is_none());
            drop(accepting);
            let (first, second) = tokio::join!(close(&acceptor), close(&dialer));
            first.max(second)
        })
        .await;
    }

    #[tokio::test]
    async fn close_after_unanswered_dial_is_fast() {
        is_soon(async || {
            let dialer = endpoint().await;
            let acceptor = endpoint().await;
            let addr = acceptor.addr().borrow().clone();
            let mut dial = Box::pin(dialer.connect(&addr, Alpn::Streams));
            let arrives = rt::timeout(Duration::from_millis(200), &mut dial).await;
            assert!(arrives.is_err(), "the dial must still be pending");
            let first = close(&acceptor).await;
            assert!(dial.await.is_err());
            first.max(close(&dialer).await)
        })
        .await;
    }

    /// Counts the events that pass its filter.
    struct Count(Arc<AtomicUsize>);

    impl<S: tracing::Subscriber> Layer<S> for Count {
        fn on_event(&self, _: &tracing::Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn runtime_that_ends_during_close_logs_no_error() {
        let errors = Arc::<AtomicUsize>::default();
        let count = Count(errors.clone()).with_filter(LevelFilter::ERROR);
        // With only one subscriber, `tracing` lets a thread without a subscriber disable a call site for all.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _logging = tracing::subscriber::set_default(tracing_subscriber::registry().with(count));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(async {
            let dead = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let peer = Identity::new(SecretKey::generate(), NetworkId::from("n"), None).peer();
            let addr = PeerAddr::new(peer).with_ip(dead.local_addr().unwrap());
            let dialer = endpoint().await;
            let mut packet = [0; 2048];
            tokio::select! {
                biased;
                _ = dialer.connect(&addr, Alpn::Streams) => panic!("the dial must stay unanswered"),
                received = dead.recv(&mut packet) => assert!(received.is_ok()),
            }
            let limit = HANDSHAKE_GRACE + HANDSHAKE_GRACE / 2;
            let began = rt::now();
            dialer.close(limit).await;
            assert!(began.elapsed() >= limit, "the close must still run");
        });
        drop(runtime);
        assert_eq!(errors.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn close_stops_address_watcher() {
        let endpoint = endpoint().await;
        assert_eq!(endpoint.shared.tasks.len(), 1);
        endpoint.close(Duration::from_secs(20)).await;
        assert_eq!(endpoint.shared.tasks.len(), 0);
        endpoint.close(Duration::from_secs(20)).await;
    }
}
