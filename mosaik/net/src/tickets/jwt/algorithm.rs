//! The algorithms that sign tokens, and their names in a token.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How a token is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Algorithm {
    /// HMAC with SHA-256. All validators share the secret, so any validator can also issue tickets.
    Hs256,
    /// HMAC with SHA-384.
    Hs384,
    /// HMAC with SHA-512.
    Hs512,
    /// ECDSA on P-256 with SHA-256.
    Es256,
    /// ECDSA on P-384 with SHA-384.
    Es384,
    /// Ed25519. A token may name it `EdDSA` or `Ed25519`, and issued tokens name it `EdDSA`.
    EdDsa,
    /// RSA, PKCS#1 v1.5, with SHA-256.
    Rs256,
    /// RSA, PKCS#1 v1.5, with SHA-384.
    Rs384,
    /// RSA, PKCS#1 v1.5, with SHA-512.
    Rs512,
    /// RSA, PSS, with SHA-256.
    Ps256,
    /// RSA, PSS, with SHA-384.
    Ps384,
    /// RSA, PSS, with SHA-512.
    Ps512,
    /// ECDSA on secp256k1 with SHA-256 ([RFC 8812](https://www.rfc-editor.org/rfc/rfc8812)).
    Es256K,
}

impl Algorithm {
    /// Among the algorithms of one key type, the first needs the smallest key.
    pub(super) const ALL: [Self; 13] = [
        Self::Hs256,
        Self::Hs384,
        Self::Hs512,
        Self::Es256,
        Self::Es384,
        Self::Es256K,
        Self::EdDsa,
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
    ];

    /// The kind of key, for error messages.
    pub(super) fn takes(self) -> &'static str {
        match self.key_type() {
            KeyType::Secret => "a secret",
            _ => "a key in PEM",
        }
    }

    pub(super) fn key_type(self) -> KeyType {
        match self {
            Self::Hs256 | Self::Hs384 | Self::Hs512 => KeyType::Secret,
            Self::Es256 => KeyType::P256,
            Self::Es384 => KeyType::P384,
            Self::Es256K => KeyType::Secp256k1,
            Self::EdDsa => KeyType::Ed25519,
            Self::Rs256 | Self::Rs384 | Self::Rs512 | Self::Ps256 | Self::Ps384 | Self::Ps512 => {
                KeyType::Rsa
            }
        }
    }

    pub(super) fn fits(self, key_type: KeyType) -> bool {
        match key_type {
            KeyType::RsaPss => matches!(self, Self::Ps256 | Self::Ps384 | Self::Ps512),
            _ => key_type == self.key_type(),
        }
    }

    pub(super) fn hash_bytes(self) -> usize {
        match self {
            Self::Hs256 | Self::Es256 | Self::Es256K | Self::Rs256 | Self::Ps256 => 32,
            Self::Hs384 | Self::Es384 | Self::Rs384 | Self::Ps384 => 48,
            Self::Hs512 | Self::EdDsa | Self::Rs512 | Self::Ps512 => 64,
        }
    }
}

/// The type of a key, including its curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyType {
    Secret,
    P256,
    P384,
    Secp256k1,
    Ed25519,
    Rsa,
    /// An RSA key whose file allows only PSS padding.
    RsaPss,
    /// Known only so that errors can name it.
    P521,
    OtherCurve,
    Other,
}

impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret => "a secret",
            Self::P256 => "a P-256 key",
            Self::P384 => "a P-384 key",
            Self::Secp256k1 => "a secp256k1 key",
            Self::Ed25519 => "an Ed25519 key",
            Self::Rsa => "an RSA key",
            Self::RsaPss => "an RSA-PSS key",
            Self::P521 => "a key on an unsupported curve (P-521, for ES512)",
            Self::OtherCurve => "a key on an unsupported curve",
            Self::Other => "a key of an unsupported type",
        })
    }
}

/// The names of [`Algorithm`]s in the header of a token
/// ([RFC 7518, section 3.1](https://www.rfc-editor.org/rfc/rfc7518#section-3.1)).
#[derive(Serialize, Deserialize)]
#[serde(remote = "Algorithm", rename_all = "UPPERCASE")]
pub(super) enum Name {
    Hs256,
    Hs384,
    Hs512,
    Es256,
    Es384,
    Es256K,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    /// RFC 9864 adds the second name.
    #[serde(rename = "EdDSA", alias = "Ed25519")]
    EdDsa,
}
