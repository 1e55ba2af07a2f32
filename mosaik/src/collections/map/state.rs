//! The state machine of a map.

use std::{hash::Hasher, marker::PhantomData};

use mosaik_base::{
    error_text::ErrorText,
    wire::{self, Encodable, Rules, Window},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    Key, State, Value,
    changes::Edit,
    codec::{self, Ascending, Each, Gather, Gathered, InvalidSnapshot, Newest},
    exchange::{self, Exchanged},
    journal::Journaled,
    leased::{Ending, Insertion, LeaseId, Leased, LeasedKeys, MISSING_KEY},
    pager::{PageError, Pager},
    probe_key, probe_span,
    read_set::Seen,
    rows::{self, Found, Row, Rows, Verb, Written},
    shared::Stamped,
    stamp::{Mark, Stamp, Stamps},
    table::{self, HashTrie, Sorted, Span, Table},
    ttl::{Deadlines, Expiry, LeaseIndex},
};

/// The replicated state of a map, in a hashed or sorted [table](Table).
///
/// The type `B` selects the table, and both tables give the same results. The hashed table finds a
/// key in constant time, but scans all keys for a range. The sorted table takes logarithmic time
/// for both.
#[derive(Clone, Debug)]
pub struct MapState<K, V, B = HashTrie<K, Stamped<V>>> {
    entries: Journaled<B, K, Stamped<V>>,
    deadlines: Deadlines<K>,
    /// Not encoded with the state, but in the store's annex.
    leased: LeaseIndex<K>,
    /// The version stamp of the last change.
    changed: Stamp,
    types: PhantomData<fn() -> (K, V)>,
}

pub(crate) type SortedMapState<K, V> = MapState<K, V, Sorted<K, Stamped<V>>>;

/// A write command for a map.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MapWrite<K, V> {
    /// Inserts a value. Returns [`MapWrote::Old`].
    Insert(K, V),
    /// Removes a key. Returns [`MapWrote::Old`].
    Remove(K),
    /// Sets or removes a key's value if its version stamp matches. Returns [`MapWrote::Exchanged`].
    CompareExchange {
        /// The affected key.
        key: K,
        /// The expected [version stamp](exchange::guess). `None` expects an absent key.
        current: Option<Mark>,
        /// The new value. `None` removes the key.
        new: Option<V>,
    },
    /// Inserts entries in order. Returns the number of new keys.
    Extend(Vec<(K, V)>),
    /// Removes keys. Returns the number removed.
    RemoveMany(Vec<K>),
    /// Removes the keys in a range. Returns the number removed.
    RemoveRange(Span<K>),
    /// Removes the keys outside a range. Returns the number removed.
    RetainRange(Span<K>),
    /// Removes all keys. Returns the number removed.
    Clear,
    /// Inserts a value with a time to live in milliseconds. Returns [`MapWrote::Old`].
    InsertFor(K, V, u64),
}

/// The result of a write to a map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapWrote<T> {
    /// The key's previous value, if any.
    Old(Option<T>),
    /// The result of a `compare_exchange` attempt.
    Exchanged(Exchanged<T>),
    /// The number of keys added or removed.
    Count(u64),
}

/// An applied change to a map.
#[derive(Clone, Debug)]
pub enum MapChange<K, V> {
    /// A new key was inserted.
    Inserted {
        /// The affected key.
        key: K,
        /// The new value.
        value: Stamped<V>,
    },
    /// A key was overwritten. The new value may equal the old value.
    Updated {
        /// The affected key.
        key: K,
        /// The previous value.
        old: Stamped<V>,
        /// The new value.
        new: Stamped<V>,
    },
    /// A key was removed.
    Removed {
        /// The affected key.
        key: K,
        /// The previous value.
        old: Stamped<V>,
    },
    /// All keys were removed.
    Cleared,
    /// A key was removed because its time to live or its lease ran out.
    Expired {
        /// The affected key.
        key: K,
        /// The previous value.
        old: Stamped<V>,
    },
}

/// A transaction's read set for a map.
pub(crate) type MapRead<K> = Seen<K>;

