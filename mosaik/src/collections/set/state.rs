//! The state machine of a set.

use std::hash::Hasher;

use mosaik_base::{
    error_text::ErrorText,
    wire::{self, Rules, Window},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    Key, State,
    changes::Edit,
    codec::{self, Ascending, Each, Gather, Gathered, InvalidSnapshot},
    journal::JournaledHashTrie,
    leased::{Ending, Insertion, LeaseId, Leased, LeasedKeys, MISSING_KEY},
    pager::{PageError, Pager},
    probe_key, probe_span,
    read_set::Seen,
    rows::{self, Found, Row, Rows, Verb, Written},
    stamp::{Stamp, Stamps},
    table::{Span, Table as _},
    ttl::LeaseIndex,
};

/// The replicated state of a set. Elements have no version stamps, so an element that is removed
/// and inserted again counts as unchanged.
#[derive(Clone, Debug)]
pub struct SetState<T> {
    /// Each element, with its tag in `leased`, or else [`Stamp::NEVER`].
    elements: JournaledHashTrie<T, Stamp>,
    /// Not encoded with the state, but in the store's annex.
    leased: LeaseIndex<T>,
    /// The newest tag. Tags differ between replicas, but those of one lease have the same order on all of them.
    last_tag: Stamp,
    /// The version stamp of the last change.
    changed: Stamp,
}

/// A write command for a set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SetWrite<T> {
    /// Inserts an element. Returns whether the element is new.
    Insert(T),
    /// Removes an element. Returns whether the element was present.
    Remove(T),
    /// Inserts elements. Returns the number of new elements.
    Extend(Vec<T>),
    /// Removes elements. Returns the number removed.
    RemoveMany(Vec<T>),
    /// Removes the elements in a range. Returns the number removed.
    RemoveRange(Span<T>),
    /// Removes the elements outside a range. Returns the number removed.
    RetainRange(Span<T>),
    /// Removes all elements. Returns the number removed.
    Clear,
}

/// The result of a write to a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetWrote {
    /// Whether the element was inserted or removed.
    Did(bool),
    /// The number of elements inserted or removed.
    Count(u64),
}

/// An applied change to a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetChange<T> {
    /// An element was inserted.
    Inserted(T),
    /// An element was removed.
    Removed(T),
    /// All elements were removed.
    Cleared,
}

/// A transaction's read set for a set: whether each element was present.
pub(crate) type SetRead<T> = Seen<T, bool>;

impl<T: Key> SetState<T> {
    pub(crate) fn contains(&self, element: &T) -> bool {
        self.elements.contains_key(element)
    }

    pub(crate) fn len(&self) -> usize {
        self.elements.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// All elements, in arbitrary order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.elements.keys()
    }

    pub(crate) fn ascending(&self) -> impl ExactSizeIterator<Item = &T> {
        self.elements.ascending().map(|(element, _)| element)
    }

    /// Returns whether the element is present and records the read in the read set.
    pub(crate) fn read_key(&self, element: &T, read: &mut SetRead<T>) -> bool {
        let is_there = self.contains(element);
        read.key(element.clone(), is_there);
        is_there
    }

    /// Records a read of the whole set or of its length.
    pub(crate) fn read_whole(&self, read: &mut SetRead<T>) {
        read.whole(self.changed);
    }

    fn insert_all(
        &mut self,
        elements: impl IntoIterator<Item = T>,
        edit: &mut Edit<'_, SetChange<T>>,
    ) -> usize {
        let before = self.len();
        for element in elements {
            match self.elements.get(&element).copied() {
                None => edit.changes.record(|| SetChange::Inserted(element.clone())),
                Some(Stamp::NEVER) => continue,
                // An insert without a lease makes the element permanent, so its old lease must not remove it.
                Some(tag) => self.leased.forget(tag),
            }
            self.elements.insert(element, Stamp::NEVER);
        }
        let inserted = self.len() - before;
        if inserted > 0 {
            self.changed = edit.stamps.take();
        }
        inserted
    }

