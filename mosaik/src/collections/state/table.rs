//! The persistent tables behind maps, sets and queues: one hashed and one sorted.

use std::{
    hash::Hash,
    ops::{Bound, RangeBounds},
};

use imbl::{GenericOrdMap, shared_ptr::ArcK};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(crate) use super::hash_trie::{AHEAD, HashTrie};
use super::{
    pager::{PageError, Pager},
    rows::Written,
};

pub(crate) type Sorted<K, T> = GenericOrdMap<K, T, ArcK>;

/// A key range in wire form. A range whose end precedes its start is empty.
pub(crate) type Span<K> = (Bound<K>, Bound<K>);

/// Marks a hashed table in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct ByHash;

/// Marks a sorted table in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct ByOrder;

/// The common interface of the hashed and the sorted table.
pub trait Table<K, T>: Clone + Default + Send + Sync + 'static {
    /// The marker that identifies this kind of table in the schema.
    type Kind: Serialize + DeserializeOwned;

    /// Returns the item for a key.
    fn get(&self, key: &K) -> Option<&T>;
    /// Inserts `item` and returns the previous item. Also replaces the stored key with `key`.
    fn insert(&mut self, key: K, item: T) -> Option<T>;
    /// Removes a key and returns its item.
    fn remove(&mut self, key: &K) -> Option<T>;
    /// Prefetches the nodes for keys that are about to be written, if the table benefits from that.
    fn read_ahead(&self, keys: &[K]);
    /// Number of keys.
    fn len(&self) -> usize;
    /// All entries, in the table's own order.
    fn iter<'a>(&'a self) -> impl Iterator<Item = (&'a K, &'a T)> + Send
    where
        K: 'a,
        T: 'a;
    /// All entries, by ascending key.
    fn ascending<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a K, &'a T)>
    where
        K: 'a,
        T: 'a;
    /// Copies of the keys in a range, ascending.
    fn keys_in(&self, span: &Span<K>) -> Vec<K>;
    /// Copies of the keys outside a range, ascending.
    fn keys_outside(&self, span: &Span<K>) -> Vec<K>;
    /// Offers the pager the `row` of each entry in its range.
    fn page(&self, pager: &mut Pager<'_>, row: &dyn Fn(&K, &T) -> Written) -> Result<(), PageError>
    where
        K: Serialize + DeserializeOwned;
}

impl<K, T> Table<K, T> for HashTrie<K, T>
where
    K: Ord + Hash + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
{
    type Kind = ByHash;

    fn get(&self, key: &K) -> Option<&T> {
        HashTrie::get(self, key)
    }

    fn insert(&mut self, key: K, item: T) -> Option<T> {
        HashTrie::insert(self, key, item)
    }

    fn remove(&mut self, key: &K) -> Option<T> {
        HashTrie::remove(self, key)
    }

    fn read_ahead(&self, keys: &[K]) {
        HashTrie::read_ahead(self, keys);
    }

    fn len(&self) -> usize {
        HashTrie::len(self)
    }

    fn iter<'a>(&'a self) -> impl Iterator<Item = (&'a K, &'a T)> + Send
    where
        K: 'a,
        T: 'a,
    {
        HashTrie::iter(self)
    }

    fn ascending<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a K, &'a T)>
    where
        K: 'a,
        T: 'a,
    {
        let mut keys = Vec::with_capacity(self.len());
        let mut items = Vec::with_capacity(self.len());
        for (key, item) in HashTrie::iter(self) {
            keys.push((key, items.len()));
            items.push(item);
        }
        sort(&mut keys);
        keys.into_iter().map(move |(key, at)| (key, items[at]))
    }

    fn keys_in(&self, span: &Span<K>) -> Vec<K> {
        sorted_keys(self, &|key| span.contains(key))
    }

    fn keys_outside(&self, span: &Span<K>) -> Vec<K> {
        sorted_keys(self, &|key| !span.contains(key))
    }

    /// Lists the entries by their hashes, because each page by key would have to scan the whole table.
    fn page(&self, pager: &mut Pager<'_>, row: &dyn Fn(&K, &T) -> Written) -> Result<(), PageError>
    where
        K: Serialize + DeserializeOwned,
    {
        pager.reject_bounds()?;
        let after = pager.after::<(u64, K)>()?;
        let after = after.as_ref().map(|(hash, key)| (*hash, key));
        // A program for another platform may hash differently, and would then skip some keys and repeat others.
        if after.is_some_and(|place| Self::place_of(place.1) != place) {
            let why = "the cursor is from another collection, or from a build with another order of keys; start again";
            return Err(PageError::Invalid(why.into()));
        }
        for (place, item) in self.ordered_after(after) {
            if !pager.add(&place, row(place.1, item))? {
                break;
            }
        }
        Ok(())
    }
}