impl<K: Key, V: Value, B: Table<K, Stamped<V>>> MapState<K, V, B> {
    pub(crate) fn get(&self, key: &K) -> Option<&Stamped<V>> {
        self.entries.get(key)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Returns when a key expires, if ever, in Unix milliseconds by the group's clock.
    pub(crate) fn end_of(&self, key: &K) -> Option<u64> {
        self.deadlines.of(self.get(key)?.stamp())
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All entries, in the table's order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &Stamped<V>)> {
        self.entries.iter()
    }

    /// All entries, by ascending key. A hashed table has to sort them first.
    pub(crate) fn ascending(&self) -> impl ExactSizeIterator<Item = (&K, &Stamped<V>)> {
        self.entries.ascending()
    }

    /// Returns a key's value and records the read in the read set.
    pub(crate) fn read_key(&self, key: &K, read: &mut MapRead<K>) -> Option<&Stamped<V>> {
        let value = self.get(key);
        read.key(key.clone(), value.map(Stamped::stamp));
        value
    }

    /// Records a read of the whole map or of its length.
    pub(crate) fn read_whole(&self, read: &mut MapRead<K>) {
        read.whole(self.changed);
    }

    fn put(
        &mut self,
        key: K,
        value: V,
        edit: &mut Edit<'_, MapChange<K, V>>,
    ) -> Option<Stamped<V>> {
        let new = Stamped::new(edit.stamps.take(), value);
        self.changed = new.stamp();
        let recorded = edit
            .changes
            .is_recording()
            .then(|| (key.clone(), new.clone()));
        let old = self.entries.insert(key, new);
        if let Some(old) = &old {
            self.deadlines.forget(old.stamp());
            self.leased.forget(old.stamp());
        }
        if let Some((key, new)) = recorded {
            edit.changes.record(|| match old.clone() {
                Some(old) => MapChange::Updated { key, old, new },
                None => MapChange::Inserted { key, value: new },
            });
        }
        old
    }

    fn put_for(
        &mut self,
        key: K,
        value: V,
        millis: u64,
        edit: &mut Edit<'_, MapChange<K, V>>,
    ) -> Option<Stamped<V>> {
        let old = self.put(key.clone(), value, edit);
        let until = edit.stamps.now().clock.saturating_add(millis);
        self.deadlines.set(self.changed, until, key);
        old
    }

    /// Removes a key without recording a change.
    fn take(&mut self, key: &K, stamps: &mut Stamps) -> Option<Stamped<V>> {
        let old = self.entries.remove(key)?;
        self.deadlines.forget(old.stamp());
        self.leased.forget(old.stamp());
        self.changed = stamps.take();
        Some(old)
    }

    fn remove(&mut self, key: K, edit: &mut Edit<'_, MapChange<K, V>>) -> Option<Stamped<V>> {
        let old = self.take(&key, edit.stamps)?;
        let removed = old.clone();
        edit.changes
            .record(|| MapChange::Removed { key, old: removed });
        Some(old)
    }

    fn remove_all(
        &mut self,
        keys: Vec<K>,
        edit: &mut Edit<'_, MapChange<K, V>>,
    ) -> MapWrote<Stamped<V>> {
        let before = self.len();
        for key in keys {
            self.remove(key, edit);
        }
        MapWrote::Count((before - self.len()) as u64)
    }

    fn expire_all(&mut self, keys: Vec<K>, edit: &mut Edit<'_, MapChange<K, V>>) {
        for key in keys {
            if let Some(old) = self.take(&key, edit.stamps) {
                edit.changes.record(|| MapChange::Expired { key, old });
            }
        }
    }

    fn extend(
        &mut self,
        entries: Vec<(K, V)>,
        edit: &mut Edit<'_, MapChange<K, V>>,
    ) -> MapWrote<Stamped<V>> {
        let before = self.len();
        for (key, value) in entries {
            self.put(key, value, edit);
        }
        MapWrote::Count((self.len() - before) as u64)
    }

    fn clear(&mut self, edit: &mut Edit<'_, MapChange<K, V>>) -> MapWrote<Stamped<V>> {
        let removed = self.len();
        if removed > 0 {
            self.entries.clear();
            self.deadlines = Deadlines::default();
            self.leased = LeaseIndex::default();
            self.changed = edit.stamps.take();
            edit.changes.record(|| MapChange::Cleared);
        }
        MapWrote::Count(removed as u64)
    }

    fn compare_exchange(
        &mut self,
        key: K,
        current: Option<Mark>,
        new: Option<V>,
        edit: &mut Edit<'_, MapChange<K, V>>,
    ) -> Exchanged<Stamped<V>> {
        exchange::check(self.get(&key), current, edit.stamps)?;
        Ok(match new {
            Some(new) => self.put(key, new, edit),
            None => self.remove(key, edit),
        })
    }
}

impl<K: Key, V: Value> SortedMapState<K, V> {
    pub(crate) fn range<'a>(
        &'a self,
        span: Span<&K>,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a Stamped<V>)> + use<'a, K, V> {
        table::range(&self.entries, span)
    }

    pub(crate) fn first(&self) -> Option<(&K, &Stamped<V>)> {
        self.entries.get_min().map(|(key, value)| (key, value))
    }

    pub(crate) fn last(&self) -> Option<(&K, &Stamped<V>)> {
        self.entries.get_max().map(|(key, value)| (key, value))
    }
}

