//! TLS 1.3 with raw public keys ([RFC 7250]): each end accepts only the key of the expected peer.
//!
//! [RFC 7250]: https://www.rfc-editor.org/rfc/rfc7250

use std::sync::Arc;

use mosaik_base::id::{PeerId, SecretKey};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
        ServerConfig, SignatureScheme,
        client::{
            AlwaysResolvesClientRawPublicKeys, Resumption,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::{self, ring},
        pki_types::{CertificateDer, ServerName, UnixTime},
        server::{
            AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage,
            danger::{ClientCertVerified, ClientCertVerifier},
        },
        sign::CertifiedKey,
        version::TLS13,
    },
};
use zeroize::Zeroizing;

use crate::transport::crypto::provider;

/// The DER bytes before an Ed25519 public key (RFC 8410, section 4).
const PUBLIC_KEY_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
/// The DER bytes before an Ed25519 secret key (RFC 8410, section 7).
const SECRET_KEY_PREFIX: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

pub(super) fn acceptor(key: Arc<CertifiedKey>, peer: PeerId) -> Result<TlsAcceptor, Error> {
    let own = AlwaysResolvesServerRawPublicKeys::new(key);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(ExpectedKey(public_der(peer))))
        .with_cert_resolver(Arc::new(own));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

pub(super) fn connector(key: Arc<CertifiedKey>, peer: PeerId) -> Result<TlsConnector, Error> {
    let own = AlwaysResolvesClientRawPublicKeys::new(key);
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ExpectedKey(public_der(peer))))
        .with_client_cert_resolver(Arc::new(own));
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

/// Converts a peer key for rustls.
pub(super) fn certified(key: &SecretKey) -> Result<Arc<CertifiedKey>, Error> {
    let der = Zeroizing::new([SECRET_KEY_PREFIX, &key.to_bytes()].concat());
    let signer = ring::sign::any_eddsa_type(&der.as_slice().into())?;
    Ok(Arc::new(CertifiedKey::new(
        vec![public_der(key.peer()).into()],
        signer,
    )))
}

fn public_der(peer: PeerId) -> Vec<u8> {
    [PUBLIC_KEY_PREFIX, peer.as_bytes()].concat()
}

/// Accepts one public key, given in DER.
#[derive(Debug)]
struct ExpectedKey(Vec<u8>);

impl ExpectedKey {
    fn check(&self, key: &[u8]) -> Result<(), Error> {
        if key == self.0 {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

/// The methods that the verifiers of clients and of servers have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is not supported".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            _: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            let key = self.0.as_slice().into();
            crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for ExpectedKey {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for ExpectedKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}
