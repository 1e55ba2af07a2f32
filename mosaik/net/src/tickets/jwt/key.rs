//! Signing and verification, with each key bound to one algorithm.
//!
//! The token never selects the algorithm of a key. Otherwise a forger could use a public key as an
//! HMAC secret. Keys are parsed when they are loaded, and private keys and secrets are zeroed on
//! drop.

use ed25519_dalek::{Signer as _, Verifier as _};
use hmac::{Hmac, KeyInit, Mac};
use p256::pkcs8::{DecodePrivateKey as _, der::Decode as _};
use rsa::{
    BoxedUint,
    pkcs1::{DecodeRsaPrivateKey as _, RsaPublicKeyRef},
    traits::PublicKeyParts as _,
};
use sha2::{Sha256, Sha384, Sha512};
use zeroize::Zeroizing;

use super::{
    algorithm::{Algorithm, KeyType},
    error::{BadKey, JwtError, damaged},
    pem::{self, Half, RawKey},
};

/// The smallest RSA key that RFC 7518 allows, in bits.
const MIN_RSA_BITS: usize = 2048;

/// A secret or a private key, with its algorithm.
#[derive(Clone)]
pub(super) struct SigningKey {
    algorithm: Algorithm,
    key: Private,
}

#[derive(Clone)]
enum Private {
    Secret(Zeroizing<Vec<u8>>),
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    Secp256k1(k256::ecdsa::SigningKey),
    Ed25519(ed25519_dalek::SigningKey),
    Rsa(rsa::PrivateKey),
}

/// A secret or a public key, with its algorithm.
#[derive(Clone)]
pub(super) struct VerifyingKey {
    algorithm: Algorithm,
    key: Public,
}

#[derive(Clone)]
enum Public {
    Secret(Zeroizing<Vec<u8>>),
    P256(p256::ecdsa::VerifyingKey),
    P384(p384::ecdsa::VerifyingKey),
    Secp256k1(k256::ecdsa::VerifyingKey),
    Ed25519(ed25519_dalek::VerifyingKey),
    Rsa(rsa::PublicKey),
}

impl SigningKey {
    pub(super) fn secret(algorithm: Algorithm, secret: &[u8]) -> Result<Self, JwtError> {
        check_takes_secret(algorithm)?;
        let key = Private::Secret(strong_secret(algorithm, secret)?);
        Ok(Self { algorithm, key })
    }

    pub(super) fn from_pem(algorithm: Algorithm, pem: &[u8]) -> Result<Self, JwtError> {
        let raw = find(algorithm, pem, Half::Private)?;
        let der = raw.bytes.as_slice();
        let key = match algorithm.key_type() {
            KeyType::P256 => {
                Private::P256(p256::SecretKey::from_sec1_der(der).map_err(damaged)?.into())
            }
            KeyType::P384 => {
                Private::P384(p384::SecretKey::from_sec1_der(der).map_err(damaged)?.into())
            }
            KeyType::Secp256k1 => {
                Private::Secp256k1(k256::SecretKey::from_sec1_der(der).map_err(damaged)?.into())
            }
            KeyType::Ed25519 => {
                Private::Ed25519(ed25519_dalek::SigningKey::from_pkcs8_der(der).map_err(damaged)?)
            }
            _ => Private::Rsa(private_rsa(algorithm, der)?),
        };
        Ok(Self { algorithm, key })
    }

