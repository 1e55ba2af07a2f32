//! The read sets of transactions.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    hash::{Hash, Hasher},
};

use serde::{Deserialize, Serialize};

use super::stamp::Stamp;

/// The read set of a transaction for a collection: some of its keys, or the whole collection.
///
/// A read of the whole collection replaces all key reads: if the collection is unchanged, so is
/// every key.
///
/// `S` identifies the result of reading one key. The default is the version stamp of the key's
/// value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, S: Deserialize<'de>"))]
pub struct Seen<K, S = Option<Stamp>> {
    keys: BTreeMap<K, S>,
    /// The stamp of the collection's last change, if the whole collection was read.
    whole: Option<Stamp>,
}

impl<K: Ord, S: Eq> Seen<K, S> {
    /// Records that a read of `key` found `seen`. Only the first read is kept, because later reads
    /// see the same state or the transaction's own writes.
    pub(crate) fn key(&mut self, key: K, seen: S) {
        if self.is_whole() {
            return;
        }
        if let Entry::Vacant(vacant) = self.keys.entry(key) {
            vacant.insert(seen);
        }
    }

    /// Records a read of the whole collection, whose last change has the stamp `changed`.
    pub(crate) fn whole(&mut self, changed: Stamp) {
        self.whole.get_or_insert(changed);
        self.keys.clear();
    }

    /// Whether the reads are still valid. `changed` is the stamp of the collection's last change,
    /// and `now` reads a key again.
    pub(crate) fn is_valid(&self, changed: Stamp, mut now: impl FnMut(&K) -> S) -> bool {
        match self.whole {
            Some(whole) => whole == changed,
            None => self.keys.iter().all(|(key, seen)| now(key) == *seen),
        }
    }
}

impl<K, S> Seen<K, S> {
    /// Whether all of the collection was read.
    pub(crate) fn is_whole(&self) -> bool {
        self.whole.is_some()
    }

    pub(crate) fn hash_keys(&self, hasher: &mut impl Hasher)
    where
        K: Hash,
    {
        self.keys.keys().for_each(|key| key.hash(hasher));
    }
}

impl<K, S> Default for Seen<K, S> {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            whole: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::state::stamp::Stamps;

    #[test]
    fn repeated_read_keeps_first_stamp() {
        let mut stamps = Stamps::default();
        let first = stamps.take();
        let later = stamps.take();
        let mut seen = Seen::default();
        seen.key(1, Some(first));
        seen.key(1, Some(later));
        assert!(seen.is_valid(later, |_| Some(first)));
        assert!(!seen.is_valid(later, |_| Some(later)));
        seen.whole(first);
        seen.whole(later);
        assert!(seen.is_valid(first, |_| Some(first)));
        assert!(!seen.is_valid(later, |_| Some(first)));
    }

    #[test]
    fn whole_read_replaces_key_reads() {
        let mut stamps = Stamps::default();
        let changed = stamps.take();
        let later = stamps.take();
        let mut whole = Seen::default();
        whole.whole(changed);
        let mut seen = Seen::default();
        seen.key(1, Some(changed));
        seen.whole(changed);
        seen.key(2, Some(changed));
        assert_eq!(seen, whole);
        assert!(seen.is_valid(changed, |_| None));
        assert!(!seen.is_valid(later, |_| Some(changed)));
    }

    #[test]
    fn empty_read_set_is_always_valid() {
        let seen = Seen::<u8>::default();
        assert!(seen.is_valid(Stamp::NEVER, |_| None));
        assert!(seen.is_valid(Stamp::MAX, |_| None));
    }
}