    fn remove_all(
        &mut self,
        elements: impl IntoIterator<Item = T>,
        edit: &mut Edit<'_, SetChange<T>>,
    ) -> usize {
        let before = self.len();
        for element in elements {
            if let Some(tag) = self.elements.remove(&element) {
                self.leased.forget(tag);
                edit.changes.record(|| SetChange::Removed(element));
            }
        }
        let removed = before - self.len();
        if removed > 0 {
            self.changed = edit.stamps.take();
        }
        removed
    }

    /// Ties an element that is present to a lease.
    fn tie(&mut self, element: T, lease: LeaseId) {
        self.last_tag = Stamps::behind(self.last_tag).take();
        if let Some(before) = self.elements.insert(element.clone(), self.last_tag) {
            self.leased.forget(before);
        }
        self.leased.set(self.last_tag, lease, element);
    }

    fn clear(&mut self, edit: &mut Edit<'_, SetChange<T>>) -> usize {
        let removed = self.len();
        if removed > 0 {
            self.elements.clear();
            self.leased = LeaseIndex::default();
            self.changed = edit.stamps.take();
            edit.changes.record(|| SetChange::Cleared);
        }
        removed
    }
}

/// Marker that distinguishes a set from other list-like collections in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct EachOnce;

impl<T: Key> State for SetState<T> {
    type Layout = (EachOnce, Vec<T>);
    type Snapshot = (Stamp, Vec<T>);
    type Keys = (EachOnce, T);
    type Write = SetWrite<T>;
    type Wrote = SetWrote;
    type Answer = SetWrote;
    type Read = SetRead<T>;
    type Change = SetChange<T>;

    const UNUSED_LEN: usize = 2;

    fn probe(write: &Self::Write) {
        match write {
            SetWrite::Insert(item) | SetWrite::Remove(item) => probe_key(item),
            SetWrite::Extend(items) | SetWrite::RemoveMany(items) => {
                items.iter().for_each(probe_key)
            }
            SetWrite::RemoveRange(span) | SetWrite::RetainRange(span) => probe_span(span),
            SetWrite::Clear => {}
        }
    }

    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote {
        let count = match write {
            SetWrite::Insert(element) => {
                return SetWrote::Did(self.insert_all([element], edit) > 0);
            }
            SetWrite::Remove(element) => {
                return SetWrote::Did(self.remove_all([element], edit) > 0);
            }
            SetWrite::Extend(elements) => self.insert_all(elements, edit),
            SetWrite::RemoveMany(elements) => self.remove_all(elements, edit),
            SetWrite::RemoveRange(span) => self.remove_all(self.elements.keys_in(&span), edit),
            SetWrite::RetainRange(span) => self.remove_all(self.elements.keys_outside(&span), edit),
            SetWrite::Clear => self.clear(edit),
        };
        SetWrote::Count(count as u64)
    }

    fn insert_leased(
        &mut self,
        write: Self::Write,
        insertion: Insertion,
        edit: &mut Edit<'_, Self::Change>,
    ) -> Leased {
        let SetWrite::Insert(element) = write else {
            return Leased::Unfit;
        };
        let tag = self.elements.get(&element).copied();
        let covered_by = tag.and_then(|tag| self.leased.of(tag));
        if let Some(refusal) = insertion.refusal(tag.is_some(), covered_by) {
            return refusal;
        }
        self.insert_all([element.clone()], edit);
        self.tie(element, insertion.lease);
        if tag.is_some() {
            Leased::Present
        } else {
            Leased::Inserted
        }
    }

    fn leased_count(&self, lease: LeaseId) -> usize {
        self.leased.count(lease)
    }

    fn remove_leased(&mut self, lease: LeaseId, _: Ending, edit: &mut Edit<'_, Self::Change>) {
        self.remove_all(self.leased.keys(lease), edit);
    }

