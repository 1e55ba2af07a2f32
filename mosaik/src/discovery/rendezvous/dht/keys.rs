//! Derives the keys that locate and encrypt a network's DHT slots. Only members of the network can
//! derive them.

use std::fmt;

use mainline::SigningKey;

use crate::{discovery::proto::dht::Slot, id::NetworkId};

/// Fixed length of a sealed slot, in bytes. DHT nodes refuse more than about 990 bytes.
pub(super) const SEALED: usize = 950;
const NONCE: usize = 24;
const MAC: usize = blake3::OUT_LEN;
/// Capacity of a slot, in bytes.
pub(super) const CONTENT: usize = SEALED - NONCE - MAC;

/// The keys of a network's slots, for all hours.
///
/// An outsider that lacks the network's id or secret sees only fixed-length ciphertext under
/// random-looking keys that change each hour.
#[derive(Clone)]
pub(crate) struct Keys {
    root: [u8; 32],
}

impl Keys {
    pub(crate) fn new(network: NetworkId, secret: Option<&str>) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("mosaik/rendezvous/1");
        hasher.update(network.as_bytes());
        hasher.update(secret.unwrap_or_default().as_bytes());
        Self {
            root: *hasher.finalize().as_bytes(),
        }
    }

    /// The key that signs a slot. The public key and the salt determine the slot's location.
    pub(super) fn signer(&self, slot: Slot) -> SigningKey {
        SigningKey::from_bytes(&self.derive("signature", slot))
    }

    pub(super) fn salt(&self, slot: Slot) -> [u8; 32] {
        self.derive("salt", slot)
    }

    /// Pads, encrypts and authenticates the content of a slot. The `nonce` must be unique.
    pub(super) fn seal(&self, slot: Slot, nonce: [u8; NONCE], content: &[u8]) -> Vec<u8> {
        let mut sealed = vec![0; SEALED - MAC];
        sealed[..NONCE].copy_from_slice(&nonce);
        let len = content.len().min(CONTENT);
        sealed[NONCE..][..len].copy_from_slice(&content[..len]);
        self.apply_keystream(slot, &nonce, &mut sealed[NONCE..]);
        let mac = self.mac(slot, &sealed);
        sealed.extend_from_slice(mac.as_bytes());
        sealed
    }

    /// Returns the zero-padded content of a slot, or `None` if it was not sealed by a member.
    pub(super) fn open(&self, slot: Slot, sealed: &[u8]) -> Option<Vec<u8>> {
        if sealed.len() != SEALED {
            return None;
        }
        let (covered, mac) = sealed.split_last_chunk::<MAC>()?;
        // The comparison runs in constant time.
        if self.mac(slot, covered) != *mac {
            return None;
        }
        let (nonce, content) = covered.split_first_chunk::<NONCE>()?;
        let mut content = content.to_vec();
        self.apply_keystream(slot, nonce, &mut content);
        Some(content)
    }

    /// Encrypts or decrypts in place. The key stream is the extended output of keyed BLAKE3 over
    /// the nonce.
    fn apply_keystream(&self, slot: Slot, nonce: &[u8; NONCE], bytes: &mut [u8]) {
        let mut stream = vec![0; bytes.len()];
        let mut hasher = blake3::Hasher::new_keyed(&self.derive("encryption", slot));
        hasher.update(nonce).finalize_xof().fill(&mut stream);
        for (byte, key) in bytes.iter_mut().zip(stream) {
            *byte ^= key;
        }
    }

    fn mac(&self, slot: Slot, covered: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&self.derive("authentication", slot), covered)
    }

    fn derive(&self, purpose: &str, slot: Slot) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.root);
        hasher.update(&slot.hour.to_le_bytes());
        hasher.update(&[slot.number]);
        hasher.update(purpose.as_bytes());
        *hasher.finalize().as_bytes()
    }
}

impl fmt::Debug for Keys {
    /// Omits the key material.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: Slot = Slot { hour: 7, number: 1 };

    #[test]
    fn sealed_slot_opens_with_its_own_keys_only() {
        let keys = |name: &str, secret| Keys::new(NetworkId::from_name(name), secret);
        let own = keys("n", Some("s"));
        let sealed = own.seal(SLOT, [1; NONCE], b"content");
        assert_eq!(sealed.len(), SEALED);
        let opened = own.open(SLOT, &sealed).unwrap();
        assert!(opened.starts_with(b"content\0") && opened.len() == CONTENT);
        let others = [keys("n", None), keys("n", Some("t")), keys("m", Some("s"))];
        for other in others {
            assert_eq!(other.open(SLOT, &sealed), None);
            assert_ne!(other.signer(SLOT), own.signer(SLOT));
            assert_ne!(other.salt(SLOT), own.salt(SLOT));
        }
        // A value that was copied to another hour or slot does not open.
        for slot in [Slot { hour: 8, ..SLOT }, Slot { number: 2, ..SLOT }] {
            assert_eq!(own.open(slot, &sealed), None);
            assert_ne!(own.signer(slot), own.signer(SLOT));
        }
    }

    #[test]
    fn changed_or_foreign_bytes_do_not_open() {
        let keys = Keys::new(NetworkId::from_name("n"), None);
        let sealed = keys.seal(SLOT, [1; NONCE], &[7; CONTENT + 100]);
        assert_eq!(keys.open(SLOT, &sealed), Some(vec![7; CONTENT]));
        for at in [0, NONCE, SEALED - MAC, SEALED - 1] {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(keys.open(SLOT, &changed), None, "byte {at}");
        }
        for len in [0, 1, MAC, SEALED - 1, SEALED + 1] {
            assert_eq!(keys.open(SLOT, &vec![0; len]), None, "{len} bytes");
        }
        // The same content looks different each time.
        let again = keys.seal(SLOT, [2; NONCE], &[7; CONTENT]);
        let same = sealed.iter().zip(&again).filter(|(a, b)| a == b).count();
        assert!(same < SEALED / 8, "{same} bytes are the same");
    }
}
