//! The state machine of a vector.

use std::{
    hash::{Hash as _, Hasher},
    ops::{Bound, RangeBounds as _},
};

use imbl::Vector;
use mosaik_base::{
    error_text::ErrorText,
    wire::{Rules, Window},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    State, Value,
    changes::Edit,
    codec::{self, Each, Gather, Gathered, InvalidSnapshot, Newest},
    pager::{PageError, Pager},
    read_set::Seen,
    rows::{self, Found, Row, Rows, Verb, Written},
    shared::Stamped,
    stamp::{Stamp, Stamps},
};

/// The replicated state of a vector, which can grow and shrink at both ends.
///
/// Access to either end or to a single element takes nearly constant time. Inserting or removing in
/// the middle splits and rejoins the tree. That moves thousands of neighbours and loosens the tree, so it
/// is a few hundred times slower than at an end, and not logarithmic.
///
/// An element keeps its version stamp when it moves, so the same stamp at an index means the same
/// element.
#[derive(Clone, Debug)]
pub struct VecState<T> {
    elements: Vector<Stamped<T>>,
    /// The version stamp of the last change.
    changed: Stamp,
}

/// A write command for a vector.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum VecWrite<T> {
    /// Appends an element. Returns [`VecWrote::Done`].
    PushBack(T),
    /// Prepends an element. Returns [`VecWrote::Done`].
    PushFront(T),
    /// Appends elements. Returns [`VecWrote::Done`].
    Extend(Vec<T>),
    /// Removes the last element. Returns [`VecWrote::Old`].
    PopBack,
    /// Removes the first element. Returns [`VecWrote::Old`].
    PopFront,
    /// Inserts an element at an index and shifts later elements up. Returns [`VecWrote::Moved`].
    Insert(u64, T),
    /// Removes the element at an index, if there is one. Returns [`VecWrote::Old`].
    Remove(u64),
    /// Exchanges the elements at two indices. Returns [`VecWrote::Moved`].
    Swap(u64, u64),
    /// Replaces the element at an index. Returns [`VecWrote::Replaced`].
    Set(u64, T),
    /// Removes the elements from an index on. Returns the number removed.
    Truncate(u64),
    /// Removes all elements. Returns the number removed.
    Clear,
}

/// The result of a write to a vector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VecWrote<T> {
    /// The write was applied and has no return value.
    Done,
    /// The element that was removed.
    Old(Option<T>),
    /// Whether elements were inserted or swapped.
    Moved(Result<(), OutOfBounds>),
    /// The element that was replaced.
    Replaced(Result<T, OutOfBounds>),
    /// The number of elements removed.
    Count(u64),
}

/// An index is out of bounds. Use an index below the length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the index is out of bounds: the length is {len}")]
pub struct OutOfBounds {
    /// The length of the vector at the time of the operation.
    pub len: u64,
}

/// An applied change to a vector.
#[derive(Clone, Debug)]
pub enum VecChange<T> {
    /// An element was inserted, and later elements moved up by one.
    Inserted {
        /// The index of the new element, at most the previous length.
        index: u64,
        /// The new element.
        value: Stamped<T>,
    },
    /// An element was overwritten.
    Updated {
        /// The index of the affected element.
        index: u64,
        /// The previous element.
        old: Stamped<T>,
        /// The new element.
        new: Stamped<T>,
    },
    /// An element was removed, and later elements moved down by one.
    Removed {
        /// The index of the affected element.
        index: u64,
        /// The previous element.
        old: Stamped<T>,
    },
    /// The elements at two different indices were swapped.
    Swapped(u64, u64),
    /// The elements from this index on were removed.
    Truncated(u64),
}

/// A transaction's read set for a vector. A read of the whole vector replaces all other reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct VecRead {
    indices: Seen<u64>,
    /// If the back was read: the stamp of the last element, or `None` for an empty vector.
    back: Option<Option<Stamp>>,
    /// The length, if it was read.
    len: Option<u64>,
}

impl<T: Value> VecState<T> {
    pub(crate) fn get(&self, index: u64) -> Option<&Stamped<T>> {
        self.elements.get(usize::try_from(index).ok()?)
    }

    pub(crate) fn front(&self) -> Option<&Stamped<T>> {
        self.elements.front()
    }

    pub(crate) fn back(&self) -> Option<&Stamped<T>> {
        self.elements.back()
    }

