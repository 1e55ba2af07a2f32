//! The secrets with which nodes prove a group's key.
//!
//! A member proves its `key` to other members, and accepts their proof of either key. So three deployments change the key:
//! accept the new key, swap the keys, drop the old key. A member answers a request with the key that the requester has proved.

/// The secrets of `key` and of `also_accept_key`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct GroupKeys {
    pub own: [u8; 32],
    /// Differs from `own`.
    pub second: Option<[u8; 32]>,
}

impl GroupKeys {
    pub(crate) fn new(key: Option<&str>, also_accepted: Option<&str>) -> Self {
        let own = derived(key);
        let second = also_accepted.map(|key| derived(Some(key)));
        Self {
            own,
            second: second.filter(|second| *second != own),
        }
    }

    /// The first secret that `fits`.
    pub fn find(&self, fits: impl Fn(&[u8; 32]) -> bool) -> Option<[u8; 32]> {
        match fits(&self.own) {
            true => Some(self.own),
            false => self.second.filter(fits),
        }
    }

    pub fn accepts(&self, key: &[u8; 32]) -> bool {
        self.find(|known| known == key).is_some()
    }

    /// Whether a node without a key is accepted.
    pub fn is_open(&self) -> bool {
        self.accepts(&derived(None))
    }

    /// Whether a key is being added or removed.
    pub(crate) fn is_optional(&self) -> bool {
        self.second.is_some() && self.is_open()
    }
}

/// Derives the secret for key proofs from a group's optional key.
pub fn derived(key: Option<&str>) -> [u8; 32] {
    blake3::derive_key("mosaik/group/key/1", key.unwrap_or("").as_bytes())
}

/// The hash of a key that a member announces to its peers.
pub fn check_of_key(key: Option<&str>) -> [u8; 32] {
    blake3::derive_key("mosaik/group/key-check/1", &derived(key))
}
