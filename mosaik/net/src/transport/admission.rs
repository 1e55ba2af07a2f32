//! The admission handshake: both ends prove that they belong to the same network.
//!
//! Nothing is served before admission. The dialer opens a stream and sends a `Preamble` and a
//! `Hello`: a public digest of the network id, its incarnation, and a MAC. The acceptor verifies
//! these and replies with a `Welcome` containing its own MAC. If the network or the secret
//! differs, the connection is closed with a code and a reason.
//!
//! Each MAC is keyed BLAKE3 over the role, the incarnation and the session's [exported keying
//! material], so it cannot be replayed in another session. The key is derived from the network id
//! and the shared secret.
//!
//! During secret rotation, the acceptor accepts both secrets and replies using the dialer's secret.
//!
//! Nodes with different protocol numbers run this handshake too, so its messages never change. They
//! close the connection afterwards, with [`ConnectError::OtherProtocol`]. That error stops the
//! founding of groups, so each end returns it only after it has verified the other's MAC.
//!
//! Admission runs above the carrier, not as a hook in iroh's handshake. The same code therefore
//! covers every protocol on both carriers, and runs in simulations.
//!
//! [exported keying material]: https://www.rfc-editor.org/rfc/rfc8446#section-7.5

use std::{fmt, time::Duration};

use mosaik_base::{
    id::{NetworkId, PeerId, Redacted, SecretKey, SecretText},
    rt,
};
use serde::{Deserialize, Serialize};

use super::{
    Alpn, CloseCode, Closed, ConnectError, Connection, Link, LinkError,
    connection::{Carrier, Facts},
};

/// The first frame of each connection.
const PREAMBLE: Preamble = Preamble {
    magic: *b"mosk",
    version: 1,
};
/// How long an acceptor with another protocol number lets the dialer read its proof.
const PROOF_WAIT: Duration = Duration::from_millis(500);
/// Largest admission frame, in bytes.
const MAX_HELLO: usize = 256;

/// The local peer's credentials for one network.
#[derive(Debug)]
pub struct Identity {
    key: SecretKey,
    network: NetworkId,
    boot: u64,
    /// The key used when dialing.
    mac_key: MacKey,
    /// Additional keys accepted from dialers during secret rotation.
    also_accepted: Vec<MacKey>,
}

impl Identity {
    /// Creates an identity with a new random incarnation.
    pub fn new(key: SecretKey, network: NetworkId, shared_secret: Option<&str>) -> Self {
        Self {
            key,
            network,
            boot: rt::random_u64(),
            mac_key: MacKey::new(network, shared_secret),
            also_accepted: Vec::new(),
        }
    }

    /// Also accepts dialers that know one of these secrets.
    pub fn also_accepting(mut self, secrets: &[SecretText]) -> Self {
        let keys = secrets.iter();
        let keys = keys.map(|secret| MacKey::new(self.network, Some(secret)));
        self.also_accepted = keys.collect();
        self
    }

    pub fn peer(&self) -> PeerId {
        self.key.peer()
    }

    pub fn key(&self) -> &SecretKey {
        &self.key
    }

    pub fn network(&self) -> NetworkId {
        self.network
    }

    /// The incarnation: a random id per node start.
    pub fn boot(&self) -> u64 {
        self.boot
    }

    /// A digest that is safe to send. The network id itself is a capability and must stay private.
    fn network_digest(&self) -> [u8; 32] {
        blake3::derive_key("mosaik/network-digest/1", self.network.as_bytes())
    }

    /// Finds the accepted key that matches the dialer's MAC.
    fn proved_key(&self, hello: &Hello, session: &[u8; 32]) -> Option<&MacKey> {
        let mut accepted = std::iter::once(&self.mac_key).chain(&self.also_accepted);
        accepted.find(|key| key.mac(Role::Dialer, hello.boot, session) == hello.mac)
    }
}

/// A key derived from the network id and the shared secret.
struct MacKey([u8; 32]);

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Redacted.fmt(f)
    }
}

