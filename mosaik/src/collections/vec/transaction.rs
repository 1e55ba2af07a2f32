//! A vector in a transaction.

use std::cmp::Ordering;

use super::state::{VecRead, VecState, VecWrite, VecWrote};
use crate::collections::{OutOfBounds, Value, state::shared::Stamped, transaction::Draft};

/// A [`Vec`](crate::collections::Vec) in a transaction. See the [module documentation](crate::collections::transaction) for
/// what counts as read.
///
/// After the transaction inserts or removes an element in the middle, every later read counts as a
/// read of the whole vector.
pub struct VecTransaction<T> {
    pub(in crate::collections) draft: Draft<VecState<T>, VecRead>,
    moved: Moved,
}

/// How the original elements have moved since the start of the transaction.
#[derive(Clone, Copy, Debug)]
enum Moved {
    /// All indices have changed by this offset.
    By(i64),
    /// The elements have moved by different offsets.
    Apart,
}

impl<T: Value> VecTransaction<T> {
    pub(in crate::collections) fn new(draft: Draft<VecState<T>, VecRead>) -> Self {
        Self {
            draft,
            moved: Moved::By(0),
        }
    }

    /// Returns a clone of the element at an index. Reads the index.
    pub fn get(&self, index: usize) -> Option<T> {
        self.read(index as u64).map(|value| value.value().clone())
    }

    /// Returns a clone of the first element. Reads that element.
    pub fn front(&self) -> Option<T> {
        self.get(0)
    }

    /// Returns a clone of the last element. Reads that element.
    pub fn back(&self) -> Option<T> {
        self.read_back().map(|value| value.value().clone())
    }

    /// Number of elements. Reads the length.
    pub fn len(&self) -> usize {
        self.draft.track_read(|now, base, read| {
            base.read_len(read);
            usize::try_from(now.len()).unwrap_or(usize::MAX)
        })
    }

    /// Whether there are no elements. Reads the length.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns clones of all elements, in their order. Reads the whole vector.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = T> + ExactSizeIterator + use<'_, T> {
        self.whole().iter().map(|element| element.value().clone())
    }

    /// The index of the first element that equals `value`. Reads the whole vector.
    pub fn index_of(&self, value: &T) -> Option<usize>
    where
        T: PartialEq,
    {
        let index = self.whole().index_of(value)?;
        usize::try_from(index).ok()
    }

    fn whole(&self) -> &VecState<T> {
        self.draft.track_read(|now, base, read| {
            base.read_whole(read);
            now
        })
    }

    fn read(&self, index: u64) -> Option<&Stamped<T>> {
        self.draft.track_read(|now, base, read| {
            let element = now.get(index);
            self.record_read(element, index, base, read);
            element
        })
    }

    fn read_back(&self) -> Option<&Stamped<T>> {
        self.draft.track_read(|now, base, read| {
            if !self.draft.has_written() {
                return base.read_back(read);
            }
            // The index of the last element depends on the original length.
            base.read_len(read);
            let element = now.back();
            if let Some(last) = now.len().checked_sub(1) {
                self.record_read(element, last, base, read);
            }
            element
        })
    }

    /// Records a read of `element`, which is at `index` in the working copy.
    fn record_read(
        &self,
        element: Option<&Stamped<T>>,
        index: u64,
        base: &VecState<T>,
        read: &mut VecRead,
    ) {
        let before = match self.moved {
            Moved::By(places) => index.checked_add_signed(-places),
            Moved::Apart => return base.read_whole(read),
        };
        match (element, before) {
            (Some(element), Some(before)) if !self.draft.is_own(element.stamp()) => {
                base.read_index(before, read);
            }
            (None, Some(before)) if !self.draft.has_written() => {
                base.read_index(before, read);
            }
            // The original length determines where new elements are and which indices are vacant.
            _ => base.read_len(read),
        }
    }

    /// Records that the elements from `index` on have moved by `by` positions.
    fn shift(&mut self, index: u64, by: i64) {
        self.moved = match (self.moved, index.cmp(&0)) {
            (Moved::By(places), Ordering::Equal) => Moved::By(places + by),
            _ => Moved::Apart,
        };
    }

    /// Appends an element. Reads nothing.
    pub fn push_back(&mut self, value: T) {
        self.draft.write(VecWrite::PushBack(value));
    }

    /// Prepends an element. Reads nothing.
    pub fn push_front(&mut self, value: T) {
        self.draft.write(VecWrite::PushFront(value));
        self.shift(0, 1);
    }

    /// Appends elements. Reads nothing.
    pub fn extend(&mut self, values: impl IntoIterator<Item = T>) {
        let values = values.into_iter().collect();
        self.draft.write(VecWrite::Extend(values));
    }

    /// Removes and returns the last element. Reads that element.
    pub fn pop_back(&mut self) -> Option<T> {
        self.read_back()?;
        self.removed(VecWrite::PopBack)
    }

    /// Removes and returns the first element. Reads that element.
    pub fn pop_front(&mut self) -> Option<T> {
        self.read(0)?;
        let removed = self.removed(VecWrite::PopFront);
        self.shift(0, -1);
        removed
    }

    /// Inserts an element at an index and shifts later elements up. Reads the length.
    ///
    /// # Errors
    /// Fails if the index exceeds the length.
    pub fn insert(&mut self, index: usize, value: T) -> Result<(), OutOfBounds> {
        if index > self.len() {
            return Err(self.out_of_bounds());
        }
        let index = index as u64;
        self.draft.write(VecWrite::Insert(index, value));
        self.shift(index, 1);
        Ok(())
    }

    /// Removes and returns the element at an index. Reads the index.
    pub fn remove(&mut self, index: usize) -> Option<T> {
        let index = index as u64;
        self.read(index)?;
        let removed = self.removed(VecWrite::Remove(index));
        self.shift(index, -1);
        removed
    }

    /// Exchanges the elements at two indices. Reads both.
    ///
    /// # Errors
    /// Fails if either index is out of bounds.
    pub fn swap(&mut self, one: usize, other: usize) -> Result<(), OutOfBounds> {
        let one = one as u64;
        let other = other as u64;
        // Both reads are recorded, even if the first index is out of bounds.
        let has_one = self.read(one).is_some();
        let has_other = self.read(other).is_some();
        if !has_one || !has_other {
            return Err(self.out_of_bounds());
        }
        self.draft.write(VecWrite::Swap(one, other));
        Ok(())
    }

    /// Replaces the element at an index and returns the previous element. Reads the index.
    ///
    /// # Errors
    /// Fails if the index is out of bounds.
    pub fn set(&mut self, index: usize, value: T) -> Result<T, OutOfBounds> {
        let Some(old) = self.get(index) else {
            return Err(self.out_of_bounds());
        };
        self.draft.write(VecWrite::Set(index as u64, value));
        Ok(old)
    }

    /// The error reveals the length, so creating it counts as a read of the length.
    fn out_of_bounds(&self) -> OutOfBounds {
        let len = self.len() as u64;
        OutOfBounds { len }
    }

    /// Removes the elements from an index on. Reads nothing.
    pub fn truncate(&mut self, len: usize) {
        self.draft.write(VecWrite::Truncate(len as u64));
    }

    /// Removes all elements. Reads nothing.
    pub fn clear(&mut self) {
        self.draft.write(VecWrite::Clear);
    }

    fn removed(&mut self, write: VecWrite<T>) -> Option<T> {
        match self.draft.write(write) {
            VecWrote::Old(old) => old.map(|old| old.value().clone()),
            _ => None,
        }
    }
}
