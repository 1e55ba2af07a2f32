//! Identifiers of networks, peers, topics, groups, stores and tags.
//!
//! The id of a name is its 32-byte [BLAKE3] digest. Each kind of id has its own context string, so
//! a topic and a group with the same name never collide. A [`PeerId`] is the peer's Ed25519 public
//! key: any process that holds the secret key can act as that peer.
//!
//! [BLAKE3]: https://github.com/BLAKE3-team/BLAKE3-specs

mod addr;
pub mod keyed;
mod kind;
mod names;
mod network;
mod secret;

use std::{fmt, str::FromStr};

use data_encoding::HEXLOWER;
use rand::{TryRng as _, rngs::SysRng};
use serde::{Deserialize, Serialize};

pub use addr::{ParseAddrError, PeerAddr, Ticket};
pub use addr::{is_private, unquoted};
pub use kind::{GroupKind, TOPIC_PREFIX, topic_folder};
pub(crate) use names::IdOffsets;
pub use names::{Labeller, PeerNames, Sentence};
pub use network::ParseNetworkIdError;
pub use secret::{Redacted, SecretText};

/// Number of hexadecimal digits in the short form of an id, as log lines print it.
const SHORT_LEN: usize = 10;

/// Generates the conversions and the printed forms of a type that wraps 32 bytes.
macro_rules! hexadecimal {
    ($name:ident) => {
        impl $name {
            /// Wraps raw bytes, without hashing or checking them.
            pub const fn from_bytes(bytes: [u8; 32]) -> Self {
                Self(bytes)
            }

            /// Returns the raw bytes.
            pub const fn as_bytes(&self) -> &[u8; 32] {
                &self.0
            }

            /// Returns the first 10 hexadecimal digits, for logs and messages.
            pub fn short(&self) -> String {
                short(&self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&HEXLOWER.encode(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.short())
            }
        }
    };
}

macro_rules! digest_id {
    ($(#[$meta:meta])* $name:ident, $context:literal) => {
        digest_id! { $(#[$meta])* $name, $context, name_digest }
    };
    ($(#[$meta:meta])* $name:ident, $context:literal, $digest:path) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name([u8; 32]);

        impl $name {
            /// Derives the id from `name`. The same name always gives the same id.
            pub fn from_name(name: &str) -> Self {
                Self($digest($context, name))
            }
        }

        hexadecimal!($name);

        impl From<&str> for $name {
            fn from(name: &str) -> Self {
                Self::from_name(name)
            }
        }

        impl From<String> for $name {
            fn from(name: String) -> Self {
                Self::from_name(&name)
            }
        }

        impl From<&String> for $name {
            fn from(name: &String) -> Self {
                Self::from_name(name)
            }
        }
    };
}

digest_id! {
    /// Identifies a network. Peers with the same id find and serve each other, and refuse all other
    /// peers.
    ///
    /// An id from [`random`](Self::random) cannot be guessed, so knowing it is enough to join from any machine. Any
    /// other id counts as a name, such as `my-app`. A network with a name stays on one machine, unless it has a
    /// shared secret or is public.
    ///
    /// Prints as 64 hexadecimal digits and parses from them. A conversion such as `"my-app".into()`
    /// treats the text as a name, unless the text is a printed random id.
    NetworkId, "mosaik/network/1", network::named_digest
}

digest_id! {
    /// Identifies a topic: one typed stream of messages, independent of its producers and consumers.
    TopicId, "mosaik/topic/1"
}

digest_id! {
    /// Identifies a consensus group.
    GroupId, "mosaik/group/1"
}

digest_id! {
    /// Identifies a replicated collection.
    StoreId, "mosaik/store/1"
}

digest_id! {
    /// A label that describes a peer's purpose, such as `matcher` or `eu-west`.
    Tag, "mosaik/tag/1"
}

/// Identifies a peer by its Ed25519 public key.
///
/// Prints as 64 hexadecimal digits and parses from them. Only parsing checks that the key is a point
/// on the curve.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerId([u8; 32]);

hexadecimal!(PeerId);

impl PeerId {
    /// Returns `true` if `signature` is this peer's valid signature of `message`.
    pub fn verify(&self, message: &[u8], signature: &[u8; 64]) -> bool {
        iroh::PublicKey::from_bytes(&self.0).is_ok_and(|key| {
            key.verify(message, &iroh::Signature::from_bytes(signature))
                .is_ok()
        })
    }
}

impl FromStr for PeerId {
    type Err = ParseAddrError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let bytes = HEXLOWER
            .decode(s.to_ascii_lowercase().as_bytes())
            .map_err(|_| ParseAddrError::Peer(s.into()))?;
        let bytes: [u8; 32] = bytes
            .try_into()
            .map_err(|_| ParseAddrError::Peer(s.into()))?;
        iroh::PublicKey::from_bytes(&bytes).map_err(|_| ParseAddrError::Peer(s.into()))?;
        Ok(Self(bytes))
    }
}

/// Identifies a member of a group: one incarnation of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The peer that runs the member.
    pub peer: PeerId,
    /// The incarnation, a random number. With a volatile log it changes at each start; with a
    /// durable log it is stored with the log. So a peer that loses its log becomes a different
    /// member.
    pub boot: u64,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.peer.short())
    }
}

fn name_digest(context: &str, name: &str) -> [u8; 32] {
    digest(context, name.as_bytes())
}

/// Hashes `bytes`, using `context` for domain separation.
pub fn digest(context: &str, bytes: &[u8]) -> [u8; 32] {
    blake3::derive_key(context, bytes)
}

/// The Ed25519 secret key that proves a peer's identity.
///
/// The `Debug` output shows only the public key.
#[derive(Clone)]
pub struct SecretKey(iroh::SecretKey);

impl SecretKey {
    /// Generates a key with the operating system's random number generator.
    ///
    /// # Panics
    /// Panics if the operating system cannot provide random numbers.
    pub fn generate() -> Self {
        Self::from_bytes(random_bytes())
    }

    /// Creates a key from its 32 secret bytes.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(iroh::SecretKey::from_bytes(&bytes))
    }

    /// Returns the 32 bytes of the key. Keep them secret.
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    /// Returns the peer id, which is the matching public key.
    pub fn peer(&self) -> PeerId {
        PeerId(*self.0.public().as_bytes())
    }

    /// Signs `message`. Use [`PeerId::verify`] to check the signature.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(of {:?})", self.peer())
    }
}

