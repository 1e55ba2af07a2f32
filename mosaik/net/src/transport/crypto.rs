//! The algorithms of TLS, for QUIC and for TCP.
//!
//! Peers exchange keys with X25519. The accepting side of rustls 0.23.49 ignores the order of the
//! groups, and takes the much slower P-384 whenever both sides have it. So a node does not offer
//! P-384 when it dials a peer. It cannot drop that group altogether, because iroh uses the same
//! provider for HTTPS, and a relay or its proxy may accept no other.

#![allow(
    deprecated,
    reason = "ring has no post-quantum algorithms; only newer rustls versions warn"
)]

use std::sync::Arc;

use tokio_rustls::rustls::{
    Error, NamedGroup, ProtocolVersion,
    crypto::{
        ActiveKeyExchange, CryptoProvider, SupportedKxGroup,
        ring::{self, kx_group},
    },
};

tokio::task_local! {
    static DIALING_PEER: ();
}

/// The provider for connections that only ever lead to peers.
pub(super) fn provider() -> Arc<CryptoProvider> {
    with_groups(vec![kx_group::X25519, kx_group::SECP256R1])
}

/// The provider of an iroh endpoint, which connects to peers and to relays.
pub(super) fn endpoint_provider() -> Arc<CryptoProvider> {
    with_groups(vec![kx_group::X25519, kx_group::SECP256R1, &P384ForRelays])
}

/// Runs `dial`, which writes a TLS client hello, without P-384.
pub(super) fn dialing_peer<F: Future>(dial: F) -> impl Future<Output = F::Output> {
    DIALING_PEER.scope((), dial)
}

fn with_groups(kx_groups: Vec<&'static dyn SupportedKxGroup>) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups,
        ..ring::default_provider()
    })
}

/// P-384, except inside [`dialing_peer`].
#[derive(Debug)]
struct P384ForRelays;

impl SupportedKxGroup for P384ForRelays {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        kx_group::SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp384r1
    }

    fn usable_for_version(&self, _: ProtocolVersion) -> bool {
        DIALING_PEER.try_with(|()| ()).is_err()
    }
}
