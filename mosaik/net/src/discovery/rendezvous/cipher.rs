//! The authenticated encryption that hides addresses from nodes outside the network.
//!
//! A sealed message is a nonce, the encrypted content, and a MAC over both (encrypt-then-MAC). The
//! key stream is the extended output of keyed BLAKE3 over the nonce, and the MAC is keyed BLAKE3.

use std::fmt;

use blake3::Hasher;
use mosaik_base::id::NetworkId;

pub(super) const NONCE: usize = 24;
pub(super) const MAC: usize = blake3::OUT_LEN;

/// A key that only the members of a network can derive.
#[derive(Clone)]
pub(super) struct Secret([u8; 32]);

impl Secret {
    pub(super) fn new(context: &str, network: NetworkId, secret: Option<&str>) -> Self {
        let mut hasher = Hasher::new_derive_key(context);
        hasher.update(network.as_bytes());
        hasher.update(secret.unwrap_or_default().as_bytes());
        Self(hasher.finalize().into())
    }

    /// Starts a keyed hash of a text that begins with the parts of `prefix`.
    pub(super) fn hasher(&self, prefix: &[&[u8]]) -> Hasher {
        let mut hasher = Hasher::new_keyed(&self.0);
        hasher.update(&prefix.concat());
        hasher
    }
}

impl fmt::Debug for Secret {
    /// Omits the key material.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

/// Seals or opens one message. The two hashers must differ in their keys or prefixes.
pub(super) struct Cipher {
    pub(super) encryption: Hasher,
    pub(super) authentication: Hasher,
}

impl Cipher {
    /// Encrypts and authenticates `content`. The `nonce` must be unique.
    pub(super) fn seal(mut self, nonce: [u8; NONCE], content: &[u8]) -> Vec<u8> {
        let covered = [&nonce[..], &self.apply_keystream(&nonce, content)].concat();
        let mac = self.authentication.update(&covered).finalize();
        [&covered[..], mac.as_bytes()].concat()
    }

    /// Returns the content, or `None` if the message was not sealed with the same keys.
    pub(super) fn open(mut self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (covered, mac) = sealed.split_last_chunk::<MAC>()?;
        // The comparison runs in constant time.
        if self.authentication.update(covered).finalize() != *mac {
            return None;
        }
        let (nonce, content) = covered.split_first_chunk::<NONCE>()?;
        Some(self.apply_keystream(nonce, content))
    }

    /// Encrypts or decrypts.
    fn apply_keystream(&mut self, nonce: &[u8; NONCE], bytes: &[u8]) -> Vec<u8> {
        let mut stream = vec![0; bytes.len()];
        self.encryption
            .update(nonce)
            .finalize_xof()
            .fill(&mut stream);
        bytes.iter().zip(stream).map(|(a, b)| a ^ b).collect()
    }
}
