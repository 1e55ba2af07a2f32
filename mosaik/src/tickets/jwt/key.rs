//! Signing and verification, with each key bound to one algorithm.
//!
//! The token never selects the algorithm. Otherwise a forger could use a public key as an HMAC
//! secret.

use ed25519_dalek::{Signer as _, Verifier as _};
use hmac::{Hmac, KeyInit, Mac};
use p256::pkcs8::DecodePrivateKey as _;
use rsa::pkcs1::{DecodeRsaPrivateKey as _, DecodeRsaPublicKey as _};
use sha2::{Sha256, Sha384, Sha512};
use zeroize::Zeroizing;

use super::{
    algorithm::{Algorithm, Family},
    pem::{self, BadKey, Half},
};

/// An error from loading a key or signing a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The algorithm needs a different kind of key: a secret for HMAC, and a PEM key otherwise.
    #[error("{:?} takes {}", .0, .0.takes())]
    Kind(Algorithm),
    /// The key cannot be read; the text says why.
    #[error("the key cannot be used: {0}")]
    Key(String),
    /// The token cannot be signed; the text says why.
    #[error("the token cannot be signed: {0}")]
    Signing(String),
}

/// A secret, private key or public key, with its algorithm. The memory is zeroed on drop.
#[derive(Clone)]
pub(super) struct Key {
    algorithm: Algorithm,
    bytes: Zeroizing<Vec<u8>>,
}

impl Key {
    /// A secret, which both signs and checks.
    pub(super) fn secret(algorithm: Algorithm, secret: &[u8]) -> Result<Self, JwtError> {
        if algorithm.family() != Family::Secret {
            return Err(JwtError::Kind(algorithm));
        }
        if secret.is_empty() {
            return Err(JwtError::Key("the secret is empty".into()));
        }
        let bytes = Zeroizing::new(secret.to_vec());
        Ok(Self { algorithm, bytes })
    }

    pub(super) fn private(algorithm: Algorithm, pem: &[u8]) -> Result<Self, JwtError> {
        Self::half(algorithm, pem, Half::Private)
    }

    pub(super) fn public(algorithm: Algorithm, pem: &[u8]) -> Result<Self, JwtError> {
        Self::half(algorithm, pem, Half::Public)
    }

    fn half(algorithm: Algorithm, pem: &[u8], half: Half) -> Result<Self, JwtError> {
        let family = algorithm.family();
        if family == Family::Secret {
            return Err(JwtError::Kind(algorithm));
        }
        let bytes = pem::find(pem, family, half).map_err(|bad| JwtError::Key(bad.to_string()))?;
        Ok(Self { algorithm, bytes })
    }

    /// The algorithm of all signatures that the key makes or accepts.
    pub(super) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Signs with a secret or a private key.
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, BadKey> {
        let key = self.bytes.as_slice();
        let rsa = || rsa::PrivateKey::from_pkcs1_der(key).map_err(failed);
        match self.algorithm {
            Algorithm::Hs256 => code::<Hmac<Sha256>>(key, message),
            Algorithm::Hs384 => code::<Hmac<Sha384>>(key, message),
            Algorithm::Hs512 => code::<Hmac<Sha512>>(key, message),
            Algorithm::Es256 => {
                let key = p256::ecdsa::SigningKey::from_pkcs8_der(key);
                let key = key.map_err(|_| BadKey::Ecdsa)?;
                let signature: p256::ecdsa::Signature = key.try_sign(message).map_err(failed)?;
                Ok(signature.to_bytes().to_vec())
            }
            Algorithm::Es384 => {
                let key = p384::ecdsa::SigningKey::from_pkcs8_der(key);
                let key = key.map_err(|_| BadKey::Ecdsa)?;
                let signature: p384::ecdsa::Signature = key.try_sign(message).map_err(failed)?;
                Ok(signature.to_bytes().to_vec())
            }
            Algorithm::EdDsa => {
                let key = ed25519_dalek::SigningKey::from_pkcs8_der(key);
                let key = key.map_err(|_| BadKey::Eddsa)?;
                let signature: ed25519_dalek::Signature = key.try_sign(message).map_err(failed)?;
                Ok(signature.to_bytes().to_vec())
            }
            Algorithm::Rs256 => rsa()?.pkcs1v15_sign::<Sha256>(message).map_err(failed),
            Algorithm::Rs384 => rsa()?.pkcs1v15_sign::<Sha384>(message).map_err(failed),
            Algorithm::Rs512 => rsa()?.pkcs1v15_sign::<Sha512>(message).map_err(failed),
            Algorithm::Ps256 => rsa()?.pss_sign::<Sha256>(message).map_err(failed),
            Algorithm::Ps384 => rsa()?.pss_sign::<Sha384>(message).map_err(failed),
            Algorithm::Ps512 => rsa()?.pss_sign::<Sha512>(message).map_err(failed),
        }
    }