impl<K: Key, V: Value, B: Table<K, Stamped<V>>> State for MapState<K, V, B> {
    type Layout = (B::Kind, Vec<(K, V)>);
    type Snapshot = (Stamp, Vec<(K, Stamp, V)>, Vec<(u64, K)>);
    type Keys = (B::Kind, K);
    type Write = MapWrite<K, V>;
    type Wrote = MapWrote<Stamped<V>>;
    type Answer = MapWrote<V>;
    type Read = MapRead<K>;
    type Change = MapChange<K, V>;

    const UNUSED_LEN: usize = 3;

    fn probe(write: &Self::Write) {
        match write {
            MapWrite::Insert(key, _)
            | MapWrite::InsertFor(key, ..)
            | MapWrite::Remove(key)
            | MapWrite::CompareExchange { key, .. } => probe_key(key),
            MapWrite::Extend(entries) => entries.iter().for_each(|(key, _)| probe_key(key)),
            MapWrite::RemoveMany(keys) => keys.iter().for_each(probe_key),
            MapWrite::RemoveRange(span) | MapWrite::RetainRange(span) => probe_span(span),
            MapWrite::Clear => {}
        }
    }

    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote {
        match write {
            MapWrite::Insert(key, value) => MapWrote::Old(self.put(key, value, edit)),
            MapWrite::Remove(key) => MapWrote::Old(self.remove(key, edit)),
            MapWrite::CompareExchange { key, current, new } => {
                MapWrote::Exchanged(self.compare_exchange(key, current, new, edit))
            }
            MapWrite::Extend(entries) => self.extend(entries, edit),
            MapWrite::RemoveMany(keys) => self.remove_all(keys, edit),
            MapWrite::RemoveRange(span) => self.remove_all(self.entries.keys_in(&span), edit),
            MapWrite::RetainRange(span) => self.remove_all(self.entries.keys_outside(&span), edit),
            MapWrite::Clear => self.clear(edit),
            MapWrite::InsertFor(key, value, millis) => {
                MapWrote::Old(self.put_for(key, value, millis, edit))
            }
        }
    }

    fn expire(&mut self, edit: &mut Edit<'_, Self::Change>) -> usize {
        let due = self.deadlines.due(edit.stamps.now().clock);
        let count = due.len();
        self.expire_all(due, edit);
        count
    }

    fn insert_leased(
        &mut self,
        write: Self::Write,
        insertion: Insertion,
        edit: &mut Edit<'_, Self::Change>,
    ) -> Leased {
        let MapWrite::Insert(key, value) = write else {
            return Leased::Unfit;
        };
        let old = self.get(&key).map(Stamped::stamp);
        let covered_by = old.and_then(|stamp| self.leased.of(stamp));
        if let Some(refusal) = insertion.refusal(old.is_some(), covered_by) {
            return refusal;
        }
        self.put(key.clone(), value, edit);
        self.leased.set(self.changed, insertion.lease, key);
        if old.is_some() {
            Leased::Present
        } else {
            Leased::Inserted
        }
    }

    fn leased_count(&self, lease: LeaseId) -> usize {
        self.leased.count(lease)
    }

    fn remove_leased(&mut self, lease: LeaseId, ending: Ending, edit: &mut Edit<'_, Self::Change>) {
        let keys = self.leased.keys(lease);
        match ending {
            Ending::Expired => self.expire_all(keys, edit),
            Ending::Revoked => drop(self.remove_all(keys, edit)),
        }
    }

    fn leased_keys(&self, rules: &Rules) -> LeasedKeys {
        self.leased.encode(rules)
    }

    fn attach(&mut self, lease: LeaseId, key: &[u8]) -> Result<(), ErrorText> {
        let key: K = wire::decode(key).map_err(ErrorText::of)?;
        let stamp = self.get(&key).ok_or(MISSING_KEY)?.stamp();
        self.leased.set(stamp, lease, key);
        Ok(())
    }

    fn expiry(&self) -> Expiry {
        Expiry {
            clock: self.deadlines.next(),
            uptime: None,
        }
    }

    fn replaced_keys(write: &Self::Write) -> Vec<&dyn Encodable> {
        match write {
            MapWrite::Insert(key, _) | MapWrite::InsertFor(key, ..) => vec![key],
            MapWrite::Extend(entries) => entries
                .iter()
                .map(|(key, _)| key as &dyn Encodable)
                .collect(),
            _ => Vec::new(),
        }
    }

    fn largest(write: &Self::Write) -> Option<usize> {
        match write {
            MapWrite::Extend(entries) => Some(codec::largest(entries)),
            MapWrite::RemoveMany(keys) => Some(codec::largest(keys)),
            _ => None,
        }
    }

    fn journal_len(&self) -> Option<usize> {
        self.entries.journal_len()
    }