/// Reads random bytes from the operating system. iroh's generator keeps its state in the process,
/// so two processes would generate the same keys after a fork.
///
/// # Panics
/// Panics if the operating system cannot provide random numbers.
fn random_bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    SysRng
        .try_fill_bytes(&mut bytes)
        .expect("the operating system has random numbers");
    bytes
}

fn short(bytes: &[u8; 32]) -> String {
    let mut hex = HEXLOWER.encode(bytes);
    hex.truncate(SHORT_LEN);
    hex
}

/// The test suite of openraft makes its nodes from numbers.
#[cfg(feature = "test-support")]
impl From<u64> for MemberId {
    fn from(boot: u64) -> Self {
        Self {
            peer: PeerId::from_bytes([7; 32]),
            boot,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_one_name_differ_by_kind() {
        assert_ne!(
            TopicId::from_name("a").as_bytes(),
            GroupId::from_name("a").as_bytes()
        );
        assert_eq!(NetworkId::from("a"), NetworkId::from(String::from("a")));
    }

    #[test]
    fn peer_ids_print_and_parse() {
        let peer = SecretKey::generate().peer();
        assert_eq!(peer.to_string().parse::<PeerId>().unwrap(), peer);
        assert!("zz".parse::<PeerId>().is_err());
        assert!("".parse::<PeerId>().is_err());
    }

    #[test]
    fn signatures_hold_for_the_signed_bytes_only() {
        let key = SecretKey::generate();
        let signature = key.sign(b"entry");
        assert!(key.peer().verify(b"entry", &signature));
        assert!(!key.peer().verify(b"entrY", &signature));
        assert!(!SecretKey::generate().peer().verify(b"entry", &signature));
    }
}