    pub(crate) fn len(&self) -> u64 {
        self.elements.len() as u64
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Stamped<T>> + ExactSizeIterator {
        self.elements.iter()
    }

    /// The elements in `start..end`, clamped to the length.
    pub(crate) fn range(
        &self,
        start: u64,
        end: u64,
    ) -> impl DoubleEndedIterator<Item = &Stamped<T>> + ExactSizeIterator {
        let clamp = |index: u64| usize::try_from(index.min(self.len())).unwrap_or(usize::MAX);
        let end = clamp(end);
        let start = clamp(start).min(end);
        self.elements.focus().narrow(start..end).into_iter()
    }

    /// The index of the first element that equals `value`.
    pub(crate) fn index_of(&self, value: &T) -> Option<u64>
    where
        T: PartialEq,
    {
        let index = self.iter().position(|element| element.value() == value);
        index.map(|index| index as u64)
    }

    /// Returns the element at an index and records the read, even if there is no element.
    pub(crate) fn read_index(&self, index: u64, read: &mut VecRead) -> Option<&Stamped<T>> {
        let element = self.get(index);
        read.indices.key(index, element.map(Stamped::stamp));
        element
    }

    /// Returns the last element and records the read, even if the vector is empty.
    pub(crate) fn read_back(&self, read: &mut VecRead) -> Option<&Stamped<T>> {
        let element = self.back();
        if !read.indices.is_whole() {
            read.back.get_or_insert(element.map(Stamped::stamp));
        }
        element
    }

    /// Records a read of the length.
    pub(crate) fn read_len(&self, read: &mut VecRead) {
        if !read.indices.is_whole() {
            read.len.get_or_insert(self.len());
        }
    }

    /// Records a read of the whole vector.
    pub(crate) fn read_whole(&self, read: &mut VecRead) {
        if !read.indices.is_whole() {
            *read = VecRead::default();
            read.indices.whole(self.changed);
        }
    }

    /// Converts `index` to `usize` if it is below `end`.
    fn place(&self, index: u64, end: u64) -> Result<usize, OutOfBounds> {
        match usize::try_from(index) {
            Ok(place) if index < end => Ok(place),
            _ => Err(OutOfBounds { len: self.len() }),
        }
    }

    fn stamped(&mut self, value: T, stamps: &mut Stamps) -> Stamped<T> {
        let value = Stamped::new(stamps.take(), value);
        self.changed = value.stamp();
        value
    }

    fn put(&mut self, place: usize, value: T, edit: &mut Edit<'_, VecChange<T>>) {
        let value = self.stamped(value, edit.stamps);
        edit.changes.record(|| VecChange::Inserted {
            index: place as u64,
            value: value.clone(),
        });
        self.elements.insert(place, value);
    }

    fn insert(
        &mut self,
        index: u64,
        value: T,
        edit: &mut Edit<'_, VecChange<T>>,
    ) -> Result<(), OutOfBounds> {
        let place = self.place(index, self.len().saturating_add(1))?;
        self.put(place, value, edit);
        Ok(())
    }

    fn extend(
        &mut self,
        values: impl IntoIterator<Item = T>,
        edit: &mut Edit<'_, VecChange<T>>,
    ) -> VecWrote<Stamped<T>> {
        for value in values {
            self.put(self.elements.len(), value, edit);
        }
        VecWrote::Done
    }

    fn remove(&mut self, index: u64, edit: &mut Edit<'_, VecChange<T>>) -> Option<Stamped<T>> {
        let place = self.place(index, self.len()).ok()?;
        let old = self.elements.remove(place);
        self.changed = edit.stamps.take();
        edit.changes.record(|| VecChange::Removed {
            index,
            old: old.clone(),
        });
        Some(old)
    }

    fn swap(
        &mut self,
        one: u64,
        other: u64,
        edit: &mut Edit<'_, VecChange<T>>,
    ) -> Result<(), OutOfBounds> {
        let len = self.len();
        let places = (self.place(one, len)?, self.place(other, len)?);
        if one != other {
            self.elements.swap(places.0, places.1);
            self.changed = edit.stamps.take();
            edit.changes.record(|| VecChange::Swapped(one, other));
        }
        Ok(())
    }

    fn set(
        &mut self,
        index: u64,
        value: T,
        edit: &mut Edit<'_, VecChange<T>>,
    ) -> Result<Stamped<T>, OutOfBounds> {
        let place = self.place(index, self.len())?;
        let new = self.stamped(value, edit.stamps);
        let old = self.elements.set(place, new.clone());
        edit.changes.record(|| VecChange::Updated {
            index,
            old: old.clone(),
            new,
        });
        Ok(old)
    }

    fn truncate(&mut self, len: u64, edit: &mut Edit<'_, VecChange<T>>) -> u64 {
        let before = self.len();
        let Ok(place) = self.place(len, before) else {
            return 0;
        };
        self.elements.truncate(place);
        self.changed = edit.stamps.take();
        edit.changes.record(|| VecChange::Truncated(len));
        before - len
    }
}

/// Marker that distinguishes a vector from other list-like collections in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct InARow;

impl<T: Value> State for VecState<T> {
    type Layout = (InARow, Vec<T>);
    type Snapshot = (Stamp, Vec<(Stamp, T)>);
    type Keys = InARow;
    type Write = VecWrite<T>;
    type Wrote = VecWrote<Stamped<T>>;
    type Answer = VecWrote<T>;
    type Read = VecRead;
    type Change = VecChange<T>;

