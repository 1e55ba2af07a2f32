//! A set in a transaction.

use std::ops::RangeBounds;

use super::state::{SetRead, SetState, SetWrite};
use crate::collections::{Key, map::span, transaction::Draft};

/// A [`Set`](crate::collections::Set) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
pub struct SetTransaction<T> {
    pub(in crate::collections) draft: Draft<SetState<T>, SetRead<T>>,
}

impl<T: Key> SetTransaction<T> {
    pub(in crate::collections) fn new(draft: Draft<SetState<T>, SetRead<T>>) -> Self {
        Self { draft }
    }

    /// Whether the set contains the element. Reads that element.
    pub fn contains(&self, element: &T) -> bool {
        self.draft.track_read(|now, base, read| {
            let is_there = now.contains(element);
            let is_own = is_there && !base.contains(element);
            if !is_own {
                base.read_key(element, read);
            }
            is_there
        })
    }

    fn whole(&self) -> &SetState<T> {
        self.draft.track_read(|now, base, read| {
            base.read_whole(read);
            now
        })
    }

    /// Number of elements. Reads the whole set.
    pub fn len(&self) -> usize {
        self.whole().len()
    }

    /// Whether there are no elements. Reads the whole set.
    pub fn is_empty(&self) -> bool {
        self.whole().is_empty()
    }

    /// Returns clones of all elements, in arbitrary order. Reads the whole set.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = T> + use<'_, T> {
        self.whole().iter().cloned()
    }

    /// Inserts an element. Reads nothing.
    pub fn insert(&mut self, element: T) {
        self.draft.write(SetWrite::Insert(element));
    }

    /// Removes an element. Returns whether the element was present. Reads that element.
    pub fn remove(&mut self, element: &T) -> bool {
        let was_there = self.contains(element);
        if was_there {
            self.draft.write(SetWrite::Remove(element.clone()));
        }
        was_there
    }

    /// Inserts elements. Reads nothing.
    pub fn extend(&mut self, elements: impl IntoIterator<Item = T>) {
        let elements = elements.into_iter().collect();
        self.draft.write(SetWrite::Extend(elements));
    }

    /// Removes the elements that are present. Reads nothing.
    pub fn remove_many(&mut self, elements: impl IntoIterator<Item = T>) {
        let elements = elements.into_iter().collect();
        self.draft.write(SetWrite::RemoveMany(elements));
    }

    /// Removes the elements in a range. Reads nothing.
    pub fn remove_range(&mut self, range: impl RangeBounds<T>) {
        self.draft.write(SetWrite::RemoveRange(span(&range)));
    }

    /// Removes the elements outside a range. Reads nothing.
    pub fn retain_range(&mut self, range: impl RangeBounds<T>) {
        self.draft.write(SetWrite::RetainRange(span(&range)));
    }

    /// Removes all elements. Reads nothing.
    pub fn clear(&mut self) {
        self.draft.write(SetWrite::Clear);
    }
}