impl MacKey {
    fn new(network: NetworkId, shared_secret: Option<&str>) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("mosaik/admission/1");
        hasher.update(network.as_bytes());
        if let Some(secret) = shared_secret {
            hasher.update(secret.as_bytes());
        }
        Self(*hasher.finalize().as_bytes())
    }

    fn mac(&self, role: Role, boot: u64, session: &[u8; 32]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[role as u8]);
        hasher.update(&boot.to_le_bytes());
        hasher.update(session);
        hasher.finalize()
    }
}

#[derive(Clone, Copy)]
enum Role {
    Dialer = 1,
    Acceptor = 2,
}

/// A final check on an authenticated peer, run before `Welcome` is sent.
pub(crate) trait Gate: Sync {
    /// Admits this incarnation of the peer, or returns a close code and reason.
    fn admit(
        &self,
        alpn: Alpn,
        peer: PeerId,
        boot: u64,
    ) -> impl Future<Output = Result<(), (CloseCode, &'static str)>> + Send;
}

/// Identifies a mosaik peer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Preamble {
    magic: [u8; 4],
    /// The version of this handshake. The protocol number is in the ALPN name.
    version: u16,
}

#[derive(Debug, Serialize, Deserialize)]
struct Hello {
    network: [u8; 32],
    boot: u64,
    mac: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
struct Welcome {
    boot: u64,
    mac: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
enum Message {
    Preamble(Preamble),
    Hello(Hello),
    Welcome(Welcome),
}

/// Sends `Hello` and verifies the `Welcome`.
pub(super) async fn prove_as_dialer(
    connection: Connection,
    identity: &Identity,
) -> Result<Connection, ConnectError> {
    let session = connection.keying_material()?;
    let mut link = Link::<Message, Message>::open(&connection, MAX_HELLO).await?;
    let hello = Hello {
        network: identity.network_digest(),
        boot: identity.boot,
        mac: *identity
            .mac_key
            .mac(Role::Dialer, identity.boot, &session)
            .as_bytes(),
    };
    let exchange = async {
        link.tx.send(&Message::Preamble(PREAMBLE)).await?;
        link.tx.send(&Message::Hello(hello)).await?;
        tokio::select! {
            biased;
            reply = receive_proof(&connection), if !connection.has_same_protocol() => reply,
            reply = link.rx.recv() => reply,
        }
    };
    let welcome = match exchange.await {
        Ok(Some(Message::Welcome(welcome))) => welcome,
        Ok(_) => return Err(malformed(&connection)),
        Err(error) => return Err(refusal(&connection, error).await),
    };
    let expected = identity.mac_key.mac(Role::Acceptor, welcome.boot, &session);
    if expected != welcome.mac {
        return Err(refuse(&connection, CloseCode::NotAdmitted, WRONG_SECRET));
    }
    if !connection.has_same_protocol() {
        return Err(other_protocol(&connection));
    }
    Ok(proved(connection, welcome.boot))
}

/// Verifies the `Hello`, consults `gate`, and sends `Welcome`.
pub(super) async fn prove_as_acceptor(
    connection: Connection,
    identity: &Identity,
    gate: &impl Gate,
) -> Result<Connection, ConnectError> {
    let session = connection.keying_material()?;
    let mut link = Link::<Message, Message>::new(connection.accept_bi().await?, MAX_HELLO);
    match link.rx.recv().await {
        Ok(Some(Message::Preamble(PREAMBLE))) => {}
        Err(error @ LinkError::Connection(_)) => return Err(error.into()),
        _ => return Err(malformed(&connection)),
    }
    let hello = match link.rx.recv().await {
        Ok(Some(Message::Hello(hello))) => hello,
        Err(error @ LinkError::Connection(_)) => return Err(error.into()),
        _ => return Err(malformed(&connection)),
    };
    if hello.network != identity.network_digest() {
        return Err(refuse(
            &connection,
            CloseCode::NetworkMismatch,
            "this peer belongs to another network; give both the same network id",
        ));
    }
    let Some(key) = identity.proved_key(&hello, &session) else {
        return Err(refuse(&connection, CloseCode::NotAdmitted, WRONG_SECRET));
    };
    let welcome = Welcome {
        boot: identity.boot,
        mac: *key.mac(Role::Acceptor, identity.boot, &session).as_bytes(),
    };
    if !connection.has_same_protocol() {
        send_proof(&connection, welcome).await;
        return Err(other_protocol(&connection));
    }
    if let Err((code, reason)) = gate
        .admit(connection.alpn(), connection.peer(), hello.boot)
        .await
    {
        return Err(refuse(&connection, code, reason));
    }
    link.tx.send(&Message::Welcome(welcome)).await?;
    Ok(proved(connection, hello.boot))
}

/// Proves this node's membership to a dialer that it refuses, and waits briefly for the dialer to close.
///
/// The proof has its own stream, because a reply on the dialer's stream means that the dialer is admitted.
async fn send_proof(connection: &Connection, welcome: Welcome) {
    let deliver = async {
        let mut link = Link::<Message, Message>::open(connection, MAX_HELLO).await?;
        link.tx.send(&Message::Welcome(welcome)).await?;
        // A close from this end would discard the frame.
        connection.closed().await;
        Ok::<_, LinkError>(())
    };
    if let Ok(Err(error)) = rt::timeout(PROOF_WAIT, deliver).await {
        tracing::debug!(%error, "failed to send the proof of membership");
    }
}

/// Receives the frame of [`send_proof`].
async fn receive_proof(connection: &Connection) -> Result<Option<Message>, LinkError> {
    let halves = connection.accept_bi().await?;
    let mut link = Link::<Message, Message>::new(halves, MAX_HELLO);
    link.rx.recv().await
}

/// Closes the connection to an authenticated peer that has another protocol number.
fn other_protocol(connection: &Connection) -> ConnectError {
    let reason = "this peer speaks another protocol number; run the same release on all nodes";
    connection.close(CloseCode::VersionMismatch, reason);
    ConnectError::OtherProtocol
}

const WRONG_SECRET: &str =
    "the shared secrets differ; give both peers the same, and check for a line end after one";

impl Connection {
    /// Keying material that only the two ends of this session know.
    pub fn keying_material(&self) -> Result<[u8; 32], ConnectError> {
        match &self.carrier {
            Carrier::Iroh(c) => c.keying_material(),
            #[cfg(any(test, feature = "sim"))]
            Carrier::Memory(c) => Ok(c.keying_material()),
        }
    }
}

fn proved(connection: Connection, boot: u64) -> Connection {
    let facts = &connection.facts;
    Connection {
        facts: std::sync::Arc::new(Facts {
            peer: facts.peer,
            boot,
            alpn: facts.alpn,
            dialed: facts.dialed,
            stable_id: facts.stable_id,
            resets: facts.resets.clone(),
        }),
        carrier: connection.carrier,
    }
}

/// Recovers the peer's close reason, because a close may first appear as a stream error.
async fn refusal(connection: &Connection, error: LinkError) -> ConnectError {
    match error {
        LinkError::Decode(_) => malformed(connection),
        LinkError::Connection(closed) => closed.into(),
        LinkError::Truncated | LinkError::Stream(_) => connection.closed().await.into(),
        other => other.into(),
    }
}

/// Closes a connection that did not complete admission in time.
pub(super) fn too_late(connection: &Connection) -> ConnectError {
    let code = CloseCode::TimedOut;
    let reason = "no proof of admission in time";
    connection.close(code, reason);
    ConnectError::Refused {
        code,
        reason: reason.into(),
    }
}

fn malformed(connection: &Connection) -> ConnectError {
    refuse(
        connection,
        CloseCode::Malformed,
        "not the hello of a mosaik peer",
    )
}

fn refuse(connection: &Connection, code: CloseCode, reason: &str) -> ConnectError {
    connection.close(code, reason);
    Closed {
        code,
        reason: reason.into(),
    }
    .into()
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("transport/handshake": Message);