    const UNUSED_LEN: usize = 2;

    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote {
        match write {
            VecWrite::PushBack(value) => self.extend([value], edit),
            VecWrite::PushFront(value) => {
                self.put(0, value, edit);
                VecWrote::Done
            }
            VecWrite::Extend(values) => self.extend(values, edit),
            VecWrite::PopBack => {
                let last = self.len().checked_sub(1);
                VecWrote::Old(last.and_then(|last| self.remove(last, edit)))
            }
            VecWrite::PopFront => VecWrote::Old(self.remove(0, edit)),
            VecWrite::Insert(index, value) => VecWrote::Moved(self.insert(index, value, edit)),
            VecWrite::Remove(index) => VecWrote::Old(self.remove(index, edit)),
            VecWrite::Swap(one, other) => VecWrote::Moved(self.swap(one, other, edit)),
            VecWrite::Set(index, value) => VecWrote::Replaced(self.set(index, value, edit)),
            VecWrite::Truncate(len) => VecWrote::Count(self.truncate(len, edit)),
            VecWrite::Clear => VecWrote::Count(self.truncate(0, edit)),
        }
    }

    fn largest(write: &Self::Write) -> Option<usize> {
        match write {
            VecWrite::Extend(elements) => Some(codec::largest(elements)),
            _ => None,
        }
    }

    fn item_count(&self) -> usize {
        self.elements.len()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        rows::boxed(
            (0..self.len())
                .filter_map(|index| Some(Row::new(Verb::Set, &index, self.get(index)?, rules))),
        )
    }

    fn row(&self, key: &[u8], rules: &Rules) -> Found {
        rows::look_up(key, rules, |index: &u64| {
            Some(Row::new(Verb::Set, index, self.get(*index)?, rules))
        })
    }

    fn page(&self, pager: &mut Pager<'_>) -> Result<(), PageError> {
        let span = pager.span::<u64>()?;
        let first = match span.0 {
            Bound::Included(index) => index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        for index in (first..u64::MAX).take_while(|index| span.contains(index)) {
            let Some(value) = self.get(index) else {
                break;
            };
            if !pager.add(&index, Row::new(Verb::Set, &index, value, pager.rules()))? {
                break;
            }
        }
        Ok(())
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(match change {
            VecChange::Inserted { index, value } => Row::new(Verb::Inserted, index, value, rules),
            VecChange::Updated { index, new, .. } => Row::new(Verb::Set, index, new, rules),
            VecChange::Removed { index, .. } => Row::new(Verb::Removed, index, &(), rules),
            VecChange::Swapped(one, other) => Row::new(Verb::Swapped, one, other, rules),
            VecChange::Truncated(len) => Row::new(Verb::Truncated, len, &(), rules),
        })
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        let is_back = |back| self.back().map(Stamped::stamp) == back;
        let now = |index: &u64| self.get(*index).map(Stamped::stamp);
        read.back.is_none_or(is_back)
            && read.len.is_none_or(|len| len == self.len())
            && read.indices.is_valid(self.changed, now)
    }

    fn hash_keys(read: &Self::Read, hasher: &mut impl Hasher) {
        read.indices.hash_keys(hasher);
        (read.back.is_some(), read.len.is_some()).hash(hasher);
    }

    fn read_back(window: &mut Window<'_>) -> Result<(), ErrorText> {
        window.value::<Stamp>()?;
        window.sequence(&mut |window| window.value::<(Stamp, T)>().map(drop))
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

impl<T> Default for VecState<T> {
    fn default() -> Self {
        Self {
            elements: Vector::new(),
            changed: Stamp::NEVER,
        }
    }
}

/// Encodes the stamp of the last change, then each element as `(stamp, value)`.
impl<T: Value> Serialize for VecState<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let elements = || self.iter().map(|element| (element.stamp(), element));
        (self.changed, Each(elements)).serialize(serializer)
    }
}

impl<'de, T: Value> Deserialize<'de> for VecState<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (changed, Gathered(read)) =
            <(Stamp, Gathered<Elements<T>>)>::deserialize(deserializer)?;
        let newest = read.newest.check_changed(changed);
        newest
            .and_then(|()| codec::check_differ(read.stamps))
            .map_err(de::Error::custom)?;
        Ok(Self {
            elements: read.elements,
            changed,
        })
    }
}

/// The elements decoded so far.
struct Elements<T> {
    elements: Vector<Stamped<T>>,
    stamps: Vec<Stamp>,
    newest: Newest,
}

impl<T: Value> Gather for Elements<T> {
    type Item = (Stamp, T);

    fn gather(&mut self, (stamp, value): Self::Item) -> Result<(), InvalidSnapshot> {
        self.newest.check(stamp)?;
        self.stamps.push(stamp);
        self.elements.push_back(Stamped::new(stamp, value));
        Ok(())
    }
}

impl<T> Default for Elements<T> {
    fn default() -> Self {
        Self {
            elements: Vector::new(),
            stamps: Vec::new(),
            newest: Newest::default(),
        }
    }
}

#[cfg(test)]
mod tests;
