//! Derives the keys that locate and encrypt a network's DHT slots. Only members of the network can
//! derive them.

use blake3::Hasher;
use mainline::SigningKey;
use mosaik_base::id::NetworkId;

use crate::discovery::{
    proto::dht::Slot,
    rendezvous::cipher::{Cipher, MAC, NONCE, Secret},
};

/// Fixed length of a sealed slot, in bytes. DHT nodes refuse more than about 990 bytes.
pub(super) const SEALED: usize = 950;
/// Capacity of a slot, in bytes.
pub(super) const CONTENT: usize = SEALED - NONCE - MAC;

/// The keys of a network's slots, for all hours.
///
/// An outsider that lacks the network's id or secret sees only fixed-length ciphertext under
/// random-looking keys that change each hour.
#[derive(Clone, Debug)]
pub struct Keys(Secret);

impl Keys {
    pub fn new(network: NetworkId, secret: Option<&str>) -> Self {
        Self(Secret::new("mosaik/rendezvous/1", network, secret))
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
        let mut padded = content.to_vec();
        padded.resize(CONTENT, 0);
        self.cipher(slot).seal(nonce, &padded)
    }

    /// Returns the zero-padded content of a slot, or `None` if it was not sealed by a member.
    pub(super) fn open(&self, slot: Slot, sealed: &[u8]) -> Option<Vec<u8>> {
        let content = self.cipher(slot).open(sealed);
        content.filter(|content| content.len() == CONTENT)
    }

    fn cipher(&self, slot: Slot) -> Cipher {
        Cipher {
            encryption: Hasher::new_keyed(&self.derive("encryption", slot)),
            authentication: Hasher::new_keyed(&self.derive("authentication", slot)),
        }
    }

    fn derive(&self, purpose: &str, slot: Slot) -> [u8; 32] {
        let mut hasher = self.0.hasher(&[&slot.hour.to_le_bytes(), &[slot.number]]);
        hasher.update(purpose.as_bytes()).finalize().into()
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

    /// Nodes with different protocol numbers must find each other, so these bytes never change.
    #[test]
    fn bytes_match_released_version() {
        let keys = Keys::new(NetworkId::from_bytes([9; 32]), Some("s"));
        let signer = keys.signer(SLOT).to_bytes();
        let salt = keys.salt(SLOT);
        let sealed = keys.seal(SLOT, [1; NONCE], b"content");
        let digest = blake3::hash(&[&signer[..], &salt, &sealed].concat());
        let released = "efc94fe1aa90cd267decb6a41620df76940451d6a0f048f877da2505a0b6a79f";
        assert_eq!(digest.to_string(), released);
    }
}