    pub(super) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns `None` if signing fails. The cause could leak information about the private key.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match &self.key {
            Private::Secret(secret) => match self.algorithm {
                Algorithm::Hs256 => code::<Hmac<Sha256>>(secret, message),
                Algorithm::Hs384 => code::<Hmac<Sha384>>(secret, message),
                Algorithm::Hs512 => code::<Hmac<Sha512>>(secret, message),
                _ => None,
            },
            Private::P256(key) => {
                let signature: p256::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signature.to_bytes().to_vec())
            }
            Private::P384(key) => {
                let signature: p384::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signature.to_bytes().to_vec())
            }
            Private::Secp256k1(key) => {
                let signature: k256::ecdsa::Signature = key.try_sign(message).ok()?;
                Some(signature.to_bytes().to_vec())
            }
            Private::Ed25519(key) => Some(key.try_sign(message).ok()?.to_bytes().to_vec()),
            Private::Rsa(key) => match self.algorithm {
                Algorithm::Rs256 => key.pkcs1v15_sign::<Sha256>(message).ok(),
                Algorithm::Rs384 => key.pkcs1v15_sign::<Sha384>(message).ok(),
                Algorithm::Rs512 => key.pkcs1v15_sign::<Sha512>(message).ok(),
                Algorithm::Ps256 => key.pss_sign::<Sha256>(message).ok(),
                Algorithm::Ps384 => key.pss_sign::<Sha384>(message).ok(),
                Algorithm::Ps512 => key.pss_sign::<Sha512>(message).ok(),
                _ => None,
            },
        }
    }
}

impl VerifyingKey {
    pub(super) fn secret(algorithm: Algorithm, secret: &[u8]) -> Result<Self, JwtError> {
        check_takes_secret(algorithm)?;
        Ok(Self::from_bytes(algorithm, secret)?)
    }

    pub(super) fn from_pem(algorithm: Algorithm, pem: &[u8]) -> Result<Self, JwtError> {
        let raw = find(algorithm, pem, Half::Public)?;
        Ok(Self::from_bytes(algorithm, &raw.bytes)?)
    }

    /// Reads a secret, a point or a PKCS#1 key. The caller has checked that the type of the key
    /// fits the algorithm.
    pub(super) fn from_bytes(algorithm: Algorithm, bytes: &[u8]) -> Result<Self, BadKey> {
        let key = match algorithm.key_type() {
            KeyType::Secret => Public::Secret(strong_secret(algorithm, bytes)?),
            KeyType::P256 => {
                Public::P256(p256::ecdsa::VerifyingKey::from_sec1_bytes(bytes).map_err(damaged)?)
            }
            KeyType::P384 => {
                Public::P384(p384::ecdsa::VerifyingKey::from_sec1_bytes(bytes).map_err(damaged)?)
            }
            KeyType::Secp256k1 => {
                let key = k256::ecdsa::VerifyingKey::from_sec1_bytes(bytes);
                Public::Secp256k1(key.map_err(damaged)?)
            }
            KeyType::Ed25519 => {
                let key = ed25519_dalek::VerifyingKey::try_from(bytes).ok();
                // Anyone can sign for a point of small order.
                Public::Ed25519(key.filter(|key| !key.is_weak()).ok_or(BadKey::Damaged)?)
            }
            _ => {
                let key = RsaPublicKeyRef::from_der(bytes).map_err(damaged)?;
                let modulus = key.modulus.as_bytes();
                let exponent = key.public_exponent.as_bytes();
                return Self::rsa(algorithm, modulus, exponent);
            }
        };
        Ok(Self { algorithm, key })
    }

    /// Makes an RSA key of two big-endian numbers.
    pub(super) fn rsa(
        algorithm: Algorithm,
        modulus: &[u8],
        exponent: &[u8],
    ) -> Result<Self, BadKey> {
        let modulus = number(modulus)?;
        let exponent = number(exponent)?;
        check_rsa_size(algorithm, bits(&modulus), rsa::PublicKey::MAX_SIZE)?;
        let key = Public::Rsa(rsa::PublicKey::new(modulus, exponent).map_err(damaged)?);
        Ok(Self { algorithm, key })
    }

    /// The algorithm of all signatures that the key accepts.
    pub(super) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.key {
            Public::Secret(secret) => match self.algorithm {
                Algorithm::Hs256 => is_code::<Hmac<Sha256>>(secret, message, signature),
                Algorithm::Hs384 => is_code::<Hmac<Sha384>>(secret, message, signature),
                Algorithm::Hs512 => is_code::<Hmac<Sha512>>(secret, message, signature),
                _ => false,
            },
            Public::P256(key) => p256::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
            Public::P384(key) => p384::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
            // `k256` accepts only the lower of the two values of `s`. OpenSSL writes either value.
            Public::Secp256k1(key) => k256::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature.normalize_s()).is_ok()),
            Public::Ed25519(key) => ed25519_dalek::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
            Public::Rsa(key) => match self.algorithm {
                Algorithm::Rs256 => key.pkcs1v15_verify::<Sha256>(message, signature).is_ok(),
                Algorithm::Rs384 => key.pkcs1v15_verify::<Sha384>(message, signature).is_ok(),
                Algorithm::Rs512 => key.pkcs1v15_verify::<Sha512>(message, signature).is_ok(),
                Algorithm::Ps256 => key.pss_verify::<Sha256>(message, signature).is_ok(),
                Algorithm::Ps384 => key.pss_verify::<Sha384>(message, signature).is_ok(),
                Algorithm::Ps512 => key.pss_verify::<Sha512>(message, signature).is_ok(),
                _ => false,
            },
        }
    }
}