    fn catch_up(&mut self, newer: &Self) {
        self.entries.catch_up(&newer.entries);
        self.deadlines = newer.deadlines.clone();
        self.leased = newer.leased.clone();
        self.changed = newer.changed;
    }

    fn item_count(&self) -> usize {
        self.len()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        rows::boxed(
            self.entries
                .iter()
                .map(|(key, value)| Row::new(Verb::Set, key, value, rules)),
        )
    }

    fn row(&self, key: &[u8], rules: &Rules) -> Found {
        rows::look_up(key, rules, |key| {
            Some(Row::new(Verb::Set, key, self.get(key)?, rules))
        })
    }

    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError> {
        let rules = pager.rules();
        let row = |key: &K, value: &Stamped<V>| Row::new(Verb::Set, key, value, rules);
        self.entries.page(pager, &row)
    }

    fn stamped_row(&self, key: &[u8], rules: &Rules) -> Result<Option<(Row, Stamp)>, PageError> {
        let key = wire::decode(key).map_err(|error| PageError::invalid("the key", &error))?;
        let Some(value) = self.get(&key) else {
            return Ok(None);
        };
        let row = Row::new(Verb::Set, &key, value, rules).map_err(PageError::Failed)?;
        Ok(Some((row, value.stamp())))
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(match change {
            MapChange::Inserted { key, value }
            | MapChange::Updated {
                key, new: value, ..
            } => Row::new(Verb::Set, key, value, rules),
            MapChange::Removed { key, .. } => Row::new(Verb::Removed, key, &(), rules),
            MapChange::Expired { key, .. } => Row::new(Verb::Expired, key, &(), rules),
            MapChange::Cleared => Ok(Row::bare(Verb::Cleared)),
        })
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        read.is_valid(self.changed, |key| self.get(key).map(Stamped::stamp))
    }

    fn hash_keys(read: &Self::Read, hasher: &mut impl Hasher) {
        read.hash_keys(hasher);
    }

    fn read_back(window: &mut Window<'_>) -> Result<(), ErrorText> {
        window.value::<Stamp>()?;
        let mut order = Ascending::default();
        window.sequence(&mut |window| {
            let (key, _, _): (K, Stamp, V) = window.value()?;
            order.check(&key).map_err(codec::changed_key)
        })?;
        window.sequence(&mut |window| window.value::<(u64, K)>().map(drop))
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

impl<K, V, B: Default> Default for MapState<K, V, B> {
    fn default() -> Self {
        Self {
            entries: Journaled::default(),
            deadlines: Deadlines::default(),
            leased: LeaseIndex::default(),
            changed: Stamp::NEVER,
            types: PhantomData,
        }
    }
}

/// Encodes the stamp of the last change, then `(key, stamp, value)` by ascending key, then the
/// deadlines as `(time, key)` in order of expiry.
impl<K: Key, V: Value, B: Table<K, Stamped<V>>> Serialize for MapState<K, V, B> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = || {
            let entries = self.entries.ascending();
            entries.map(|(key, value)| (key, value.stamp(), value))
        };
        (self.changed, Each(entries), &self.deadlines).serialize(serializer)
    }
}

impl<'de, K: Key, V: Value, B: Table<K, Stamped<V>>> Deserialize<'de> for MapState<K, V, B> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (changed, Gathered(read), ends) =
            <(Stamp, Gathered<Entries<K, V, B>>, Vec<(u64, K)>)>::deserialize(deserializer)?;
        read.newest
            .check_changed(changed)
            .map_err(de::Error::custom)?;
        let stamp_of = |key: &K| read.entries.get(key).map(Stamped::stamp);
        let deadlines = Deadlines::decoded(ends, &stamp_of).map_err(de::Error::custom)?;
        Ok(Self {
            entries: read.entries,
            deadlines,
            leased: LeaseIndex::default(),
            changed,
            types: PhantomData,
        })
    }
}

/// The entries decoded so far.
struct Entries<K, V, B> {
    entries: Journaled<B, K, Stamped<V>>,
    order: Ascending<K>,
    newest: Newest,
    types: PhantomData<V>,
}

impl<K: Key, V: Value, B: Table<K, Stamped<V>>> Gather for Entries<K, V, B> {
    type Item = (K, Stamp, V);

    fn gather(&mut self, (key, stamp, value): Self::Item) -> Result<(), InvalidSnapshot> {
        self.order.check(&key)?;
        self.newest.check(stamp)?;
        self.entries.insert(key, Stamped::new(stamp, value));
        Ok(())
    }
}

impl<K: Key, V: Value, B: Table<K, Stamped<V>>> Default for Entries<K, V, B> {
    fn default() -> Self {
        Self {
            entries: Journaled::default(),
            order: Ascending::default(),
            newest: Newest::default(),
            types: PhantomData,
        }
    }
}

#[cfg(test)]
mod tests;
