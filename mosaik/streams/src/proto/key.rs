//! The keys of messages, as digests of their text.

use std::{collections::VecDeque, fmt};

use serde::{Deserialize, Serialize};

/// The 128-bit FNV-1a hash of a key's text. A message without a key has the default.
///
/// See G. Fowler, L. C. Noll, K.-P. Vo, D. Eastlake, *The FNV Non-Cryptographic Hash Algorithm*.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Key(u128);

impl Key {
    /// The key of the empty text. Write a text to it to get that text's key.
    pub const EMPTY: Self = Self(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d);

    pub fn of(text: &str) -> Self {
        Self::EMPTY.with(text)
    }

    /// A shorter digest, for hashing and for messages.
    pub fn short(self) -> u64 {
        (self.0 >> 64) as u64 ^ self.0 as u64
    }

    fn with(self, text: &str) -> Self {
        const PRIME: u128 = (1 << 88) + 0x13b;
        Self(text.bytes().fold(self.0, |hash, byte| {
            (hash ^ u128::from(byte)).wrapping_mul(PRIME)
        }))
    }
}

impl fmt::Write for Key {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        *self = self.with(text);
        Ok(())
    }
}

/// The key of each message in a ring. Empty if the topic has no keys.
#[derive(Debug, Default)]
pub(crate) struct RingKeys {
    first: u64,
    keys: VecDeque<Key>,
}

impl RingKeys {
    /// Adds the key of the next message, and forgets the keys before `oldest`.
    pub(crate) fn push(&mut self, key: Key, oldest: u64) {
        self.keys.push_back(key);
        while self.first < oldest && self.keys.pop_front().is_some() {
            self.first += 1;
        }
    }

    pub(crate) fn get(&self, seq: u64) -> Option<Key> {
        self.keys
            .get(usize::try_from(seq.checked_sub(self.first)?).ok()?)
            .copied()
    }
}