    /// Verifies a signature with a secret or a public key.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> Result<bool, BadKey> {
        let key = self.bytes.as_slice();
        // An unparsable RSA key fails every verification.
        let rsa = |check: fn(&rsa::PublicKey, &[u8], &[u8]) -> rsa::Result<()>| {
            let key = rsa::PublicKey::from_pkcs1_der(key);
            key.is_ok_and(|key| check(&key, message, signature).is_ok())
        };
        let is_signed = match self.algorithm {
            Algorithm::Hs256 => is_code::<Hmac<Sha256>>(key, message, signature)?,
            Algorithm::Hs384 => is_code::<Hmac<Sha384>>(key, message, signature)?,
            Algorithm::Hs512 => is_code::<Hmac<Sha512>>(key, message, signature)?,
            Algorithm::Es256 => {
                let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(key);
                let key = key.map_err(|_| BadKey::Ecdsa)?;
                let signature = p256::ecdsa::Signature::from_slice(signature);
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            }
            Algorithm::Es384 => {
                let key = p384::ecdsa::VerifyingKey::from_sec1_bytes(key);
                let key = key.map_err(|_| BadKey::Ecdsa)?;
                let signature = p384::ecdsa::Signature::from_slice(signature);
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            }
            Algorithm::EdDsa => {
                let key = key.first_chunk().ok_or(BadKey::Eddsa)?;
                let key = ed25519_dalek::VerifyingKey::from_bytes(key);
                let key = key.map_err(|_| BadKey::Eddsa)?;
                let signature = ed25519_dalek::Signature::from_slice(signature);
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            }
            Algorithm::Rs256 => rsa(rsa::PublicKey::pkcs1v15_verify::<Sha256>),
            Algorithm::Rs384 => rsa(rsa::PublicKey::pkcs1v15_verify::<Sha384>),
            Algorithm::Rs512 => rsa(rsa::PublicKey::pkcs1v15_verify::<Sha512>),
            Algorithm::Ps256 => rsa(rsa::PublicKey::pss_verify::<Sha256>),
            Algorithm::Ps384 => rsa(rsa::PublicKey::pss_verify::<Sha384>),
            Algorithm::Ps512 => rsa(rsa::PublicKey::pss_verify::<Sha512>),
        };
        Ok(is_signed)
    }
}

/// Computes the HMAC tag of the message.
fn code<M: Mac + KeyInit>(secret: &[u8], message: &[u8]) -> Result<Vec<u8>, BadKey> {
    Ok(mac::<M>(secret, message)?.finalize().into_bytes().to_vec())
}

/// Verifies an HMAC tag in constant time.
fn is_code<M: Mac + KeyInit>(secret: &[u8], message: &[u8], code: &[u8]) -> Result<bool, BadKey> {
    Ok(mac::<M>(secret, message)?.verify_slice(code).is_ok())
}

/// The HMAC state after processing the message. Secrets of any length are accepted.
fn mac<M: Mac + KeyInit>(secret: &[u8], message: &[u8]) -> Result<M, BadKey> {
    let mut mac = M::new_from_slice(secret).map_err(|_| BadKey::Format)?;
    mac.update(message);
    Ok(mac)
}

/// Discards the cause of a signing error, which could leak information about the private key.
fn failed<E>(_: E) -> BadKey {
    BadKey::Signing
}
