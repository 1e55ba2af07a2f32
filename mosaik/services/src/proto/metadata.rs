//! The keys and values that travel beside the arguments of a call.

use std::{fmt, iter, sync::Arc};

use mosaik_base::{compact::VecMap, wire};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The largest [`Metadata`] of a call, in bytes: 8 KiB. Each key and each value counts one or two bytes more than its length.
pub const MAX_METADATA: usize = 8 * 1024;

/// Texts that travel with a call, such as a tenant or an end user's token. A key has one value, and its case matters.
///
/// A call with more than [`MAX_METADATA`] fails. `Debug` prints only the keys. Clones are cheap.
///
/// ```
/// let metadata = mosaik::services::Metadata::from_iter([("tenant", "acme")]);
/// assert_eq!(metadata.get("tenant"), Some("acme"));
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The encoded entries in the order of their keys, so that a server's memory equals the size that it counts.
    encoded: Option<Arc<[u8]>>,
}

impl Metadata {
    /// Metadata without entries.
    pub const fn new() -> Self {
        Self { encoded: None }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let (_, value) = self.iter().find(|(name, _)| *name == key)?;
        Some(value)
    }

    /// Sets or replaces the value of a key.
    pub fn insert(&mut self, key: impl AsRef<str>, value: impl AsRef<str>) {
        *self = self
            .iter()
            .chain([(key.as_ref(), value.as_ref())])
            .collect();
    }

    /// Removes a key, if it is present.
    pub fn remove(&mut self, key: &str) {
        *self = self.iter().filter(|(name, _)| *name != key).collect();
    }

    /// The keys and their values, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        entries(self.bytes())
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.encoded.is_none()
    }

    /// The size that counts against [`MAX_METADATA`].
    #[doc(hidden)]
    pub fn size(&self) -> usize {
        self.bytes().len()
    }

    /// Adds the entries of `other`, which replace entries with the same keys.
    pub(crate) fn merge(&mut self, other: &Self) {
        *self = match self.is_empty() {
            true => other.clone(),
            false => self.iter().chain(other.iter()).collect(),
        };
    }

    fn bytes(&self) -> &[u8] {
        self.encoded.as_deref().unwrap_or_default()
    }

    fn encode(entries: &mut dyn Iterator<Item = (&str, &str)>) -> Self {
        let mut ordered = VecMap::new();
        let mut bytes = Vec::new();
        for (key, value) in entries {
            ordered.insert(key, value);
        }
        for entry in &ordered {
            wire::encode_onto(&entry, &mut bytes).expect("postcard can encode texts");
        }
        let encoded = (!bytes.is_empty()).then(|| bytes.into());
        Self { encoded }
    }
}

/// The last value of a key stays.
impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Metadata {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let entries: Vec<_> = entries.into_iter().collect();
        Self::encode(
            &mut entries
                .iter()
                .map(|(key, value)| (key.as_ref(), value.as_ref())),
        )
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.iter().map(|(key, _)| key))
            .finish()
    }
}

fn entries(mut bytes: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    iter::from_fn(move || {
        let (entry, rest) = wire::decode_first(bytes).ok()?;
        bytes = rest;
        Some(entry)
    })
}

pub(super) fn serialize<S: Serializer>(metadata: &Metadata, to: S) -> Result<S::Ok, S::Error> {
    metadata.bytes().serialize(to)
}

/// Refuses a repeated key, of which a hook and a handler could read different values.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Metadata, D::Error> {
    let bytes = <&[u8]>::deserialize(from)?;
    let metadata = (bytes.len() <= MAX_METADATA).then(|| Metadata::encode(&mut entries(bytes)));
    let metadata = metadata.filter(|metadata| metadata.bytes() == bytes);
    metadata.ok_or_else(|| D::Error::custom("the metadata is malformed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bounded_metadata_with_distinct_keys_is_read() {
        let of_size = |size: usize| wire::encode(&("k", "v".repeat(size - 4))).unwrap();
        let table: [(&[u8], bool); 7] = [
            (b"", true),
            (b"\x01a\x01x\x01b\x00", true),
            (&of_size(MAX_METADATA), true),
            (&of_size(MAX_METADATA + 1), false),
            (b"\x01a\x01x\x01a\x01y", false),
            (b"\x01a\x05x", false),
            (b"\x01a\x01\xff", false),
        ];
        for (bytes, is_valid) in table {
            let sent = wire::encode(bytes).unwrap();
            let read = deserialize(&mut postcard::Deserializer::from_bytes(&sent));
            assert_eq!(read.is_ok(), is_valid, "{bytes:?}");
        }
    }
}
