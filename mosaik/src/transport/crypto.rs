//! The algorithms of TLS, for QUIC and for TCP.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{
    CryptoProvider,
    ring::{self, kx_group},
};

/// Prefers X25519 for the key exchange. rustls 0.23.49 prefers P-384, with which two nodes take 210 million instructions
/// to start and connect, in place of 80 million (callgrind).
#[allow(
    deprecated,
    reason = "ring has no post-quantum algorithms; only newer rustls versions warn"
)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..ring::default_provider()
    })
}