    fn leased_keys(&self, rules: &Rules) -> LeasedKeys {
        self.leased.encode(rules)
    }

    fn attach(&mut self, lease: LeaseId, key: &[u8]) -> Result<(), ErrorText> {
        let element: T = wire::decode(key).map_err(ErrorText::of)?;
        if !self.contains(&element) {
            return Err(MISSING_KEY.into());
        }
        self.tie(element, lease);
        Ok(())
    }

    fn largest(write: &Self::Write) -> Option<usize> {
        match write {
            SetWrite::Extend(elements) | SetWrite::RemoveMany(elements) => {
                Some(codec::largest(elements))
            }
            _ => None,
        }
    }

    fn journal_len(&self) -> Option<usize> {
        self.elements.journal_len()
    }

    fn catch_up(&mut self, newer: &Self) {
        self.elements.catch_up(&newer.elements);
        self.leased = newer.leased.clone();
        self.last_tag = newer.last_tag;
        self.changed = newer.changed;
    }

    fn item_count(&self) -> usize {
        self.len()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        rows::boxed(self.iter().map(|key| Row::new(Verb::Set, key, &(), rules)))
    }

    fn row(&self, key: &[u8], rules: &Rules) -> Found {
        rows::look_up(key, rules, |key| {
            self.contains(key)
                .then(|| Row::new(Verb::Set, key, &(), rules))
        })
    }

    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError> {
        let rules = pager.rules();
        let row = |element: &T, _: &Stamp| Row::new(Verb::Set, element, &(), rules);
        self.elements.page(pager, &row)
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(match change {
            SetChange::Inserted(key) => Row::new(Verb::Set, key, &(), rules),
            SetChange::Removed(key) => Row::new(Verb::Removed, key, &(), rules),
            SetChange::Cleared => Ok(Row::bare(Verb::Cleared)),
        })
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        read.is_valid(self.changed, |element| self.contains(element))
    }

    fn hash_keys(read: &Self::Read, hasher: &mut impl Hasher) {
        read.hash_keys(hasher);
    }

    fn read_back(window: &mut Window<'_>) -> Result<(), ErrorText> {
        window.value::<Stamp>()?;
        let mut order = Ascending::<T>::default();
        window.sequence(&mut |window| order.check(&window.value()?).map_err(codec::changed_key))
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

impl<T> Default for SetState<T> {
    fn default() -> Self {
        Self {
            elements: JournaledHashTrie::default(),
            leased: LeaseIndex::default(),
            last_tag: Stamp::NEVER,
            changed: Stamp::NEVER,
        }
    }
}

/// Encodes the stamp of the last change, then the elements in ascending order.
impl<T: Key> Serialize for SetState<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let elements = || self.ascending();
        (self.changed, Each(elements)).serialize(serializer)
    }
}

impl<'de, T: Key> Deserialize<'de> for SetState<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (changed, Gathered(read)) =
            <(Stamp, Gathered<Elements<T>>)>::deserialize(deserializer)?;
        let is_new = changed == Stamp::NEVER;
        if changed == Stamp::MAX || (is_new && !read.elements.is_empty()) {
            return Err(de::Error::custom(InvalidSnapshot::Stamps));
        }
        Ok(Self {
            elements: read.elements,
            changed,
            ..Self::default()
        })
    }
}

/// The elements decoded so far.
struct Elements<T> {
    elements: JournaledHashTrie<T, Stamp>,
    order: Ascending<T>,
}

impl<T: Key> Gather for Elements<T> {
    type Item = T;

    fn gather(&mut self, element: T) -> Result<(), InvalidSnapshot> {
        self.order.check(&element)?;
        self.elements.insert(element, Stamp::NEVER);
        Ok(())
    }
}

impl<T> Default for Elements<T> {
    fn default() -> Self {
        Self {
            elements: JournaledHashTrie::default(),
            order: Ascending::default(),
        }
    }
}

#[cfg(test)]
mod tests;
