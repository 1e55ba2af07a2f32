//! Encrypts and authenticates LAN announcements for the members of a network.

use std::{collections::BTreeSet, net::SocketAddr};

use mosaik_base::{
    compact::Order as _,
    id::{NetworkId, PeerId},
    wire,
};
use serde::{Deserialize, Serialize};

use crate::discovery::{
    local_entry::widest,
    rendezvous::cipher::{Cipher, NONCE, Secret},
};

/// Maximum number of announced external addresses, limited by the size of a service property.
const MAX_EXTERNAL: usize = 3;

/// The content of a LAN announcement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) peer: PeerId,
    /// The port of the IPv4 socket, or zero if there is none.
    pub(super) v4: u16,
    /// The port of the IPv6 socket, or zero if there is none.
    pub(super) v6: u16,
    /// Addresses that belong to no interface of the peer's machine.
    pub(super) external: BTreeSet<SocketAddr>,
}

impl Listed {
    /// Loopback sockets are used only as a last resort, because other machines cannot reach them.
    pub(super) fn new(
        peer: PeerId,
        sockets: &[SocketAddr],
        external: &BTreeSet<SocketAddr>,
    ) -> Self {
        let port = |is_wanted: fn(&SocketAddr) -> bool| {
            let mut wanted: Vec<_> = sockets.iter().filter(|addr| is_wanted(addr)).collect();
            wanted.order_by_key(|addr| addr.ip().is_loopback());
            wanted.first().map_or(0, |addr| addr.port())
        };
        Self {
            peer,
            v4: port(SocketAddr::is_ipv4),
            v6: port(SocketAddr::is_ipv6),
            external: widest(external, MAX_EXTERNAL),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Keys {
    /// Seals this node's announcement.
    pub own: Key,
    /// Further keys that open announcements while the network's secret is rotated.
    pub also_opened: Vec<Key>,
}

impl Keys {
    /// Returns `None` if no key opens the announcement.
    pub(super) fn open(&self, sealed: &[u8]) -> Option<Listed> {
        let mut keys = std::iter::once(&self.own).chain(&self.also_opened);
        keys.find_map(|key| key.open(sealed))
    }
}

/// The shared key for the LAN announcements of a network.
#[derive(Clone, Debug)]
pub struct Key {
    encryption: Secret,
    authentication: Secret,
}

impl Key {
    pub fn new(network: NetworkId, secret: Option<&str>) -> Self {
        Self {
            encryption: Secret::new("mosaik/lan/encryption/1", network, secret),
            authentication: Secret::new("mosaik/lan/authentication/1", network, secret),
        }
    }

    /// Encrypts and authenticates an announcement. The `nonce` must be unique.
    pub(super) fn seal(&self, listed: &Listed, nonce: [u8; NONCE]) -> Vec<u8> {
        // Ids, numbers and addresses always encode.
        let content = wire::encode(listed).unwrap_or_default();
        self.cipher().seal(nonce, &content)
    }

    /// Returns `None` if the announcement was not sealed by a member.
    fn open(&self, sealed: &[u8]) -> Option<Listed> {
        wire::decode(&self.cipher().open(sealed)?).ok()
    }

    fn cipher(&self) -> Cipher {
        Cipher {
            encryption: self.encryption.hasher(&[]),
            authentication: self.authentication.hasher(&[]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_announcement_opens_only_for_members() {
        let key = |name: &str, secret| Key::new(NetworkId::from_name(name), secret);
        let sockets = ["127.0.0.1:1", "0.0.0.0:2", "[::]:3"].map(|addr| addr.parse().unwrap());
        let external = [1, 2, 3, 4].map(|n| SocketAddr::from(([0xffff_u16; 8], 60_000 + n)));
        let listed = Listed::new(
            PeerId::from_bytes([7; 32]),
            &sockets,
            &BTreeSet::from(external),
        );
        assert_eq!((listed.v4, listed.v6), (2, 3));
        assert_eq!(listed.external.len(), MAX_EXTERNAL);
        let own = key("n", Some("s"));
        let sealed = own.seal(&listed, [1; NONCE]);
        // A property holds 255 bytes, and Base64 encodes three bytes as four.
        assert!(sealed.len().div_ceil(3) * 4 < 250, "{}", sealed.len());
        assert_eq!(own.open(&sealed), Some(listed.clone()));
        for other in [key("n", None), key("n", Some("t")), key("m", Some("s"))] {
            assert_eq!(other.open(&sealed), None);
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(own.open(&changed), None, "byte {at}");
            assert_eq!(own.open(&sealed[..at]), None, "{at} bytes");
        }
        let again = own.seal(&listed, [2; NONCE]);
        assert!(!again.ends_with(&sealed[NONCE..NONCE + 8]) && again != sealed);
        let replaced = |also_opened| Keys {
            own: key("n", Some("t")),
            also_opened,
        };
        assert_eq!(replaced(vec![own]).open(&sealed), Some(listed));
        assert_eq!(replaced(Vec::new()).open(&sealed), None);
    }

    /// Nodes with different protocol numbers must find each other, so these bytes never change.
    #[test]
    fn bytes_match_released_version() {
        let key = Key::new(NetworkId::from_bytes([9; 32]), Some("s"));
        let sockets = ["0.0.0.0:2", "[::]:3"].map(|addr| addr.parse().unwrap());
        let listed = Listed::new(PeerId::from_bytes([7; 32]), &sockets, &BTreeSet::new());
        let digest = blake3::hash(&key.seal(&listed, [1; NONCE]));
        let released = "d9dde3429a3f2dbae03407354a06e85470341e60c4f5469d519525fe3f5314ee";
        assert_eq!(digest.to_string(), released);
    }
}