/// Extracts a key from a PEM file, and checks that its type fits the algorithm.
fn find(algorithm: Algorithm, pem: &[u8], half: Half) -> Result<RawKey, JwtError> {
    if algorithm.key_type() == KeyType::Secret {
        return Err(JwtError::Kind(algorithm));
    }
    let raw = pem::find(pem, half)?;
    let found = raw.key_type;
    if !algorithm.fits(found) {
        return Err(BadKey::Mismatch { found, algorithm }.into());
    }
    Ok(raw)
}

fn check_takes_secret(algorithm: Algorithm) -> Result<(), JwtError> {
    if algorithm.key_type() != KeyType::Secret {
        return Err(JwtError::Kind(algorithm));
    }
    Ok(())
}

/// Copies a secret that is at least as long as the hash, which RFC 7518, section 3.2, requires.
///
/// The whole network can read the tokens, so any peer could try to guess a shorter secret offline.
fn strong_secret(algorithm: Algorithm, secret: &[u8]) -> Result<Zeroizing<Vec<u8>>, BadKey> {
    let bytes = secret.len();
    if bytes < algorithm.hash_bytes() {
        return Err(BadKey::ShortSecret { bytes, algorithm });
    }
    Ok(Zeroizing::new(secret.to_vec()))
}

fn private_rsa(algorithm: Algorithm, der: &[u8]) -> Result<rsa::PrivateKey, BadKey> {
    let key = rsa::PrivateKey::from_pkcs1_der(der).map_err(damaged)?;
    let bits = bits(key.n());
    // The upper limit of verification does not apply, because another program may check the tokens.
    check_rsa_size(algorithm, bits, bits.max(rsa::PublicKey::MAX_SIZE))?;
    Ok(key)
}

fn check_rsa_size(algorithm: Algorithm, bits: usize, max: usize) -> Result<(), BadKey> {
    if (MIN_RSA_BITS..=max).contains(&bits) {
        return Ok(());
    }
    Err(BadKey::RsaSize {
        bits,
        algorithm,
        min: MIN_RSA_BITS,
        max,
    })
}

/// Reads a positive big-endian number. Leading zeros do not count towards its size.
fn number(bytes: &[u8]) -> Result<BoxedUint, BadKey> {
    let start = bytes.iter().position(|byte| *byte != 0);
    let bytes = &bytes[start.ok_or(BadKey::Damaged)?..];
    let bits = u32::try_from(bytes.len().saturating_mul(8)).map_err(damaged)?;
    BoxedUint::from_be_slice(bytes, bits).map_err(damaged)
}

fn bits(number: &BoxedUint) -> usize {
    number.bit_width_vartime() as usize
}

/// Computes the HMAC tag of the message.
fn code<M: Mac + KeyInit>(secret: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    Some(mac::<M>(secret, message)?.finalize().into_bytes().to_vec())
}

/// Verifies an HMAC tag in constant time.
fn is_code<M: Mac + KeyInit>(secret: &[u8], message: &[u8], code: &[u8]) -> bool {
    mac::<M>(secret, message).is_some_and(|mac| mac.verify_slice(code).is_ok())
}

/// The HMAC state after processing the message. Secrets of any length are accepted.
fn mac<M: Mac + KeyInit>(secret: &[u8], message: &[u8]) -> Option<M> {
    let mut mac = M::new_from_slice(secret).ok()?;
    mac.update(message);
    Some(mac)
}
