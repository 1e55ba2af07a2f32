//! The errors of loading a key and of signing a token.

use super::algorithm::{Algorithm, KeyType};

/// An error from loading a key or signing a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The algorithm needs a different kind of key: a secret for HMAC, and a PEM key otherwise.
    #[error("{:?} takes {}", .0, .0.takes())]
    Kind(Algorithm),
    /// The key cannot be read, is too weak, or does not fit the algorithm; the text says why.
    #[error("the key cannot be used: {0}")]
    Key(String),
    /// The token cannot be signed; the text says why.
    #[error("the token cannot be signed: {0}")]
    Signing(String),
    /// The key set cannot be read, or has no usable key; the text says why.
    #[error("the key set cannot be used: {0}")]
    KeySet(String),
}

/// Why a key cannot be used. The texts never contain a part of the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadKey {
    #[error(
        "the secret has {bytes} bytes, but {algorithm:?} takes at least {}; make one with `openssl rand -hex 32`",
        .algorithm.hash_bytes()
    )]
    ShortSecret { bytes: usize, algorithm: Algorithm },
    #[error("no key in PEM is found; give the text that starts with `-----BEGIN`")]
    NoPem,
    #[error("the PEM label `{0}` is not supported; give a key in PKCS#8, PKCS#1, SEC1 or SPKI")]
    Label(String),
    #[error("it is encrypted; decrypt it with `openssl pkey`")]
    Encrypted,
    #[error("it is a private key; give its public key, which `openssl pkey -pubout` prints")]
    Private,
    #[error("it is a public key or a certificate; give the private key")]
    Public,
    #[error("it is {found}, but {algorithm:?} takes {}", .algorithm.key_type())]
    Mismatch {
        found: KeyType,
        algorithm: Algorithm,
    },
    #[error("it does not name its curve; convert it with `openssl ec -param_enc named_curve`")]
    UnnamedCurve,
    #[error("it has {bits} bits, but {algorithm:?} takes {min} to {max}")]
    RsaSize {
        bits: usize,
        algorithm: Algorithm,
        min: usize,
        max: usize,
    },
    #[error("it is damaged, or its form is not supported")]
    Damaged,
}

impl From<BadKey> for JwtError {
    fn from(bad: BadKey) -> Self {
        Self::Key(bad.to_string())
    }
}

/// Discards the cause of a parsing error, which could show a part of a private key.
pub(super) fn damaged<E>(_: E) -> BadKey {
    BadKey::Damaged
}