impl<K, T> Table<K, T> for Sorted<K, T>
where
    K: Ord + Clone + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
{
    type Kind = ByOrder;

    fn get(&self, key: &K) -> Option<&T> {
        Sorted::get(self, key)
    }

    fn insert(&mut self, key: K, item: T) -> Option<T> {
        Sorted::insert(self, key, item)
    }

    fn remove(&mut self, key: &K) -> Option<T> {
        Sorted::remove(self, key)
    }

    /// Does nothing, because finding a node requires comparing the keys in its parent.
    fn read_ahead(&self, _: &[K]) {}

    fn len(&self) -> usize {
        Sorted::len(self)
    }

    fn iter<'a>(&'a self) -> impl Iterator<Item = (&'a K, &'a T)> + Send
    where
        K: 'a,
        T: 'a,
    {
        Sorted::iter(self)
    }

    fn ascending<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a K, &'a T)>
    where
        K: 'a,
        T: 'a,
    {
        Sorted::iter(self)
    }

    fn keys_in(&self, span: &Span<K>) -> Vec<K> {
        range(self, as_ref(span))
            .map(|(key, _)| key.clone())
            .collect()
    }

    fn keys_outside(&self, span: &Span<K>) -> Vec<K> {
        let outside = Sorted::keys(self).filter(|key| !span.contains(*key));
        outside.cloned().collect()
    }

    fn page(&self, pager: &mut Pager<'_>, row: &dyn Fn(&K, &T) -> Written) -> Result<(), PageError>
    where
        K: Serialize + DeserializeOwned,
    {
        let span = pager.span::<K>()?;
        for (key, item) in range(self, as_ref(&span)) {
            if !pager.add(key, row(key, item))? {
                break;
            }
        }
        Ok(())
    }
}

/// The items of a range, ascending; none if the range ends before it begins.
pub(crate) fn range<'a, K: Ord, T>(
    table: &'a Sorted<K, T>,
    span: Span<&K>,
) -> impl DoubleEndedIterator<Item = (&'a K, &'a T)> + use<'a, K, T> {
    // imbl does not document its behaviour for inverted ranges.
    let items = (!is_empty(&span)).then(|| table.range::<_, K>(span));
    items.into_iter().flatten()
}

pub(crate) fn as_ref<K>((start, end): &Span<K>) -> Span<&K> {
    (start.as_ref(), end.as_ref())
}

fn is_empty<K: Ord>(span: &Span<K>) -> bool {
    match span {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
        _ => false,
    }
}

/// Copies of the wanted keys, ascending.
fn sorted_keys<K: Ord + Clone, T>(
    table: &HashTrie<K, T>,
    is_wanted: &dyn Fn(&K) -> bool,
) -> Vec<K> {
    let mut wanted = Vec::new();
    for (key, _) in table.iter() {
        if is_wanted(key) {
            wanted.push((key, wanted.len()));
        }
    }
    sort(&mut wanted);
    let mut keys = Vec::with_capacity(wanted.len());
    for (key, _) in wanted {
        keys.push(key.clone());
    }
    keys
}

/// Sorts keys with their positions. Tables with one type of key share the code, whatever their items are.
fn sort<K: Ord>(keys: &mut [(&K, usize)]) {
    keys.sort_unstable_by_key(|(key, _)| *key);
}
